//! The commands of cluster versions 3 to 5. The first one in a partition's log moves its instances to the state store.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::command::{Append, Command, Fork, Message, StartInstance, TaskReport};
use crate::compaction::Compaction;
use crate::continuation::{self, FIRST_RUN};
use crate::event::Event;
use crate::search::Attributes;
use crate::seed_secret::SeedSecret;

/// First byte of a list of operations in the log.
pub(crate) const OPERATIONS_VERSION: u8 = 4;

/// First byte of such a list that needs cluster version 4. The first one in its log gives a partition the rules of that
/// version, for all commands.
pub(crate) const V4_OPERATIONS_VERSION: u8 = 7;

/// A command to a partition, whose answer is a [`Reply`](crate::Reply). The order of variants and fields is part of the
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// A command that earlier releases have too, but no batch.
    Command(Command),
    Start {
        start: StartInstance,
        attributes: Attributes,
    },
    /// Sets attributes of an instance, and removes those with an empty value.
    SetAttributes {
        id: String,
        attributes: Attributes,
    },
    /// Continues a failed or cancelled instance of a definition, unless its last redrive had this token.
    Redrive {
        id: String,
        token: String,
        at_ms: i64,
    },
    Fork {
        fork: Fork,
        attributes: Attributes,
    },
    /// Sends a signal, unless the instance has had one with this name and idempotency key.
    Signal(SendSignal),
    /// Returns the signals that the code of an instance has dropped to its inbox.
    OfferSignals {
        id: String,
    },
    /// Deletes the notices of failures with lower numbers, which are durable elsewhere.
    ForgetFailures {
        before: u64,
    },
    /// As [`Command::Append`], unless the instance is in another run. The last event may begin the next run.
    AppendToRun {
        run_number: u32,
        append: Append,
    },
    /// Starts an instance unless it exists, and sends it a signal. The reply is that to a start.
    SignalWithStart(Box<SignalWithStart>),
    /// Replaces the journal of a definition by a checkpoint. The reply has its new length.
    Compact(Compaction),
    /// As [`Command::Retry`], but also undoes a failure of a step that other events have followed.
    Retry {
        id: String,
        at_ms: i64,
    },
    /// Undoes the cancellation of an instance, unless its journal no longer has `position` events.
    Revive {
        id: String,
        position: u32,
        at_ms: i64,
    },
    /// Keeps the outcome of a callback for which the instance may wait later.
    KeepReport {
        id: String,
        token: String,
        report: TaskReport,
    },
    /// Sets the secret of the partition, unless it has one.
    SetSeedSecret(SeedSecret),
}

/// The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SendSignal {
    pub(crate) id: String,
    pub(crate) message_id: u64,
    pub(crate) name: String,
    pub(crate) payload: Bytes,
    /// The idempotency key: an instance gets a signal with the same name and key only once.
    pub(crate) key: Option<String>,
    /// The time by the cluster's clock, which decides whether the signal has come before a timeout.
    pub(crate) sent_ms: i64,
}

/// The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SignalWithStart {
    pub(crate) start: StartInstance,
    pub(crate) attributes: Attributes,
    pub(crate) message_id: u64,
    pub(crate) name: String,
    pub(crate) payload: Bytes,
    /// The idempotency key of the signal.
    pub(crate) key: Option<String>,
}

impl Operation {
    /// Returns the operation that writes a record of the run `run_number`, in the oldest format that can.
    pub(crate) fn append(run_number: u32, append: Append) -> Self {
        if run_number == FIRST_RUN && append.events.last().and_then(continuation::run_begun_by).is_none() {
            return Self::Command(Command::Append(append));
        }
        Self::AppendToRun { run_number, append }
    }

    /// Encodes operations for one log entry. Their reply is a [`Reply::Batch`](crate::Reply::Batch).
    pub(crate) fn encode_all(operations: &[Self]) -> Bytes {
        if operations.iter().any(Self::needs_version_4) {
            return Self::encode_for_version_4(operations);
        }
        codec::encode(OPERATIONS_VERSION, operations).into()
    }

    /// As [`Operation::encode_all`], for an entry that needs cluster version 4 whatever it contains.
    pub(crate) fn encode_for_version_4(operations: &[Self]) -> Bytes {
        codec::encode(V4_OPERATIONS_VERSION, operations).into()
    }

    pub(crate) fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, DecodeError> {
        let is_v4 = bytes.first() == Some(&V4_OPERATIONS_VERSION);
        codec::decode(if is_v4 { V4_OPERATIONS_VERSION } else { OPERATIONS_VERSION }, bytes)
    }

    /// Returns whether the replicas of cluster version 3 don't know the operation.
    pub(crate) const fn needs_version_4(&self) -> bool {
        matches!(
            self,
            Self::Signal(_)
                | Self::OfferSignals { .. }
                | Self::ForgetFailures { .. }
                | Self::AppendToRun { .. }
                | Self::SignalWithStart(_)
                | Self::Compact(_)
        ) || self.needs_version_5()
    }

    /// Returns whether the replicas of cluster version 4 don't know the operation.
    pub(crate) const fn needs_version_5(&self) -> bool {
        matches!(self, Self::Retry { .. } | Self::Revive { .. } | Self::KeepReport { .. } | Self::SetSeedSecret(_))
    }

    /// Returns the id of the instance that this starts, if it starts one.
    pub(crate) fn started_id(&self) -> Option<&str> {
        match self {
            Self::Command(command) => command.started_id(),
            Self::Start { start, .. } | Self::Fork { fork: Fork { start, .. }, .. } => Some(&start.id),
            Self::SignalWithStart(signal) => Some(&signal.start.id),
            Self::SetAttributes { .. }
            | Self::Compact(_)
            | Self::AppendToRun { .. }
            | Self::Redrive { .. }
            | Self::Retry { .. }
            | Self::Revive { .. }
            | Self::KeepReport { .. }
            | Self::SetSeedSecret(_)
            | Self::Signal(_)
            | Self::OfferSignals { .. }
            | Self::ForgetFailures { .. } => None,
        }
    }

    /// Returns the approximate size of the operation in the log, in bytes.
    pub(crate) fn approximate_bytes(&self) -> usize {
        let bytes_of =
            |attributes: &Attributes| attributes.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();

        match self {
            Self::Command(command) => command.approximate_bytes(),
            Self::Start { start, attributes } => start.id.len() + start.input.len() + bytes_of(attributes),
            Self::SetAttributes { id, attributes } => id.len() + bytes_of(attributes),
            Self::Fork { fork: Fork { start, events }, attributes } => {
                start.input.len()
                    + events.iter().map(|recorded| recorded.event.approximate_bytes()).sum::<usize>()
                    + bytes_of(attributes)
            }
            Self::Redrive { id, token, .. } => id.len() + token.len(),
            Self::Signal(SendSignal { id, name, payload, key, .. }) => {
                id.len() + name.len() + payload.len() + key.as_ref().map_or(0, String::len)
            }
            Self::Compact(compaction) => compaction.history.len() + compaction.checkpoint.len(),
            Self::OfferSignals { id } | Self::Retry { id, .. } | Self::Revive { id, .. } => id.len(),
            Self::KeepReport { id, token, report } => {
                let message = Message::ReportTask { token: token.clone(), at_ms: 0, report: report.clone() };
                id.len() + message.approximate_bytes()
            }
            Self::SetSeedSecret(secret) => size_of_val(secret),
            Self::ForgetFailures { before } => size_of_val(before),
            Self::AppendToRun { append, .. } => {
                append.id.len() + append.events.iter().map(Event::approximate_bytes).sum::<usize>()
            }
            Self::SignalWithStart(signal) => {
                let SignalWithStart { start, attributes, name, payload, key, .. } = &**signal;
                let key_bytes = key.as_ref().map_or(0, String::len);
                start.id.len() + start.input.len() + bytes_of(attributes) + name.len() + payload.len() + key_bytes
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::partition::Partition;

    #[test]
    fn newest_operations_are_golden_and_need_cluster_version_5() {
        let retry = Operation::Retry { id: "i".to_owned(), at_ms: 1 };
        let revive = Operation::Revive { id: "i".to_owned(), position: 3, at_ms: 1 };
        let report = TaskReport::Succeeded { output: "7".into() };
        let keep = Operation::KeepReport { id: "i".to_owned(), token: "t".to_owned(), report };
        for (operation, golden) in [
            (retry, &[7, 1, 11, 1, b'i', 2][..]),
            (revive, &[7, 1, 12, 1, b'i', 3, 2]),
            (keep, &[7, 1, 13, 1, b'i', 1, b't', 1, 1, b'7']),
            (Operation::SetSeedSecret(SeedSecret([1, 2, 3, 4])), &[7, 1, 14, 1, 2, 3, 4]),
        ] {
            let entry = Operation::encode_all(&[operation]);
            assert_eq!(entry, golden);
            assert!(Partition::new().admit(&entry, ClusterVersion::V4).is_err());
            assert_eq!(Partition::new().admit(&entry, ClusterVersion::V5), Ok(()));
        }
    }
}
