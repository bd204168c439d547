//! Merges the files of a replica's store, and copies those of a snapshot from the leader.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use tiebeam_state_store::{Download, FileInfo, Files, Manifest, Merge, Rewrite};
use tiebeam_storage::disk::is_shortage;
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::{blocking_io, error_chain, lock};

use super::refusal::Refusal;
use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::snapshot::GroupSnapshots;
use crate::stored::StoreFiles;
use crate::transport::Channel;

/// How long the leader may take to send a part of a file.
const PART_TIMEOUT: Duration = Duration::from_secs(15);

/// The most parts of a file that are requested at once. Each has up to 1 MiB.
const PARTS_MAX: usize = 8;

/// While parts take less time than this, each lets one more be in flight.
const QUICK_PART: Duration = Duration::from_secs(1);

/// The size from which on a node runs one merge after the other. Smaller ones go on meanwhile.
const LARGE_MERGE_BYTES: u64 = 64 * 1024 * 1024;

/// How often a merge checks whether a snapshot has been given up.
const BUILDING_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Replica {
    /// After each snapshot, merges files, and removes those that have become unnecessary.
    pub(super) async fn maintain_store(self: Arc<Self>, files: Arc<StoreFiles>) {
        let mut attempts = self.shared.snapshots.watch_attempts();
        loop {
            attempts.mark_unchanged();
            if let Err(error) = self.compact_store(&files).await {
                if let Some(state) = self.shared.read().stored().filter(|_| error.kind() == io::ErrorKind::InvalidData)
                {
                    state.store().fail(error.to_string());
                }
                let error = error_chain(&error);
                tracing::error!(group = %self.id, error, "state store not compacted: the next snapshot tries again");
                // A part of a merged file may have filled the disk. Another error has no other remedy.
                drop(self.remove_unused(&files).await);
            }

            if attempts.changed().await.is_err() {
                return;
            }
        }
    }

    async fn compact_store(&self, files: &Arc<StoreFiles>) -> io::Result<()> {
        self.remove_unused(files).await?;
        loop {
            let due = self.shared.read().stored().and_then(|state| Merge::due(state.store()));
            let Some(merge) = due else { return Ok(()) };

            let is_large = merge.bytes() >= LARGE_MERGE_BYTES;
            let _turn = if is_large { Some(self.parts.active.turn_for_large_merge().await) } else { None };
            tracing::debug!(group = %self.id, bytes = merge.bytes(), "merging files of the state store");
            let merged = self.merge(merge, &files.files).await?;
            self.shared.adopt(&merged);

            self.await_begun_snapshot().await;
            let stored = GroupSnapshots { group: self.id, snapshots: self.parts.snapshots.clone() };
            let shared_files = Arc::clone(files);
            blocking_io(move || shared_files.rewrite_snapshot(&stored, &merged)).await?;
            self.remove_unused(files).await?;
        }
    }

    /// Waits for a snapshot that is being written. It may name the files that a merge has just replaced, and would keep
    /// them if it came after the rewritten one.
    async fn await_begun_snapshot(&self) {
        let mut attempts = self.shared.snapshots.watch_attempts();
        while self.shared.snapshots.is_building() {
            if tiebeam_world::timeout(BUILDING_CHECK_INTERVAL, attempts.changed()).await.is_ok() {
                return;
            }
        }
    }

    async fn merge(&self, mut merge: Merge, files: &Files) -> io::Result<Rewrite> {
        loop {
            let _turn = self.parts.active.turn_for_merge_step().await;
            let files = files.clone();
            match blocking_io(move || merge.step(&files)).await? {
                ControlFlow::Continue(rest) => merge = rest,
                ControlFlow::Break(merged) => return Ok(merged),
            }
        }
    }

    async fn remove_unused(&self, files: &Arc<StoreFiles>) -> io::Result<()> {
        let applied = self.shared.snapshots.newest().applied();
        let files = Arc::clone(files);
        blocking_io(move || files.remove_unused(applied)).await
    }

    /// Answers [`Kind::StoreFile`].
    pub(super) async fn serve_store_file(&self, (id, offset): (u64, u64)) -> Result<Bytes, Refusal> {
        let files = self.shared.files.get().ok_or(Refusal::NoStateStore)?.files.clone();
        blocking_io(move || files.read_part(id, offset)).await.map_err(Refusal::Disk)
    }

    /// Copies the files that `snapshot` names from `leader`. They stay for as long as the result does. If the future is
    /// dropped, the next call continues with the files that its snapshot still names.
    pub(super) async fn download_store(&self, snapshot: &[u8], leader: NodeId) -> io::Result<Vec<Download>> {
        let Some(files) = self.shared.files.get() else { return Ok(Vec::new()) };
        let (Manifest(wanted), _) = Manifest::split(snapshot).map_err(io::Error::other)?.unwrap_or_default();
        lock(&files.downloads).retain(|id, _| wanted.iter().any(|info| info.id == *id));
        self.remove_unused(files).await?;

        let mut complete = Vec::new();
        // The oldest files are the largest, and the least likely to be replaced by a merge meanwhile.
        for info in wanted.into_iter().rev() {
            match self.download(files, info, leader).await {
                Ok(download) => complete.push(download),
                Err(error) => {
                    // A file that is corrupt begins again. On a full disk, other groups need the space to finish.
                    let keeps = |id: &u64| {
                        !is_shortage(&error) && (*id != info.id || error.kind() != io::ErrorKind::InvalidData)
                    };
                    lock(&files.downloads).retain(|id, _| keeps(id));
                    drop(complete);
                    return self.remove_unused(files).await.and(Err(error));
                }
            }
        }
        Ok(complete)
    }

    async fn download(&self, files: &StoreFiles, info: FileInfo, leader: NodeId) -> io::Result<Download> {
        let begun = lock(&files.downloads).get(&info.id).cloned();
        let directory = files.files.clone();
        let mut download = blocking_io(move || begun.map_or_else(|| directory.download(info), Ok)).await?;

        let mut parts = FuturesOrdered::new();
        let mut parts_max = 1;
        loop {
            lock(&files.downloads).insert(info.id, download.clone());
            if download.next_offset().is_none() {
                return Ok(download);
            }

            for offset in download.missing_offsets().take(parts_max).skip(parts.len()) {
                let request = envelope(self.id, Kind::StoreFile, &codec::encode(WIRE_VERSION, &(info.id, offset)));
                parts.push_back(self.parts.transport.request(leader, Channel::Raft, request, PART_TIMEOUT));
            }

            let began = tiebeam_world::now();
            let part = parts.next().await.expect("an incomplete file has a missing part");
            let part = part.map_err(io::Error::other)?;
            // Parts share the link, so on a slow one many of them would all time out.
            let is_quick = tiebeam_world::now().since(began) < QUICK_PART;
            parts_max = if is_quick { (parts_max + 1).min(PARTS_MAX) } else { 1 };

            download = blocking_io(move || download.append(&part).map(|()| download)).await?;
        }
    }
}
