//! The facts about readers that a core knows, and that its status lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

/// Asks a core for its [`Report`], on the service of topics. It is shorter than any fetch request.
pub(crate) const READERS_REQUEST: &[u8] = &[VERSION];

/// Asks a core for its [`LagReport`], in the same way. Needs cluster version 5.
pub(crate) const LAGS_REQUEST: &[u8] = &[LAGS_VERSION];

const VERSION: u8 = 0xf7;
const LAGS_VERSION: u8 = 0xfa;

/// How long a reader that works may take between two commits. Kafka Connect commits once a minute.
pub(super) const COMMIT_INTERVAL_MAX: Duration = Duration::from_secs(70);

/// How long a record may wait for a reader before the backlog counts as old.
pub(super) const BACKLOG_AGE_MAX: Duration = Duration::from_mins(5);

/// The partitions that a core leads, by topic and number.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report(pub(super) BTreeMap<String, BTreeMap<u32, PartitionReport>>);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartitionReport {
    pub(super) is_halted: bool,
    /// The records before this offset have been there for [`COMMIT_INTERVAL_MAX`].
    pub(super) due_before: u64,
    /// The records before this offset have been there for [`BACKLOG_AGE_MAX`].
    pub(super) old_before: u64,
    /// Retention will soon delete the records before this offset.
    pub(super) expiring_before: u64,
    /// Only markers and aborted records follow this offset. Kafka's clients don't commit past those.
    pub(super) records_end: Option<u64>,
    /// The groups that work, with or without members: processors and flows, and those whose offset has moved lately.
    pub(super) active_groups: BTreeSet<String>,
    /// The groups whose first commit here may be less than [`COMMIT_INTERVAL_MAX`] ago.
    pub(super) new_groups: BTreeSet<String>,
    /// The queues, by the names of their states.
    pub(super) queues: BTreeMap<String, QueueReport>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QueueReport {
    pub(super) ready: u64,
    pub(super) leased: u64,
    pub(super) dead_letters: u64,
    /// The offset of the first job that isn't finished.
    pub(super) oldest: Option<u64>,
    /// The time since the timestamp of that job; 0 if it isn't known.
    pub(super) oldest_age_ms: u64,
}

impl Report {
    pub(super) fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

/// The lags of the groups that have finished records beyond their offsets, in the partitions that a core leads. They
/// are listed by topic, partition and group.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LagReport(pub(crate) BTreeMap<(String, u32), BTreeMap<String, u64>>);

impl LagReport {
    pub(super) fn encode(&self) -> Bytes {
        codec::encode(LAGS_VERSION, self).into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(LAGS_VERSION, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent between nodes of different releases.
    #[test]
    fn lags_are_golden() {
        let report = LagReport([(("t".to_owned(), 2), [("g".to_owned(), 3)].into())].into());
        let golden = b"\xfa\x01\x01t\x02\x01\x01g\x03";
        assert_eq!((LAGS_REQUEST, &report.encode()[..]), (&b"\xfa"[..], &golden[..]));
        assert_eq!(LagReport::decode(golden).unwrap(), report);
    }

    /// Sent between nodes of different releases.
    #[test]
    fn request_and_answer_are_golden() {
        let queue = QueueReport { ready: 7, leased: 8, dead_letters: 9, oldest: Some(10), oldest_age_ms: 11 };
        let partition = PartitionReport {
            is_halted: true,
            due_before: 5,
            old_before: 4,
            expiring_before: 3,
            records_end: Some(6),
            active_groups: ["g".to_owned()].into(),
            new_groups: ["n".to_owned()].into(),
            queues: [("q".to_owned(), queue)].into(),
        };
        let report = Report([("t".to_owned(), [(2, partition)].into())].into());
        let golden =
            b"\xf7\x01\x01t\x01\x02\x01\x05\x04\x03\x01\x06\x01\x01g\x01\x01n\x01\x01q\x07\x08\x09\x01\x0a\x0b";
        assert_eq!(READERS_REQUEST, b"\xf7");
        assert_eq!(report.encode(), golden[..]);
        assert_eq!(Report::decode(golden).unwrap(), report);
    }
}
