//! The commands, queries and replies of a partition's queues. All need at least cluster version 3.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{ClusterVersion, codec};

use super::redriven_queue;
use super::state::{Lease, QueueState, Settlement, Taken};
use super::summary::{Definition, Summary};
use crate::Offset;

/// First byte of a [`QueueCommand`].
const QUEUE_COMMAND: u8 = 11;

/// First byte of a [`QueueQuery`].
const QUEUE_QUERY: u8 = 3;

/// Changes one queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueCommand {
    pub(crate) queue: String,
    /// The cluster's time. The leader sets it, so a worker's clock doesn't matter.
    pub(crate) now_ms: i64,
    pub(crate) change: Change,
}

/// The order of the variants is part of the log's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Adds a pending queue, or changes the given options. Only partition 0 gets it. Answered by
    /// [`QueueReply::Defined`].
    Define { lease_ms: Option<u64>, deliveries_max: Option<u32>, partitions_at_end: u32 },
    /// Copies the definition of partition 0, unless a newer one is here. A new queue begins at the end if `at_end`.
    Adopt { definition: Definition, at_end: bool },
    /// Removes the queue with its leases.
    Delete,
    /// Leases jobs under the random id `lease`, which also identifies a repetition. Answered by [`QueueReply::Taken`].
    Take { lease: u64, jobs_max: u32, lease_ms: Option<u64> },
    /// Extends or ends leases. Answered by [`QueueReply::Settled`].
    Settle { leases: Vec<Lease>, settlement: Settlement },
    /// Passes offsets that have no record for the queue.
    Skip(Range<Offset>),
    /// Ends the expired leases of last deliveries, and returns the first dead jobs. Answered by [`QueueReply::Dead`].
    CollectDead,
    /// Removes dead jobs whose letters are stored.
    RemoveDead(Vec<Offset>),
    /// Makes jobs of all letters in a dead-letter partition. Answered by [`QueueReply::Redriven`].
    Redrive,
    /// Adds the queue from a backup, unless the partition has it.
    Restore(QueueState),
    /// Ends the creation of the pending queue with this time, once the other partitions have it.
    Complete { created_ms: i64 },
    /// As [`Change::Take`], with [`TakeRule::PastDelayed`](super::state::TakeRule::PastDelayed).
    TakePastDelayed { lease: u64, jobs_max: u32, lease_ms: Option<u64> },
    /// Hides the state of a deleted queue in a dead-letter partition, until a new queue inherits it.
    Suspend,
    /// As [`Change::Adopt`] in a dead-letter partition, but a new queue keeps the letters of the one that it replaces.
    Inherit { definition: Definition, at_end: bool },
    /// Gives up the letters in a dead-letter partition that no worker has taken. Answered by [`QueueReply::Discarded`].
    Discard,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QueueReply {
    Done,
    /// The partition has no queue of that name.
    NoQueue,
    /// The cores haven't agreed on the time yet. The command didn't enter the log.
    NoTime,
    /// The command exceeds the limit that the text names.
    Refused(String),
    Defined(Definition),
    Taken {
        jobs: Vec<Taken>,
        lease_ms: u64,
    },
    /// Has the leases that had ended before.
    Settled {
        stale: Vec<Lease>,
    },
    /// Has each job with its last error.
    Dead(Vec<(Taken, String)>),
    /// Has the number of letters that weren't jobs before.
    Redriven(u64),
    /// Has the number of letters that were given up.
    Discarded(u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QueueQuery {
    /// Answered by [`Summaries`] of one queue, or of all.
    Summaries { queue: Option<String>, now_ms: i64 },
    /// Answered by the name and the state of the next queue in the order of names; by none after the last.
    Export { after: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summaries {
    /// The offsets of the partition's records.
    pub(crate) kept: Range<Offset>,
    pub(crate) queues: Vec<(String, Summary)>,
}

impl QueueCommand {
    /// Returns the first cluster version whose logs may have this command.
    pub(crate) fn version(&self) -> ClusterVersion {
        match &self.change {
            Change::Discard => ClusterVersion::V5,
            Change::TakePastDelayed { .. }
            | Change::Suspend
            | Change::Inherit { .. }
            | Change::Settle { settlement: Settlement::Postpone { .. }, .. } => ClusterVersion::V4,
            Change::Restore(state) if state.needs_version_4() => ClusterVersion::V4,
            _ => ClusterVersion::V3,
        }
    }

    /// Returns the successor of the command that `version` allows. The leader chooses it, so it serves all clients.
    pub(crate) fn upgraded(self, version: ClusterVersion) -> Self {
        if version < ClusterVersion::V4 {
            return self;
        }
        let has_letters = redriven_queue(&self.queue).is_some();
        let change = match self.change {
            Change::Take { lease, jobs_max, lease_ms } => Change::TakePastDelayed { lease, jobs_max, lease_ms },
            Change::Delete if has_letters => Change::Suspend,
            Change::Adopt { definition, at_end } if has_letters => Change::Inherit { definition, at_end },
            other => other,
        };
        Self { change, ..self }
    }

    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(QUEUE_COMMAND, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(crate) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(QUEUE_COMMAND, command).ok()
    }
}

impl QueueQuery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(QUEUE_QUERY, self)
    }

    /// Reads `request`; `None` if it is another query.
    pub(super) fn decode(request: &[u8]) -> Option<Self> {
        codec::decode(QUEUE_QUERY, request).ok()
    }
}
