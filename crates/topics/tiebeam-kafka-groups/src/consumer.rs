//! The consumer protocol of KIP-848, in which the coordinator assigns the partitions and no member waits for all
//! others.
//!
//! ```text
//! members, subscriptions ──▶ group epoch ──▶ target assignment ──▶ each member gives up partitions,
//! or topics change           grows           is computed           gets the epoch, and takes free ones
//! ```
//!
//! # Contract
//!
//! - A member gets a partition only after its last holder has given it up or was removed.
//! - A member goes on reading the partitions that stay with it.
//! - A member is removed if it is silent for its session timeout, or keeps a partition for its rebalance timeout.

mod assignor;
mod catalog;
mod heartbeat;
mod member;
mod migration;
mod subscriptions;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tiebeam_wire::Instant;

pub use self::assignor::Assignor;
use self::assignor::Subscriber;
pub use self::catalog::{Catalog, Partition, Partitions, Topic, TopicId, by_topic};
pub use self::heartbeat::{Heartbeat, HeartbeatAnswer, HeartbeatError, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
pub use self::member::Member;
use self::member::Update;
pub use self::subscriptions::{InvalidPattern, PATTERN_BYTES_MAX, Pattern, Subscription};
use self::subscriptions::{SubscribedTopics, subscription_bytes};
use crate::caller::Caller;
use crate::limits::{MEMBER_BYTES, MEMBERS_MAX};

/// A group of the consumer protocol, and its members.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ConsumerGroup {
    epoch: i32,
    assignment_epoch: i32,
    members: BTreeMap<String, Member>,
    subscribed: SubscribedTopics,
    #[serde(skip)]
    pub(crate) is_changed: bool,
}

impl ConsumerGroup {
    /// Creates a group without members.
    pub(crate) fn empty(epoch: i32) -> Self {
        Self { epoch, assignment_epoch: epoch, ..Self::default() }
    }

    /// Starts the timeouts of a group that was decoded.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.resume(now));
    }

    /// Returns the epoch, which grows with each change that needs a new target assignment.
    #[must_use]
    pub const fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Returns the epoch for which the target assignment was computed.
    #[must_use]
    pub const fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    /// Returns the members by id.
    #[must_use]
    pub const fn members(&self) -> &BTreeMap<String, Member> {
        &self.members
    }

    /// Returns the names of the existing topics to which any member subscribes.
    #[must_use]
    pub fn topic_names(&self) -> BTreeMap<TopicId, &str> {
        self.subscribed.all().iter().map(|(name, topic)| (topic.id, name.as_str())).collect()
    }

    /// Returns the topics that `member` names, and those that its pattern matches. A name may appear twice.
    pub fn topics_of<'a>(&'a self, member: &'a Member) -> impl Iterator<Item = &'a String> {
        self.subscribed.names_of(&member.subscription)
    }

    /// Returns the assignor that most members prefer.
    #[must_use]
    pub fn assignor(&self) -> Assignor {
        let votes = |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        Assignor::ALL.into_iter().min_by_key(|assignor| Reverse(votes(*assignor))).unwrap_or_default()
    }

    /// Returns Kafka's name of the state.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.assignment_epoch != self.epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled(self.epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Handles a heartbeat, with which a member joins, stays or leaves.
    ///
    /// # Errors
    /// [`HeartbeatError`] if the member is unknown or fenced, or can't join.
    pub fn heartbeat(
        &mut self,
        now: Instant,
        beat: &Heartbeat,
        catalog: &impl Catalog,
    ) -> Result<HeartbeatAnswer, HeartbeatError> {
        match beat.epoch {
            LEAVE_EPOCH | STATIC_LEAVE_EPOCH => return self.leave_by_heartbeat(beat),
            JOIN_EPOCH => self.admit(beat)?,
            _ => self.member(&beat.member, beat.instance.as_deref())?.check(beat)?,
        }
        let update = self.member(&beat.member, None)?.update(now, beat);
        self.is_changed |= update != Update::Nothing;
        if update == Update::Subscription && self.assignment_epoch == self.epoch {
            self.next_epoch();
        }
        self.update_targets(catalog);

        let (free, is_waiting) = self.free_partitions(&beat.member, catalog);
        let epoch = self.assignment_epoch;
        let member = self.member(&beat.member, None)?;
        let has_moved = member.reconcile(now, epoch, beat.owned.as_ref(), free);
        // A member sends all fields after an error or a timeout, so it may have missed an assignment.
        let is_full = beat.rebalance_timeout.is_some() && beat.owned.is_some();
        let assignment = (has_moved || is_full || beat.epoch != member.epoch).then(|| member.assigned.clone());
        let answer = HeartbeatAnswer { epoch: member.epoch, assignment, is_waiting };
        self.is_changed |= has_moved;
        Ok(answer)
    }

    /// Makes the sender of a first heartbeat a member. A static one takes over from its predecessor.
    fn admit(&mut self, beat: &Heartbeat) -> Result<(), HeartbeatError> {
        let predecessor = beat.instance.as_deref().and_then(|instance| self.id_of_instance(instance));
        // In the classic protocol, static members don't say that they stop, and the newest one wins.
        let is_replaceable = |member: &Member| {
            member.has_stopped() || member.classic_protocol.is_some() || beat.classic_protocol.is_some()
        };
        match predecessor.filter(|id| *id != beat.member) {
            Some(id) if !is_replaceable(&self.members[&id]) => return Err(HeartbeatError::UnreleasedInstance),
            Some(id) => {
                let member = self.members.remove(&id).unwrap_or_default();
                if self.members.insert(beat.member.clone(), member).is_some() {
                    self.next_epoch();
                }
            }
            None if self.members.contains_key(&beat.member) => {}
            None if self.members.len() >= MEMBERS_MAX => return Err(HeartbeatError::Full),
            None => self.next_epoch(),
        }

        self.members.entry(beat.member.clone()).or_default().identify(beat);
        self.is_changed = true;
        Ok(())
    }

    fn leave_by_heartbeat(&mut self, beat: &Heartbeat) -> Result<HeartbeatAnswer, HeartbeatError> {
        let member = self.member(&beat.member, beat.instance.as_deref())?;
        if beat.epoch == STATIC_LEAVE_EPOCH && member.instance.is_some() {
            member.stop()
        } else {
            self.remove(&beat.member)
        }
        self.is_changed = true;
        Ok(HeartbeatAnswer { epoch: beat.epoch, assignment: None, is_waiting: false })
    }

    /// Computes the target assignment again if members, subscriptions or topics have changed.
    fn update_targets(&mut self, catalog: &impl Catalog) {
        if self.assignment_epoch == self.epoch && self.subscribed.is_current(catalog) {
            return;
        }

        let are_changed = self.subscribed.refresh(self.members.values().map(|member| &member.subscription), catalog);
        if self.assignment_epoch == self.epoch {
            if !are_changed {
                return;
            }
            self.next_epoch();
        }

        let assignor = self.assignor();
        let subscribed = &self.subscribed;
        let mut members: Vec<&mut Member> = self.members.values_mut().collect();
        // The id of a static member changes with each restart, and its range must not.
        members.sort_by(|a, b| a.instance.cmp(&b.instance));
        let subscribers = members.iter().map(|member| {
            let topics = subscribed.names_of(&member.subscription).filter_map(|name| subscribed.all().get(name));
            Subscriber { topics: topics.map(|topic| topic.id).collect(), before: &member.target }
        });

        let topics: Vec<Topic> = subscribed.all().values().copied().collect();
        let targets = assignor.assign(&topics, &subscribers.collect::<Vec<_>>());
        for (member, target) in members.into_iter().zip(targets) {
            member.target = target;
        }
        tracing::debug!(
            epoch = self.epoch,
            assignor = assignor.name(),
            "members or topics have changed, so partitions are assigned anew"
        );

        self.assignment_epoch = self.epoch;
        self.is_changed = true;
    }

    /// Returns the partitions that a member lacks and can have now, and whether it lacks others too.
    fn free_partitions(&self, id: &str, catalog: &impl Catalog) -> (Partitions, bool) {
        let is_held = |partition| self.members.iter().any(|(other, member)| other != id && member.holds(partition));
        let lacking = self.members.get(id).into_iter().flat_map(|member| member.target.difference(&member.assigned));
        let (free, later): (Partitions, Partitions) =
            lacking.partition(|partition| !is_held(*partition) && !catalog.is_offline(**partition));
        (free, !later.is_empty())
    }

    /// Refuses a request about offsets unless it comes from a member with its present epoch.
    pub(crate) fn check_epoch(&self, caller: Caller<'_>) -> Result<(), ResponseError> {
        match self.members.get(caller.member) {
            Some(member) if member.epoch == caller.generation => Ok(()),
            Some(member) if member.classic_protocol.is_some() => Err(ResponseError::IllegalGeneration),
            Some(_) => Err(ResponseError::StaleMemberEpoch),
            None => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Removes a member for an administrator, who may know only the name of its instance.
    pub(crate) fn leave(&mut self, id: &str, instance: Option<&str>) -> Result<(), ResponseError> {
        let found = instance.filter(|_| id.is_empty()).and_then(|instance| self.id_of_instance(instance));
        let id = found.as_deref().unwrap_or(id);
        self.member(id, instance).map_err(|error| error.code())?;
        self.remove(id);
        Ok(())
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.members.values().map(Member::deadline).map(|(deadline, _)| deadline).min()
    }

    pub(crate) fn tick(&mut self, now: Instant) {
        let deadlines = self.members.iter().map(|(id, member)| (id, member.deadline()));
        let late = deadlines.filter(|(_, (deadline, _))| *deadline <= now);
        for (id, reason) in late.map(|(id, (_, reason))| (id.clone(), reason)).collect::<Vec<_>>() {
            tracing::info!(member = id, "member removed from its group: {reason}");
            self.remove(&id);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.members.iter().map(|(id, member)| id.len() + member.bytes()).sum::<usize>() + self.subscribed.bytes()
    }

    /// Returns by about how many bytes `beat` would let the group grow; 0 for a member that stays as it is.
    #[must_use]
    pub fn growth_by(&self, beat: &Heartbeat) -> usize {
        let known = self.members.get(&beat.member).map(|member| &member.subscription);
        let none = BTreeSet::new();
        let (topics, pattern) = known.map_or((&none, None), |known| (&known.topics, known.pattern.as_ref()));
        let after = subscription_bytes(beat.topics.as_ref().unwrap_or(topics), beat.pattern.as_ref().or(pattern));
        let new = if known.is_none() && beat.epoch == JOIN_EPOCH { MEMBER_BYTES } else { 0 };
        new + after.saturating_sub(subscription_bytes(topics, pattern))
    }

    /// Finds the member with this id, unless another one has its instance's name by now.
    fn member(&mut self, id: &str, instance: Option<&str>) -> Result<&mut Member, HeartbeatError> {
        match instance.map(|instance| self.id_of_instance(instance)) {
            Some(None) => Err(HeartbeatError::UnknownMember),
            Some(Some(found)) if found != id => Err(HeartbeatError::FencedInstance),
            _ => self.members.get_mut(id).ok_or(HeartbeatError::UnknownMember),
        }
    }

    fn id_of_instance(&self, instance: &str) -> Option<String> {
        let found = self.members.iter().find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }

    fn remove(&mut self, id: &str) {
        self.members.remove(id);
        self.next_epoch();
        if self.members.is_empty() {
            *self = Self { is_changed: true, ..Self::empty(self.epoch) };
        }
    }

    fn next_epoch(&mut self) {
        self.epoch = self.epoch.wrapping_add(1).max(1);
        self.is_changed = true;
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
