//! Notices a disk that was restored from an older copy.
//!
//! Such a disk is intact, but lacks votes and entries that the node acknowledged after the copy was made. If its
//! replicas voted, acknowledged entries could be lost. So each node announces each of its starts to the others, and
//! they keep the latest one on their disks. A disk is outdated if another node knows of a later start than the disk
//! itself:
//!
//! ```text
//! start ──▶ ask for the latest start ─┬─ on this disk ────▶ record this start ──▶ announce it ──▶ vote
//!                                     └─ later than that ─▶ mark replicas as outdated ──▶ rejoin as new members
//! ```
//!
//! One other node has to answer, which a group needs in any case. An older copy stays unnoticed only if every node that
//! knows of a later start is unreachable: then it can't be distinguished from an ordinary restart.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_storage::disk::Disk;
use tiebeam_wire::{GroupId, Incarnation, NodeId, codec};
use tiebeam_world::blocking_io;
use tokio::sync::{Mutex, watch};

use crate::admission::Admission;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::record_file::{decode, encode, read, replace};
use crate::transport::{Channel, Transport, TransportError};

/// The name of the file in the node's data directory.
pub const STARTS_FILE: &str = "starts";

/// The name of an empty file in the data directory of a node that has founded its cluster a second time. While the
/// file exists, the node's replicas refuse all work.
pub const SECOND_FOUNDING_FILE: &str = "second-founding";

/// How long a node waits for further answers after the first one.
const GRACE: Duration = Duration::from_millis(500);

/// How long another node may take to answer.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a node repeats the question until another node answers, and the announcement until all nodes have received
/// it.
const ASK_PAUSE: Duration = Duration::from_millis(50);
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(5);

/// The record of starts on a node's disk. The order of fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// The latest start of this node that is recorded here; 0 if there is none.
    start: u64,
    /// Groups whose replicas on this disk are outdated.
    outdated: BTreeSet<GroupId>,
    /// The latest start of each other node that was announced to this one.
    others: BTreeMap<NodeId, u64>,
}

/// A node's message to another one. The order of fields is the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Announcement {
    /// The start to remember; none if this only asks.
    start: Option<u64>,
}

/// Why the announcement of another node is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnnouncementError {
    #[error("announcement can't be decoded: {0}")]
    Undecodable(codec::DecodeError),
    #[error("start of node {node} can't be recorded: {cause}")]
    NotRecorded { node: NodeId, cause: io::Error },
}

/// The starts of a node and of its peers, recorded in its data directory. See
/// [`Groups::start_verified`](crate::Groups::start_verified).
#[derive(Debug)]
pub struct Starts {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    /// The current start of this node.
    start: u64,
    record: Mutex<Record>,
    /// Whether it is known which replicas are outdated.
    pub(crate) is_verified: watch::Sender<bool>,
    /// Whether [`SECOND_FOUNDING_FILE`] exists.
    has_founded_again: AtomicBool,
    /// Whether this start has found the disk to be an older copy.
    is_restored: AtomicBool,
    pub(crate) admission: Admission,
}

impl Starts {
    /// Reads the record in the data directory `dir`. `start` is this start of the node: later than all before.
    ///
    /// A damaged record counts as an empty one: the replicas then rejoin if any other node knows of an earlier start.
    ///
    /// # Errors
    /// Returns the error of the disk.
    pub fn load(dir: impl AsRef<Path>, disk: Arc<dyn Disk>, start: Incarnation) -> io::Result<Self> {
        let dir = dir.as_ref().to_owned();
        let record = match read(&dir.join(STARTS_FILE), &*disk) {
            Ok(bytes) => decode(&bytes).unwrap_or_else(|reason| {
                tracing::error!(
                    file = %dir.join(STARTS_FILE).display(), reason = reason.to_string(),
                    "record of starts is damaged and ignored"
                );
                Record::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Record::default(),
            Err(error) => return Err(error),
        };

        let is_verified = watch::Sender::new(false);
        let has_founded_again = disk.list(&dir)?.iter().any(|name| name == SECOND_FOUNDING_FILE).into();
        let admission = Admission::load(&dir, Arc::clone(&disk), start)?;
        Ok(Self {
            dir,
            disk,
            start: start.0,
            record: Mutex::new(record),
            is_verified,
            has_founded_again,
            is_restored: AtomicBool::new(false),
            admission,
        })
    }

    /// Records durably that the data directory is a copy, or was moved. Each of its replicas then neither votes nor
    /// takes entries until a majority of the other voters of its group has admitted the copy.
    ///
    /// # Errors
    /// Returns the error of the disk.
    pub fn mark_as_copy(&self) -> io::Result<()> {
        if tiebeam_world::mutation("trust-copied-directory") {
            return Ok(());
        }
        self.admission.mark_as_copy()
    }

    /// Returns the latest start of this node that one of `peers` knows. Asks each of them once.
    #[doc(hidden)]
    pub async fn latest_start_known_to(transport: &dyn Transport, peers: &[NodeId]) -> Option<Incarnation> {
        let answers = announce(transport, peers, None).await;
        answers.into_values().flatten().max().map(Incarnation)
    }

    pub(crate) fn is_restored(&self) -> bool {
        self.is_restored.load(Ordering::Acquire)
    }

    pub(crate) fn has_founded_again(&self) -> bool {
        self.has_founded_again.load(Ordering::Acquire)
    }

    /// Creates [`SECOND_FOUNDING_FILE`] durably. Once it has begun, this completes even if its future is dropped.
    pub(crate) async fn record_second_founding(&self) -> io::Result<()> {
        if self.has_founded_again.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let dir = self.dir.clone();
        let disk = Arc::clone(&self.disk);
        blocking_io(move || {
            disk.create(&dir.join(SECOND_FOUNDING_FILE))?.sync_data()?;
            disk.sync_dir(&dir)
        })
        .await
    }

    /// Waits until another node has answered. Returns whether the replica of `group` on this disk is outdated.
    pub(crate) async fn is_outdated(&self, group: GroupId) -> bool {
        // The sender lives as long as `self`.
        let _ = self.is_verified.subscribe().wait_for(|is_verified| *is_verified).await;
        self.record.lock().await.outdated.contains(&group)
    }

    /// Returns the groups whose replicas are known to be outdated.
    pub(crate) async fn outdated(&self) -> BTreeSet<GroupId> {
        self.record.lock().await.outdated.clone()
    }

    /// Records that the replica of `group` has rejoined as a new member.
    pub(crate) async fn rejoined(&self, group: GroupId) -> io::Result<()> {
        self.change(|record| {
            record.outdated.remove(&group);
        })
        .await
    }

    /// Answers another node: returns the latest start of that node that was announced before, and records the one that
    /// it announces now.
    pub(crate) async fn answer(&self, from: NodeId, body: &[u8]) -> Result<Bytes, AnnouncementError> {
        let Announcement { start } = codec::decode(WIRE_VERSION, body).map_err(AnnouncementError::Undecodable)?;
        let known = self.record.lock().await.others.get(&from).copied();
        if let Some(start) = start.filter(|start| known.is_none_or(|known| known < *start)) {
            tracing::debug!(node = %from, start, ?known, "peer announces a new start");
            let remember = self.change(|record| {
                record.others.insert(from, start);
            });
            remember.await.map_err(|cause| AnnouncementError::NotRecorded { node: from, cause })?;
        }
        Ok(codec::encode(WIRE_VERSION, &known).into())
    }

    /// Asks `peers` for the latest start of this node that they know, records the current start, and announces it to
    /// them. Then repeats the announcement to new peers and to those that weren't reachable. Ends when `peers` returns
    /// `None`. `held` are the groups with a replica on this disk.
    pub(crate) async fn verify(
        &self,
        transport: Arc<dyn Transport>,
        held: Vec<GroupId>,
        peers: impl Fn() -> Option<BTreeSet<NodeId>>,
    ) {
        self.admission.until_within_reach().await;
        let Some(latest) = self.latest_known_to(&*transport, &peers).await else { return };
        while let Err(error) = self.record_start(latest, &held).await {
            tracing::error!(%error, "start of this node can't be recorded, trying again");
            tiebeam_world::sleep(ANNOUNCE_PAUSE).await;
        }

        let mut informed = BTreeSet::new();
        while let Some(peers) = peers() {
            let uninformed: Vec<NodeId> = peers.difference(&informed).copied().collect();
            let answers = announce(&*transport, &uninformed, Some(self.start)).await;
            informed.extend(answers.into_keys());
            if !informed.is_empty() && !self.is_verified.send_replace(true) {
                tracing::debug!(start = self.start, ?informed, "these peers know of this start, and of no later one");
            }
            tiebeam_world::tick(if informed.is_empty() { ASK_PAUSE } else { ANNOUNCE_PAUSE }).await;
        }
    }

    /// Returns the latest start of this node that any of the `peers` knows, or 0 if none knows one. Waits for the first
    /// answer, and then for a moment for further ones. Returns `None` if there are no peers any more.
    async fn latest_known_to(
        &self,
        transport: &dyn Transport,
        peers: &impl Fn() -> Option<BTreeSet<NodeId>>,
    ) -> Option<u64> {
        let mut answers = BTreeMap::new();
        let mut first_answer = None;
        for round in 1.. {
            let peers = peers()?;
            let silent: Vec<NodeId> = peers.iter().filter(|peer| !answers.contains_key(*peer)).copied().collect();
            answers.extend(announce(transport, &silent, None).await);
            if !answers.is_empty() {
                let now = tiebeam_world::now();
                let waited = now.since(*first_answer.get_or_insert(now));
                if waited >= GRACE || peers.iter().all(|peer| answers.contains_key(peer)) {
                    return Some(answers.into_values().flatten().max().unwrap_or(0));
                }
            }

            if answers.is_empty() && !silent.is_empty() {
                tracing::debug!(?silent, round, "disk can't be verified yet, because no peer answers");
            }

            // A node without peers has no other node to ask.
            let rounds_max = if peers.is_empty() { 100 } else { 10 };
            tiebeam_world::sleep(ASK_PAUSE * round.min(rounds_max)).await;
        }
        None
    }

    /// Records this start. If another node knows of a later one than the disk, all replicas on it are outdated from now
    /// on.
    async fn record_start(&self, latest: u64, held: &[GroupId]) -> io::Result<()> {
        let last = self.record.lock().await.start;
        let is_outdated = latest > last && !held.is_empty();
        tracing::debug!(on_disk = last, known_to_peers = latest, is_outdated, "last start of this node is compared");
        if is_outdated {
            // Without a last start, the record may only have been damaged.
            self.is_restored.store(last > 0, Ordering::Release);
            tracing::warn!(
                last_start_on_disk = last,
                last_start_elsewhere = latest,
                "this disk was restored from an older copy: its replicas rejoin their groups as new members"
            );
        }

        self.change(|record| {
            record.start = self.start;
            if is_outdated {
                record.outdated.extend(held);
            }
        })
        .await
    }

    async fn change(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let mut record = self.record.lock().await;
        let mut changed = record.clone();
        change(&mut changed);
        if changed != *record {
            let dir = self.dir.clone();
            let disk = Arc::clone(&self.disk);
            let bytes = encode(&changed);
            blocking_io(move || replace(&dir, STARTS_FILE, &bytes, &*disk)).await?;
            *record = changed;
        }
        Ok(())
    }
}

/// Asks each of `peers` for the latest start that it knows, and announces `start` if there is one. Returns the answers.
/// A node of an earlier version refuses the request, which counts as knowing no start.
async fn announce(transport: &dyn Transport, peers: &[NodeId], start: Option<u64>) -> BTreeMap<NodeId, Option<u64>> {
    let body = envelope(GroupId(0), Kind::Start, &codec::encode(WIRE_VERSION, &Announcement { start }));
    let ask = |peer: &NodeId| {
        let peer = *peer;
        let answer = transport.request(peer, Channel::Raft, body.clone(), ASK_TIMEOUT);
        async move {
            match answer.await {
                Ok(known) => Some((peer, codec::decode(WIRE_VERSION, &known).unwrap_or_default())),
                Err(TransportError::Refused { .. }) => Some((peer, None)),
                Err(TransportError::Unreachable(_) | TransportError::Timeout(_)) => None,
            }
        }
    };
    futures::future::join_all(peers.iter().map(ask)).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_storage::fault::MemDisk;

    use super::*;

    /// The record is on disks and is sent between nodes of different versions, so a change needs a new version.
    #[test]
    fn bytes_are_golden() {
        let record = Record {
            start: 7,
            outdated: BTreeSet::from([GroupId(1), GroupId(300)]),
            others: BTreeMap::from([(NodeId(2), 9)]),
        };
        let bytes = encode(&record);
        assert_eq!(bytes[..bytes.len() - 4], [1, 7, 2, 1, 251, 44, 1, 1, 2, 9]);
        assert_eq!(decode(&bytes).map_err(|error| error.to_string()), Ok(record));
        assert_eq!(codec::encode(WIRE_VERSION, &Announcement { start: Some(9) }), [1, 1, 9]);
    }

    /// Fails if a rejoined replica counts as outdated after the next restart, or an outdated one as current.
    #[tokio::test]
    async fn replicas_are_outdated_until_they_have_rejoined() {
        let disk = Arc::new(MemDisk::new());
        disk.create_dir("/node".as_ref()).expect("the disk works");
        let open = |start| Starts::load("/node", disk.clone(), Incarnation(start)).expect("the disk works");
        let held = [GroupId(1), GroupId(2)];
        let starts = open(5);
        starts.record_start(0, &held).await.expect("there is room");
        assert!(starts.record.lock().await.outdated.is_empty(), "nobody knows of another start");
        open(8).record_start(7, &held).await.expect("there is room");
        open(9).rejoined(GroupId(2)).await.expect("there is room");
        let starts = open(10);
        starts.record_start(8, &held).await.expect("there is room");
        assert_eq!(starts.record.lock().await.outdated, BTreeSet::from([GroupId(1)]));
    }

    /// Fails if a damaged record is accepted, or stops the node.
    #[tokio::test]
    async fn damaged_record_counts_as_none() {
        let disk = Arc::new(MemDisk::new());
        disk.create_dir("/node".as_ref()).expect("the disk works");
        let open = || Starts::load("/node", disk.clone(), Incarnation(5)).expect("the disk works");
        open().record_start(0, &[]).await.expect("there is room");
        assert_eq!(open().record.lock().await.start, 5);
        let file = disk.open("/node/starts".as_ref()).expect("it was written");
        file.write_at(&[6], 1).expect("the disk works");
        assert_eq!(*open().record.lock().await, Record::default());
    }
}
