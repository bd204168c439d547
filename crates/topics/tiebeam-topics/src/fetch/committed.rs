//! Hides what a reader of committed records must not see: markers, and the records of aborted transactions.

use tiebeam_log::Group;

use crate::batch::{EncodedBatch, StoredBatch};
use crate::partition::{AbortedRange, Partition};

/// Returns the aborted transactions that have one of the consecutive `batches`. Any other one would make a Kafka client
/// drop its producer's later records, if compaction has removed the marker.
pub(super) fn aborted_among(partition: &Partition, batches: &[StoredBatch]) -> Vec<AbortedRange> {
    let Some((first, last)) = batches.first().zip(batches.last()) else { return Vec::new() };
    let mut ranges = partition.aborted_within(first.base..last.end());
    ranges.retain(|range| {
        let from = &batches[batches.partition_point(|batch| batch.base < range.first)..];
        let mut within = from.iter().take_while(|batch| batch.base <= range.last);
        within.any(|batch| batch.transactional_producer() == Some(range.producer))
    });
    ranges
}

/// Returns whether each of the consecutive `batches` has records of an aborted transaction. Their transactions must
/// have ended.
pub(crate) fn find_aborted(group: &Group<Partition>, batches: &[StoredBatch]) -> Vec<bool> {
    let (start, ranges) = group.read(|partition| (partition.start(), aborted_among(partition, batches)));
    let is_aborted = |batch: &StoredBatch| {
        let Some(producer) = batch.transactional_producer().filter(|_| !batch.is_control()) else { return false };
        let has_batch =
            |range: &AbortedRange| range.producer == producer && (range.first..=range.last).contains(&batch.base);
        // The partition forgets the transactions of deleted records, which may have been read just before.
        batch.end() <= start || ranges.iter().any(has_batch)
    };
    batches.iter().map(is_aborted).collect()
}

/// Replaces markers and aborted batches by empty batches with the same offsets.
pub(crate) fn hide(group: &Group<Partition>, batches: &mut [StoredBatch]) {
    if batches.iter().all(|batch| batch.transactional_producer().is_none()) {
        return;
    }
    for (is_aborted, batch) in find_aborted(group, batches).into_iter().zip(batches) {
        // A damaged batch stays as it is, so that its reader notices the damage.
        if (is_aborted || batch.is_control())
            && let Ok(intact) = EncodedBatch::new(batch.bytes.clone())
        {
            batch.bytes = intact.hidden().bytes().clone();
        }
    }
}
