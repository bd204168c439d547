//! The messages between a leader and a host. The order of variants and fields is part of the wire format.

use serde::{Deserialize, Serialize};
use tiebeam_actor::Pid;

use crate::command::Sleep;
use crate::event::Event;
use crate::partition::{Inbox, Journal, Start};

/// Asks a host to run an instance. The reply is the instance's actor, or `None` if the host stops or lacks the
/// parked run.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RunInstance {
    pub(super) relay: Pid,
    pub(super) id: String,
    pub(super) term: u64,
    pub(super) start: Start,
    /// `None` if the host has parked the run. The start has no input then.
    pub(super) journal: Option<Journal>,
    /// The length of the journal, and its size in bytes.
    pub(super) size: (u32, u64),
    pub(super) inbox: Inbox,
    pub(super) woken_ms: i64,
}

/// Passes the inbox to a hosted instance after a new message.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct InboxChanged(pub(super) Inbox);

/// Asks a relay to write a record. The reply is that of the partition, or why there is none.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WriteRecord {
    pub(super) position: u32,
    pub(super) events: Vec<Event>,
    pub(super) received: Vec<u64>,
    pub(super) sleep: Option<Sleep>,
}

/// Tells a relay what its instance does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Progress {
    /// The code waits for workflows that it has started.
    WaitsForChildren,
    /// The code has stopped waiting for them.
    Continues,
    /// The instance has finished, is stuck or sleeps.
    Ended,
    /// The run has stopped for this reason.
    MustReload(String),
    /// As `WaitsForChildren`, and the code has started its own workflow. Needs cluster version 4.
    WaitsForOwnWorkflow,
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId, codec};

    use super::*;

    #[test]
    fn messages_match_golden_bytes() {
        let relay = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };
        let start = Start { definition: "w".to_owned(), version: 0, input: "x".into(), at_ms: 1 };
        let journal = Some(Journal::default());
        let inbox = Inbox::default();
        let run = RunInstance { relay, id: "i".to_owned(), term: 5, start, journal, size: (7, 8), inbox, woken_ms: 3 };
        let golden = [1, 2, 3, 4, 1, b'i', 5, 1, b'w', 0, 1, b'x', 2, 1, 0, 0, 7, 8, 0, 0, 0, 6];
        assert_eq!(codec::encode(1, &run), golden);
        assert_eq!(codec::encode(1, &InboxChanged(Inbox::default())), [1, 0, 0, 0]);
        let sleep = Some(Sleep { until_ms: 1, seen: 9 });
        let write = WriteRecord { position: 7, events: Vec::new(), received: vec![8], sleep };
        assert_eq!(codec::encode(1, &write), [1, 7, 0, 1, 8, 1, 2, 9]);
        let all = [Progress::WaitsForChildren, Progress::Continues, Progress::Ended, Progress::MustReload("r".into())];
        assert_eq!(codec::encode(1, &all), [1, 0, 1, 2, 3, 1, b'r']);
        assert_eq!(codec::encode(1, &Progress::WaitsForOwnWorkflow), [1, 4]);
    }
}
