//! The format of a segment: one header, followed by records. All integers are little-endian. See `wal.md`.

use bytes::Bytes;
use tiebeam_wire::{GroupId, checksum};

/// The first bytes of a segment. The line ends and the control character reveal a transfer that converted the file as
/// text.
pub(crate) const SEGMENT_MAGIC: [u8; 8] = *b"TBWAL\r\n\x1a";
pub(crate) const SEGMENT_VERSION: u32 = 1;
pub(crate) const SEGMENT_HEADER_BYTES: usize = 40;
pub(crate) const RECORD_HEADER_BYTES: usize = 33;

/// Marks the last record of a batch. A batch without it was not written completely.
const ENDS_BATCH: u8 = 0x80;

/// The header of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// The segment's number, equal to its file name.
    pub(crate) seq: u64,
    /// The number of its first batch, the checkpoint.
    pub(crate) batch: u64,
    /// The length of the previous segment in bytes, or 0 for the first one. It reveals a sealed segment that lost its
    /// end.
    pub(crate) previous_bytes: u64,
}

/// Why the first bytes of a file are not a segment header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    Magic,
    Version(u32),
    Checksum,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(&SEGMENT_MAGIC);
        bytes[8..12].copy_from_slice(&SEGMENT_VERSION.to_le_bytes());
        bytes[12..20].copy_from_slice(&self.seq.to_le_bytes());
        bytes[20..28].copy_from_slice(&self.batch.to_le_bytes());
        bytes[28..36].copy_from_slice(&self.previous_bytes.to_le_bytes());
        let crc = checksum::crc32c(&bytes[..36]);
        bytes[36..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8; SEGMENT_HEADER_BYTES]) -> Result<Self, BadHeader> {
        if bytes[..8] != SEGMENT_MAGIC {
            return Err(BadHeader::Magic);
        }
        if checksum::crc32c(&bytes[..36]) != u32_at(bytes, 36) {
            return Err(BadHeader::Checksum);
        }
        // The version comes after the checksum: a flipped bit must not look like a newer version, which needs a
        // different remedy.
        match u32_at(bytes, 8) {
            SEGMENT_VERSION => {}
            other => return Err(BadHeader::Version(other)),
        }
        Ok(Self { seq: u64_at(bytes, 12), batch: u64_at(bytes, 20), previous_bytes: u64_at(bytes, 28) })
    }
}

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// Appends `payload` at `index`.
    Entry = 1,
    /// Sets state slot `index` to `payload`.
    State = 2,
    /// Removes all entries after `index`.
    Truncate = 3,
    /// Marks all entries up to and including `index` as unneeded. `payload` becomes state slot `Purged`.
    Purge = 4,
    /// Removes the group.
    Remove = 5,
    /// Starts a checkpoint. `payload` lists the sealed segments that exist, as pairs of first and last number.
    CheckpointSegments = 6,
    /// Describes a group in a checkpoint. `index` is its last index, and `payload` has its purged index and state
    /// slots.
    CheckpointGroup = 7,
    /// Records that segment `index` is no longer needed. Its file is removed once this record is durable.
    SegmentDropped = 8,
    /// Records that the log was closed properly. It proves that the batch before it was synced.
    Closed = 9,
    /// Copies the entry at `index`, so that its old segment can be removed. From here on, the entry is read from this
    /// record.
    Moved = 10,
    /// Appends an entry at `index`. `payload` has the location of the entry's blob, and the bytes before it.
    EntryWithBlob = 11,
}

impl RecordKind {
    fn decode(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Entry,
            2 => Self::State,
            3 => Self::Truncate,
            4 => Self::Purge,
            5 => Self::Remove,
            6 => Self::CheckpointSegments,
            7 => Self::CheckpointGroup,
            8 => Self::SegmentDropped,
            9 => Self::Closed,
            10 => Self::Moved,
            11 => Self::EntryWithBlob,
            _ => return None,
        })
    }
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordHeader {
    /// Length of the payload in bytes.
    pub(crate) length: u32,
    pub(crate) kind: RecordKind,
    pub(crate) ends_batch: bool,
    pub(crate) batch: u64,
    pub(crate) group: GroupId,
    pub(crate) index: u64,
}

impl RecordHeader {
    /// Decodes a header. Its checksum can only be verified together with the payload.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < RECORD_HEADER_BYTES {
            return None;
        }
        Some(Self {
            length: u32_at(bytes, 0),
            kind: RecordKind::decode(bytes[8] & !ENDS_BATCH)?,
            ends_batch: bytes[8] & ENDS_BATCH != 0,
            batch: u64_at(bytes, 9),
            group: GroupId(u64_at(bytes, 17)),
            index: u64_at(bytes, 25),
        })
    }

    /// Returns the length of the whole record in bytes.
    pub(crate) fn record_bytes(&self) -> u64 {
        RECORD_HEADER_BYTES as u64 + u64::from(self.length)
    }
}

/// Verifies the record `bytes` at `offset` of segment `seq`, and returns its header; `None` if it is not exactly one
/// valid record.
pub(crate) fn verify(seq: u64, offset: u64, bytes: &[u8]) -> Option<RecordHeader> {
    let head = RecordHeader::decode(bytes)?;
    let whole = head.record_bytes() == bytes.len() as u64;
    let is_intact = record_checksum(seq, offset, bytes) == u32_at(bytes, 4);
    (whole && (is_intact || tiebeam_world::mutation("ignore-checksum"))).then_some(head)
}

/// Computes a checksum over the content and the location. A misdirected write, or a copy of a segment inside a payload,
/// is therefore not a valid record.
fn record_checksum(seq: u64, offset: u64, record: &[u8]) -> u32 {
    let location = checksum::extend(checksum::crc32c(&seq.to_le_bytes()), &offset.to_le_bytes());
    checksum::extend(checksum::extend(location, &record[..4]), &record[8..])
}

/// Builds the records of one batch.
#[derive(Debug)]
pub(crate) struct BatchBuilder {
    seq: u64,
    base: u64,
    batch: u64,
    records: Batch,
    /// The last record. Its checksum is computed once it is known whether the record ends the batch.
    open: Option<OpenRecord>,
}

#[derive(Debug)]
struct OpenRecord {
    /// Its start in [`Batch::buffer`], and in the segment.
    start: usize,
    offset: u64,
    /// The checksum and the size of its shared end, if it has one.
    shared: Option<(u32, usize)>,
}

/// The bytes of a batch. Large payloads stay in the memory of their entries.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) buffer: Vec<u8>,
    /// Each of these belongs before the byte of `buffer` at its index.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: u64,
}

impl Batch {
    pub(crate) const fn len(&self) -> u64 {
        self.buffer.len() as u64 + self.shared_bytes
    }

    /// Returns its bytes in their order.
    pub(crate) fn parts(&self) -> Vec<&[u8]> {
        let mut parts = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut from = 0;
        for (at, shared) in &self.shared {
            parts.extend([&self.buffer[from..*at], shared]);
            from = *at;
        }
        parts.push(&self.buffer[from..]);
        parts
    }
}

impl BatchBuilder {
    /// Starts batch number `batch` at offset `base` of segment `seq`, and reuses the memory of `buffer`.
    pub(crate) fn new(seq: u64, base: u64, batch: u64, mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        Self { seq, base, batch, records: Batch { buffer, shared: Vec::new(), shared_bytes: 0 }, open: None }
    }

    /// Adds a record and returns its offset in the segment.
    pub(crate) fn push(&mut self, kind: RecordKind, group: GroupId, index: u64, payload: &[u8]) -> u64 {
        self.begin_record(kind, group, index, payload, None)
    }

    /// Adds an entry of `head` and `body`, and returns its offset. It neither copies nor reads `body`, whose CRC-32C is
    /// `body_checksum`.
    pub(crate) fn push_shared(
        &mut self,
        group: GroupId,
        index: u64,
        head: &[u8],
        body: Bytes,
        body_checksum: u32,
    ) -> u64 {
        let offset = self.begin_record(RecordKind::Entry, group, index, head, Some((body_checksum, body.len())));
        self.records.shared_bytes += body.len() as u64;
        self.records.shared.push((self.records.buffer.len(), body));
        offset
    }

    /// Ends the batch, which is empty if it has no records.
    pub(crate) fn finish_shared(mut self) -> Batch {
        self.seal(ENDS_BATCH);
        self.records
    }

    /// As [`BatchBuilder::finish_shared`], but returns the bytes in one piece.
    pub(crate) fn finish(self) -> Vec<u8> {
        self.finish_shared().parts().concat()
    }

    fn begin_record(
        &mut self,
        kind: RecordKind,
        group: GroupId,
        index: u64,
        payload: &[u8],
        shared: Option<(u32, usize)>,
    ) -> u64 {
        self.seal(0);
        let offset = self.base + self.records.len();
        let bytes = &mut self.records.buffer;
        self.open = Some(OpenRecord { start: bytes.len(), offset, shared });

        let length = payload.len() + shared.map_or(0, |(_, bytes)| bytes);
        bytes.extend_from_slice(&u32::try_from(length).expect("payload limit is below 4 GiB").to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        bytes.push(kind as u8);
        bytes.extend_from_slice(&self.batch.to_le_bytes());
        bytes.extend_from_slice(&group.0.to_le_bytes());
        bytes.extend_from_slice(&index.to_le_bytes());
        bytes.extend_from_slice(payload);
        offset
    }

    fn seal(&mut self, flag: u8) {
        let Some(OpenRecord { start, offset, shared }) = self.open.take() else { return };
        let record = &mut self.records.buffer[start..];
        record[8] |= flag;

        let mut crc = record_checksum(self.seq, offset, record);
        if let Some((shared_checksum, bytes)) = shared {
            crc = checksum::combine(crc, shared_checksum, bytes);
        }
        record[4..8].copy_from_slice(&crc.to_le_bytes());
    }
}

/// Returns the name of segment `seq`.
pub(crate) fn segment_name(seq: u64) -> String {
    format!("{seq:020}.wal")
}

/// Parses the number in the name of a segment; `None` if it is not such a name.
pub(crate) fn parse_segment_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    let seq = digits.parse().ok().filter(|_| digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit()))?;
    (seq > 0).then_some(seq)
}

/// Reads a little-endian u32 at `at`. `bytes` must be long enough.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("slice of four bytes"))
}

/// Reads a little-endian u64 at `at`. `bytes` must be long enough.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("slice of eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden bytes. A change makes all existing logs unreadable, and needs a new format version.
    #[test]
    fn golden_bytes_of_a_header() {
        let header = SegmentHeader { seq: 2, batch: 3, previous_bytes: 0x1122 };
        let bytes = header.encode();
        assert_eq!(
            hex::encode(bytes),
            "544257414c0d0a1a01000000020000000000000003000000000000002211000000000000cf8fee27"
        );
        assert_eq!(SegmentHeader::decode(&bytes), Ok(header));
    }

    /// Golden bytes of two records in one batch, of which the second ends the batch. The checksums come from another
    /// implementation.
    #[test]
    fn golden_bytes_of_a_batch() {
        let mut batch = BatchBuilder::new(1, 40, 7, Vec::new());
        assert_eq!(batch.push(RecordKind::Entry, GroupId(5), 9, b"tie"), 40);
        assert_eq!(batch.push(RecordKind::Truncate, GroupId(5), 8, b""), 76);
        let bytes = batch.finish();
        assert_eq!(
            hex::encode(&bytes[..36]),
            "03000000ae74f48501070000000000000005000000000000000900000000000000746965"
        );
        assert_eq!(hex::encode(&bytes[36..]), "00000000fb398d4d83070000000000000005000000000000000800000000000000");
    }

    /// Golden bytes. A moved entry differs from a new one only in its kind.
    #[test]
    fn golden_bytes_of_a_moved_entry() {
        let mut batch = BatchBuilder::new(1, 40, 7, Vec::new());
        batch.push(RecordKind::Moved, GroupId(5), 9, b"tie");
        let bytes = batch.finish();
        assert_eq!(hex::encode(&bytes[..4]), "03000000");
        assert_eq!(hex::encode(&bytes[8..]), "8a070000000000000005000000000000000900000000000000746965");
        assert_eq!(verify(1, 40, &bytes).map(|head| head.kind), Some(RecordKind::Moved));
    }

    #[test]
    fn shared_payloads_give_the_same_bytes_as_copied_ones() {
        let mut copied = BatchBuilder::new(1, 40, 7, Vec::new());
        let mut shared = BatchBuilder::new(1, 40, 7, Vec::new());
        let body = Bytes::from_static(b"beam");
        for (index, head) in [(1, "tie"), (2, ""), (3, "t")] {
            let vote = |batch: &mut BatchBuilder| batch.push(RecordKind::State, GroupId(5), 0, b"vote");
            if index == 3 {
                assert_eq!(vote(&mut shared), vote(&mut copied));
            }
            assert_eq!(
                shared.push_shared(GroupId(5), index, head.as_bytes(), body.clone(), checksum::crc32c(&body)),
                copied.push(RecordKind::Entry, GroupId(5), index, format!("{head}beam").as_bytes())
            );
        }

        let shared = shared.finish_shared();
        assert_eq!(shared.parts().iter().filter(|part| part.as_ptr() == body.as_ptr()).count(), 3);
        assert_eq!(shared.parts().concat(), copied.finish());
    }

    #[test]
    fn record_is_valid_only_where_it_was_written() {
        let mut batch = BatchBuilder::new(1, 40, 7, Vec::new());
        batch.push(RecordKind::Entry, GroupId(5), 9, b"tie");
        let bytes = batch.finish();
        assert!(verify(1, 40, &bytes).is_some());
        assert_eq!(verify(1, 41, &bytes), None);
        assert_eq!(verify(2, 40, &bytes), None);
    }

    #[test]
    fn any_flipped_bit_of_a_record_is_found() {
        let mut batch = BatchBuilder::new(1, 40, 7, Vec::new());
        batch.push(RecordKind::State, GroupId(5), 0, b"beam");
        let bytes = batch.finish();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(verify(1, 40, &flipped), None, "bit {bit}");
        }
    }

    #[test]
    fn segment_names_are_strict() {
        assert_eq!(parse_segment_name(&segment_name(17)), Some(17));
        for name in ["17.wal", "00000000000000000000.wal", "+0000000000000000017.wal", "lock", "x.wal"] {
            assert_eq!(parse_segment_name(name), None, "{name}");
        }
    }
}
