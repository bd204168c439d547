//! Makes a replica a member of its group: together with the others when the group is founded, later through the leader.
//!
//! A replica with an empty log can't tell whether it is new or has lost its disk. If it has lost it, it has forgotten
//! its votes and the entries that it acknowledged. If it then took part like a new replica, two leaders could win one
//! term, and acknowledged entries could be lost. The same holds for a disk that was restored from an older copy
//! ([`Starts`](crate::Starts)). So such a replica neither votes nor takes entries until this is settled:
//!
//! ```text
//! empty ─────┬─ the others are empty, too ──▶ one of them founds the group, with all ──────▶ voter
//!            └─ one of them has a log ─┬────▶ the leader removes it ──▶ learner ───────────▶ voter
//! outdated ────────────────────────────┘
//! ```
//!
//! Once the group has committed the removal, what the replica forgot no longer matters: a candidate that lacks the
//! removal can't win against a majority that has it (Raft thesis 4.1 and 11.2). The new replica counts among those
//! that have it, by its [join point](super::join_point).
//!
//! The caller repeatedly names the intended voters, and the leader changes the membership step by step. So it makes no
//! difference whether a replica is missing because it is new, because it lost its disk, or because a change was
//! interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, LogIdOptionExt, ReadPolicy};
use tiebeam_resilience::Backoff;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId, codec};
use tiebeam_world::lock;

use super::error::{ChangeError, ProposeError};
use super::replica::Replica;
use super::status::{Holders, LedGroup, Term};
use crate::active_replicas::log_lifecycle;
use crate::config::Founding;
use crate::message::{GroupReply, Kind, WIRE_VERSION, envelope};
use crate::raft_logging::filtered;
use crate::transport::{Channel, TransportError};
use crate::type_config::{LogId, Member, RaftTypes, StoredMembership};
use crate::{Client, Route};

/// How long a replica waits for each replica that precedes it in the order of founders, before it founds the group
/// itself.
const FOUNDER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a majority waits for the other replicas before it founds the group without them.
const ABSENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The same if one of their nodes is up, but hasn't opened the group yet. It may have thousands to open, and joining
/// later costs two changes of the membership.
const UNOPENED_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a replica that votes alone waits for another node to verify its disk. There may be no other node any more.
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Pauses between requests to the others.
const ASK_BACKOFF: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_millis(500) };
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a replica tries to reach the leader before it asks the others again.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// A replica that lacks at most this many entries may lead.
const LAG_MAX: u64 = 1_000;

/// How long a leader waits for a new replica before it turns to other groups.
const READY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the leader waits for one step of a membership change. The step may still succeed later.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a leader waits until another replica has taken over.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a leader checks whether the group's preferred leader can take over.
const PREFERENCE_PERIOD: Duration = Duration::from_secs(30);

type Change = ChangeMembers<u64, Member>;

impl From<Result<Bytes, ChangeError>> for GroupReply {
    fn from(result: Result<Bytes, ChangeError>) -> Self {
        match result {
            Ok(reply) => Self::Done(reply),
            Err(ChangeError::NotYet(reason) | ChangeError::Behind(reason)) => Self::Unavailable(reason),
            Err(ChangeError::Propose(error)) => Self::from(error),
        }
    }
}

/// The prospects of an empty replica that waits for a leader to let it in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rejoining {
    /// Some replicas don't answer, and may have a majority with the others.
    Unknown,
    /// All replicas answer, and most of them have a log.
    AllAnswer,
    /// The replicas that may have a log are no majority.
    NoMajority,
}

/// The answers of the other replicas about their logs.
#[derive(Debug)]
struct OtherLogs {
    /// How many replicas have an empty log.
    empty: usize,
    /// How many of those belong to founders of the group.
    empty_founders: usize,
    /// Whether any replica has entries.
    any_has_entries: bool,
    /// How many replicas have answered.
    answers: usize,
    /// Whether any node is up, but has no replica yet.
    any_is_unopened: bool,
}

/// How far a follower is, as its leader knows.
struct Progress {
    /// The index of the last entry that the follower is known to have.
    follower: Option<u64>,
    /// The index of the leader's last entry.
    leader: u64,
}

impl OtherLogs {
    /// Returns what a replica without entries waits for.
    const fn awaited(&self, founding: Founding) -> &'static str {
        match founding {
            _ if self.any_has_entries => "replica has no entries yet: waiting for the leader of its group to add it",
            Founding::Never => "replica has no entries yet: waiting for a member that has the log of its group",
            Founding::Everyone | Founding::Majority => "group is not founded yet: waiting for its members",
        }
    }
}

impl Replica {
    /// Makes this replica a voter if it isn't one yet. `has_led` means that it was the leader when the node stopped.
    pub(super) async fn join_group(self: Arc<Self>, has_led: bool) {
        self.until_admitted().await;

        let is_outdated = self.is_outdated().await;
        let old_membership = is_outdated.then(|| *self.membership().log_id());
        if !is_outdated {
            self.continue_from_disk(has_led).await;
            if self.is_voter() {
                return;
            }
        }

        tracing::debug!(group = %self.id, is_outdated, is_empty = self.store().is_blank(), "replica isn't a voter yet");
        self.found_or_rejoin(is_outdated).await;
        self.complete_founding().await;

        // Outdated replicas still count themselves among the voters, until they get the entries that they lack.
        let mut changes = self.last_membership.subscribe();
        while !self.is_voter() || old_membership == Some(*self.membership().log_id()) {
            if changes.changed().await.is_err() {
                return;
            }
        }

        self.allow_elections();
        log_lifecycle!(self, "replica votes");
    }

    /// Lets a replica whose disk isn't known to be outdated take part as it did before its start, if it did.
    async fn continue_from_disk(&self, has_led: bool) {
        if self.store().takes_part() {
            tracing::debug!(group = %self.id, peers = ?self.others(), "comparing the disk with the log of each peer");
            self.check_disk().await;
            self.takes_part.store(true, Ordering::Release);
            tracing::debug!(group = %self.id, "replica takes part with the log on its disk");
        }
        self.allow_elections();

        if has_led {
            self.campaign().await;
        } else if self.store().takes_part() {
            // A quiesced leader would stay silent until this replica became a candidate.
            self.poll_others(Kind::Wake).await;
        }
    }

    /// Returns once an empty or outdated replica has founded its group, or the leader has let it in.
    async fn found_or_rejoin(&self, mut is_outdated: bool) {
        let began = tiebeam_world::now();
        let mut round = 0;
        while is_outdated || self.store().is_blank() {
            let others = self.other_logs().await;
            let waited = tiebeam_world::now().since(began);
            if others.any_has_entries {
                self.rejoin().await;
                self.take_part_without_past().await;
            } else if !is_outdated
                && waited >= FOUNDER_TIMEOUT * self.founder_rank()
                && self.may_found(&others, waited).await
                && self.found_group().await
            {
                return;
            }
            is_outdated &= !self.takes_part();
            tracing::debug!(group = %self.id, round, ?others, "replica waits for the founding or for a leader");

            if round == 20 {
                let awaited = others.awaited(self.parts.config.founding);
                tracing::warn!(group = %self.id, members = ?self.members(), "{awaited}");
            }
            tiebeam_world::sleep(ASK_BACKOFF.delay(round, tiebeam_world::random())).await;
            round += 1;
        }
    }

    /// Returns whether this disk was restored from an older copy and the replica hasn't rejoined since. A replica
    /// without a log or without other members is never outdated, because it has nothing to lose.
    async fn is_outdated(&self) -> bool {
        let has_others = self.store().takes_part() && !self.others().is_empty();
        let Some(starts) = self.parts.starts.as_ref().filter(|_| has_others) else { return false };
        loop {
            match tiebeam_world::timeout(VERIFICATION_TIMEOUT, starts.is_outdated(self.id)).await {
                Ok(is_outdated) => return is_outdated,
                // The configuration may still name founders that are gone for good.
                Err(_) if self.is_only_voter() => {
                    tracing::debug!(group = %self.id, "no node has verified the disk; the only voter trusts it");
                    return false;
                }
                Err(_) => tracing::debug!(group = %self.id, "replica waits for another node to verify its disk"),
            }
        }
    }

    pub(super) fn allow_elections(&self) {
        self.may_campaign.store(true, Ordering::Release);
    }

    /// Returns the nodes that are to hold the group: the last ones that the caller named, or the founders.
    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        let holders = lock(&self.holders).clone();
        holders.map_or_else(|| self.parts.members.iter().copied().collect(), |holders| holders.voters)
    }

    /// Returns how many replicas are to try before this one. The first one differs from group to group, which spreads
    /// the leaders.
    fn founder_rank(&self) -> u32 {
        let members = self.members();
        let count = members.len() as u64;
        let position = members.iter().position(|m| *m == self.parts.node).unwrap_or(0) as u64;
        u32::try_from((position + count - self.id.0 % count) % count).unwrap_or(0)
    }

    /// Only founders can tell that the group is new. The replicas on the nodes that have taken their place are empty in
    /// any case.
    async fn may_found(&self, others: &OtherLogs, waited: Duration) -> bool {
        let count = self.others().len() + 1;
        let empty = others.empty + 1;
        let founders = self.founders().len();
        let empty_founders = others.empty_founders + usize::from(self.founders().contains(&self.parts.node));
        let timeout = if others.any_is_unopened { UNOPENED_TIMEOUT } else { ABSENT_TIMEOUT };

        match self.parts.config.founding {
            Founding::Never => false,
            _ if self.holds_founding() => false,
            // An only founder that is empty and takes part has joined the group after it had moved.
            _ if founders == 1 && self.store().takes_part() => false,
            _ if empty == count && empty_founders == founders => true,
            _ if waited < timeout => false,
            Founding::Majority => empty > count / 2 && empty_founders > founders / 2,
            // Each committed entry was on a majority of the founders.
            Founding::Everyone => self.never_had_log() && self.founders_without_past().await > founders / 2,
        }
    }

    /// Returns whether this replica is certain that it never had an entry. An empty disk alone doesn't prove that.
    pub(super) fn never_had_log(&self) -> bool {
        self.parts.has_all_logs.load(Ordering::Acquire) && self.store().is_blank()
    }

    /// Counts the founders that [never had a log](Self::never_had_log).
    async fn founders_without_past(&self) -> usize {
        let answers = self.poll(self.founders(), Kind::NeverHadLog).await;
        answers.iter().flatten().filter(|answer| codec::decode(WIRE_VERSION, answer).unwrap_or(false)).count()
    }

    /// Returns whether this empty replica gets a log by itself: another one has entries, or the group can be founded.
    pub(super) async fn needs_no_force(&self) -> bool {
        let others = self.other_logs().await;
        others.any_has_entries || self.may_found(&others, Duration::MAX).await
    }

    /// Returns the other nodes that may have a replica of the group.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        let mut known = self.members();
        known.extend(lock(&self.holders).iter().flat_map(|holders| &holders.before));
        known.extend(self.parts.rules.founding_hold.further_members(self.id));
        known.into_iter().filter(|node| *node != self.parts.node).collect()
    }

    pub(super) async fn poll_others(&self, kind: Kind) -> Vec<Result<Bytes, TransportError>> {
        self.poll(&self.others(), kind).await
    }

    pub(super) async fn poll(&self, nodes: &[NodeId], kind: Kind) -> Vec<Result<Bytes, TransportError>> {
        let ask = |node: &NodeId| {
            let request = envelope(self.id, kind, &[]);
            self.parts.transport.request(*node, Channel::Raft, request, ASK_TIMEOUT)
        };
        futures::future::join_all(nodes.iter().map(ask)).await
    }

    async fn other_logs(&self) -> OtherLogs {
        let asked = self.others();
        let answers = self.poll(&asked, Kind::HasLog).await;

        let is_empty = |answer: &Bytes| matches!(codec::decode(WIRE_VERSION, answer), Ok(false));
        let of_founders = asked.iter().zip(&answers).filter(|(node, _)| self.founders().contains(node));
        let has_log: Vec<bool> =
            answers.iter().flatten().filter_map(|answer| codec::decode(WIRE_VERSION, answer).ok()).collect();

        OtherLogs {
            answers: has_log.len(),
            empty: has_log.iter().filter(|has_log| !**has_log).count(),
            empty_founders: of_founders.filter(|(_, answer)| answer.as_ref().is_ok_and(is_empty)).count(),
            any_has_entries: has_log.contains(&true),
            any_is_unopened: answers.iter().any(|answer| matches!(answer, Err(TransportError::Refused { .. }))),
        }
    }

    /// Asks the others whether this replica can rejoin; `None` if it takes part.
    pub(crate) async fn rejoining(&self) -> Option<Rejoining> {
        if self.takes_part() {
            return None;
        }
        let others = self.other_logs().await;
        let count = self.others().len() + 1;
        Some(if 2 * (others.empty + 1) >= count {
            Rejoining::NoMajority
        } else if others.answers + 1 == count {
            Rejoining::AllAnswer
        } else {
            Rejoining::Unknown
        })
    }

    /// Founds the group; returns whether it exists now.
    async fn found_group(&self) -> bool {
        if self.another_holds_founding().await {
            tracing::debug!(group = %self.id, "group isn't founded yet: the node of another member holds the founding");
            return false;
        }

        self.note_founding();
        // Once this replica has an entry, one that has missed the founding votes only after a leader has let it in.
        if !self.announce_founding().await {
            tracing::debug!(group = %self.id, "group isn't founded yet: too few founders would vote");
            return false;
        }

        let members = &self.parts.members;
        let nodes: BTreeMap<u64, Member> = members.iter().map(|m| (m.0, Member)).collect();
        self.takes_part.store(true, Ordering::Release);
        let Ok(raft) = self.raft().await else { return false };
        match filtered(raft.initialize(nodes)).await {
            Ok(()) => log_lifecycle!(self, ?members, "group founded"),

            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                tracing::debug!(group = %self.id, "another replica has founded the group");
            }
            Err(error) => {
                tracing::warn!(group = %self.id, %error, "group not founded");
                return false;
            }
        }
        true
    }

    /// Tells the others that the group is new. Returns whether enough founders will vote to elect its first leader.
    async fn announce_founding(&self) -> bool {
        let mut voters = vec![self.parts.node];
        let others = self.others();
        let answers = self.poll(&others, Kind::AcceptFounding).await;
        for (node, answer) in others.into_iter().zip(answers) {
            if answer.is_ok_and(|answer| codec::decode(WIRE_VERSION, &answer).unwrap_or(false)) {
                voters.push(node);
            }
        }

        voters.retain(|node| self.founders().contains(node));
        let half = self.founders().len() / 2;
        voters.len() > half || self.founders_without_past().await > half
    }

    /// Records that the group is new.
    fn note_founding(&self) {
        if !self.store().is_blank() {
            return;
        }
        self.has_accepted_founding.store(true, Ordering::Release);
        // The cluster begins with `meta`, which is founded only when the disks of all its founders are empty.
        if self.id == GroupId::META && self.founders().len() > 1 {
            self.parts.has_all_logs.store(true, Ordering::Release);
        }
    }

    /// Answers the replica that founds the group; returns whether this one takes part.
    pub(super) async fn on_founding(&self) -> std::io::Result<bool> {
        if self.holds_founding() {
            return Ok(self.takes_part());
        }
        self.note_founding();
        self.accept_founding().await
    }

    /// Makes this replica take part in a group that is being founded; returns whether it takes part.
    async fn accept_founding(&self) -> std::io::Result<bool> {
        let store = self.store();
        if store.is_blank() && !self.takes_part() {
            store.save_first_vote(self.parts.node).await?;
            tracing::debug!(group = %self.id, "empty replica takes part, because its group is new");
            self.takes_part.store(true, Ordering::Release);
        }
        Ok(self.takes_part())
    }

    /// Makes a founder that has missed the founding take part if it has forgotten nothing. The group may need its vote
    /// to elect the leader that would let it in.
    async fn take_part_without_past(&self) {
        if self.is_founder()
            && self.never_had_log()
            && let Err(error) = self.accept_founding().await
        {
            tracing::error!(group = %self.id, %error, "replica can't record that it takes part");
        }
    }

    /// Makes this replica take part as a new member, after the group has removed it. `reply` is the leader's answer.
    async fn take_part_as_new_member(&self, reply: &[u8]) -> std::io::Result<()> {
        let store = self.store();
        let me = self.parts.node;
        if !reply.is_empty() {
            store.save_join_point(me, codec::decode(WIRE_VERSION, reply).map_err(std::io::Error::other)?).await?;
        } else if !store.takes_part() {
            store.save_first_vote(me).await?;
        }

        if let Some(starts) = &self.parts.starts {
            starts.rejoined(self.id).await?;
        }
        tracing::debug!(group = %self.id, join_point = ?store.join_point(), "replica takes part as a new member");
        self.takes_part.store(true, Ordering::Release);
        Ok(())
    }

    /// Asks the leader to remove this replica, and takes part as a new member from then on. The leader adds it again.
    async fn rejoin(&self) {
        if self.takes_part() {
            return;
        }
        match self.parts.config.founding {
            Founding::Never => tracing::info!(group = %self.id, "replica joins as a new member"),
            _ => {
                tracing::warn!(
                    group = %self.id,
                    "replica may have forgotten acknowledged entries, and rejoins as a new member"
                )
            }
        }

        let client = Client::new(Arc::clone(&self.parts.transport));
        let route = Route { group: self.id, replicas: self.others() };
        match client.request_leader(&route, Kind::Remove, &[], LEADER_TIMEOUT).await {
            Ok(answer) => {
                if let Err(error) = self.take_part_as_new_member(&answer.reply).await {
                    tracing::error!(group = %self.id, %error, "replica can't record that it takes part");
                }
            }
            Err(error) => tracing::warn!(group = %self.id, %error, "leader hasn't removed this replica yet"),
        }
    }

    pub(crate) fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Acquire) || tiebeam_world::mutation("vote-without-memory")
    }

    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        match self.slot.running() {
            Some(raft) => Arc::clone(&raft.server_metrics().borrow_watched().membership_config),
            None => Arc::clone(&self.last_membership.borrow()),
        }
    }

    /// Returns whether this replica votes and no membership change is in progress. During a change, the old majority
    /// still counts.
    pub(super) fn is_voter(&self) -> bool {
        matches!(&self.membership().get_joint_config()[..], [voters] if voters.contains(&self.parts.node.0))
    }

    /// Returns the voters that this replica knows of.
    pub(crate) fn voters(&self) -> Vec<NodeId> {
        self.membership().voter_ids().map(NodeId).collect()
    }

    /// Removes `node` from the group, if it is a member. Returns the join point of its next replica.
    pub(super) async fn remove_member(&self, node: NodeId) -> Result<Bytes, ChangeError> {
        // A deposed leader would act on an old membership.
        self.linearize(ReadPolicy::ReadIndex).await?;

        let membership = self.membership();
        let ids = BTreeSet::from([node.0]);
        let change = match membership.get_node(&node.0) {
            None => return self.offer_join_point(),
            Some(_) if membership.voter_ids().any(|id| id == node.0) => Change::RemoveVoters(ids),
            Some(_) => Change::RemoveNodes(ids),
        };

        tracing::debug!(group = %self.id, %node, "member asks for its removal, to rejoin as a new one");
        self.change(change, None).await?;
        self.offer_join_point()
    }

    /// Returns whether `node` is a member, voting or not.
    pub(super) async fn is_member(&self, node: NodeId) -> Result<Bytes, ProposeError> {
        self.linearize(ReadPolicy::ReadIndex).await?;
        Ok(codec::encode(WIRE_VERSION, &self.membership().get_node(&node.0).is_some()).into())
    }

    /// Returns whether the leader counts this replica as a member; true if no leader answers.
    pub(crate) async fn is_needed(&self) -> bool {
        let client = Client::new(Arc::clone(&self.parts.transport));
        let route = Route { group: self.id, replicas: self.others() };
        let answer = client.request_leader(&route, Kind::IsMember, &[], ASK_TIMEOUT).await;
        answer.ok().and_then(|answer| codec::decode(WIRE_VERSION, &answer.reply).ok()).unwrap_or(true)
    }

    /// Returns the members that this replica was opened with.
    pub(crate) fn founders(&self) -> &[NodeId] {
        &self.parts.members
    }

    /// Records the nodes that are to hold the group, if `holders` is given. Returns the entry of the current membership
    /// if this replica leads and other nodes hold the group.
    pub(crate) fn set_holders(&self, holders: Option<Holders>) -> Option<LogId> {
        if holders.is_some() && *lock(&self.holders) != holders {
            tracing::debug!(group = %self.id, ?holders, "intended holders of the group have changed");
            *lock(&self.holders) = holders;
            // A task that waits for this replica to vote must learn that it is no longer to.
            self.last_membership.send_modify(|_| {});
        }

        if self.leadership().leader != Some(self.parts.node) {
            return None;
        }
        let membership = self.membership();
        membership.log_id().filter(|_| !self.is_held_by(&membership, &raw_ids(self.members())))
    }

    /// Returns whether exactly the nodes in `wanted` vote, and there are no other members than the group's learners.
    fn is_held_by(&self, membership: &StoredMembership, wanted: &BTreeSet<u64>) -> bool {
        let [voters] = &membership.get_joint_config()[..] else { return false };
        voters == wanted && membership.membership().non_write_voter_ids().eq(self.learners_beside(wanted))
    }

    /// Returns the nodes that are to get the log without being among `voters`.
    fn learners_beside(&self, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
        let learners = lock(&self.parts.rules.learners);
        learners.get(&self.id).into_iter().flatten().map(|node| node.0).filter(|id| !voters.contains(id)).collect()
    }

    /// Returns the group's voters if this replica believes that it leads.
    pub(crate) fn led(&self) -> Option<LedGroup> {
        let leadership = self.leadership();
        if leadership.leader != Some(self.parts.node) || leadership.stopped.is_some() {
            return None;
        }
        self.parts.recovery.check_serving().ok()?;

        let membership = self.membership();
        let voters = membership.get_joint_config().last()?.iter().copied().map(NodeId).collect();
        Some(LedGroup { group: self.id, term: leadership.term, voters, is_changing: !self.is_complete(&membership) })
    }

    /// Returns whether `membership` ends a change, and this replica has applied it.
    fn is_complete(&self, membership: &StoredMembership) -> bool {
        let applied = *self.shared.applied().borrow();
        let is_applied = membership.log_id().index().is_some_and(|index| index < applied);
        is_applied && membership.get_joint_config().len() == 1
    }

    /// Returns whether this replica leads, and has applied a membership of exactly `voters`.
    pub(crate) async fn is_committed_to(&self, voters: BTreeSet<NodeId>) -> bool {
        let voters = raw_ids(voters);
        let is_applied = || {
            let membership = self.membership();
            self.is_held_by(&membership, &voters) && self.is_complete(&membership)
        };
        self.led().is_some() && is_applied() && self.linearize(ReadPolicy::ReadIndex).await.is_ok() && is_applied()
    }

    /// Takes the next step towards `members`, or the last known holders, as the only voters: new replicas first receive
    /// the log, then all votes change at once, and then the old replicas are removed. Returns whether a step was
    /// necessary. Does nothing if the membership has changed after the entry `since`.
    pub(crate) fn advance_membership(
        &self,
        since: LogId,
        members: Option<BTreeSet<NodeId>>,
    ) -> BoxFuture<'_, Result<bool, ChangeError>> {
        async move {
            let wanted = raw_ids(members.unwrap_or_else(|| self.members()));
            let membership = self.membership();
            if self.is_held_by(&membership, &wanted) {
                return Ok(false);
            }

            let step = async {
                let Some(change) = self.next_change(&membership, wanted).await? else { return Ok(()) };
                self.change(change, Some(Precondition::LastMembershipLogId { last_membership_log_id: Some(since) }))
                    .await
            };
            let ended = tiebeam_world::timeout(STEP_TIMEOUT, step).await;
            ended.unwrap_or_else(|_| Err(ChangeError::NotYet("no majority answers in time".to_owned()))).map(|()| true)
        }
        .boxed()
    }

    /// Returns the next change; `None` if the step was a transfer of the leadership.
    async fn next_change(&self, held: &StoredMembership, wanted: BTreeSet<u64>) -> Result<Option<Change>, ChangeError> {
        let [voters] = &held.get_joint_config()[..] else {
            // An earlier leader began a change. An empty change completes it.
            return Ok(Some(Change::AddVoterIds(BTreeSet::new())));
        };

        for id in wanted.difference(voters).copied() {
            if !self.is_available(NodeId(id)).await {
                return Err(ChangeError::NotYet(format!("node {id} is unreachable, or can't take part yet")));
            }
            if held.get_node(&id).is_none() {
                return Ok(Some(Change::AddNodes(BTreeMap::from([(id, Member)]))));
            }
            self.wait_until_caught_up(NodeId(id)).await?;
        }

        if *voters != wanted {
            self.require_majority(&wanted).await?;
            return Ok(self.next_voters(voters, wanted).await.map(Change::ReplaceAllVoters));
        }

        let learners = held.membership().non_write_voter_ids().collect();
        let wanted = self.learners_beside(voters);
        let surplus: BTreeSet<u64> = &learners - &wanted;
        if !surplus.is_empty() {
            return Ok(Some(Change::RemoveNodes(surplus)));
        }

        for id in wanted.difference(&learners).copied() {
            if self.is_available(NodeId(id)).await {
                return Ok(Some(Change::AddNodes(BTreeMap::from([(id, Member)]))));
            }
        }
        Err(ChangeError::NotYet("no missing learner can take part yet".to_owned()))
    }

    /// Returns the next voters on the way to `wanted`; `None` if it has transferred the leadership instead.
    ///
    /// A leader that removed itself would leave the group without one for an election timeout. So it stays until the
    /// new voters vote, and lets one of them remove it.
    async fn next_voters(&self, voters: &BTreeSet<u64>, mut wanted: BTreeSet<u64>) -> Option<BTreeSet<u64>> {
        let me = self.parts.node.0;
        if wanted.contains(&me) || self.parts.transport.cluster_version() < ClusterVersion::V3 {
            return Some(wanted);
        }
        if !wanted.is_subset(voters) {
            wanted.insert(me);
            return Some(wanted);
        }

        // The first to be asked differs from group to group, which spreads the leaders.
        let first = (self.id.0 % wanted.len().max(1) as u64) as usize;
        let successors: Vec<u64> = wanted.iter().copied().cycle().skip(first).take(wanted.len()).collect();
        for id in successors {
            if self.transfer_if_possible(NodeId(id)).await {
                return None;
            }
        }
        Some(wanted)
    }

    /// Refuses a change if no majority of the new voters is available, because it could neither complete nor be
    /// reverted.
    async fn require_majority(&self, wanted: &BTreeSet<u64>) -> Result<(), ChangeError> {
        let asked = wanted.iter().map(|id| self.is_available(NodeId(*id)));
        let available = futures::future::join_all(asked).await.into_iter().filter(|works| *works).count();
        if available > wanted.len() / 2 {
            return Ok(());
        }
        Err(ChangeError::NotYet(format!("of {} new voters, only {available} are available", wanted.len())))
    }

    /// Waits a moment until `node` has the entries that exist now. Under constant writes it may never have all.
    async fn wait_until_caught_up(&self, node: NodeId) -> Result<(), ChangeError> {
        self.wake("a new member must catch up");
        let raft = self.raft().await?;
        let mut metrics = raft.metrics();
        let last = self.progress(node).leader;

        // Few entries may be many bytes, and writes wait for a new voter that is part of every majority.
        let lacks = || self.progress(node).follower.is_none_or(|has| has < last);
        let ready = async { while lacks() && metrics.changed().await.is_ok() {} };
        if tiebeam_world::timeout(READY_TIMEOUT, ready).await.is_ok() {
            return Ok(());
        }

        let has = self.progress(node).follower.unwrap_or(0);
        Err(ChangeError::Behind(format!("node {node} has {has} of {last} entries")))
    }

    /// Returns how far `node` is. A leader that hibernates knows nothing.
    fn progress(&self, node: NodeId) -> Progress {
        let Some(raft) = self.slot.running() else { return Progress { follower: None, leader: 0 } };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let follower = metrics.replication.as_ref().and_then(|matched| matched.get(&node.0)).and_then(|id| id.index());
        Progress { follower, leader: metrics.last_log_index.unwrap_or(0) }
    }

    async fn change(&self, change: Change, only_if: Option<Precondition<RaftTypes>>) -> Result<(), ChangeError> {
        // The core refuses a change unless it has its lease, and has committed an entry of its term.
        self.linearize(ReadPolicy::ReadIndex).await?;

        tracing::info!(group = %self.id, %change, "changing the membership");
        let raft = self.raft().await?;
        match filtered(Box::pin(raft.change_membership_if(change, false, only_if))).await {
            Ok(_) => Ok(()),
            // Another change is in progress, perhaps one of an earlier leader.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => {
                Err(ChangeError::NotYet(error.to_string()))
            }
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(error))) => {
                Err(ChangeError::NotYet(error.to_string()))
            }
            Err(error) => Err(self.propose_error(error).into()),
        }
    }

    /// While this replica leads, transfers leadership to the group's preferred leader when that one can take over. So
    /// leaders stay spread over the nodes, and a node that returns leads its share again.
    pub(super) async fn transfer_to_preferred_leader(self: Arc<Self>) {
        loop {
            self.until_elected().await;
            let deposed = self.deposed(Term(self.leadership().term));
            if tiebeam_world::timeout(PREFERENCE_PERIOD, deposed).await.is_ok() {
                if self.leadership().stopped.is_some() {
                    return;
                }
                continue;
            }

            if self.id != GroupId::META && self.parts.rules.caller_spreads_leaders.load(Ordering::Relaxed) {
                return;
            }

            let voters = self.voters();
            let preferred = voters.get((self.id.0 % voters.len().max(1) as u64) as usize).copied();
            if let Some(preferred) = preferred {
                Box::pin(self.transfer_if_possible(preferred)).await;
            }
        }
    }

    /// Transfers the leadership to `to` if that is another voter and can take over. Returns whether it tried.
    pub(crate) async fn transfer_if_possible(&self, to: NodeId) -> bool {
        let is_possible = to != self.parts.node && self.voters().contains(&to) && self.could_lead(to).await;
        if is_possible {
            self.transfer_leadership_to(to).await;
        }
        is_possible
    }

    /// Returns whether `node` is available, is willing to lead, and has almost all entries.
    async fn could_lead(&self, node: NodeId) -> bool {
        let Progress { follower: has, leader: last } = self.progress(node);
        let has_entries =
            if self.is_quiesced() { !self.is_absent(node) } else { has.is_some_and(|has| has + LAG_MAX >= last) };
        let could_lead = has_entries && self.confirms_availability(node, crate::message::TO_LEAD).await;
        if !could_lead {
            tracing::debug!(group = %self.id, %node, has_entries, "voter can't take over: it lags or isn't available");
        }
        could_lead
    }

    /// Returns whether the replica on `node` can take entries. One whose disk has failed or is empty still answers.
    async fn is_available(&self, node: NodeId) -> bool {
        self.confirms_availability(node, &[]).await
    }

    async fn confirms_availability(&self, node: NodeId, purpose: &[u8]) -> bool {
        let request = envelope(self.id, Kind::IsAvailable, purpose);
        let answer = self.parts.transport.request(node, Channel::Raft, request, ASK_TIMEOUT).await;
        answer.is_ok_and(|answer| codec::decode(WIRE_VERSION, &answer).unwrap_or(false))
    }

    /// If this replica leads, transfers leadership to the most advanced follower that is available. Without one it
    /// keeps leading, because a transfer that fails leaves the group without a leader.
    pub(crate) async fn transfer_leadership(&self) {
        if self.leadership().leader != Some(self.parts.node) {
            return;
        }
        match self.successor().await {
            Some(to) => self.transfer_leadership_to(to).await,
            None => tracing::debug!(group = %self.id, "leadership stays, because no other voter is available"),
        }
    }

    async fn successor(&self) -> Option<NodeId> {
        let mut others = self.voters();
        others.retain(|voter| *voter != self.parts.node);
        others.sort_by_cached_key(|voter| (!self.is_absent(*voter), self.progress(*voter).follower));

        let mut answers = FuturesOrdered::new();
        for voter in others.into_iter().rev() {
            answers.push_back(async move { (voter, self.is_available(voter).await) });
        }
        while let Some((voter, is_available)) = answers.next().await {
            if is_available {
                return Some(voter);
            }
        }
        None
    }

    async fn transfer_leadership_to(&self, to: NodeId) {
        let me = Some(self.parts.node);
        let mut leadership = self.watch_leadership();
        if leadership.borrow_and_update().leader != me {
            return;
        }

        self.wake("the leadership is transferred");
        log_lifecycle!(self, %to, "leadership is transferred");
        let Ok(raft) = self.raft().await else { return };
        // Only now, because the end of a hibernation begins a term.
        self.transferred_term.store(self.leadership().term, Ordering::Relaxed);

        // A transfer writes nothing here. A core that has ended or waits for the disk sends no heartbeats either, so
        // the followers elect a leader after their timeout.
        let transfer = async {
            let _ = raft.trigger().transfer_leader(to.0).await;
            let _ = leadership.wait_for(|now| now.leader != me).await;
        };
        if tiebeam_world::timeout(TRANSFER_TIMEOUT, transfer).await.is_err() {
            tracing::debug!(group = %self.id, %to, "successor hasn't taken over in time");
        }
    }

    pub(super) fn propose_error(&self, error: RaftError<RaftTypes, ClientWriteError<RaftTypes>>) -> ProposeError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => self.not_leader(to.leader_id),
            RaftError::APIError(other) => self.stopped(&other),
            RaftError::Fatal(fatal) => self.stopped(&fatal),
        }
    }
}

fn raw_ids(nodes: BTreeSet<NodeId>) -> BTreeSet<u64> {
    nodes.into_iter().map(|node| node.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_that_joins_does_not_report_its_group_as_not_founded() {
        let silent =
            OtherLogs { empty: 0, empty_founders: 0, any_has_entries: false, answers: 0, any_is_unopened: false };
        let founded = OtherLogs { any_has_entries: true, answers: 1, ..silent };
        assert!(silent.awaited(Founding::Everyone).starts_with("group is not founded yet"));
        assert!(silent.awaited(Founding::Never).ends_with("a member that has the log of its group"));
        for founding in [Founding::Never, Founding::Majority] {
            assert!(founded.awaited(founding).ends_with("the leader of its group to add it"));
        }
    }
}
