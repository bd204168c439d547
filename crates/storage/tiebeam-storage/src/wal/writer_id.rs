/// The number of threads that write blobs. The blobs of further groups wait for their turn.
const BLOB_THREADS_MAX: usize = 8;

/// Identifies one of the threads that write a log's files. Each of them may hang or lack space by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriterId(usize);

impl WriterId {
    /// The writer of the segments. In a log without threads, it writes the blobs too.
    pub(crate) const SEGMENTS: Self = Self(0);
    pub(crate) const FIRST_OF_BLOBS: Self = Self(1);
    pub(crate) const COUNT: usize = 1 + BLOB_THREADS_MAX;

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT).map(Self)
    }

    /// Returns the id of one more thread, unless this is the last one.
    pub(crate) fn next(self) -> Option<Self> {
        Self::all().nth(self.0 + 1)
    }

    /// Returns a number below [`WriterId::COUNT`].
    pub(crate) const fn index(self) -> usize {
        self.0
    }
}
