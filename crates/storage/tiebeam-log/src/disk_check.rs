//! Decides for which candidates a replica may vote while its disk may have gone back in time.
//!
//! A disk that was restored from a snapshot of its machine is intact, but lacks entries that the replica has
//! acknowledged. With another replica that lacks them, it would elect a leader that discards them everywhere. The disk
//! can't tell, so after each start the replica asks its peers, and then votes as if it had their logs:
//!
//! | A peer | A candidate that lacks the entry |
//! |---|---|
//! | knows that an entry is committed | never gets the vote |
//! | remembers that this replica has acknowledged an entry that the disk lacks | never gets the vote |
//! | has an entry, and doesn't know whether it is committed | waits, so that this peer can win |
//! | doesn't answer | waits |
//!
//! No legitimate leader lacks an entry of the first two kinds (Raft thesis 3.6). The waits are short, because those
//! peers may be unable to lead. The check ends when a leader has brought the replica up to date.
//!
//! A machine that is restored with its memory doesn't start again, but it loses its connections. So the replica also
//! asks each peer again whose connection it has lost.

use std::collections::BTreeSet;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use crate::peer_log::PeerLog;
use crate::type_config::{LogId, Vote};

/// For how many election timeouts after its start a replica waits for the connections to its peers.
const CONNECTION_TIMEOUTS: u32 = 2;

/// For how many election timeouts a candidate waits for a peer that is silent or has a longer log.
const PEER_TIMEOUTS: u32 = 4;

/// Why a candidate doesn't get the vote of this replica, which may be the candidate itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Objection {
    #[error("candidate lacks entry {0}, which is committed or was acknowledged")]
    LacksEntry(LogId),
    #[error("another replica has a longer log than the candidate, up to entry {0}")]
    LongerLog(LogId),
    #[error("node {0} hasn't said yet whether this replica's disk is current")]
    NoAnswer(NodeId),
}

/// What the disk of a replica has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnLog {
    pub(crate) node: NodeId,
    pub(crate) vote: Option<Vote>,
    pub(crate) last: Option<LogId>,
}

/// What a replica has learned from its peers about its own disk.
#[derive(Debug)]
pub(crate) struct DiskCheck {
    election_timeout: Duration,
    /// Until then, a peer without a connection counts as silent, and afterwards as down.
    connecting_until: Option<Instant>,
    /// The peers that haven't answered since the start, or since their connection was lost.
    unasked: BTreeSet<NodeId>,
    /// The last entry that every leader must have.
    required: Option<LogId>,
    lost: Option<LogId>,
    /// Whether a lost entry was acknowledged as a follower. A leader's own entry may be committed before it is written.
    has_lost_synced_entry: bool,
    /// The last entry of the longest log among the answers.
    longest: Option<LogId>,
    /// When a candidate first had to wait.
    waiting_since: Option<Instant>,
}

impl DiskCheck {
    pub(crate) const fn new(election_timeout: Duration) -> Self {
        Self {
            election_timeout,
            connecting_until: None,
            unasked: BTreeSet::new(),
            required: None,
            lost: None,
            has_lost_synced_entry: false,
            longest: None,
            waiting_since: None,
        }
    }

    /// Begins the check for a replica that has started with a disk that isn't empty.
    pub(crate) fn on_start(&mut self, peers: impl IntoIterator<Item = NodeId>, now: Instant) {
        self.unasked.extend(peers);
        self.connecting_until = Some(now + self.election_timeout * CONNECTION_TIMEOUTS);
    }

    pub(crate) fn on_connection_lost(&mut self, peer: NodeId) {
        self.unasked.insert(peer);
    }

    /// Ends the check, because this replica leads or has all that its leader has committed.
    pub(crate) fn on_up_to_date(&mut self) {
        self.unasked.clear();
        self.connecting_until = None;
        self.longest = None;
        self.waiting_since = None;
    }

    /// Records the answer of `peer`. Returns the last entry that it proves to be lost from the disk, if that is news.
    pub(crate) fn on_answer(&mut self, peer: NodeId, answer: &PeerLog, own: OwnLog) -> Option<LogId> {
        self.unasked.remove(&peer);
        if answer.last > self.longest {
            self.longest = answer.last;
            self.waiting_since = None;
        }

        let as_follower = answer.acknowledged.filter(|known| known.is_lost_by(own.vote, own.last));
        let is_own = |entry: &LogId| entry.committed_leader_id().node_id == own.node.0;
        let is_missing = |entry: &LogId| own.last.is_none_or(|last| last < *entry);
        let as_leader = answer.committed.filter(|entry| is_own(entry) && is_missing(entry));
        let lost = as_follower.map(|known| known.entry).max(as_leader);
        self.required = self.required.max(answer.committed).max(lost);
        self.has_lost_synced_entry |= as_follower.is_some();

        if lost <= self.lost {
            return None;
        }
        self.lost = lost;
        lost
    }

    pub(crate) fn unasked(&self) -> Vec<NodeId> {
        self.unasked.iter().copied().collect()
    }

    /// Returns whether a peer hasn't answered since the start, and no leader has brought the replica up to date.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.connecting_until.is_some() && !self.unasked.is_empty()
    }

    /// Returns the last entry that this replica is known to have acknowledged and lost.
    pub(crate) const fn lost(&self) -> Option<LogId> {
        self.lost
    }

    /// Returns whether the disk has lost what a crash can't take from it.
    pub(crate) const fn has_lost_synced_entry(&self) -> bool {
        self.has_lost_synced_entry
    }

    /// Returns whether a peer without a connection may only be slow to connect.
    pub(crate) fn is_connecting(&self, now: Instant) -> bool {
        self.connecting_until.is_some_and(|until| now < until)
    }

    /// Returns whether a log that ends with `last` lacks an entry that every leader must have.
    pub(crate) fn is_incomplete(&self, last: Option<LogId>) -> bool {
        last < self.required
    }

    /// Judges a candidate whose log ends with `last`. `silent` is a peer that may be up, but hasn't answered.
    pub(crate) fn judge(&mut self, last: Option<LogId>, silent: Option<NodeId>, now: Instant) -> Result<(), Objection> {
        let is_missing = |entry: &LogId| last.is_none_or(|last| last < *entry);
        if let Some(required) = self.required.filter(is_missing) {
            return Err(Objection::LacksEntry(required));
        }

        let longer = self.longest.filter(is_missing);
        let Some(objection) = longer.map(Objection::LongerLog).or_else(|| silent.map(Objection::NoAnswer)) else {
            return Ok(());
        };

        let since = *self.waiting_since.get_or_insert(now);
        if now.since(since) < self.election_timeout * PEER_TIMEOUTS { Err(objection) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::peer_log::Acknowledgement;

    const TIMEOUT: Duration = Duration::from_secs(1);
    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    fn entry(leader: NodeId, index: u64) -> Option<LogId> {
        Some(LogId::new(Vote::new(5, leader.0).leader_id().to_committed(), index))
    }

    fn started() -> DiskCheck {
        let mut check = DiskCheck::new(TIMEOUT);
        check.on_start([PEER], tiebeam_world::now());
        check
    }

    fn own(term: u64, last: Option<LogId>) -> OwnLog {
        OwnLog { node: ME, vote: Some(Vote::new_committed(term, PEER.0)), last }
    }

    fn acknowledged(index: u64) -> PeerLog {
        let known = Acknowledgement { leader: Vote::new_committed(5, PEER.0), entry: entry(PEER, index).unwrap() };
        PeerLog { acknowledged: Some(known), ..PeerLog::default() }
    }

    #[tokio::test]
    async fn candidate_without_a_committed_entry_never_gets_the_vote() {
        let mut check = started();
        let answer = PeerLog { last: entry(PEER, 20), committed: entry(PEER, 20), ..PeerLog::default() };
        assert_eq!(
            check.on_answer(PEER, &answer, own(5, entry(PEER, 3))),
            None,
            "a replica that lags has lost nothing"
        );

        let now = tiebeam_world::now();
        for now in [now, now + TIMEOUT * 1_000] {
            assert_eq!(check.judge(entry(PEER, 19), None, now), Err(Objection::LacksEntry(entry(PEER, 20).unwrap())));
            assert_eq!(check.judge(entry(PEER, 20), None, now), Ok(()));
        }
    }

    #[tokio::test]
    async fn acknowledged_entry_that_the_disk_lacks_is_lost_and_required() {
        let mut check = started();

        assert_eq!(check.on_answer(PEER, &acknowledged(20), own(5, entry(PEER, 3))), entry(PEER, 20));

        assert!(check.is_incomplete(entry(PEER, 19)));
        assert!(!check.is_incomplete(entry(PEER, 20)));
        assert!(check.has_lost_synced_entry());
    }

    #[tokio::test]
    async fn entry_that_is_present_or_that_a_later_leader_has_removed_is_not_lost() {
        assert_eq!(started().on_answer(PEER, &acknowledged(20), own(5, entry(PEER, 20))), None);
        assert_eq!(started().on_answer(PEER, &acknowledged(20), own(6, entry(PEER, 3))), None);
    }

    #[tokio::test]
    async fn former_leader_without_its_own_committed_entry_is_outdated() {
        let answer = PeerLog { committed: entry(ME, 20), ..PeerLog::default() };
        let mut check = started();

        assert_eq!(check.on_answer(PEER, &answer, own(4, entry(ME, 3))), entry(ME, 20));
        assert!(!check.has_lost_synced_entry(), "a power loss can do that");
    }

    /// A follower learns of a commit later than the client does. But a peer that can't lead must not block its group.
    #[tokio::test]
    async fn candidate_waits_a_while_for_a_longer_log_or_a_silent_peer() {
        let now = tiebeam_world::now();
        let later = now + TIMEOUT * PEER_TIMEOUTS;

        let mut check = started();
        assert_eq!(check.judge(entry(PEER, 3), Some(PEER), now), Err(Objection::NoAnswer(PEER)));
        assert_eq!(check.judge(entry(PEER, 3), Some(PEER), later), Ok(()));

        check.on_answer(PEER, &PeerLog { last: entry(PEER, 4), ..PeerLog::default() }, own(5, entry(PEER, 3)));
        assert_eq!(check.judge(entry(PEER, 3), None, later), Err(Objection::LongerLog(entry(PEER, 4).unwrap())));
        assert_eq!(check.judge(entry(PEER, 3), None, later + TIMEOUT * PEER_TIMEOUTS), Ok(()));
    }

    #[tokio::test]
    async fn replica_that_is_up_to_date_asks_only_peers_whose_connection_it_loses() {
        let mut check = started();
        check.on_up_to_date();
        assert_eq!(check.unasked(), []);

        check.on_connection_lost(NodeId(3));
        assert_eq!(check.unasked(), [NodeId(3)]);
        assert!(!check.is_connecting(tiebeam_world::now()), "a peer that is lost right after the start is down");
    }
}
