//! Refuses appends for which a partition or its storage has no room.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::Partition;
use super::command::{self, AppendReply, appended_batch};
use crate::settings::WhenFull;

/// The storage or partition that has no room for an append. The same append can succeed later.
///
/// The refusal is an [`AppendReply::Invalid`] whose reason begins with a fixed text, because released clients can't
/// decode another reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Full {
    /// The disk or the memory of a node with a replica.
    Storage,
    /// The partition: it has reached its size limit, and its topic has [`WhenFull::Halt`].
    Partition,
}

impl Full {
    /// Returns what is full according to the `reason` of an [`AppendReply::Invalid`]; `None` for any other reason.
    #[must_use]
    pub fn of(reason: &str) -> Option<Self> {
        [Self::Storage, Self::Partition].into_iter().find(|full| reason.starts_with(full.prefix()))
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Storage => "storage is full: ",
            Self::Partition => "partition is full: ",
        }
    }
}

/// Knows how much the nodes that hold a partition can still store.
pub trait Room: fmt::Debug + Send + Sync + 'static {
    /// Takes room for an append of `bytes`. Must not block.
    ///
    /// # Errors
    /// A message for the producer that names the node without room.
    fn take(&self, bytes: u64) -> Result<(), String>;
}

impl Partition {
    /// Makes this replica refuse appends that don't fit into `room`, while it leads.
    #[must_use]
    pub fn with_room(mut self, room: Arc<dyn Room>) -> Self {
        self.local.room = Some(room);
        self
    }
}

/// Answers `command` instead of the log if it is an append without room. All other commands pass, so that consumers go
/// on and records can be deleted.
pub(super) fn check(partition: &Partition, command: &Bytes) -> Result<(), Bytes> {
    if appended_batch(command).is_none() && command.first() != Some(&command::APPEND_ALL) {
        return Ok(());
    }
    take_room(partition, command.len() as u64).map_err(|(full, why)| {
        let refusal = || AppendReply::Invalid { reason: format!("{}{why}", full.prefix()) };
        command::encode(&as_duplicate(partition, command).unwrap_or_else(refusal))
    })
}

fn take_room(partition: &Partition, bytes: u64) -> Result<(), (Full, String)> {
    let settings = partition.settings().get();
    if let (WhenFull::Halt, Some(limit)) = (settings.when_full, settings.retention.max_bytes)
        && partition.index.bytes() >= limit
    {
        let hint = "raise it with tiebeam topic alter, or delete records";
        return Err((Full::Partition, format!("it has reached its limit of {limit} bytes; hint: {hint}")));
    }
    partition.local.room.as_ref().map_or(Ok(()), |room| room.take(bytes)).map_err(|why| (Full::Storage, why))
}

/// Returns the reply to an append that is stored already. A refusal would make its producer take it for lost.
fn as_duplicate(partition: &Partition, command: &Bytes) -> Option<AppendReply> {
    let batches = command::decode_append(command)?.ok()?;
    let records = batches.iter().try_fold(0_u32, |sum, batch| sum.checked_add(batch.offsets_count()))?;
    partition.producers.as_duplicate(batches.first()?.producer()?, records)
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::Offset;
    use crate::batch::{BatchBuilder, ProducerStamp, Record};
    use crate::partition::{Command, append, decode_reply};
    use crate::settings::TopicSettings;

    #[derive(Debug)]
    struct NoRoom;

    impl Room for NoRoom {
        fn take(&self, _: u64) -> Result<(), String> {
            Err("no".to_owned())
        }
    }

    fn batch(base_sequence: i32) -> Bytes {
        let mut batch = BatchBuilder::default();
        batch.push(&Record::new(vec![0; 100])).unwrap();
        append(&batch.build(Some(ProducerStamp { id: 0, epoch: 0, base_sequence })).unwrap())
    }

    fn with_one_batch() -> Partition {
        let mut partition = Partition::default();
        partition.apply(1, &Command::OpenProducer { producer: "p".to_owned(), nonce: 1 }.encode());
        partition.apply(2, &batch(0));
        partition
    }

    fn refusal(partition: &Partition, command: &Bytes) -> Option<AppendReply> {
        partition.admit(command, ClusterVersion::V2).err().map(|reply| decode_reply(&reply).unwrap())
    }

    /// Clients of other versions recognise the refusal by this text.
    #[test]
    fn full_storage_refuses_only_new_batches() {
        let partition = with_one_batch().with_room(Arc::new(NoRoom));
        let reason = "storage is full: no".to_owned();
        assert_eq!(Full::of(&reason), Some(Full::Storage));
        assert_eq!(refusal(&partition, &batch(1)), Some(AppendReply::Invalid { reason }));
        assert_eq!(refusal(&partition, &batch(0)), Some(AppendReply::Duplicate { base_offset: Some(Offset::ZERO) }));
        assert_eq!(refusal(&partition, &Command::DeleteRecords { before: partition.end() }.encode()), None);
    }

    #[test]
    fn partition_halts_at_its_limit_until_records_are_deleted() {
        let mut partition = with_one_batch();
        let is_halted = |partition: &Partition, when_full, max_bytes| {
            let mut settings = TopicSettings { when_full, ..TopicSettings::default() };
            settings.retention.max_bytes = Some(max_bytes);
            partition.settings().set(settings);
            let Some(AppendReply::Invalid { reason }) = refusal(partition, &batch(1)) else { return false };
            reason.starts_with("partition is full: ") && Full::of(&reason) == Some(Full::Partition)
        };
        let bytes = partition.extent().bytes;
        assert!(is_halted(&partition, WhenFull::Halt, bytes));
        assert!(!is_halted(&partition, WhenFull::Halt, bytes + 1));
        assert!(!is_halted(&partition, WhenFull::Wrap, bytes));
        partition.apply(3, &Command::DeleteRecords { before: partition.end() }.encode());
        assert!(!is_halted(&partition, WhenFull::Halt, bytes));
    }
}
