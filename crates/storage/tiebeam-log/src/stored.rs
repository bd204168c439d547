//! State that is on disk, in a [`Store`].
//!
//! The snapshot of such a state is small: it names the store's files, and has the part of the state that is in memory.
//! Writing one flushes the store's buffer, so the log is the only journal. A replica that receives one first copies the
//! files that it lacks.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use tiebeam_state_store::{Download, Files, Manifest, Rewrite, Store};
use tiebeam_world::lock;

use crate::snapshot::{GroupSnapshots, Meta};
use crate::state_machine::RestoreError;
use crate::store::from_disk;

/// A [`StateMachine`](crate::StateMachine) that keeps rows in a [`Store`].
///
/// Commands and queries read and write the store directly. If a read fails, the replica stops before it replies.
pub trait StoredState {
    /// Returns the store.
    fn store(&self) -> &Store;

    /// Returns the store, so that the replica can flush and merge it.
    fn store_mut(&mut self) -> &mut Store;

    /// Returns whether the rows may go to files. Until then, snapshots have the whole state, as older programs expect.
    /// This must depend on the log alone.
    fn uses_files(&self) -> bool;

    /// Encodes the state that isn't in the store.
    fn head(&self) -> Vec<u8>;

    /// Replaces the state by `head` and `store`.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a head of this state machine; the state is unchanged then.
    fn restore_head(&mut self, head: &[u8], store: Store) -> Result<(), RestoreError>;
}

/// The files of a replica, and the reasons to keep those that its current store doesn't have.
#[derive(Debug)]
pub(crate) struct StoreFiles {
    pub(crate) files: Files,
    /// The stores of the snapshots that may be the newest on the disk, with the number of entries that they cover.
    snapshots: Mutex<Vec<(u64, Store)>>,
    /// The files of the last snapshot that the leader has sent, until it is installed.
    pub(crate) downloads: Mutex<BTreeMap<u64, Download>>,
}

impl StoreFiles {
    pub(crate) fn new(files: Files) -> Self {
        Self { files, snapshots: Mutex::default(), downloads: Mutex::default() }
    }

    /// Opens the store of a snapshot that covers `applied` entries, and keeps its files. Returns `None` if the snapshot
    /// has the whole state.
    pub(crate) fn open<'a>(&self, applied: u64, snapshot: &'a [u8]) -> io::Result<Option<(Store, &'a [u8])>> {
        let Some((manifest, head)) = Manifest::split(snapshot).map_err(io::Error::other)? else { return Ok(None) };
        let store = Store::open(&self.files, &manifest)?;
        self.keep(applied, store.clone());
        lock(&self.downloads).clear();
        Ok(Some((store, head)))
    }

    /// Keeps the files of a snapshot that is about to be written. A write that fails may still have taken effect.
    pub(crate) fn keep(&self, applied: u64, store: Store) {
        lock(&self.snapshots).push((applied, store));
    }

    /// Writes the newest snapshot again with the file of a merge. The files that it replaces would otherwise stay until
    /// the next snapshot, which an idle group never writes. Blocks.
    pub(crate) fn rewrite_snapshot(&self, stored: &GroupSnapshots, merged: &Rewrite) -> io::Result<()> {
        let Some(newest) = stored.snapshots.latest(stored.group).map_err(io::Error::other)? else { return Ok(()) };
        let Some((manifest, head)) = Manifest::split(&newest.data).map_err(io::Error::other)? else { return Ok(()) };
        let kept = lock(&self.snapshots).iter().find(|(_, store)| store.manifest() == manifest).cloned();
        let Some((_, mut store)) = kept else { return Ok(()) };
        store.adopt(merged);
        let rewritten = store.manifest();
        let applied = from_disk::<Meta>(&newest.meta)?.applied();
        if rewritten == manifest {
            return Ok(());
        }
        self.keep(applied, store);
        let mut draft = stored.snapshots.begin(stored.group, &newest.meta).map_err(io::Error::other)?;
        let written = draft.write(&rewritten.with_head(head)).and_then(|()| draft.commit(|meta| *meta == newest.meta));
        if written.map_err(io::Error::other)? {
            lock(&self.snapshots).retain(|(covered, store)| *covered != applied || store.manifest() != manifest);
        }
        Ok(())
    }

    /// Removes the files that nothing needs, now that the disk has a snapshot of `applied` entries. Blocks.
    pub(crate) fn remove_unused(&self, applied: u64) -> io::Result<()> {
        lock(&self.snapshots).retain(|(covered, _)| *covered >= applied);
        self.files.remove_unused()
    }
}
