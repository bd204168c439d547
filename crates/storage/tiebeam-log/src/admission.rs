//! Keeps a copy of a data directory from voting beside its original.
//!
//! A node can tell that its directory was copied or moved, but not whether the original still runs. If both voted, each
//! side of a split could have a majority. So a replica on a copy takes part only after a majority of the *other* voters
//! of its group has admitted the copy. Each majority that the original could form includes one of them.
//!
//! A node is connected to one process of each id, and keeps the one that it has while that answers. So a request for
//! admission reaches only a node that has lost the original. That node records the start of the copy, and refuses all
//! earlier starts from then on, also after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_storage::disk::Disk;
use tiebeam_wire::{ClusterVersion, GroupId, Incarnation, NodeId, codec};
use tiebeam_world::{blocking_io, lock};
use tokio::sync::{Mutex, watch};

use crate::message::{Kind, WIRE_VERSION, encode_request};
use crate::record_file;
use crate::transport::{Channel, Transport, TransportError};

/// The name of an empty file that marks a data directory as a copy, until all its replicas are admitted.
pub const COPIED_FILE: &str = "copied";

/// The name of the file with the copies of other nodes that this node has admitted.
pub const ADMITTED_FILE: &str = "admitted";

/// How long another node may take to record an admission.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a copy checks whether the replicas that it waits for still exist.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The start of the latest admitted copy of each node.
type AdmittedCopies = BTreeMap<NodeId, u64>;

/// What a copied data directory waits for. See [`Groups::awaited_admission`](crate::Groups::awaited_admission).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AwaitedAdmission {
    /// The number of replicas that don't vote yet.
    pub replicas: usize,
    /// The voters of their groups that haven't admitted the copy.
    pub voters: BTreeSet<NodeId>,
}

/// The admission of this node's directory, and those that this node has granted.
#[derive(Debug)]
pub(crate) struct Admission {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    start: Incarnation,
    /// Whether [`COPIED_FILE`] existed at this start.
    is_copy: AtomicBool,
    /// The replicas that aren't admitted yet, each with the voters that it has found missing.
    pending: watch::Sender<BTreeMap<GroupId, BTreeSet<NodeId>>>,
    /// Whether any group has enough voters within reach to admit this node.
    is_within_reach: watch::Sender<bool>,
    /// The nodes that have admitted this start.
    admitted_by: std::sync::Mutex<BTreeSet<NodeId>>,
    granted: Mutex<AdmittedCopies>,
}

impl Admission {
    pub(crate) fn load(dir: &Path, disk: Arc<dyn Disk>, start: Incarnation) -> io::Result<Self> {
        let is_copy = disk.list(dir)?.iter().any(|name| name == COPIED_FILE);

        let path = dir.join(ADMITTED_FILE);
        let granted = match record_file::read(&path, &*disk) {
            Ok(bytes) => record_file::decode(&bytes).unwrap_or_else(|reason| {
                let reason = reason.to_string();
                tracing::error!(file = %path.display(), reason, "record of admitted copies is damaged and ignored");
                AdmittedCopies::new()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => AdmittedCopies::new(),
            Err(error) => return Err(error),
        };

        Ok(Self {
            dir: dir.to_owned(),
            disk,
            start,
            is_copy: AtomicBool::new(is_copy),
            pending: watch::Sender::default(),
            is_within_reach: watch::Sender::new(false),
            admitted_by: std::sync::Mutex::default(),
            granted: Mutex::new(granted),
        })
    }

    /// Creates [`COPIED_FILE`] durably, so that a restart doesn't end the wait.
    pub(crate) fn mark_as_copy(&self) -> io::Result<()> {
        self.disk.create(&self.dir.join(COPIED_FILE))?.sync_data()?;
        self.disk.sync_dir(&self.dir)?;
        self.is_copy.store(true, Ordering::Release);
        Ok(())
    }

    /// Refuses the originals of the admitted copies again, and makes the replicas of `held` wait if this is a copy.
    /// Call it before the node answers any request.
    pub(crate) fn begin(&mut self, transport: &dyn Transport, held: &[GroupId]) {
        for (node, start) in self.granted.get_mut() {
            transport.refuse_starts_before(*node, Incarnation(*start));
        }

        if self.is_copy.load(Ordering::Acquire) {
            self.pending.send_replace(held.iter().map(|group| (*group, BTreeSet::new())).collect());
        } else {
            self.is_within_reach.send_replace(true);
        }
    }

    /// Removes [`COPIED_FILE`] once each replica is admitted or removed. `stored` lists the replicas on the disk, or
    /// returns `None` if the node has stopped.
    pub(crate) async fn finish(&self, stored: impl Fn() -> Option<Vec<GroupId>>) {
        if !self.is_copy.load(Ordering::Acquire) {
            return;
        }

        let mut pending = self.pending.subscribe();
        loop {
            let all_admitted = async { pending.wait_for(BTreeMap::is_empty).await.is_ok() };
            if tiebeam_world::timeout(REMOVAL_CHECK_INTERVAL, all_admitted).await.is_ok() {
                break;
            }
            let Some(stored) = stored().map(BTreeSet::from_iter) else { return };
            self.pending.send_modify(|pending| pending.retain(|group, _| stored.contains(group)));
        }
        self.note_within_reach();

        let dir = self.dir.clone();
        let disk = Arc::clone(&self.disk);
        let remove_mark = move || {
            disk.remove(&dir.join(COPIED_FILE))?;
            disk.sync_dir(&dir)
        };
        match blocking_io(remove_mark).await {
            Ok(()) => tracing::info!("copied data directory is admitted"),
            Err(error) => tracing::warn!(%error, "admission can't be recorded, so the next start needs it again"),
        }
    }

    /// Returns whether the replica of `group` still needs its admission.
    pub(crate) fn is_pending(&self, group: GroupId) -> bool {
        self.pending.borrow().contains_key(&group)
    }

    /// Records the voters for which the replica of `group` waits.
    pub(crate) fn note_missing(&self, group: GroupId, voters: BTreeSet<NodeId>) {
        self.pending.send_modify(|pending| {
            pending.entry(group).and_modify(|missing| *missing = voters);
        });
    }

    pub(crate) fn note_admitted(&self, group: GroupId) {
        self.pending.send_modify(|pending| {
            pending.remove(&group);
        });
    }

    pub(crate) fn note_within_reach(&self) {
        self.is_within_reach.send_replace(true);
    }

    /// Waits until this node may announce its start. If a copy that is never admitted did so, the original would take
    /// its own disk for an outdated one after its next restart.
    pub(crate) async fn until_within_reach(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_within_reach.subscribe().wait_for(|is_within_reach| *is_within_reach).await;
    }

    /// Returns what this node waits for, once a replica has found voters missing.
    pub(crate) fn awaited(&self) -> Option<AwaitedAdmission> {
        let pending = self.pending.borrow();
        let voters: BTreeSet<NodeId> = pending.values().flatten().copied().collect();
        (!voters.is_empty()).then(|| AwaitedAdmission { replicas: pending.len(), voters })
    }

    /// Returns why the node can't serve yet. It serves its other groups while a partition waits.
    pub(crate) fn unfinished_start(&self) -> Option<String> {
        if *self.is_within_reach.borrow() && !self.is_pending(GroupId::META) {
            return None;
        }
        let voters: Vec<String> = self.awaited()?.voters.iter().map(|voter| voter.0.to_string()).collect();
        Some(format!("data directory was copied or moved, and waits for admission by core {}", voters.join(", ")))
    }

    /// Asks `nodes` to admit this start, and returns those that have. All of them must have just answered a request.
    pub(crate) async fn request(&self, transport: &dyn Transport, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let body = encode_request(GroupId(0), Kind::Admit, &self.start.0);
        let ask = async |node: NodeId| {
            let is_admitted = match transport.request(node, Channel::Raft, body.clone(), REQUEST_TIMEOUT).await {
                Ok(answer) => codec::decode(WIRE_VERSION, &answer).unwrap_or(false),
                // An older program doesn't know the request. It refuses earlier starts too, until it restarts.
                Err(TransportError::Refused { .. }) => transport.cluster_version() < ClusterVersion::V5,
                Err(TransportError::Unreachable(_) | TransportError::Timeout(_)) => false,
            };
            tracing::debug!(%node, is_admitted, "asked for admission");
            if is_admitted {
                lock(&self.admitted_by).insert(node);
            }
        };

        let unasked = nodes - &*lock(&self.admitted_by);
        futures::future::join_all(unasked.into_iter().map(ask)).await;
        nodes & &*lock(&self.admitted_by)
    }

    /// Answers the request of a copy of the node `from` with whether it is admitted.
    pub(crate) async fn answer(&self, transport: &dyn Transport, from: NodeId, body: &[u8]) -> Bytes {
        let is_admitted = match self.admit(transport, from, body).await {
            Ok(is_admitted) => is_admitted,
            Err(error) => {
                tracing::warn!(node = %from, %error, "copy of a node's data directory can't be admitted");
                false
            }
        };
        codec::encode(WIRE_VERSION, &is_admitted).into()
    }

    async fn admit(&self, transport: &dyn Transport, node: NodeId, body: &[u8]) -> io::Result<bool> {
        let start: u64 = codec::decode(WIRE_VERSION, body).map_err(io::Error::other)?;
        let mut granted = self.granted.lock().await;
        if let Some(latest) = granted.get(&node).filter(|latest| **latest >= start) {
            return Ok(*latest == start);
        }

        let mut changed = granted.clone();
        changed.insert(node, start);
        let bytes = record_file::encode(&changed);
        let dir = self.dir.clone();
        let disk = Arc::clone(&self.disk);
        blocking_io(move || record_file::replace(&dir, ADMITTED_FILE, &bytes, &*disk)).await?;

        *granted = changed;
        transport.refuse_starts_before(node, Incarnation(start));
        tracing::info!(%node, start, "copy of a node's data directory is admitted; its earlier starts are refused");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_golden() {
        let bytes = record_file::encode(&AdmittedCopies::from([(NodeId(2), 9)]));
        assert_eq!(bytes[..bytes.len() - 4], [1, 1, 2, 9]);
        assert_eq!(encode_request(GroupId(0), Kind::Admit, &9_u64), [0, 0, 0, 0, 0, 0, 0, 0, 50, 1, 9][..]);
    }
}
