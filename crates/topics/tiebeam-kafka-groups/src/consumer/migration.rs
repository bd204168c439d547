//! Serves members of the classic protocol in a group of the consumer protocol, so that a program can change its
//! protocol one instance at a time.
//!
//! Such a member is never the leader. Its generation is its epoch, its join counts as a heartbeat that names its
//! partitions, and its sync reads the result. Its heartbeats ask it to join again whenever it has a step to take.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_wire::Instant;

use super::{Catalog, ConsumerGroup, Heartbeat, JOIN_EPOCH, Member, Partitions, by_topic};
use crate::caller::Caller;
use crate::classic::{ClassicGroup, Join, JoinAnswer, MemberView, Synced};
use crate::embedded::{Assignment, CONSUMER, NamedPartitions, Subscription};

/// The longest name of a topic, in bytes. A subscription to a longer one has no effect, and isn't kept.
const NAME_BYTES_MAX: usize = 249;

impl ConsumerGroup {
    /// Takes over the members of a classic group with their partitions. Returns `None` unless they are consumers whose
    /// leader assigns nothing but partitions.
    pub(crate) fn from_classic(now: Instant, classic: &ClassicGroup, catalog: &impl Catalog) -> Option<Self> {
        let mut group = Self::empty(classic.generation());
        for view in classic.members() {
            let assigned = if view.assignment.is_empty() {
                Vec::new()
            } else {
                Assignment::decode(&view.assignment).filter(|found| !found.has_user_data())?.topics
            };
            let beat = as_heartbeat(&view, classic.protocol_type(), classic.protocol(), catalog)?;
            let member = Member::with_partitions(now, &beat, group.epoch, resolve(assigned, catalog));
            group.members.insert(beat.member, member);
        }
        if group.has_members() {
            group.next_epoch();
        }
        Some(group)
    }

    /// Returns the heartbeat for which a join of the classic protocol stands.
    ///
    /// # Errors
    /// Returns the error code for the member. `MemberIdRequired` asks it to join with [`Join::new_id`].
    pub fn translate_join(&self, join: &Join, catalog: &impl Catalog) -> Result<Heartbeat, ResponseError> {
        let is_new = join.member.is_empty();
        let instance = join.instance.as_deref();
        if !is_new && instance.and_then(|instance| self.id_of_instance(instance)).is_some_and(|id| id != join.member) {
            return Err(ResponseError::FencedInstanceId);
        }

        let (protocol, metadata) = join.protocols.first().ok_or(ResponseError::InconsistentGroupProtocol)?;
        let view = MemberView {
            id: if is_new { &join.new_id } else { &join.member },
            instance,
            client: &join.client,
            host: &join.host,
            session_timeout: join.session_timeout,
            rebalance_timeout: join.rebalance_timeout,
            metadata: metadata.clone(),
            assignment: Bytes::new(),
        };

        let beat = as_heartbeat(&view, &join.protocol_type, protocol, catalog);
        let beat = beat.ok_or(ResponseError::InconsistentGroupProtocol)?;
        if is_new && join.must_know_id && instance.is_none() { Err(ResponseError::MemberIdRequired) } else { Ok(beat) }
    }

    /// Handles the result of [`ConsumerGroup::translate_join`].
    ///
    /// # Errors
    /// Returns the error code for the member.
    pub fn join_classic(
        &mut self,
        now: Instant,
        beat: Heartbeat,
        catalog: &impl Catalog,
    ) -> Result<JoinAnswer, ResponseError> {
        let answer = self.heartbeat(now, &beat, catalog).map_err(|error| error.code())?;
        Ok(JoinAnswer {
            generation: answer.epoch,
            protocol_type: CONSUMER.to_owned(),
            protocol: beat.classic_protocol.unwrap_or_default(),
            leader: String::new(),
            member: beat.member,
            members: Vec::new(),
        })
    }

    /// Returns the assignment of a member of the classic protocol.
    ///
    /// # Errors
    /// Returns the error code for the member.
    pub fn sync_classic(&mut self, now: Instant, caller: Caller<'_>) -> Result<Synced, ResponseError> {
        let member = self.classic_member(now, caller)?;
        let protocol = member.classic_protocol.clone().unwrap_or_default();
        let topics = by_topic(&member.assigned);
        let names = self.topic_names();
        let topics = topics.into_iter().filter_map(|(topic, numbers)| Some((*names.get(&topic)?, numbers)));
        let assignment = Assignment::new(topics.collect()).encode();
        Ok(Synced { protocol_type: CONSUMER.to_owned(), protocol, assignment })
    }

    /// Handles a heartbeat of the classic protocol.
    ///
    /// # Errors
    /// Returns the error code for the member. `RebalanceInProgress` asks it to join again.
    pub fn heartbeat_classic(
        &mut self,
        now: Instant,
        caller: Caller<'_>,
        catalog: &impl Catalog,
    ) -> Result<(), ResponseError> {
        self.classic_member(now, caller)?;
        self.update_targets(catalog);
        let epoch = self.epoch;
        let (free, _) = self.free_partitions(caller.member, catalog);
        let member = self.classic_member(now, caller)?;
        if member.epoch == epoch && !member.is_revoking() && free.is_empty() {
            return Ok(());
        }
        member.ask_to_join(now);
        Err(ResponseError::RebalanceInProgress)
    }

    /// Finds the sender of a classic request, and renews its session.
    fn classic_member(&mut self, now: Instant, caller: Caller<'_>) -> Result<&mut Member, ResponseError> {
        let member = self.member(caller.member, caller.instance).map_err(|error| error.code())?;
        match (&member.classic_protocol, member.epoch == caller.generation) {
            (None, _) => return Err(ResponseError::UnknownMemberId),
            (Some(_), false) => return Err(ResponseError::IllegalGeneration),
            (Some(_), true) => member.record_contact(now),
        }
        Ok(member)
    }
}

/// Returns `None` if the member is no consumer.
fn as_heartbeat(member: &MemberView<'_>, kind: &str, protocol: &str, catalog: &impl Catalog) -> Option<Heartbeat> {
    let Subscription { topics, owned } = Subscription::decode(&member.metadata).filter(|_| kind == CONSUMER)?;
    Some(Heartbeat {
        member: member.id.to_owned(),
        epoch: JOIN_EPOCH,
        instance: member.instance.map(str::to_owned),
        client: member.client.to_owned(),
        host: member.host.to_owned(),
        session_timeout: member.session_timeout,
        rebalance_timeout: Some(member.rebalance_timeout),
        topics: Some(topics.into_iter().filter(|name| name.len() <= NAME_BYTES_MAX).map(str::to_owned).collect()),
        owned: Some(resolve(owned?, catalog)),
        classic_protocol: Some(protocol.to_owned()),
        ..Heartbeat::default()
    })
}

/// Leaves out the partitions that don't exist.
fn resolve(named: NamedPartitions<'_>, catalog: &impl Catalog) -> Partitions {
    let topics = named.into_iter().filter_map(|(name, numbers)| Some((catalog.find(name)?, numbers)));
    let partitions = topics.flat_map(|(topic, numbers)| numbers.into_iter().map(move |number| (topic, number)));
    partitions
        .filter(|(topic, number)| (0..topic.partitions).contains(number))
        .map(|(topic, n)| (topic.id, n))
        .collect()
}
