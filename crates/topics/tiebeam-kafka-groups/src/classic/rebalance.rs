//! How members join, and how a new generation begins.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_wire::Instant;

use super::member::Member;
use super::{Answer, ClassicGroup, INITIAL_DELAY, Join, JoinAnswer, JoinedMember, State, Synced, Ticket};
use crate::embedded::{CONSUMER, Subscription};
use crate::limits::MEMBERS_MAX;

impl ClassicGroup {
    /// Handles a join request, the first one of a member or a further one.
    pub fn join(&mut self, now: Instant, ticket: Ticket, join: Join) {
        if let Err(refusal) = self.try_join(now, ticket, join) {
            self.answers.push((ticket, refusal));
        }
    }

    /// Handles a join. An error is the refusal that `ticket` is to get at once.
    fn try_join(&mut self, now: Instant, ticket: Ticket, mut join: Join) -> Result<(), Answer> {
        let refuse = |code| Err(Answer::JoinRefused(code, String::new()));
        if join.protocols.is_empty() || !self.has_common_protocol(&join) {
            return refuse(ResponseError::InconsistentGroupProtocol);
        }

        let known = join.instance.as_deref().and_then(|instance| self.id_of_instance(instance));
        match known {
            // A static member has restarted. It gets a new id, and the old one is fenced.
            Some(old) if join.member.is_empty() => return self.replace_static_member(now, ticket, &old, join),
            Some(old) if old != join.member => return refuse(ResponseError::FencedInstanceId),
            _ => {}
        }

        let is_member = self.members.contains_key(&join.member);
        if !is_member && self.members.len() + self.expected.len() >= MEMBERS_MAX {
            return refuse(ResponseError::GroupMaxSizeReached);
        }

        if join.member.is_empty() {
            join.member = std::mem::take(&mut join.new_id);
            if join.must_know_id && join.instance.is_none() {
                self.expected.insert(join.member.clone(), now + join.session_timeout);
                return Err(Answer::JoinRefused(ResponseError::MemberIdRequired, join.member));
            }
        } else if !is_member && self.expected.remove(&join.member).is_none() {
            return refuse(ResponseError::UnknownMemberId);
        }

        let id = join.member.clone();
        let is_leader = self.leader == id;
        let unchanged = self.members.get(&id).is_some_and(|member| member.protocols == join.protocols);
        match self.state {
            // The member repeats a join whose answer was lost.
            State::Syncing { .. } if unchanged => return self.repeat_join_answer(now, ticket, &id),
            State::Stable if unchanged && !is_leader => return self.repeat_join_answer(now, ticket, &id),
            _ => {}
        }

        tracing::debug!(member = id, is_new = !is_member, is_leader, "member joins, so its group rebalances");
        self.protocol_type.clone_from(&join.protocol_type);
        self.upsert_member(now, ticket, id, join);
        self.rebalance(now);
        self.complete_join(now);
        Ok(())
    }

    /// Returns whether all members, with the new one, have a common protocol.
    fn has_common_protocol(&self, join: &Join) -> bool {
        let mut others = self.members.iter().filter(|(id, _)| **id != join.member).peekable();
        if others.peek().is_none() {
            return true;
        }
        let others: Vec<&Member> = others.map(|(_, member)| member).collect();
        let known = |name: &str| others.iter().all(|other| other.protocols.iter().any(|(known, _)| known == name));
        join.protocol_type == self.protocol_type && join.protocols.iter().any(|(name, _)| known(name))
    }

    fn upsert_member(&mut self, now: Instant, ticket: Ticket, id: String, join: Join) {
        let before = self.members.remove(&id);
        if let Some(earlier) = before.as_ref().and_then(|before| before.joining) {
            let refusal = Answer::JoinRefused(ResponseError::RebalanceInProgress, id.clone());
            self.answers.push((earlier, refusal));
        }
        let mut member = Member::new(now, join);
        member.joining = Some(ticket);
        if let Some(before) = before {
            member.assignment = before.assignment;
            member.syncing = before.syncing;
        }
        self.members.insert(id, member);
    }

    /// Replaces the id of a static member that restarted. Its assignment doesn't change.
    fn replace_static_member(&mut self, now: Instant, ticket: Ticket, old: &str, mut join: Join) -> Result<(), Answer> {
        let id = std::mem::take(&mut join.new_id);
        let Some(mut member) = self.members.remove(old) else {
            return Err(Answer::JoinRefused(ResponseError::UnknownMemberId, String::new()));
        };

        let fenced = ResponseError::FencedInstanceId;
        if let Some(waiting) = member.joining.take() {
            self.answers.push((waiting, Answer::JoinRefused(fenced, String::new())));
        }
        if let Some(waiting) = member.syncing.take() {
            self.answers.push((waiting, Answer::Sync(Err(fenced))));
        }

        let unchanged = self.wants_the_same(&member, &join);
        tracing::debug!(old, new = id, unchanged, "static member has restarted, and its old id is fenced");
        self.members.insert(id.clone(), member);
        self.is_changed = true;
        let was_leader = self.leader == old;
        if self.state == State::Stable && unchanged {
            // The answer names the old leader, so that this member doesn't compute a new assignment.
            let leader = self.leader.clone();
            if was_leader {
                self.leader.clone_from(&id);
            }
            self.answers.push((ticket, Answer::Join(Box::new(self.answer_for(&id, leader)))));
            if let Some(member) = self.members.get_mut(&id) {
                *member = Member { assignment: member.assignment.clone(), ..Member::new(now, join) };
            }
            return Ok(());
        }

        if was_leader {
            self.leader.clone_from(&id);
        }
        join.member.clone_from(&id);
        self.upsert_member(now, ticket, id, join);
        self.rebalance(now);
        self.complete_join(now);
        Ok(())
    }

    /// Returns whether the assignment of a static member still fits after its restart. Its metadata differs in any
    /// case, since that names the partitions which it owned.
    fn wants_the_same(&self, member: &Member, join: &Join) -> bool {
        let topics = |metadata: &[u8]| -> Option<BTreeSet<String>> {
            let subscription = Subscription::decode(metadata).filter(|_| self.protocol_type == CONSUMER)?;
            Some(subscription.topics.into_iter().map(str::to_owned).collect())
        };
        let before = member.protocols.iter();
        let after = join.protocols.iter();
        before
            .map(|(name, metadata)| (name, topics(metadata)))
            .eq(after.map(|(name, metadata)| (name, topics(metadata))))
    }

    /// Answers a member with its present generation.
    fn repeat_join_answer(&mut self, now: Instant, ticket: Ticket, id: &str) -> Result<(), Answer> {
        if let Some(member) = self.members.get_mut(id) {
            member.record_contact(now);
        }
        let answer = self.answer_for(id, self.leader.clone());
        self.answers.push((ticket, Answer::Join(Box::new(answer))));
        Ok(())
    }

    fn answer_for(&self, id: &str, leader: String) -> JoinAnswer {
        let joined = |(id, member): (&String, &Member)| JoinedMember {
            id: id.clone(),
            instance: member.instance.clone(),
            metadata: member.metadata(&self.protocol),
        };
        let members = if leader == id { self.members.iter().map(joined).collect() } else { Vec::new() };
        JoinAnswer {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader,
            member: id.to_owned(),
            members,
        }
    }

    /// Starts a rebalance unless one has started already.
    pub(super) fn rebalance(&mut self, now: Instant) {
        let timeout = self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default();
        let from = match self.state {
            State::Joining { .. } => return,
            State::Empty => now + INITIAL_DELAY.min(timeout),
            State::Syncing { .. } | State::Stable => now,
        };
        for member in self.members.values_mut() {
            if let Some(ticket) = member.syncing.take() {
                // The session starts anew, so that the member has time to join again.
                member.record_contact(now);
                self.answers.push((ticket, Answer::Sync(Err(ResponseError::RebalanceInProgress))));
            }
        }
        self.state = State::Joining { from, until: now + timeout };
        self.is_changed = true;
    }

    pub(super) fn all_joined(&self) -> bool {
        self.expected.is_empty() && self.members.values().all(|member| member.joining.is_some())
    }

    /// Begins the next generation if no further member has to join.
    pub(super) fn complete_join(&mut self, now: Instant) {
        let State::Joining { from, until } = self.state else { return };
        if now < until && (now < from || !self.all_joined()) {
            return;
        }

        if !self.all_joined() {
            tracing::debug!("rebalance has timed out, and goes on without the members that haven't joined");
        }

        // Static members stay until their session ends.
        self.members.retain(|_, member| member.joining.is_some() || member.instance.is_some());
        if self.members.values().all(|member| member.joining.is_none()) {
            self.members.clear();
        }

        self.generation = self.generation.wrapping_add(1).max(1);
        self.is_changed = true;
        let Some((first_joined, _)) = self.members.iter().find(|(_, member)| member.joining.is_some()) else {
            self.state = State::Empty;
            self.leader = String::new();
            self.protocol = String::new();
            return;
        };
        if self.members.get(&self.leader).is_none_or(|leader| leader.joining.is_none()) {
            self.leader = first_joined.clone();
        }

        self.protocol = self.elect_protocol();
        let timeout = self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default();
        self.state = State::Syncing { until: now + timeout };
        tracing::debug!(
            generation = self.generation,
            leader = self.leader,
            members = self.members.len(),
            "new generation waits for the assignment of its leader"
        );

        let joined: Vec<(String, Ticket)> =
            self.members.iter_mut().filter_map(|(id, member)| Some((id.clone(), member.joining.take()?))).collect();
        for (id, ticket) in joined {
            if let Some(member) = self.members.get_mut(&id) {
                member.record_contact(now);
            }
            let answer = self.answer_for(&id, self.leader.clone());
            self.answers.push((ticket, Answer::Join(Box::new(answer))));
        }
    }

    /// Returns the protocol that most members prefer among those that all support.
    fn elect_protocol(&self) -> String {
        let all_support =
            |name: &str| self.members.values().all(|m| m.protocols.iter().any(|(known, _)| known == name));
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let preferred = member.protocols.iter().map(|(name, _)| name.as_str()).find(|name| all_support(name));
            *votes.entry(preferred.unwrap_or_default()).or_default() += 1;
        }
        votes.into_iter().max_by_key(|(_, votes)| *votes).map(|(name, _)| name.to_owned()).unwrap_or_default()
    }

    /// Stores the leader's assignments, and answers all waiting members.
    pub(super) fn assign(&mut self, now: Instant, assignments: Vec<(String, Bytes)>) {
        let mut assignments: BTreeMap<String, Bytes> = assignments.into_iter().collect();
        self.state = State::Stable;
        self.is_changed = true;
        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
            if let Some(ticket) = member.syncing.take() {
                member.record_contact(now);
                let protocol_type = self.protocol_type.clone();
                let protocol = self.protocol.clone();
                let synced = Synced { protocol_type, protocol, assignment: member.assignment.clone() };
                self.answers.push((ticket, Answer::Sync(Ok(synced))));
            }
        }
    }

    pub(super) fn remove(&mut self, now: Instant, id: &str) {
        let Some(member) = self.members.remove(id) else { return };
        let unknown = ResponseError::UnknownMemberId;
        let joining = member.joining.map(|ticket| (ticket, Answer::JoinRefused(unknown, String::new())));
        let syncing = member.syncing.map(|ticket| (ticket, Answer::Sync(Err(unknown))));
        self.answers.extend(joining.into_iter().chain(syncing));
        self.rebalance(now);
        self.complete_join(now);
    }
}
