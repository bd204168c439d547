//! Connects a group's state machine to openraft: applies entries in order, returns replies, and writes and installs
//! snapshots.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::entry::RaftPayload;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tiebeam_state_store::Files;
use tiebeam_storage::{GroupLog, SnapshotStore};
use tiebeam_world::{blocking_io, error_chain};

use crate::NeededLog;
use crate::checkpoints::{Checkpoints, wait_until_flushed};
use crate::compaction::SnapshotProgress;
use crate::config::GroupConfig;
use crate::external::{ExternalData, LogReader};
use crate::shared_state::{FrozenState, SharedState};
use crate::snapshot::{GroupSnapshots, Meta, Snapshot, SnapshotData, is_older, openraft_snapshot};
use crate::snapshot_candidates::SnapshotCandidate;
use crate::store::{Store, from_disk};
use crate::stored::StoreFiles;
use crate::type_config::{LogId, RaftTypes, Reply, SnapshotMeta, StoredMembership};

/// The pause before a received snapshot is installed again, after the disk was full.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct StateMachineAdapter {
    shared: Arc<SharedState>,
    stored: GroupSnapshots,
    /// None if the state contains all data: then a snapshot is enough for the next start.
    checkpoints: Option<Checkpoints>,
    config: GroupConfig,
    log: GroupLog,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachineAdapter {
    /// Restores the newest snapshot or checkpoint. openraft applies the later entries again from the log.
    pub(crate) async fn open(
        shared: Arc<SharedState>,
        snapshots: SnapshotStore,
        log: GroupLog,
        config: GroupConfig,
    ) -> io::Result<Self> {
        blocking_io(move || {
            let group = log.id();
            let latest = snapshots.latest(group).map_err(io::Error::other)?;
            let checkpoints = match shared.read().needed_log() {
                NeededLog::Nothing => None,
                _ => Some(Checkpoints::new(group, snapshots.checkpoints().map_err(io::Error::other)?)),
            };
            if shared.read().stored().is_some() {
                shared.files.get_or_init(|| Arc::new(StoreFiles::new(Files::new(&snapshots, group))));
            }

            let stored = GroupSnapshots { group, snapshots };
            let last_applied = None;
            let membership = StoredMembership::default();
            let mut machine = Self { shared, stored, checkpoints, config, log, last_applied, membership };

            if let Some(tiebeam_storage::Snapshot { meta, data, .. }) = latest {
                let meta = from_disk(&meta)?;
                machine.shared.restore(&meta, &data)?;
                machine.set_position(meta);
                machine.record_snapshot(data.len() as u64);
                tracing::debug!(%group, entries = machine.meta().applied(), bytes = data.len(), "snapshot restored");
            }
            machine.restore_checkpoint()?;
            Ok(machine)
        })
        .await
    }

    /// Restores the newest checkpoint if it is newer than the snapshot and belongs to the log.
    fn restore_checkpoint(&mut self) -> io::Result<()> {
        let states = self.checkpoints.as_ref().map(Checkpoints::load).unwrap_or_default();
        let Some((newest, state)) = states.last().cloned() else { return Ok(()) };
        let Some(last) = newest.last_log_id else { return Ok(()) };
        let entry = Store::new(self.log.clone(), 1).read(last.index(), last.index() + 1, 1)?.pop();
        if self.last_applied.is_none_or(|applied| applied < last) && entry.is_some_and(|entry| entry.log_id == last) {
            self.shared.restore(&newest, &state)?;
            self.set_position(newest);
            self.shared.snapshots.restore(states);
            tracing::debug!(group = %self.log.id(), %last, "checkpoint restored");
        } else {
            tracing::debug!(group = %self.log.id(), %last, "checkpoint ignored: it is old, or the log lacks its entry");
        }
        Ok(())
    }

    /// Records that the disk has a snapshot of the current state.
    fn record_snapshot(&self, state_bytes: u64) {
        let progress = &self.shared.snapshots;
        progress.record_saved(&self.meta(), progress.applied_bytes(), state_bytes);
    }

    /// Records the last entry and the membership that the restored state covers.
    fn set_position(&mut self, meta: Meta) {
        self.last_applied = meta.last_log_id;
        self.membership = meta.membership;
        self.shared.publish(self.last_applied.map_or(0, |id| id.index() + 1), None);
        self.shared.is_installing.store(false, Ordering::Release);
        // The restored state may need less of the log.
        self.shared.snapshot_due.notify_one();
    }

    fn meta(&self) -> Meta {
        Meta { last_log_id: self.last_applied, membership: self.membership.clone() }
    }
}

impl RaftStateMachine<RaftTypes> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<RaftTypes>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let log_id = entry.log_id;
            let (reply, peek_version) = match entry.payload {
                EntryPayload::Normal(command) => {
                    self.shared.snapshots.count_applied(command.0.len());
                    self.shared.apply(log_id.leader_id.term, log_id.index(), &command.0)?
                }
                EntryPayload::Blank => (Bytes::new(), None),
                ref membership @ EntryPayload::Membership(_) => {
                    let membership = membership.get_membership().expect("a membership entry holds a membership");
                    self.membership = StoredMembership::new(Some(log_id), membership);
                    (Bytes::new(), None)
                }
            };

            self.last_applied = Some(log_id);
            // Publish the index before the reply, because the receiver of the reply may read the state at once.
            self.shared.publish(log_id.index() + 1, peek_version);
            if let Some(responder) = responder {
                responder.send(Reply(reply));
            }
        }

        if self.shared.is_snapshot_due(&self.config) {
            self.shared.snapshot_due.notify_one();
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        // Set before the state is frozen, so that a merge that ends after that waits for this snapshot.
        let _building = self.shared.snapshots.begin_building();
        let frozen = self.shared.freeze(&self.meta());

        let progress = Arc::clone(&self.shared.snapshots);
        let stored = self.stored.clone();
        let meta = self.meta();
        let applied_bytes = progress.applied_bytes();
        let needed = self.shared.read().needed_log();

        let is_due = needed != NeededLog::Nothing && progress.is_checkpoint_due(&self.config, applied_bytes);
        let checkpoint = self.checkpoints.clone().filter(|_| is_due).map(|checkpoints| (checkpoints, self.log.clone()));
        let external = self.shared.read().external().map(|data| (data, LogReader(Store::new(self.log.clone(), 1))));
        let outdated = self.checkpoints.take_if(|_| needed == NeededLog::Nothing && progress.has_checkpoint());
        let frozen = Mutex::new(Some(frozen));

        SnapshotBuilder {
            stored,
            checkpoint,
            outdated,
            external,
            progress,
            meta,
            applied_bytes,
            needed,
            frozen,
            _building,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let SnapshotData::Received(draft) = data else {
            return Err(io::Error::other("the snapshot to install is this node's own"));
        };

        let meta = Meta { last_log_id: meta.last_log_id, membership: meta.last_membership.clone() };
        let shared = Arc::clone(&self.shared);
        let covered = meta.clone();
        shared.is_installing.store(true, Ordering::Release);
        // Restore the state first, because an unreadable snapshot must not become the newest one on the disk.
        let mut draft = blocking_io(move || {
            shared.restore(&covered, &draft.data().map_err(io::Error::other)?)?;
            Ok(draft)
        })
        .await?;

        let state_bytes = draft.len();
        loop {
            let new = meta.clone();
            let (returned, committed) = blocking_io(move || {
                let committed = draft.commit(|newest| is_older(newest, &new));
                Ok((draft, committed))
            })
            .await?;
            draft = returned;
            match committed {
                Ok(true) => break,
                Ok(false) => return Err(io::Error::other("the disk already has a snapshot that is at least as new")),
                Err(error) if error.is_shortage() && !self.log.is_closed() => {
                    tracing::warn!(
                        group = %self.log.id(),
                        error = %error_chain(&error),
                        "received snapshot waits for the disk"
                    );
                    tiebeam_world::sleep(SHORTAGE_PAUSE).await;
                }
                Err(error) => return Err(io::Error::other(error)),
            }
        }

        tracing::info!(group = %self.log.id(), bytes = state_bytes, "replica continues from a snapshot of the leader");
        self.set_position(meta);
        self.record_snapshot(state_bytes);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let newest = self.shared.snapshots.newest().meta;
        Ok(newest.map(|meta| openraft_snapshot(&meta, SnapshotData::Stored(self.stored.clone()))))
    }
}

/// Writes a snapshot of the state as it was when this builder was made.
pub(crate) struct SnapshotBuilder {
    stored: GroupSnapshots,
    /// The checkpoints to which the state is also written, and the log, which must be on the disk up to this state.
    /// None if no checkpoint is due.
    checkpoint: Option<(Checkpoints, GroupLog)>,
    /// The checkpoints from the time when the state machine still read the log.
    outdated: Option<Checkpoints>,
    /// The files that the state refers to, and the log from which they get their data.
    external: Option<(Arc<dyn ExternalData>, LogReader)>,
    progress: Arc<SnapshotProgress>,
    meta: Meta,
    /// The size of all commands that the state covers.
    applied_bytes: u64,
    /// The part of the log that the state machine still reads.
    needed: NeededLog,
    /// The state, until it is written. The mutex exists only because openraft requires `Sync`.
    frozen: Mutex<Option<FrozenState>>,
    _building: Arc<()>,
}

impl RaftSnapshotBuilder<RaftTypes> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// Returns the newest snapshot on the disk, which is an older one if this one can't be written. An error would stop
    /// the replica for good, although nothing is lost: the log keeps all entries that no snapshot covers.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let frozen = self.frozen.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        let frozen = frozen.ok_or_else(|| io::Error::other("this snapshot is written already"))?;
        match self.save(frozen).await {
            Ok(Some(saved)) => {
                let bytes = saved.state.len() as u64;
                tracing::debug!(group = %self.stored.group, entries = saved.meta.applied(), bytes, "snapshot written");
                self.progress.record_saved(&saved.meta, saved.applied_bytes, bytes);
            }
            Ok(None) => {
                tracing::debug!(
                    group = %self.stored.group,
                    "snapshot skipped: the log before it is still needed, or the leader has sent a newer one"
                );
                self.progress.record_unneeded();
            }
            Err(error) => {
                let group = self.stored.group;
                tracing::error!(
                    %group,
                    error = %error_chain(&error),
                    "snapshot not written: it is tried again, and the log grows until then"
                );
                self.progress.record_failure();
            }
        }

        Ok(openraft_snapshot(
            &self.progress.newest().meta.unwrap_or_default(),
            SnapshotData::Stored(self.stored.clone()),
        ))
    }
}

impl SnapshotBuilder {
    /// Returns the state that has become the newest snapshot, if any.
    async fn save(&mut self, frozen: FrozenState) -> io::Result<Option<SnapshotCandidate>> {
        if let Some((data, log)) = self.external.take() {
            // A command can be applied before this node has written it, and only then is its blob known.
            log.0.wait_until_flushed().await;
            data.persist(log).await?;
        }

        let checkpoint = match self.checkpoint.take() {
            Some((checkpoints, log)) if wait_until_flushed(&log).await => Some(checkpoints),
            _ => None,
        };

        let stored = self.stored.clone();
        let progress = Arc::clone(&self.progress);
        let meta = self.meta.clone();
        let applied_bytes = self.applied_bytes;
        let needed = self.needed;
        let outdated = self.outdated.take();
        blocking_io(move || {
            let now = SnapshotCandidate { meta, applied_bytes, state: frozen()? };
            if let Some(checkpoints) = checkpoint {
                let state = (now.meta.clone(), Bytes::copy_from_slice(&now.state));
                checkpoints.save(&progress.checkpoint(state, applied_bytes));
            }

            let Some(due) = progress.add_and_take_due(now, needed) else { return Ok(None) };
            let is_newest = stored.save(&due.meta, &due.state).map_err(io::Error::other)?;
            if let Some(outdated) = &outdated {
                outdated.remove();
            }
            Ok(is_newest.then_some(due))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;
    use tiebeam_storage::fault::MemDisk;
    use tiebeam_storage::{Config, Wal};
    use tiebeam_wire::GroupId;

    use super::*;
    use crate::store::to_disk;
    use crate::type_config::Vote;
    use crate::{RestoreError, StateMachine};

    /// A state machine whose state is the text of the last snapshot.
    struct Text(&'static str);

    impl StateMachine for Text {
        fn apply(&mut self, _: u64, _: &Bytes) -> Bytes {
            Bytes::new()
        }

        fn query(&self, _: &[u8]) -> Bytes {
            Bytes::new()
        }

        fn snapshot(&self) -> Vec<u8> {
            self.0.into()
        }

        fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
            self.0 = String::from_utf8(snapshot.to_vec()).expect("tests save text").leak();
            Ok(())
        }
    }

    fn text(machine: &StateMachineAdapter) -> &'static str {
        machine.shared.read_as(|state: &Text| state.0)
    }

    fn meta(index: u64) -> Meta {
        let leader = Vote::new_committed(1, 1).leader_id().to_committed();
        Meta { last_log_id: Some(LogId::new(leader, index)), membership: StoredMembership::default() }
    }

    async fn machine(disk: &MemDisk) -> (Wal, StateMachineAdapter) {
        let wal = Wal::open(Config::new("/node"), Arc::new(disk.clone())).expect("the disk works").0;
        let snapshots = SnapshotStore::open("/node", Arc::new(disk.clone())).expect("the disk works");
        let machine = StateMachineAdapter::open(
            Arc::new(SharedState::new(Box::new(Text("own")))),
            snapshots,
            wal.group(GroupId(7)),
            GroupConfig::default(),
        )
        .await;
        (wal, machine.expect("there is nothing to restore"))
    }

    async fn install(machine: &mut StateMachineAdapter, meta: &Meta, state: &str) -> io::Result<()> {
        let mut draft = machine.stored.snapshots.begin(GroupId(7), &to_disk(meta)).expect("the disk works");
        draft.write(state.as_bytes()).expect("there is room");
        let Snapshot { meta, snapshot } = openraft_snapshot(meta, SnapshotData::Received(draft));
        machine.install_snapshot(&meta, snapshot).await
    }

    /// Fails if a replica's own snapshot replaces a newer one of the leader that arrived in the meantime. After a
    /// restart the state would be older than the first entry of the log.
    #[tokio::test]
    async fn own_snapshot_never_replaces_a_newer_one_of_the_leader() {
        let disk = MemDisk::new();
        let (wal, mut machine) = machine(&disk).await;
        machine.set_position(meta(3));
        let mut older = machine.get_snapshot_builder().await;
        install(&mut machine, &meta(9), "leader's").await.expect("it is newer");
        let built = older.build_snapshot().await.expect("an outdated snapshot is not an error");
        assert_eq!(built.meta.last_log_id, meta(9).last_log_id, "the snapshot on the disk is returned");
        drop((wal, machine));
        let (_wal, machine) = self::machine(&disk.crash(1)).await;
        assert_eq!((text(&machine), machine.last_applied), ("leader's", meta(9).last_log_id));
    }

    /// Fails if a snapshot that can't be written stops the replica, or counts as written: then the log would be purged.
    #[tokio::test]
    async fn failed_snapshot_keeps_the_previous_one() {
        let disk = MemDisk::new();
        let (_wal, mut machine) = machine(&disk).await;
        disk.lack_handles(true);
        for before in [None, Some(3)] {
            machine.set_position(meta(4));
            let built =
                machine.get_snapshot_builder().await.build_snapshot().await.expect("a full disk is not an error");
            assert_eq!(built.meta.last_log_id.map(|id| id.index()), before);
            assert!(machine.shared.snapshots.newest().has_failed);
            disk.lack_handles(false);
            machine.set_position(meta(3));
            machine.get_snapshot_builder().await.build_snapshot().await.expect("there is room");
            assert!(!machine.shared.snapshots.newest().has_failed);
            disk.lack_handles(true);
        }
    }

    /// Fails if a shortage of disk space or file handles makes the replica lose the leader's snapshot, or stops the
    /// replica.
    #[tokio::test(start_paused = true)]
    async fn received_snapshot_waits_until_it_can_be_installed() {
        let disk = MemDisk::new();
        let (_wal, mut machine) = machine(&disk).await;
        let mut draft = machine.stored.snapshots.begin(GroupId(7), &to_disk(&meta(9))).expect("the disk works");
        draft.write(b"leader's").expect("there is room");
        disk.lack_handles(true);
        let Snapshot { meta: received, snapshot } = openraft_snapshot(&meta(9), SnapshotData::Received(draft));
        let shared = Arc::clone(&machine.shared);
        let mut installed = Box::pin(machine.install_snapshot(&received, snapshot));
        let waits = tiebeam_world::timeout(SHORTAGE_PAUSE * 9, &mut installed).await;
        assert!(waits.is_err(), "{waits:?}");
        assert!(shared.is_installing.load(Ordering::Acquire), "the state is ahead of the count of applied entries");
        disk.lack_handles(false);
        installed.await.expect("there are file handles again");
        assert!(!shared.is_installing.load(Ordering::Acquire));
        assert_eq!(text(&machine), "leader's");
    }
}
