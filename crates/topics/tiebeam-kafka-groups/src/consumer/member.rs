use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_wire::Instant;

use super::assignor::Assignor;
use super::catalog::{Partition, Partitions};
use super::heartbeat::{Heartbeat, HeartbeatError, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use super::subscriptions::{Subscription, subscription_bytes};
use crate::limits::MEMBER_BYTES;

/// About how many bytes a partition takes in a set.
const PARTITION_BYTES: usize = 2 * size_of::<Partition>();

/// A member of a group of the consumer protocol.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// The name of a static member.
    pub instance: Option<String>,
    /// The client's `client.rack`, if it has one. It is only shown; no assignor reads it.
    pub rack: Option<String>,
    /// The client's id, which it chooses itself.
    pub client: String,
    /// The address of the client's machine.
    pub host: String,
    /// Its assignment strategy if it speaks the classic protocol.
    pub classic_protocol: Option<String>,
    /// The topics that it wants to read.
    pub subscription: Subscription,
    /// The epoch of the last target assignment for which it has given up all that it had to.
    pub epoch: i32,
    /// The partitions that it should have.
    pub target: Partitions,
    /// The partitions that it may read.
    pub assigned: Partitions,
    /// The partitions that it was told to give up, and may still read.
    revoking: Partitions,
    /// The epoch in its last heartbeat. It repeats this one if the answer was lost.
    sent_epoch: i32,
    pub(super) assignor: Option<Assignor>,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    #[serde(skip)]
    last_contact: Instant,
    #[serde(skip)]
    revoking_since: Instant,
    /// When a member of the classic protocol was first asked to join again.
    #[serde(skip)]
    asked_at: Option<Instant>,
}

/// The changes that a heartbeat made to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Update {
    Nothing,
    /// Something that must be stored, but has no effect on assignments.
    Details,
    Subscription,
}

impl Member {
    /// Creates a member that was `assigned` partitions by the classic protocol. It may still read others that it owned
    /// when it joined.
    pub(super) fn with_partitions(now: Instant, beat: &Heartbeat, epoch: i32, assigned: Partitions) -> Self {
        let revoking = beat.owned.as_ref().map(|owned| owned - &assigned).unwrap_or_default();
        let mut member = Self { epoch, target: assigned.clone(), assigned, revoking, ..Self::default() };
        member.identify(beat);
        member.update(now, beat);
        member.resume(now);
        member
    }

    /// Takes over what only the first heartbeat can set.
    pub(super) fn identify(&mut self, beat: &Heartbeat) {
        self.instance = beat.instance.clone();
        self.classic_protocol = beat.classic_protocol.clone();
        self.asked_at = None;
    }

    pub(super) const fn record_contact(&mut self, now: Instant) {
        self.last_contact = now;
    }

    pub(super) fn ask_to_join(&mut self, now: Instant) {
        self.asked_at.get_or_insert(now);
    }

    pub(super) fn is_revoking(&self) -> bool {
        !self.revoking.is_empty()
    }

    pub(super) const fn resume(&mut self, now: Instant) {
        self.last_contact = now;
        self.revoking_since = now;
    }

    /// Refuses a heartbeat with another epoch than the member's, unless the member has only missed answers.
    pub(super) fn check(&self, beat: &Heartbeat) -> Result<(), HeartbeatError> {
        let holds_all = |owned: &Partitions| owned.iter().all(|partition| self.holds(partition));
        let has_missed_answers =
            || beat.epoch == self.sent_epoch && !self.has_stopped() && beat.owned.as_ref().is_some_and(holds_all);
        if beat.epoch == self.epoch || has_missed_answers() {
            Ok(())
        } else {
            Err(HeartbeatError::FencedEpoch { sent: beat.epoch, known: self.epoch })
        }
    }

    /// Takes over what a heartbeat says about the member.
    pub(super) fn update(&mut self, now: Instant, beat: &Heartbeat) -> Update {
        self.last_contact = now;
        self.sent_epoch = beat.epoch;

        // A first heartbeat resets the fields that it omits, so a restarted member inherits none.
        let is_first = beat.epoch == JOIN_EPOCH;
        let topics = beat.topics.clone().or_else(|| is_first.then(BTreeSet::new));
        let pattern = beat.pattern.clone().filter(|pattern| !pattern.as_str().is_empty());
        let subscription = replace(&mut self.subscription.topics, topics)
            | replace(&mut self.subscription.pattern, (is_first || beat.pattern.is_some()).then_some(pattern))
            | replace(&mut self.assignor, (is_first || beat.assignor.is_some()).then_some(beat.assignor));

        let details = replace(&mut self.rack, beat.rack.clone().map(Some))
            | replace(&mut self.client, Some(beat.client.clone()))
            | replace(&mut self.host, Some(beat.host.clone()))
            | replace(&mut self.session_timeout, Some(beat.session_timeout))
            | replace(&mut self.rebalance_timeout, beat.rebalance_timeout);

        match (subscription, details) {
            (true, _) => Update::Subscription,
            (false, true) => Update::Details,
            (false, false) => Update::Nothing,
        }
    }

    /// Moves the member towards its target of `epoch`. It gives up partitions first, and only then gets those that are
    /// `free`. Returns whether it has changed.
    pub(super) fn reconcile(&mut self, now: Instant, epoch: i32, owned: Option<&Partitions>, free: Partitions) -> bool {
        // A member names its partitions when they have changed. Without that, it still has them.
        let may_own = |some: &Partitions| !some.is_empty() && owned.is_none_or(|owned| !owned.is_disjoint(some));
        if may_own(&self.revoking) {
            return false;
        }
        let lost: Partitions = self.assigned.difference(&self.target).copied().collect();
        let is_changed = !self.revoking.is_empty() || !lost.is_empty() || !free.is_empty() || self.epoch != epoch;
        self.assigned.retain(|partition| !lost.contains(partition));
        if may_own(&lost) {
            self.revoking = lost;
            self.revoking_since = now;
        } else {
            self.revoking.clear();
            self.assigned.extend(free);
            self.epoch = epoch;
        }
        is_changed
    }

    /// Notes that a static member has stopped, and reads nothing until it is back.
    pub(super) fn stop(&mut self) {
        self.epoch = STATIC_LEAVE_EPOCH;
        self.revoking.clear();
    }

    pub(super) const fn has_stopped(&self) -> bool {
        self.epoch == STATIC_LEAVE_EPOCH
    }

    /// Returns whether the member may be reading a partition.
    pub(super) fn holds(&self, partition: &Partition) -> bool {
        self.assigned.contains(partition) || self.revoking.contains(partition)
    }

    pub(super) fn is_reconciled(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.revoking.is_empty() && self.assigned == self.target
    }

    /// Returns when the member is removed unless it acts, and why.
    pub(super) fn deadline(&self) -> (Instant, &'static str) {
        let session = (self.last_contact + self.session_timeout, "its session has expired");
        let revoking = self.is_revoking().then_some((self.revoking_since, "it hasn't given up its partitions"));
        let steps = revoking.into_iter().chain(self.asked_at.map(|since| (since, "it hasn't joined again")));
        steps.map(|(since, reason)| (since + self.rebalance_timeout, reason)).fold(session, Ord::min)
    }

    pub(super) fn bytes(&self) -> usize {
        let texts = [&self.instance, &self.rack, &self.classic_protocol]
            .into_iter()
            .flatten()
            .chain([&self.client, &self.host]);
        let partitions = self.target.len() + self.assigned.len() + self.revoking.len();
        let subscription = subscription_bytes(&self.subscription.topics, self.subscription.pattern.as_ref());
        MEMBER_BYTES + texts.map(String::len).sum::<usize>() + partitions * PARTITION_BYTES + subscription
    }
}

/// Sets a field if there is a new value. Returns whether it has changed.
fn replace<T: PartialEq>(field: &mut T, new: Option<T>) -> bool {
    new.is_some_and(|new| std::mem::replace(field, new) != *field)
}
