use bytes::Bytes;

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The index. Indexes are consecutive within a group, and start at 1 or after the purged index.
    pub index: u64,
    /// The content; opaque here.
    pub payload: Bytes,
}

/// An entry whose payload is `head` followed by `body`. So a large body needn't be copied to give it a head.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SplitEntry {
    /// As [`Entry::index`].
    pub index: u64,
    /// The start of the payload. Empty if the entry was written whole, or was read from the disk.
    pub head: Bytes,
    /// The rest of the payload. The log keeps its whole allocation while the entry is cached.
    pub body: Bytes,
}

impl SplitEntry {
    /// Makes an entry without copying anything.
    #[must_use]
    pub const fn new(index: u64, head: Bytes, body: Bytes) -> Self {
        Self { index, head, body }
    }

    pub(crate) const fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }
}

impl From<Entry> for SplitEntry {
    fn from(Entry { index, payload }: Entry) -> Self {
        Self::new(index, Bytes::new(), payload)
    }
}

/// Copies the payload if it has a head.
impl From<SplitEntry> for Entry {
    fn from(SplitEntry { index, head, body }: SplitEntry) -> Self {
        let payload = if head.is_empty() { body } else { [head, body].concat().into() };
        Self { index, payload }
    }
}

/// The location of an entry's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) segment: u64,
    pub(crate) offset: u32,
    /// Length of the entry in bytes, with its blob if it has one.
    pub(crate) length: u32,
}
