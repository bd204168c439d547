//! Maps offsets to Raft indexes, for every stored batch.
//!
//! The index contains only stored batches, since the log alone doesn't show which appends were repetitions. Batches
//! differ in size, so run lengths would not shrink it; instead each batch is two varints, the step in Raft index and
//! the number of records, in chunks that begin with both numbers in full. That is 2 to 4 bytes for a batch, and a
//! lookup is a binary search over chunks and a walk over at most [`CHUNK_BATCHES`].
//!
//! Once a partition uses segments, these have indexes of their own. This one then keeps only the chunks, by which all
//! replicas delete the same records.

use serde::{Deserialize, Serialize};

use crate::Offset;

/// Batches in a chunk: bounds the walk of a lookup.
const CHUNK_BATCHES: u32 = 256;

/// The size of a full chunk, in bytes of batches. Old records are deleted in whole chunks, so limits are exact to this
/// size.
const CHUNK_BYTES: u64 = 1024 * 1024;

/// With segments, a chunk isn't full before it has this fraction of the partition's bytes. So a terabyte takes some
/// thousand chunks, and limits are exact to a thousandth.
const CHUNK_SHARE_DIVISOR: u64 = 1024;

/// How far a timestamp may lie ahead before its chunk needs a time of arrival. Smaller differences only delay the
/// deletion by as much, and are not worth an entry in the log.
const TIMESTAMP_AHEAD_MS_MAX: i64 = 10_000;

/// Where a batch is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchLocation {
    /// The Raft index of the append.
    pub index: u64,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// How many records it has.
    pub records: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index {
    chunks: Vec<Chunk>,
    end: Offset,
    last_index: u64,
    /// The offset of the last batch, if the partition uses segments. Its chunks have no steps then.
    segmented_last: Option<Offset>,
    /// The size of all chunks.
    bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chunk {
    base_offset: Offset,
    /// The Raft index to which the first step is relative.
    base_index: u64,
    batches: u32,
    steps: Vec<u8>,
    /// Size of the batches together.
    bytes: u64,
    /// The largest timestamp of a record, in milliseconds since 1970; -1 if none has one.
    max_timestamp_ms: i64,
    /// A time by which all its records had arrived, if one was recorded. Snapshots store it apart from the chunk.
    #[serde(skip)]
    pub(super) arrived_ms: Option<i64>,
}

/// How many records a topic keeps in each partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Bytes of batches beyond which the oldest records are deleted, exact to about 1 MiB; `None`: no limit.
    pub max_bytes: Option<u64>,
    /// Age in milliseconds beyond which records are deleted; `None`: no limit. Records without a timestamp have no age,
    /// and those with a timestamp from the future age from their arrival.
    pub max_age_ms: Option<u64>,
    /// Whether only the last record of each key stays, as long as the limits keep it.
    #[serde(skip)]
    pub compact: bool,
}

impl Index {
    /// Restores an index from its parts. Returns `None` if they are inconsistent.
    pub(super) fn from_parts(chunks: Vec<Chunk>, end: Offset, last_index: u64) -> Option<Self> {
        let Some(first) = chunks.first() else { return Some(Self { end, last_index, ..Self::default() }) };
        let mut index = Self { end: first.base_offset, ..Self::default() };
        for chunk in &chunks {
            if chunk.base_offset != index.end || chunk.base_index < index.last_index || chunk.batches == 0 {
                return None;
            }
            let last = chunk.locations().last()?;
            if chunk.locations().count() != chunk.batches as usize {
                return None;
            }
            index.end = last.base_offset.advance(u64::from(last.records));
            index.last_index = last.index;
            index.bytes = index.bytes.checked_add(chunk.bytes)?;
        }
        (index.end == end && index.last_index == last_index).then_some(Self { chunks, ..index })
    }

    /// Restores the index of a partition that uses segments. Returns `None` if the parts are inconsistent.
    pub(super) fn from_segmented(chunks: Vec<Chunk>, end: Offset, last_index: u64, last_batch: Offset) -> Option<Self> {
        let is_ordered = chunks.iter().map(|chunk| chunk.base_offset).chain([end]).is_sorted_by(|one, next| one < next);
        let bytes = chunks.iter().try_fold(0_u64, |sum, chunk| sum.checked_add(chunk.bytes))?;
        (is_ordered && last_batch <= end).then_some(Self {
            chunks,
            end,
            last_index,
            segmented_last: Some(last_batch),
            bytes,
        })
    }

    /// Returns the offset of the last batch that was ever appended, if the partition uses segments.
    pub(super) const fn segmented_last(&self) -> Option<Offset> {
        self.segmented_last
    }

    /// Stops tracking single batches. Passes each of those that are kept to `take`, with its approximate size.
    pub(super) fn use_segments(&mut self, mut take: impl FnMut(BatchLocation, u64)) {
        self.segmented_last = Some(self.last_batch());
        for chunk in &mut self.chunks {
            chunk.locations().for_each(|location| take(location, chunk.bytes / u64::from(chunk.batches)));
            chunk.steps = Vec::new();
        }
    }

    /// Lets an index that never had a record begin at `offset`.
    pub(super) const fn begin_at(&mut self, offset: Offset) {
        self.end = offset;
    }

    pub(super) const fn last_index(&self) -> u64 {
        self.last_index
    }

    /// The offset of the first record that is kept; the end if there is none.
    pub(super) fn start(&self) -> Offset {
        self.chunks.first().map_or(self.end, |chunk| chunk.base_offset)
    }

    /// The Raft index of the first batch that is kept; if there is none, one that no batch has had.
    pub(super) fn first_index(&self) -> u64 {
        self.chunks.first().map_or(self.last_index + 1, |chunk| chunk.base_index)
    }

    /// Size of the batches that are kept.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// An offset from which on the first record at or after this time is found within a chunk; `None` if there is none.
    pub(super) fn first_since(&self, timestamp_ms: i64) -> Option<Offset> {
        let chunk = self.chunks.iter().find(|chunk| chunk.max_timestamp_ms >= timestamp_ms);
        chunk.map(|chunk| chunk.base_offset)
    }

    /// Returns the largest timestamp of a batch that is kept, or was until a deletion or a compaction.
    pub(super) fn max_timestamp_ms(&self) -> Option<i64> {
        self.chunks.iter().map(|chunk| chunk.max_timestamp_ms).max()
    }

    /// Removes the records before `before`, in whole chunks.
    pub(super) fn trim(&mut self, before: Offset) {
        let count = self.count_chunks_before(before);
        self.bytes -= self.chunks.drain(..count).map(|chunk| chunk.bytes).sum::<u64>();
    }

    /// Records that the records before `before` had arrived by `at_ms`, in whole chunks. An earlier record of the time
    /// stays.
    pub(super) fn mark_arrival(&mut self, before: Offset, at_ms: i64) {
        let count = self.count_chunks_before(before);
        for chunk in &mut self.chunks[..count] {
            chunk.arrived_ms.get_or_insert(at_ms);
        }
    }

    /// Returns whether a chunk has a timestamp from the future, and no time of arrival by which it could expire.
    pub(super) fn lacks_arrival(&self, now_ms: i64) -> bool {
        let latest_ms = now_ms.saturating_add(TIMESTAMP_AHEAD_MS_MAX);
        self.chunks.iter().any(|chunk| chunk.arrived_ms.is_none() && chunk.max_timestamp_ms > latest_ms)
    }

    fn count_chunks_before(&self, before: Offset) -> usize {
        let ends = self.chunks.iter().skip(1).map(|chunk| chunk.base_offset).chain([self.end]);
        // An index without chunks still has an end, which must not count.
        ends.take_while(|end| *end <= before).count().min(self.chunks.len())
    }

    /// The offset before which all records exceed `retention` at `now_ms`; `None` if they all stay.
    pub(super) fn expired(&self, retention: Retention, now_ms: i64) -> Option<Offset> {
        let oldest_ms = retention.max_age_ms.map(|age| now_ms.saturating_sub_unsigned(age));
        let mut bytes = self.bytes();
        let mut expired = None;
        for (number, chunk) in self.chunks.iter().enumerate() {
            let next = self.chunks.get(number + 1);
            let newest_ms = chunk.max_timestamp_ms.min(chunk.arrived_ms.unwrap_or(i64::MAX));
            let is_old = chunk.max_timestamp_ms >= 0 && oldest_ms.is_some_and(|oldest| newest_ms < oldest);
            // The newest records stay regardless of the limit, since readers might never see them otherwise.
            let is_over_size = next.is_some() && retention.max_bytes.is_some_and(|max| bytes > max);
            if !is_old && !is_over_size {
                break;
            }
            bytes -= chunk.bytes;
            expired = Some(next.map_or(self.end, |next| next.base_offset));
        }
        expired
    }

    pub(super) fn chunks(&self) -> &[Chunk] {
        &self.chunks
    }

    /// Adds the entry at `index`, which has the next `records` records, with this size and largest timestamp.
    pub(super) fn push(&mut self, index: u64, records: u32, bytes: u64, max_timestamp_ms: i64) {
        assert!(self.end == Offset::ZERO || self.last_index < index, "entry {index} after {}", self.last_index);
        assert!(records > 0, "entry {index} without records");

        let bytes_min = self.segmented_last.map_or(0, |_| self.bytes / CHUNK_SHARE_DIVISOR);
        let is_full =
            |chunk: &Chunk| (chunk.batches >= CHUNK_BATCHES || chunk.bytes >= CHUNK_BYTES) && chunk.bytes >= bytes_min;
        if self.chunks.last().is_none_or(is_full) {
            self.chunks.push(Chunk {
                base_offset: self.end,
                base_index: index,
                batches: 0,
                steps: Vec::new(),
                bytes: 0,
                max_timestamp_ms: -1,
                arrived_ms: None,
            });
            self.last_index = index;
        }

        let chunk = self.chunks.last_mut().expect("a chunk was added above if there was none");
        if let Some(last) = &mut self.segmented_last {
            *last = self.end;
        } else {
            put(&mut chunk.steps, index - self.last_index);
            put(&mut chunk.steps, u64::from(records));
        }

        chunk.batches = chunk.batches.saturating_add(1);
        self.bytes += bytes;
        chunk.bytes += bytes;
        chunk.max_timestamp_ms = chunk.max_timestamp_ms.max(max_timestamp_ms);
        chunk.arrived_ms = None;

        self.last_index = index;
        self.end = self.end.advance(u64::from(records));
    }

    pub(super) const fn end(&self) -> Offset {
        self.end
    }

    /// The offset of the last batch's first record; the end if there is no batch.
    pub(super) fn last_batch(&self) -> Offset {
        let last_of = |chunk: &Chunk| self.segmented_last.or_else(|| Some(chunk.locations().last()?.base_offset));
        self.chunks.last().and_then(last_of).unwrap_or(self.end)
    }

    /// The batch that holds `from`, or if that is gone the first one, and those after it, at most `batches_max`; empty
    /// from the end on.
    pub(super) fn locations(&self, from: Offset, batches_max: usize) -> Vec<BatchLocation> {
        let first = self.chunks.partition_point(|chunk| chunk.base_offset <= from).saturating_sub(1);
        let locations = self.chunks[first.min(self.chunks.len())..].iter().flat_map(Chunk::locations);
        let locations = locations.skip_while(|p| p.base_offset.advance(u64::from(p.records)) <= from);
        locations.take(batches_max).collect()
    }

    /// Checks all chunks; returns how many records there ever were.
    pub(super) fn check(&self) -> u64 {
        let rebuilt = match self.segmented_last {
            Some(last) => Self::from_segmented(self.chunks.clone(), self.end, self.last_index, last),
            None => Self::from_parts(self.chunks.clone(), self.end, self.last_index),
        };
        assert_eq!(rebuilt.as_ref(), Some(self), "chunks follow each other up to the end");
        self.end.get()
    }
}

impl Chunk {
    fn locations(&self) -> impl Iterator<Item = BatchLocation> + '_ {
        let mut steps = &self.steps[..];
        let mut index = self.base_index;
        let mut end = self.base_offset;
        std::iter::from_fn(move || {
            index = index.checked_add(take(&mut steps)?)?;
            let records = u32::try_from(take(&mut steps)?).ok().filter(|n| *n > 0)?;
            let base_offset = end;
            end = end.advance(u64::from(records));
            Some(BatchLocation { index, base_offset, records })
        })
    }
}

fn put(bytes: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        bytes.push((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

fn take(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn trimming_an_empty_index_changes_nothing() {
        let mut index = Index::default();
        index.trim(Offset::ZERO);
        assert_eq!(index, Index::default());
    }

    proptest! {
        /// Compares with a plain list of batches. Uses more than two chunks, so that lookups at chunk boundaries are
        /// covered.
        #[test]
        fn every_offset_is_found(batches in proptest::collection::vec((1..300_u64, 1..70_000_u32), 1..600)) {
            let (mut index, mut list, mut at) = (Index::default(), Vec::new(), 0);
            for (step, records) in batches {
                at += step;
                list.push(BatchLocation { index: at, base_offset: index.end(), records });
                index.push(at, records, step * 20_000, at as i64);
            }
            index.check();
            for (n, location) in list.iter().enumerate() {
                let last = location.base_offset.advance(u64::from(location.records) - 1);
                let expected = &list[n..list.len().min(n + 3)];
                prop_assert_eq!(&index.locations(location.base_offset, 3)[..], expected);
                prop_assert_eq!(&index.locations(last, 3)[..], expected);
            }
            prop_assert_eq!(index.locations(index.end(), 3), vec![]);
            prop_assert_eq!(Index::from_parts(index.chunks().to_vec(), index.end(), index.last_index()), Some(index));
        }

        /// Fails if a record is deleted that must stay, or if the location of a remaining record changes.
        #[test]
        fn trim_deletes_only_the_oldest_records(
            batches in proptest::collection::vec((1..300_u64, 1..70_000_u32), 1..600),
            percent in 0..120_u64,
        ) {
            let (mut index, mut list, mut at) = (Index::default(), Vec::new(), 0);
            for (step, records) in batches {
                at += step;
                list.push(BatchLocation { index: at, base_offset: index.end(), records });
                index.push(at, records, step * 20_000, at as i64);
            }
            let before = Offset::ZERO.advance(index.end().get() * percent / 100);
            let end = index.end();
            index.trim(before);
            index.check();
            list.retain(|location| location.base_offset >= index.start());
            prop_assert!(index.start() <= before && index.end() == end);
            prop_assert_eq!(index.locations(Offset::ZERO, usize::MAX), list.clone());
            prop_assert!(list.first().is_none_or(|first| first.index == index.first_index()));
            index.push(at + 1, 1, 1, 1);
            index.check();
        }
    }

    /// Fails if more stays than a limit allows, or if the newest records are deleted with the old ones.
    #[test]
    fn records_expire_by_size_and_by_age() {
        let mut index = Index::default();
        for n in 0..10 {
            // A chunk each.
            index.push(n, 5, CHUNK_BYTES, 1_000 * n as i64);
        }
        let at = |offset| Some(Offset::ZERO.advance(offset));
        let size = |chunks| Retention { max_bytes: Some(chunks * CHUNK_BYTES), ..Retention::default() };
        let age = |ms| Retention { max_age_ms: Some(ms), ..Retention::default() };
        assert_eq!(index.expired(Retention::default(), i64::MAX), None);
        assert_eq!([10, 9, 4, 0].map(|chunks| index.expired(size(chunks), 0)), [None, at(5), at(30), at(45)]);
        assert_eq!([9_000, 8_999, 5_000].map(|ms| index.expired(age(ms), 9_000)), [None, at(5), at(20)]);
        assert_eq!([0, 3_001, 9_001].map(|ms| index.first_since(ms)), [at(0), at(20), None]);
        assert_eq!(index.expired(age(5_000), 15_000), at(50), "all are old");
        index.trim(Offset::ZERO.advance(50));
        assert_eq!((index.start(), index.bytes(), index.locations(Offset::ZERO, 9)), (index.end(), 0, Vec::new()));
        assert_eq!(index.expired(age(0), i64::MAX), None);
    }

    #[test]
    fn empty_index_has_no_locations() {
        assert_eq!(Index::default().locations(Offset::ZERO, 9), []);
    }

    /// Fails if each snapshot of a large partition would have to write an index that grows with its records.
    #[test]
    fn terabyte_in_segments_takes_some_thousand_chunks() {
        let mut index = Index::default();
        index.use_segments(|_, _| ());
        (0..1_000_000).for_each(|n| index.push(n, 1, CHUNK_BYTES, 0));
        index.check();
        assert!(index.chunks().len() < 10_000, "{} chunks", index.chunks().len());
        assert!(index.chunks().iter().all(|chunk| chunk.steps.is_empty() && chunk.bytes < index.bytes() / 1_000));
    }

    /// An index of every batch is only affordable if each batch takes little memory.
    #[test]
    fn batch_takes_a_few_bytes() {
        let mut index = Index::default();
        for n in 0..100_000 {
            index.push(n, 100, 100, 0);
        }
        let bytes: usize = index.chunks().iter().map(|c| c.steps.len() + size_of::<Chunk>()).sum();
        assert!(bytes < 300_000, "{bytes} bytes for 100,000 batches");
    }
}
