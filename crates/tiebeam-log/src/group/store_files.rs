//! Merges the files of a replica's store, and copies those of a snapshot from the leader.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_state_store::{Download, Files, Manifest, Merge};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::{blocking_io, error_chain, lock};

use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::stored::StoreFiles;
use crate::transport::Channel;

/// How long the leader may take to send a part of a file.
const PART_TIMEOUT: Duration = Duration::from_secs(15);

impl Replica {
    /// After each snapshot, removes the files that it has made unnecessary, and merges others.
    pub(super) async fn maintain_store(self: Arc<Self>, files: Arc<StoreFiles>) {
        let mut attempts = self.shared.snapshots.watch_attempts();
        loop {
            let (applied, of) = (attempts.borrow_and_update().applied(), Arc::clone(&files));
            let removed = blocking_io(move || of.remove_unused(applied)).await;
            let merged = self.merge_due(&files.files).await;
            if let Err(error) = removed.and(merged) {
                let error = error_chain(&error);
                tracing::error!(group = %self.id, error, "state store not compacted: the next snapshot tries again");
            }
            if attempts.changed().await.is_err() {
                return;
            }
        }
    }

    /// Carries out the merge that is due, if any.
    async fn merge_due(&self, files: &Files) -> io::Result<()> {
        let Some(mut merge) = self.shared.read().stored().and_then(|of| Merge::due(of.store())) else { return Ok(()) };
        loop {
            let (_turn, files) = (self.parts.active.turn_to_merge().await, files.clone());
            match blocking_io(move || merge.step(&files)).await? {
                ControlFlow::Continue(rest) => merge = rest,
                ControlFlow::Break(rewrite) => {
                    self.shared.adopt(&rewrite);
                    return Ok(());
                }
            }
        }
    }

    /// Answers [`Kind::StoreFile`].
    pub(super) async fn serve_store_file(&self, (id, offset): (u64, u64)) -> Result<Bytes, String> {
        let files = self.shared.files.get().ok_or("replica has no state store")?.files.clone();
        blocking_io(move || files.read_part(id, offset)).await.map_err(|error| error.to_string())
    }

    /// Copies the files that `snapshot` names from `leader`. If the future is dropped, the next call continues with the
    /// files that its snapshot still names.
    pub(super) async fn download_store(&self, files: &StoreFiles, snapshot: &[u8], leader: NodeId) -> io::Result<()> {
        let (Manifest(wanted), _) = Manifest::split(snapshot).map_err(io::Error::other)?.unwrap_or_default();
        lock(&files.downloads).retain(|id, _| wanted.iter().any(|info| info.id == *id));
        // The oldest files are the largest, and the least likely to be replaced by a merge meanwhile.
        for info in wanted.into_iter().rev() {
            let (begun, of) = (lock(&files.downloads).get(&info.id).cloned(), files.files.clone());
            let mut download = blocking_io(move || begun.map_or_else(|| of.download(info), Ok)).await?;
            loop {
                lock(&files.downloads).insert(info.id, download.clone());
                let Some(offset) = download.next_offset() else { break };
                let request = envelope(self.id, Kind::StoreFile, &codec::encode(WIRE_VERSION, &(info.id, offset)));
                let part = self.parts.transport.request(leader, Channel::Raft, request, PART_TIMEOUT).await;
                download = append(download, part.map_err(io::Error::other)?).await.inspect_err(|error| {
                    if error.kind() == io::ErrorKind::InvalidData {
                        lock(&files.downloads).remove(&info.id);
                    }
                })?;
            }
        }
        Ok(())
    }
}

async fn append(mut download: Download, part: Bytes) -> io::Result<Download> {
    blocking_io(move || download.append(&part).map(|()| download)).await
}
