use std::ops::Deref;
use std::sync::Arc;

use futures::future::BoxFuture;

use crate::batch::Record;
use crate::consumer::ProcessError;

/// A record that a group handles. Its key, value, headers and offset are those of [`Record`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The record.
    pub record: Record,
    /// The partition that holds it.
    pub partition: u32,
    /// The number of the attempt, from 1.
    pub attempt: u32,
}

impl Deref for Delivery {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

/// Handles a record, and returns how many of the records that follow it in its batch it has handled too.
pub(super) type Handler =
    Arc<dyn Fn(Delivery, Vec<Delivery>) -> BoxFuture<'static, Result<usize, ProcessError>> + Send + Sync>;
