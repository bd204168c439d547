//! Asks the peers of a replica whether its disk has gone back in time; [`DiskCheck`](crate::disk_check) has the rules.

use std::sync::atomic::Ordering;

use openraft::raft::AppendEntriesRequest;
use tiebeam_wire::{ClusterVersion, NodeId, codec};
use tiebeam_world::lock;

use super::membership::ASK_TIMEOUT;
use super::replica::Replica;
use crate::disk_check::{Objection, OwnLog};
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::peer_log::{Acknowledgement, PeerLog};
use crate::transport::{Channel, TransportError};
use crate::type_config::{LogId, RaftTypes};

impl Replica {
    /// Asks all peers before this replica takes part. What the disk has lost becomes its
    /// [join point](super::join_point), so that a restart without these peers doesn't forget it.
    pub(super) async fn check_disk(&self) {
        if tiebeam_world::mutation("trust-own-disk") {
            return;
        }

        let mut peers = self.others();
        peers.extend(self.voters().into_iter().filter(|voter| *voter != self.parts.node));
        lock(&self.disk_check).on_start(peers, tiebeam_world::now());
        self.ask_peers(self.parts.node).await;

        let store = self.store();
        let is_after_join = |lost: &LogId| store.join_point().is_none_or(|join_point| *lost > join_point);
        let Some(lost) = lock(&self.disk_check).lost().filter(is_after_join) else { return };
        // The core may write its vote at the same time once the replica takes part.
        let may_write = !self.takes_part.load(Ordering::Acquire);
        if may_write
            && self.parts.transport.cluster_version() >= ClusterVersion::V3
            && let Err(error) = store.save_join_point(self.parts.node, lost).await
        {
            tracing::error!(group = %self.id, %error, "replica can't record that its disk is outdated");
        }
    }

    /// Refuses `candidate`, whose log ends with `last`, unless a vote for it is safe whatever this disk has forgotten.
    pub(super) async fn check_candidate(&self, candidate: NodeId, last: Option<LogId>) -> Result<(), Objection> {
        if tiebeam_world::mutation("trust-own-disk") {
            return Ok(());
        }

        let silent = self.ask_peers(candidate).await;
        let verdict = lock(&self.disk_check).judge(last, silent, tiebeam_world::now());
        verdict.inspect_err(|objection| tracing::debug!(group = %self.id, %candidate, %objection, "vote is withheld"))
    }

    /// Returns whether this replica may vote for itself.
    pub(super) async fn may_lead(&self) -> bool {
        if self.may_have_old_membership() {
            tracing::debug!(group = %self.id, "replica doesn't campaign, because its membership may be an old one");
            return false;
        }
        self.check_candidate(self.parts.node, self.last_entry()).await.is_ok()
    }

    /// Returns the most that `node` has acknowledged to this replica as its follower.
    pub(crate) fn acknowledged_by(&self, node: NodeId) -> Option<Acknowledgement> {
        self.parts.followers.acknowledged_by(node)
    }

    /// Returns whether the disk has gone back in time, and the replica hasn't caught up since.
    pub(crate) fn has_outdated_disk(&self) -> bool {
        let lost = lock(&self.disk_check).lost();
        lost.is_some() && self.last_entry() < lost
    }

    /// Returns whether the disk has gone back in time, even if the replica has caught up since.
    pub(crate) fn has_lost_entries(&self) -> bool {
        lock(&self.disk_check).has_lost_synced_entry()
    }

    /// Returns whether the disk named this replica as the only voter when it was opened, and it has found no peer
    /// since.
    pub(crate) fn has_only_disk(&self) -> bool {
        self.was_only_voter.load(Ordering::Acquire) && lock(&self.disk_check).lost().is_none()
    }

    /// Returns whether the log lacks an entry that a peer has named as committed or acknowledged.
    pub(crate) fn lacks_required_entry(&self) -> bool {
        let last = self.last_entry();
        lock(&self.disk_check).is_incomplete(last)
    }

    /// Asks those peers that haven't answered yet, apart from `candidate`, whose request says enough. Returns one that
    /// may be up but gave no answer.
    async fn ask_peers(&self, candidate: NodeId) -> Option<NodeId> {
        let mut peers = lock(&self.disk_check).unasked();
        peers.retain(|peer| *peer != candidate);

        let silent = futures::future::join_all(peers.into_iter().map(|peer| self.ask_peer(peer))).await;
        silent.into_iter().flatten().next()
    }

    /// Returns `peer` if it may be up but gave no answer.
    async fn ask_peer(&self, peer: NodeId) -> Option<NodeId> {
        let request = envelope(self.id, Kind::PeerLog, &[]);
        let answer = match self.parts.transport.request(peer, Channel::Raft, request, ASK_TIMEOUT).await {
            Ok(answer) => codec::decode(WIRE_VERSION, &answer).unwrap_or_default(),
            // It has an older program, or a disk that doesn't work, or hasn't opened its log yet.
            Err(TransportError::Refused { reason, .. }) => {
                tracing::debug!(group = %self.id, %peer, reason, "peer doesn't describe its log");
                return None;
            }
            Err(TransportError::Timeout(_)) => {
                tracing::debug!(group = %self.id, %peer, "peer hasn't described its log in time");
                return Some(peer);
            }
            Err(TransportError::Unreachable(_)) => {
                let may_be_up = lock(&self.disk_check).is_connecting(tiebeam_world::now());
                tracing::debug!(group = %self.id, %peer, may_be_up, "peer can't be asked for its log");
                return may_be_up.then_some(peer);
            }
        };

        self.record_answer(peer, answer);
        None
    }

    fn record_answer(&self, peer: NodeId, mut answer: PeerLog) {
        let store = self.store();
        let own = OwnLog { node: self.parts.node, vote: store.vote().ok().flatten(), last: self.last_entry() };
        // Earlier acknowledgements are those of a replica that this node has given up.
        answer.acknowledged =
            answer.acknowledged.filter(|known| store.join_point().is_none_or(|join_point| known.entry >= join_point));

        tracing::debug!(
            group = %self.id,
            %peer,
            own_last = own.last.map(|id| id.index()),
            peers_last = answer.last.map(|id| id.index()),
            peers_committed = answer.committed.map(|id| id.index()),
            acknowledged = answer.acknowledged.map(|known| known.entry.index()),
            "disk is compared with the log of a peer"
        );
        if let Some(lost) = lock(&self.disk_check).on_answer(peer, &answer, own) {
            tracing::warn!(
                group = %self.id,
                %peer,
                entries_acknowledged = lost.index() + 1,
                entries_on_disk = store.count(),
                "disk has gone back in time, as after a restored snapshot: the replica gets its entries from the others"
            );
        }
    }

    /// An entry that can't be read counts as missing.
    pub(super) fn last_entry(&self) -> Option<LogId> {
        self.store().last_and_committed().ok()?.0
    }
}

/// Returns whether a follower that has accepted `append` has all that its leader and all earlier ones have committed.
pub(super) fn brings_up_to_date(append: &AppendEntriesRequest<RaftTypes>) -> bool {
    let is_of_this_leader = |committed: &LogId| committed.committed_leader_id() == append.vote.leader_id();
    let is_reached = |committed: LogId| append.last_log_id().is_some_and(|last| last >= committed);
    append.leader_commit.filter(is_of_this_leader).is_some_and(is_reached)
}
