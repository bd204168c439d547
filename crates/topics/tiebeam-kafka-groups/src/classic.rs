//! The classic protocol of groups, in which all members stop and join again for each change.
//!
//! ```text
//!          join           all have joined, or time is up        leader's assignment
//! Empty ─────────▶ Joining ───────────────────────────▶ Syncing ──────────────────▶ Stable
//!                     ▲                                    │                          │
//!                     └────── a member joins, leaves, or times out ◀──────────────────┘
//! ```
//!
//! The members assign the partitions themselves: one of them, the leader, gets the metadata of all members and returns
//! an assignment for each. The coordinator doesn't interpret either.
//!
//! # Contract
//!
//! - Each join and each sync gets one answer, immediately or later, through [`ClassicGroup::take_answers`], unless
//!   it is abandoned.
//! - A new generation begins when all members have joined again, or when their time is up. Members that have not joined
//!   by then are removed.

mod member;
mod rebalance;
mod size;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, Instant};

use self::member::Member;
pub use self::member::{Join, JoinAnswer, JoinedMember, MemberView, Protocol};
use crate::caller::{Caller, Commit};

/// How long the first generation of a group waits for further members, so that programs that start together join the
/// same generation.
pub const INITIAL_DELAY: Duration = Duration::from_millis(200);

/// Identifies a join or a sync that waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(
    /// A number that no other waiting request has.
    pub u64,
);

/// The answer to a request that waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A join that succeeded.
    Join(Box<JoinAnswer>),
    /// A join that is refused. The id is for the next attempt, if there is one.
    JoinRefused(ResponseError, String),
    /// The assignment, or why there is none.
    Sync(Result<Synced, ResponseError>),
}

/// The assignment of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// The protocol type, `consumer` for consumers.
    pub protocol_type: String,
    /// The assignment strategy that all members support.
    pub protocol: String,
    /// The assignment that the leader gave to the member.
    pub assignment: Bytes,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    #[default]
    Empty,
    /// The next generation begins when all members have joined, but not before `from` and not after `until`.
    Joining {
        #[serde(skip)]
        from: Instant,
        #[serde(skip)]
        until: Instant,
    },
    /// Members wait for the leader's assignment. Those that have not sent a sync by `until` are removed.
    Syncing {
        #[serde(skip)]
        until: Instant,
    },
    Stable,
}

/// A group of the classic protocol, and its members.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ClassicGroup {
    state: State,
    generation: i32,
    protocol_type: String,
    protocol: String,
    leader: String,
    members: BTreeMap<String, Member>,
    /// Ids that new members got but have not joined with yet, and when they expire.
    #[serde(skip)]
    expected: BTreeMap<String, Instant>,
    #[serde(skip)]
    answers: Vec<(Ticket, Answer)>,
    #[serde(skip)]
    pub(crate) is_changed: bool,
}

impl ClassicGroup {
    /// Creates a group without members.
    pub(crate) fn empty(generation: i32, protocol_type: &str) -> Self {
        Self { generation, protocol_type: protocol_type.to_owned(), ..Self::default() }
    }

    /// Starts the timeouts of a group that was decoded. A rebalance begins again, since its requests are lost.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.record_contact(now));
        if matches!(self.state, State::Joining { .. } | State::Syncing { .. }) {
            self.state = State::Stable;
            self.rebalance(now);
        }
    }

    pub(crate) const fn generation(&self) -> i32 {
        self.generation
    }

    /// Returns Kafka's name of the state.
    #[must_use]
    pub const fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::Joining { .. } => "PreparingRebalance",
            State::Syncing { .. } => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// Returns what kind of group it is.
    #[must_use]
    pub fn protocol_type(&self) -> &str {
        &self.protocol_type
    }

    /// Returns the assignment strategy that all members support.
    #[must_use]
    pub fn protocol(&self) -> &str {
        &self.protocol
    }

    /// Returns whether the group can be forgotten.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.members.is_empty() && self.expected.is_empty()
    }

    /// Returns whether the group has members.
    #[must_use]
    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// Returns the members in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = MemberView<'_>> {
        self.members.iter().map(|(id, member)| member.view(id, &self.protocol))
    }

    /// Takes the answers that became due since the last call.
    pub fn take_answers(&mut self) -> Vec<(Ticket, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Handles a member's request for its assignment. The leader's request has the assignments of all members.
    pub fn sync(
        &mut self,
        now: Instant,
        ticket: Ticket,
        caller: Caller<'_>,
        protocol: (Option<&str>, Option<&str>),
        assignments: Vec<(String, Bytes)>,
    ) {
        if let Err(code) = self.check(caller).and_then(|()| self.check_protocol(protocol)) {
            return self.answers.push((ticket, Answer::Sync(Err(code))));
        }

        let state = self.state;
        let synced = |assignment| Synced {
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment,
        };
        let Some(member) = self.members.get_mut(caller.member) else { return };
        member.record_contact(now);

        match state {
            State::Empty => self.answers.push((ticket, Answer::Sync(Err(ResponseError::UnknownMemberId)))),
            State::Joining { .. } => {
                self.answers.push((ticket, Answer::Sync(Err(ResponseError::RebalanceInProgress))));
            }
            State::Stable => {
                let assignment = member.assignment.clone();
                self.answers.push((ticket, Answer::Sync(Ok(synced(assignment)))));
            }
            State::Syncing { .. } => {
                if let Some(before) = member.syncing.replace(ticket) {
                    self.answers.push((before, Answer::Sync(Err(ResponseError::RebalanceInProgress))));
                }
                if self.leader == caller.member {
                    self.assign(now, assignments);
                }
            }
        }
    }

    /// Handles a heartbeat.
    ///
    /// # Errors
    /// Returns the error code for the member. `RebalanceInProgress` asks it to join again.
    pub fn heartbeat(&mut self, now: Instant, caller: Caller<'_>) -> Result<(), ResponseError> {
        self.check(caller)?;
        if let Some(member) = self.members.get_mut(caller.member) {
            member.record_contact(now);
        }
        match self.state {
            State::Joining { .. } => Err(ResponseError::RebalanceInProgress),
            State::Empty | State::Syncing { .. } | State::Stable => Ok(()),
        }
    }

    /// Notes the partitions that the answer to a sync of `caller` has left out of its assignment.
    pub fn withhold(&mut self, caller: Caller<'_>, partitions: BTreeSet<GroupId>) {
        let is_current = self.check(caller).is_ok();
        if let Some(member) = self.members.get_mut(caller.member).filter(|_| is_current) {
            self.is_changed |= member.withheld != partitions;
            member.withheld = partitions;
        }
    }

    /// Returns the partitions that are left out of the assignment of `member`.
    #[must_use]
    pub fn withheld(&self, member: &str) -> BTreeSet<GroupId> {
        self.members.get(member).map(|member| member.withheld.clone()).unwrap_or_default()
    }

    /// Checks whether the member `caller` may commit offsets.
    pub(crate) fn check_commit(&mut self, now: Instant, caller: Caller<'_>, kind: Commit) -> Result<(), ResponseError> {
        self.check(caller)?;
        if let Some(member) = self.members.get_mut(caller.member) {
            member.record_contact(now);
        }
        match (self.state, kind) {
            (State::Syncing { .. }, Commit::Plain) => Err(ResponseError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Removes a member that leaves, by its id or by the name of its instance.
    ///
    /// # Errors
    /// Returns `UnknownMemberId` if there is no such member, and `FencedInstanceId` if another member has the
    /// instance's name.
    pub fn leave(&mut self, now: Instant, member: &str, instance: Option<&str>) -> Result<(), ResponseError> {
        if self.expected.remove(member).is_some() {
            self.complete_join(now);
            return Ok(());
        }

        let id = match instance {
            None => member.to_owned(),
            Some(instance) => {
                let found = self.id_of_instance(instance).ok_or(ResponseError::UnknownMemberId)?;
                if !member.is_empty() && member != found {
                    return Err(ResponseError::FencedInstanceId);
                }
                found
            }
        };
        if !self.members.contains_key(&id) {
            return Err(ResponseError::UnknownMemberId);
        }

        tracing::debug!(member = id, "member leaves its group");
        self.remove(now, &id);
        Ok(())
    }

    /// Handles the end of a connection whose request still waits.
    pub fn cancel_request(&mut self, now: Instant, ticket: Ticket) {
        let waits = |member: &Member| member.joining == Some(ticket) || member.syncing == Some(ticket);
        let Some((id, member)) = self.members.iter_mut().find(|(_, member)| waits(member)) else { return };
        member.joining = None;
        member.syncing = None;
        // A static member may return to its partitions until its session ends.
        if member.instance.is_none() {
            let id = id.clone();
            self.remove(now, &id);
        }
    }

    /// Returns when [`ClassicGroup::tick`] must be called next.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let state = match self.state {
            State::Joining { from, until } => Some(if self.all_joined() { from } else { until }),
            State::Syncing { until } => Some(until),
            State::Empty | State::Stable => None,
        };
        let sessions = self.members.values().filter_map(Member::session_end);
        sessions.chain(self.expected.values().copied()).chain(state).min()
    }

    /// Removes members whose session has expired, and continues without those that are late.
    pub fn tick(&mut self, now: Instant) {
        self.expected.retain(|_, until| *until > now);

        let is_expired = |member: &Member| member.session_end().is_some_and(|end| end <= now);
        let expired: Vec<String> =
            self.members.iter().filter(|(_, member)| is_expired(member)).map(|(id, _)| id.clone()).collect();
        for id in expired {
            tracing::info!(member = id, "member removed from its group: its session has expired");
            self.remove(now, &id);
        }

        if let State::Syncing { until } = self.state
            && until <= now
        {
            let late = self.members.iter().filter(|(_, member)| member.syncing.is_none());
            let late: Vec<String> = late.map(|(id, _)| id.clone()).collect();
            for id in &late {
                tracing::debug!(
                    member = id,
                    "member removed from its group: it hasn't asked for its assignment in time"
                );
                self.remove(now, id);
            }
            // All remaining members wait for an assignment, so the leader must be among the removed ones.
            self.rebalance(now);
        }

        self.complete_join(now);
    }

    fn check(&self, caller: Caller<'_>) -> Result<(), ResponseError> {
        let found = caller.instance.and_then(|instance| self.id_of_instance(instance));
        if found.is_some_and(|found| found != caller.member) {
            return Err(ResponseError::FencedInstanceId);
        }
        if !self.members.contains_key(caller.member) {
            return Err(ResponseError::UnknownMemberId);
        }
        if caller.generation == self.generation { Ok(()) } else { Err(ResponseError::IllegalGeneration) }
    }

    fn check_protocol(&self, (protocol_type, protocol): (Option<&str>, Option<&str>)) -> Result<(), ResponseError> {
        let differs = |given: Option<&str>, known: &str| given.is_some_and(|given| given != known);
        if differs(protocol_type, &self.protocol_type) || differs(protocol, &self.protocol) {
            Err(ResponseError::InconsistentGroupProtocol)
        } else {
            Ok(())
        }
    }

    fn id_of_instance(&self, instance: &str) -> Option<String> {
        let found = self.members.iter().find(|(_, member)| member.instance.as_deref() == Some(instance));
        found.map(|(id, _)| id.clone())
    }
}

#[cfg(test)]
mod tests;
