use tiebeam_log::ClientError;
use tiebeam_wire::codec::DecodeError;

use crate::consumer::ProcessError;
use crate::{CommitError, Offset, ReadError};

/// Why a worker ended before it was stopped. The next one begins at the committed offset.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error(transparent)]
    Partition(#[from] ReadError),
    #[error(
        "group keeps state beside its offset: it belongs to a processor that runs on the nodes; hint: take another name"
    )]
    Stateful,
    #[error("partition gives no answer")]
    Client(#[from] ClientError),
    #[error("done records can't be read")]
    Done(#[from] CommitError),
    #[error("answer of the partition can't be decoded")]
    Answer(#[from] DecodeError),
    #[error("partition answered {0}")]
    Unexpected(String),
    #[error("another member or an operator has committed offset {committed}, this one had {here}")]
    Conflict { committed: Offset, here: Offset },
    #[error("partition refused the offset: {0}")]
    Refused(String),
    #[error("topic {0} was deleted, or has lost its records in memory")]
    Deleted(String),
    #[error("partition was recovered, so other records may have the offsets that were read")]
    Recovered,
    #[error("records can't be read")]
    Fetch(#[source] ProcessError),
}
