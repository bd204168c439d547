//! The writing end of a connection to another system.

use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_topics::batch::Record;

use crate::error::BridgeError;

/// The partition that holds a record. With the record's offset it identifies the record in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The topic of this cluster from which the record was read.
    pub topic: Arc<str>,
    /// A number that differs for a topic which was deleted and created again, and after a recovery of the cluster. A dead
    /// letter that is sent again has a number of its own.
    pub incarnation: u64,
    /// The number of the partition in that topic, from 0. Offsets are in order only within one partition.
    pub partition: u32,
}

/// A record on its way to another system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbound {
    /// Where it is stored; `None` for an event of a pipeline.
    pub origin: Option<Origin>,
    /// The key, value and headers to write. Its offset is a position in a topic only if there is an `origin`.
    pub record: Record,
}

impl From<Record> for Outbound {
    fn from(record: Record) -> Self {
        Self { origin: None, record }
    }
}

/// A record that the other system will never take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Its index in the written records.
    pub index: usize,
    /// The reason, for its dead letter.
    pub reason: String,
}

/// Writes records to another system.
pub trait Sink: Send + Sync + 'static {
    /// Writes `records` in order, and returns when each is durable there or is among the returned rejections.
    ///
    /// # Errors
    /// If the other system can't take them now. Any of them may be stored, and all will be written again.
    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>>;

    /// Returns whether a bridge gives it the JSON of values that were written with a registered schema. Default: no.
    fn needs_json(&self) -> bool {
        false
    }

    /// Completes if the connection breaks, so that a bridge without records notices it too.
    fn broken(&self) -> BoxFuture<'_, BridgeError> {
        Box::pin(std::future::pending())
    }
}
