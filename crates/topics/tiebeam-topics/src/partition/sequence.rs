//! Tells the leader in which order the appends of a producer belong, since several are in flight.

use bytes::Bytes;
use tiebeam_log::CommandSequence;

use super::command::{PRODUCE, checked_append, only_batch};
use crate::batch::{SEQUENCE_MODULUS, claimed_producer};

/// Returns the sequence of `command`, if it appends one batch of a producer that was opened by name.
pub(super) fn of(command: &Bytes) -> Option<CommandSequence> {
    // Kafka's listener keeps the order of its requests itself.
    if command.first() == Some(&PRODUCE) {
        return None;
    }

    let batch = only_batch(checked_append(command).as_ref().unwrap_or(command))?;
    let (stamp, offsets) = claimed_producer(&batch)?;

    let first = u32::try_from(stamp.base_sequence).ok()?;
    let next = ((u64::from(first) + offsets) % SEQUENCE_MODULUS) as u32;
    Some(CommandSequence { sender: stamp.id, epoch: stamp.epoch, first, next })
}
