//! Copies the records of one partition to a backup, except those that the previous backup has, and finds them there.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupWriter};
use tiebeam_topics::batch::EncodedBatch;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::fetch::{FETCH_BYTES_MAX, FetchClient};
use tiebeam_topics::partition::Contents;
use tiebeam_topics::{Offset, Topics};
use tiebeam_wire::checksum::crc32c;

use super::format::{RecordsName, SavedPartition};

/// The size at which a piece is complete.
const PIECE_BYTES: usize = 4 * 1024 * 1024;

/// The size from which a piece also ends where one of the previous backup did. If compaction hasn't changed its
/// records, it has the same bytes then, and isn't sent again.
const ALIGNED_BYTES_MIN: usize = 1024 * 1024;

/// A smaller last piece is read again with the new records, so that frequent backups don't add up tiny pieces.
const KEPT_BYTES_MIN: u64 = 16 * 1024;

/// Replaces the offset of the compaction in the name of a piece that may lack a transaction which is committed later.
/// No partition has this offset, so the next backup reads the records again.
const PROVISIONAL: Offset = Offset::MAX;

/// How long a replica may take to apply a record that its leader has.
const FETCH_WAIT: Duration = Duration::from_secs(2);

/// How long a partition may return no record, and the pause after an error.
const STALL_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Records that were gone when their turn came, from the least to the most harmful.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Missed {
    Nothing,
    /// The start of the partition has passed them. A delayed record may have moved to its end.
    Deleted,
    /// Later records have replaced them, perhaps beyond the end that was read.
    Compacted,
}

pub(super) struct RecordCopy<'a> {
    to: &'a dyn BackupWriter,
    reader: FetchClient,
    /// The first record that the partition keeps, as far as it is known.
    pub(super) start: Offset,
    /// The piece that is being filled, with its last batch.
    name: RecordsName,
    bytes: Vec<u8>,
    last: Option<EncodedBatch>,
    /// The ends of the previous backup's pieces.
    old_ends: BTreeSet<Offset>,
    /// The records in complete pieces.
    records: u64,
}

impl<'a> RecordCopy<'a> {
    /// Takes over the pieces of the previous backup that still describe the partition.
    pub(super) async fn begin(
        topics: &Topics,
        partition: &PartitionMeta,
        contents: &Contents,
        to: &'a dyn BackupWriter,
    ) -> Self {
        let group = partition.group;
        let &Contents { start, end, compacted_to, .. } = contents;
        let previous = to.previous(&RecordsName::prefix(group)).into_iter();
        let mut old: Vec<_> =
            previous.filter_map(|piece| Some((RecordsName::parse(&piece.name)?, piece.bytes))).collect();
        old.retain(|(name, _)| name.to > start);
        let old_ends = old.iter().map(|(name, _)| name.to).collect();

        // After a compaction, old pieces could have a value whose deletion is no longer in the partition.
        let mut next = start;
        let follows = |(name, _): &&(RecordsName, u64)| {
            name.from <= std::mem::replace(&mut next, name.to) && name.to <= end && name.compacted_to == compacted_to
        };
        old.truncate(old.iter().take_while(follows).count());
        old.pop_if(|(name, bytes)| *bytes < KEPT_BYTES_MIN && name.to < end);
        if let Some((last, _)) = old.last()
            && !has_last_batch(topics.reader(partition, 1), last).await
        {
            old.clear();
        }

        let mut from = start;
        let mut records = 0;
        for (name, _) in old.into_iter().take_while(|(name, _)| to.keep(&name.to_string())) {
            from = name.to;
            records += name.records.min(name.to.since(start));
        }
        let name = RecordsName { group, from, to: from, records: 0, compacted_to, last: (from, 0) };
        let reader = topics.reader(partition, FETCH_BYTES_MAX as u32);
        Self { to, reader, start, name, bytes: Vec::new(), last: None, old_ends, records }
    }

    /// Copies the next records, up to the end of `contents`.
    pub(super) async fn copy_to(&mut self, contents: &Contents) -> Result<Missed, BackupError> {
        let stable = contents.open.iter().map(|(_, first)| *first).min().unwrap_or(contents.end);
        let missed = self.copy_before(stable, contents).await?;
        if missed == Missed::Compacted || stable == contents.end {
            return Ok(missed);
        }
        // No further round may follow, since it could not add the transactions that are left out here.
        self.put().await?;
        self.name.compacted_to = PROVISIONAL;
        if self.copy_before(contents.end, contents).await? == Missed::Compacted {
            let reason = "records were compacted before they were read; hint: try again, or set min.compaction.lag.ms";
            return Err(BackupError::Failed(reason.to_owned()));
        }
        Ok(Missed::Nothing)
    }

    /// Copies all records of `contents` that aren't deleted yet. Compaction must not have gone beyond them.
    pub(super) async fn copy_exactly(&mut self, contents: &Contents) -> Result<(), BackupError> {
        if let Some(stable) = contents.open.iter().map(|(_, first)| *first).min() {
            self.copy_before(stable, contents).await?;
            self.put().await?;
            self.name.compacted_to = PROVISIONAL;
        }
        self.copy_before(contents.end, contents).await.map(drop)
    }

    /// Copies the batches up to `end`, and returns whether deletion or compaction has taken records among them. Fails
    /// after [`STALL_MAX`] without progress.
    async fn copy_before(&mut self, end: Offset, contents: &Contents) -> Result<Missed, BackupError> {
        let mut missed = Missed::Nothing;
        let mut progress = tiebeam_world::now();
        let mut next = self.name.to.max(self.start);
        while next < end {
            let asked = next;
            let (batches, reason) = match self.reader.fetch_for_backup(next, FETCH_WAIT, contents).await {
                Ok(batches) => (batches, "no replica has them".to_owned()),
                Err(error) => (Vec::new(), error.last),
            };

            if let Some(start) = self.reader.trimmed().filter(|start| *start > next) {
                self.start = start.min(end);
                next = start;
                missed = missed.max(Missed::Deleted);
            }

            for batch in batches {
                // It stands for a marker or for records that aren't committed, and may be the partition's last one.
                let is_hidden = batch.is_transactional() && batch.records_count() == 0;
                if next < end && !is_hidden && batch.records_count() < batch.offsets_count() {
                    missed = Missed::Compacted;
                }
                next = next.max(batch.end_offset());
                if batch.end_offset() <= end && (batch.records_count() > 0 || is_hidden) {
                    self.push(batch).await?;
                }
            }

            if next > asked {
                progress = tiebeam_world::now();
            } else if tiebeam_world::now().since(progress) < STALL_MAX {
                tiebeam_world::sleep(RETRY_PAUSE).await;
            } else {
                return Err(BackupError::Failed(format!("records from offset {next} on can't be read: {reason}")));
            }
        }
        Ok(missed)
    }

    /// Returns the end of the last batch that was copied, or the first start if there is none.
    pub(super) const fn end(&self) -> Offset {
        self.name.to
    }

    /// Writes the last piece. Returns the number of records in the backup.
    pub(super) async fn finish(mut self) -> Result<u64, BackupError> {
        self.put().await?;
        Ok(self.records)
    }

    async fn push(&mut self, batch: EncodedBatch) -> Result<(), BackupError> {
        let kept = batch.end_offset().since(self.start);
        self.bytes.extend_from_slice(batch.bytes());
        self.name.records += u64::from(batch.records_count()).min(kept);
        self.name.to = batch.end_offset();
        if batch.records_count() > 0 || self.last.is_none() {
            self.last = Some(batch);
        }
        let bytes_max = if self.old_ends.contains(&self.name.to) { ALIGNED_BYTES_MIN } else { PIECE_BYTES };
        if self.bytes.len() >= bytes_max { self.put().await } else { Ok(()) }
    }

    async fn put(&mut self) -> Result<(), BackupError> {
        let Some(last) = self.last.take() else { return Ok(()) };
        let name = RecordsName { last: (last.base_offset(), crc32c(last.bytes())), ..self.name };
        self.name = RecordsName { from: name.to, records: 0, ..name };
        self.records += name.records;
        self.to.put(name.to_string(), std::mem::take(&mut self.bytes).into()).await
    }
}

/// Returns the names of the pieces that have the records of a saved partition from `next` on, in their order.
pub(super) fn pieces_from(
    from: &dyn BackupReader,
    saved: &SavedPartition,
    mut next: Offset,
) -> Result<Vec<String>, BackupError> {
    let group = saved.group;
    let mut names = Vec::new();
    for piece in from.list(&RecordsName::prefix(group)) {
        match RecordsName::parse(&piece.name) {
            Some(name) if name.to <= next => {}
            Some(name) if name.from <= next => {
                next = name.to;
                names.push(piece.name);
            }
            _ => break,
        }
    }
    // The last record of a partition is never compacted, so the pieces reach its end.
    if next < saved.end {
        return Err(BackupError::Damaged(format!("backup lacks the records of group {group} from offset {next} on")));
    }
    Ok(names)
}

/// Returns whether the partition has the batch with which a piece ends. A cluster that was recovered from a minority,
/// or founded again, may have other records at the same offsets of the same group.
async fn has_last_batch(mut reader: FetchClient, piece: &RecordsName) -> bool {
    let batches = reader.fetch_encoded(piece.last.0, FETCH_WAIT).await.unwrap_or_default();
    batches.first().is_some_and(|batch| (batch.base_offset(), crc32c(batch.bytes())) == piece.last)
}
