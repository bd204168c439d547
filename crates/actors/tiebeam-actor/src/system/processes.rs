//! The process table of a node. It is sharded, because actors start and end on all cores at once.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use tiebeam_world::{read_lock, write_lock};

use crate::process::{MessageCounts, Process};

/// The number of shards. Consecutive serials lie in different shards.
const SHARDS: usize = 64;

/// The table closes as soon as it is empty.
const CLOSING: u64 = 1 << 62;

/// The table takes no more processes. With this flag the count exceeds every limit.
const CLOSED: u64 = 1 << 63;

#[derive(Default)]
struct Shard {
    alive: HashMap<u64, Arc<dyn Process>, BuildHasherDefault<SerialHasher>>,
    /// The message counts of processes that have ended.
    ended: MessageCounts,
}

pub(super) struct Processes {
    shards: Box<[RwLock<Shard>]>,
    /// The number of processes, and the flags [`CLOSING`] and [`CLOSED`]. One value, so that no start overlaps the close.
    count: AtomicU64,
    /// Whether new processes are refused although the table isn't empty.
    is_refusing: AtomicBool,
}

/// Hashes serials. They count up and can't be chosen by an attacker.
#[derive(Default)]
struct SerialHasher(u64);

impl Hasher for SerialHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("serials are hashed as a whole");
    }

    fn write_u64(&mut self, serial: u64) {
        // Fibonacci hashing (Knuth, TAOCP 3, 6.4). The lowest bits of the serial select the shard and are equal within
        // it. The rotation puts the highest bits, which are mixed best, in their place.
        self.0 = serial.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
    }
}

impl Default for Processes {
    fn default() -> Self {
        let shards = (0..SHARDS).map(|_| RwLock::default()).collect();
        Self { shards, count: AtomicU64::new(0), is_refusing: AtomicBool::new(false) }
    }
}

impl Processes {
    /// Adds a process unless the table already holds `limit` processes, or is closed.
    pub(super) fn add(&self, serial: u64, process: Arc<dyn Process>, limit: u32) -> bool {
        if self.is_refusing() {
            return false;
        }
        if self.count.fetch_add(1, Ordering::Relaxed) & !CLOSING >= u64::from(limit) {
            self.count.fetch_sub(1, Ordering::Relaxed);
            return false;
        }
        write_lock(self.shard(serial)).alive.insert(serial, process);
        true
    }

    pub(super) fn remove(&self, serial: u64) {
        let mut shard = write_lock(self.shard(serial));
        let removed = shard.alive.remove(&serial);
        if let Some(removed) = &removed {
            shard.ended += removed.counts();
            // Under the lock, so that a thread that doesn't find the process also sees the new count.
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
        drop(shard);
        // Without the lock, because this may be the last reference.
        drop(removed);
    }

    pub(super) fn get(&self, serial: u64) -> Option<Arc<dyn Process>> {
        read_lock(self.shard(serial)).alive.get(&serial).cloned()
    }

    /// Lists all processes in start order. Processes that start or end meanwhile may be missing.
    pub(super) fn all(&self) -> Vec<Arc<dyn Process>> {
        let mut all: Vec<(u64, Arc<dyn Process>)> = Vec::new();
        for shard in &self.shards {
            let shard = read_lock(shard);
            all.extend(shard.alive.iter().map(|(serial, process)| (*serial, Arc::clone(process))));
        }
        all.sort_unstable_by_key(|(serial, _)| *serial);
        all.into_iter().map(|(_, process)| process).collect()
    }

    /// Removes and returns all processes.
    pub(super) fn take_all(&self) -> Vec<Arc<dyn Process>> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(write_lock(shard).alive.drain().map(|(_, process)| process));
        }
        self.count.fetch_sub(all.len() as u64, Ordering::Relaxed);
        all
    }

    /// Returns the message counts of all processes, including those that have ended, and the number of waiting
    /// messages.
    pub(super) fn totals(&self) -> (MessageCounts, u64) {
        let mut counts = MessageCounts::default();
        let mut waiting = 0;
        for shard in &self.shards {
            let shard = read_lock(shard);
            counts += shard.ended;
            for process in shard.alive.values() {
                counts += process.counts();
                waiting += process.queue_len() as u64;
            }
        }
        (counts, waiting)
    }

    pub(super) fn count(&self) -> u32 {
        (self.count.load(Ordering::Relaxed) & !(CLOSING | CLOSED)) as u32
    }

    /// Takes no more processes from now on.
    pub(super) fn refuse_all(&self) {
        self.is_refusing.store(true, Ordering::Release);
    }

    pub(super) fn is_refusing(&self) -> bool {
        self.is_refusing.load(Ordering::Acquire)
    }

    /// Allows [`close_if_due`](Self::close_if_due) to close the table.
    pub(super) fn begin_closing(&self) {
        self.count.fetch_or(CLOSING, Ordering::Relaxed);
    }

    /// Closes the table if it is closing and empty. Returns whether this call has closed it.
    pub(super) fn close_if_due(&self) -> bool {
        self.count.load(Ordering::Relaxed) == CLOSING
            && self.count.compare_exchange(CLOSING, CLOSED, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.count.load(Ordering::Relaxed) & CLOSED != 0
    }

    const fn shard(&self, serial: u64) -> &RwLock<Shard> {
        &self.shards[serial as usize % SHARDS]
    }
}
