//! Decides when an engine may append an entry while its earlier ones aren't committed yet.
//!
//! Waiting for those adds up to a round trip and a sync to each command, but lets the next entry grow. So an entry goes
//! early only if it is no smaller than the one before it, and only while the node has processor time to spare.

use std::collections::VecDeque;

use crate::worker_load::WorkerLoad;

/// The maximum number of entries that one engine has in flight.
const ENTRIES_MAX: usize = 4;

/// The size of the entries in flight from which on the next one waits.
const OPEN_BYTES_MAX: usize = 2 * 1024 * 1024;

/// An entry of this size gains nothing by growing.
const LARGE_BYTES: usize = 512 * 1024;

/// The size of an entry.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the engines of this workspace make one")]
pub struct ProposalSize {
    /// The number of callers that wait for it.
    pub callers: usize,
    /// About its size in bytes.
    pub bytes: usize,
}

/// The entries that an engine has in flight, the oldest first. `T` is what the engine keeps of each.
#[derive(Debug)]
pub struct ProposalWindow<T> {
    open: VecDeque<(ProposalSize, T)>,
    load: WorkerLoad,
}

impl<T> ProposalWindow<T> {
    /// Makes an empty window.
    #[must_use]
    pub const fn new(load: WorkerLoad) -> Self {
        Self { open: VecDeque::new(), load }
    }

    /// Returns whether an entry of the size `next` may be appended now. An empty window admits any.
    pub fn admits(&self, next: ProposalSize) -> bool {
        let Some((newest, _)) = self.open.back() else { return true };
        if self.is_full() {
            return false;
        }
        next.bytes >= LARGE_BYTES || (next.callers >= newest.callers.max(1) && !self.load.is_saturated())
    }

    /// Returns whether no entry is admitted before the oldest one has ended.
    pub fn is_full(&self) -> bool {
        let open_bytes: usize = self.open.iter().map(|(size, _)| size.bytes).sum();
        self.open.len() >= ENTRIES_MAX || open_bytes >= OPEN_BYTES_MAX
    }

    /// Adds the newest entry.
    pub fn push(&mut self, size: ProposalSize, entry: T) {
        self.open.push_back((size, entry));
    }

    /// Removes the oldest entry.
    pub fn pop(&mut self) -> Option<T> {
        self.open.pop_front().map(|(_, entry)| entry)
    }

    /// Returns the oldest entry.
    pub fn oldest_mut(&mut self) -> Option<&mut T> {
        self.open.front_mut().map(|(_, entry)| entry)
    }

    /// Returns the entries, the oldest first.
    pub fn entries(&self) -> impl Iterator<Item = &T> {
        self.open.iter().map(|(_, entry)| entry)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const fn small(callers: usize) -> ProposalSize {
        ProposalSize { callers, bytes: 100 }
    }

    fn idle_window() -> ProposalWindow<()> {
        ProposalWindow::new(WorkerLoad::new(|| Duration::ZERO))
    }

    #[tokio::test(start_paused = true)]
    async fn window_is_bounded_in_entries_and_in_bytes() {
        for (bytes, expected) in [(100, ENTRIES_MAX), (OPEN_BYTES_MAX / 2, 2), (10 * OPEN_BYTES_MAX, 1)] {
            let size = ProposalSize { callers: 1, bytes };
            let mut window = idle_window();
            while window.admits(size) {
                window.push(size, ());
            }
            assert_eq!(window.entries().count(), expected);

            window.pop();
            assert!(window.admits(size));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn entry_that_is_smaller_than_the_one_before_waits() {
        let mut window = idle_window();
        window.push(small(8), ());
        assert_eq!([7, 8].map(|callers| window.admits(small(callers))), [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn saturated_node_appends_only_large_entries_early() {
        let began = tiebeam_world::now();
        let mut window = ProposalWindow::new(WorkerLoad::new(move || tiebeam_world::now().since(began)));
        tiebeam_world::sleep(WorkerLoad::SAMPLE_TIME).await;
        assert!(window.admits(small(1)));

        window.push(small(1), ());
        assert!(!window.admits(small(100)));
        assert!(window.admits(ProposalSize { callers: 1, bytes: LARGE_BYTES }));
    }
}
