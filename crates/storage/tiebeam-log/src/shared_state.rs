use std::any::Any;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tiebeam_state_store::Rewrite;
use tiebeam_wire::checksum::{crc32c, extend};
use tiebeam_world::error_chain;
use tiebeam_world::shards::may_block;
use tokio::sync::{Notify, watch};

use crate::compaction::SnapshotProgress;
use crate::config::{GroupConfig, Snapshots};
use crate::peek_waiters::PeekWaiters;
use crate::snapshot::Meta;
use crate::state_machine::{AnyStateMachine, StateMachine};
use crate::stored::StoreFiles;

/// How long the other groups of a thread wait with one that waits for its state. Restoring a snapshot holds the lock
/// for seconds, and so may a user's read.
const BRIEF_WAIT: Duration = Duration::from_millis(2);

/// Encodes a state as it was when this function was made, and writes the files that it refers to.
pub(crate) type FrozenState = Box<dyn FnOnce() -> io::Result<Vec<u8>> + Send>;

/// The state of a group, shared by the group's handle and its Raft core.
pub(crate) struct SharedState {
    state: RwLock<Box<dyn AnyStateMachine>>,
    /// How many threads have waited for `state` for longer than [`BRIEF_WAIT`].
    long_waits: AtomicUsize,
    /// The number of applied entries: the Raft index of the last one plus one.
    applied: watch::Sender<u64>,
    /// The last [`StateMachine::peek_version`], and how often waiting requests were woken.
    answer_changes: watch::Sender<(Option<u64>, u64)>,
    pub(crate) peek_waiters: PeekWaiters,
    /// The progress of snapshots and checkpoints.
    pub(crate) snapshots: Arc<SnapshotProgress>,
    /// Signals that [a snapshot may be due](SharedState::is_snapshot_due), so that no task is woken for each entry.
    pub(crate) snapshot_due: Notify,
    /// The files of the state's store, if it has one.
    pub(crate) files: OnceLock<Arc<StoreFiles>>,
    /// Why no further entry is applied, after an unknown command or a failed read of the store.
    pub(crate) halted: OnceLock<String>,
    /// Whether the state is that of a received snapshot, which `applied` doesn't count yet.
    pub(crate) is_installing: AtomicBool,
}

impl SharedState {
    pub(crate) fn new(state: Box<dyn AnyStateMachine>) -> Self {
        Self {
            state: RwLock::new(state),
            long_waits: AtomicUsize::new(0),
            applied: watch::Sender::new(0),
            answer_changes: watch::Sender::default(),
            peek_waiters: PeekWaiters::default(),
            snapshots: Arc::default(),
            snapshot_due: Notify::new(),
            files: OnceLock::new(),
            halted: OnceLock::new(),
            is_installing: AtomicBool::new(false),
        }
    }

    // A panic under the lock stops the group (openraft reports it as fatal), so a broken state is never served: the
    // group is rebuilt from the log with a new `SharedState`.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Box<dyn AnyStateMachine>> {
        self.state.try_read_for(self.patience()).unwrap_or_else(|| self.wait_long(|| self.state.read()))
    }

    /// Reads the state as its own type `S`.
    pub(crate) fn read_as<S: StateMachine, R>(&self, read: impl FnOnce(&S) -> R) -> R {
        let state = self.read();
        let state: &dyn Any = &**state;
        read(state.downcast_ref().expect("a group's handle has the type of its state"))
    }

    fn write(&self) -> RwLockWriteGuard<'_, Box<dyn AnyStateMachine>> {
        self.state.try_write_for(self.patience()).unwrap_or_else(|| self.wait_long(|| self.state.write()))
    }

    /// Returns no time while others wait for the lock in vain, or each further request would hold up the shard again.
    fn patience(&self) -> Duration {
        if self.long_waits.load(Ordering::Relaxed) == 0 { BRIEF_WAIT } else { Duration::ZERO }
    }

    fn wait_long<Guard>(&self, lock: impl FnOnce() -> Guard) -> Guard {
        self.long_waits.fetch_add(1, Ordering::Relaxed);
        let guard = may_block(lock);
        self.long_waits.fetch_sub(1, Ordering::Relaxed);
        guard
    }

    pub(crate) fn replace(&self, state: Box<dyn AnyStateMachine>) {
        self.applied.send_replace(0);
        self.is_installing.store(false, Ordering::Release);
        *self.write() = state;
        self.wake_requests(None);
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Changes when a waiting request may have an answer.
    pub(crate) fn answer_changes(&self) -> watch::Receiver<(Option<u64>, u64)> {
        self.answer_changes.subscribe()
    }

    fn wake_requests(&self, version: Option<u64>) {
        self.answer_changes.send_if_modified(|(last, wakes)| {
            let is_new = version.is_none() || *last != version;
            if is_new {
                *last = version;
                *wakes = wakes.wrapping_add(1);
            }
            is_new
        });
    }

    /// Replaces the state by the snapshot `data`, which covers the entries of `meta`.
    pub(crate) fn restore(&self, meta: &Meta, data: &[u8]) -> io::Result<()> {
        let opened = self.files.get().map_or(Ok(None), |files| files.open(meta.applied(), data))?;
        let mut state = self.write();
        let restored = match opened.zip(state.stored_mut()) {
            Some(((store, head), state)) => state.restore_head(head, store),
            None => state.restore(data),
        };
        restored.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))
    }

    /// Applies a command, and wakes the requests whose key it names. Returns its reply and the new
    /// [`StateMachine::peek_version`].
    pub(crate) fn apply(&self, term: u64, index: u64, command: &Bytes) -> io::Result<(Bytes, Option<u64>)> {
        let mut state = self.write();
        let reply = state.try_apply(term, index, command).map_err(|unknown| {
            self.halt(index, &format!("{}; hint: run a newer program on this node", error_chain(&unknown)))
        })?;
        if let Some(failure) = state.stored().and_then(|state| state.store().failure()) {
            return Err(self.halt(index, failure));
        }
        state.wake_peeks(&self.peek_waiters);
        Ok((reply, state.peek_version()))
    }

    /// Captures the state for a snapshot of the entries of `meta`. The function that is returned blocks.
    pub(crate) fn freeze(self: &Arc<Self>, meta: &Meta) -> FrozenState {
        let Some(files) = self.files.get().filter(|_| self.buffered_bytes().is_some()).cloned() else {
            let frozen = self.read().freeze();
            return Box::new(move || Ok(frozen()));
        };

        let shared = Arc::clone(self);
        let applied = meta.applied();
        let mut state = self.write();
        let state = state.stored_mut().expect("only a stored state has files");
        let head = state.head();
        let mut store = state.store_mut().seal();

        Box::new(move || {
            if let Some(failure) = store.failure() {
                return Err(io::Error::other(failure));
            }
            let rewrite = store.flush(&files.files)?;
            store.adopt(&rewrite);
            shared.adopt(&rewrite);
            let snapshot = store.manifest().with_head(&head);
            files.keep(applied, store);
            Ok(snapshot)
        })
    }

    /// Returns the CRC-32C of the state, which doesn't depend on how its rows are spread over files. Blocks.
    pub(crate) fn checksum(&self) -> u32 {
        let stored =
            self.read().stored().filter(|state| state.uses_files()).map(|state| (state.head(), state.store().clone()));
        let Some((head, store)) = stored else {
            let frozen = self.read().freeze();
            return crc32c(&frozen());
        };
        store.scan(&[]).fold(crc32c(&head), |sum, (key, value)| extend(extend(sum, &key), &value))
    }

    /// Returns the size of the rows that the next snapshot writes to a file; `None` if the state uses no files.
    pub(crate) fn buffered_bytes(&self) -> Option<usize> {
        self.read().stored().filter(|state| state.uses_files()).map(|state| state.store().buffered_bytes())
    }

    /// Returns whether the applied entries or the store's buffer call for a snapshot, or whether an earlier state can
    /// become one.
    pub(crate) fn is_snapshot_due(&self, config: &GroupConfig) -> bool {
        let Snapshots::Every(every) = config.snapshots else { return false };
        let needed = self.read().needed_log();
        let applied = *self.applied.borrow();
        self.snapshots.has_due_candidate(needed) || self.snapshots.is_due(config, every, applied, self.buffered_bytes())
    }

    /// Makes the state's store use a new file.
    pub(crate) fn adopt(&self, rewrite: &Rewrite) {
        if let Some(state) = self.write().stored_mut() {
            state.store_mut().adopt(rewrite);
        }
    }

    /// Records that the entry at `index` can't be applied, and returns the error that stops the Raft core.
    fn halt(&self, index: u64, why: &str) -> io::Error {
        let reason = self.halted.get_or_init(|| format!("entry {index} can't be applied: {why}"));
        io::Error::new(io::ErrorKind::InvalidData, reason.as_str())
    }

    /// Publishes that `count` entries are applied, and wakes the requests that may have an answer now.
    pub(crate) fn publish(&self, count: u64, peek_version: Option<u64>) {
        self.applied.send_replace(count);
        self.wake_requests(peek_version);
    }
}
