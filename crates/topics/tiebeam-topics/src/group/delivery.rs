use std::ops::Deref;

use crate::batch::Record;

/// A record that a group handles. Its key, value, headers and offset are those of [`Record`].
///
/// [`Topics::idempotency_key`](crate::Topics::idempotency_key) returns the key by which a service recognises a
/// repetition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The record to handle. A delivery dereferences to it, so `delivery.value` works too.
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
