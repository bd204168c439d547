//! Requests of the consumer protocol of KIP-848.

use std::collections::HashSet;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_describe_response::{self as described, DescribedGroup};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_kafka_groups::Group;
use tiebeam_kafka_groups::consumer::{
    Assignor, ConsumerGroup, Heartbeat, HeartbeatAnswer, HeartbeatError, JOIN_EPOCH, Partitions, Pattern,
    STATIC_LEAVE_EPOCH, TopicId, by_topic,
};
use tiebeam_rights::Permissions;
use tiebeam_topics::catalog::TOPIC_NAME_BYTES_MAX;
use tiebeam_world::now;
use uuid::Uuid;

use super::catalog::{LIST_AGE_MAX, VisibleTopics};
use super::members::{client_name, new_member_id};
use crate::broker::Broker;
use crate::internal::check_group_not_internal;

/// The longest pause between the heartbeats of a member that waits for partitions.
const WAITING_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// The longest id of a member, an instance or a rack, in bytes. The id of a member becomes part of a key. A longer one
/// is refused.
const ID_BYTES_MAX: usize = 255;

/// From this version on, a member chooses its id itself.
const OWN_ID: i16 = 1;

/// An error code, and the message for the client if the code doesn't say all.
#[derive(Debug)]
struct Refusal(ResponseError, Option<String>);

impl Refusal {
    fn new(code: ResponseError, reason: impl ToString) -> Self {
        Self(code, Some(reason.to_string()))
    }
}

impl From<ResponseError> for Refusal {
    fn from(code: ResponseError) -> Self {
        Self(code, None)
    }
}

impl From<HeartbeatError> for Refusal {
    fn from(error: HeartbeatError) -> Self {
        Self::new(error.code(), error)
    }
}

impl Broker {
    pub(crate) async fn consumer_heartbeat(
        &self,
        request: ConsumerGroupHeartbeatRequest,
        version: i16,
        client: &str,
        host: &str,
        permissions: &Permissions,
    ) -> ConsumerGroupHeartbeatResponse {
        let answer = async {
            check_heartbeat(&request, version)?;
            check_group_not_internal(&request.group_id)?;
            self.check_group(&request.group_id)?;

            let timeouts = self.timeouts_of(&request.group_id).await?;
            let session_timeout = timeouts.session_timeout;
            let beat = Heartbeat { host: host.to_owned(), session_timeout, ..parse_heartbeat(&request, client)? };
            let answer = self.handle_heartbeat(&request.group_id, &beat, permissions).await?;
            Ok(heartbeat_response(beat.member, answer, timeouts.heartbeat_interval))
        };
        answer.await.unwrap_or_else(|Refusal(code, reason)| {
            tracing::debug!(group = &**request.group_id, %code, reason, "heartbeat of a Kafka client refused");
            let response = ConsumerGroupHeartbeatResponse::default().with_error_code(code.code());
            response.with_error_message(reason.map(StrBytes::from_string))
        })
    }

    async fn handle_heartbeat(
        &self,
        name: &str,
        beat: &Heartbeat,
        permissions: &Permissions,
    ) -> Result<HeartbeatAnswer, Refusal> {
        let hosted = self.load_group(name).await?;
        // A client may have created the topic just before it subscribes.
        let age_max = if beat.topics.is_some() || beat.pattern.is_some() { Duration::ZERO } else { LIST_AGE_MAX };
        let list = self.topic_lists.get(&self.topics, age_max).await?;
        let catalog = VisibleTopics { list: &list, permissions };

        let handle = |group: &mut Group| {
            let consumers = match beat.epoch {
                JOIN_EPOCH => group.switch_to_consumer(now(), &catalog).ok_or_else(needs_classic_leader)?,
                _ => group.consumer().map_err(|_| HeartbeatError::UnknownMember)?,
            };
            let growth = consumers.growth_by(beat);
            hosted.check_room(group, growth)?;
            Ok(group.consumer()?.heartbeat(now(), beat, &catalog)?)
        };
        let answer: Result<_, Refusal> = hosted.change(|group| Ok(handle(group)))?;
        self.before_answer(&hosted, answer.as_ref().err().map(|refusal| &refusal.0)).await?;
        answer
    }

    pub(crate) async fn describe_consumer_groups(
        &self,
        request: ConsumerGroupDescribeRequest,
    ) -> ConsumerGroupDescribeResponse {
        // Repeating the name of a group must not multiply the answer.
        let mut groups = Vec::new();
        let mut seen = HashSet::new();
        for id in request.group_ids {
            if !seen.insert(id.clone()) {
                continue;
            }
            let found = self.with_group(&id, |group| match group {
                Group::Consumer(group) => Ok(describe(group)),
                // Clients then ask with the request of the classic protocol.
                Group::Classic(_) => Err(ResponseError::GroupIdNotFound),
            });
            let found = found.await.unwrap_or_else(|code| DescribedGroup::default().with_error_code(code.code()));
            groups.push(found.with_group_id(id));
        }
        ConsumerGroupDescribeResponse::default().with_groups(groups)
    }
}

fn needs_classic_leader() -> Refusal {
    let reason = "group has members of the classic protocol that are no consumers, or have an assignor with data of \
                  its own; hint: stop them first, or set group.protocol=classic";
    Refusal::new(ResponseError::GroupIdNotFound, reason)
}

/// Refuses a heartbeat that lacks what its epoch requires, or that exceeds a limit.
fn check_heartbeat(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), Refusal> {
    let is_join = request.member_epoch == JOIN_EPOCH;
    let member = (version >= OWN_ID || !is_join || !request.member_id.is_empty()).then_some(&request.member_id);
    let ids = [("member", member), ("instance", request.instance_id.as_ref()), ("rack", request.rack_id.as_ref())];
    let is_invalid = |id: &StrBytes| id.trim().is_empty() || id.len() > ID_BYTES_MAX;
    let mut topics = request.subscribed_topic_names.iter().flatten();

    let reason = if let Some((kind, _)) = ids.into_iter().find(|(_, id)| id.is_some_and(is_invalid)) {
        &format!("{kind} id must have 1 to {ID_BYTES_MAX} bytes")
    } else if let Some(topic) = topics.find(|topic| topic.len() > TOPIC_NAME_BYTES_MAX) {
        &format!("name of a topic has {} bytes, the limit is {TOPIC_NAME_BYTES_MAX}", topic.len())
    } else if request.member_epoch < STATIC_LEAVE_EPOCH {
        &format!("member epoch {} is invalid", request.member_epoch)
    } else if request.member_epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        "only a member with an instance id can leave for a while"
    } else if is_join && request.rebalance_timeout_ms < 0 {
        "first heartbeat must have a rebalance timeout"
    } else if is_join && request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
        "first heartbeat must have an empty list of partitions"
    } else if is_join && request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
        "first heartbeat must have topics or a pattern"
    } else {
        return Ok(());
    };
    Err(Refusal::new(ResponseError::InvalidRequest, reason))
}

fn parse_heartbeat(request: &ConsumerGroupHeartbeatRequest, client: &str) -> Result<Heartbeat, Refusal> {
    let pattern = request.subscribed_topic_regex.as_deref().map(Pattern::new).transpose();
    let assignor = request.server_assignor.as_deref().map(|name| {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name).ok_or_else(|| {
            let known = Assignor::ALL.map(Assignor::name).join(" or ");
            Refusal::new(ResponseError::UnsupportedAssignor, format!("assignor {name:?} is unknown, expected {known}"))
        })
    });
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|number| (TopicId(topic.topic_id.as_u128()), *number)))
    });
    let topics = request.subscribed_topic_names.as_ref();

    Ok(Heartbeat {
        member: if request.member_id.is_empty() { new_member_id(client) } else { request.member_id.to_string() },
        epoch: request.member_epoch,
        instance: request.instance_id.as_deref().map(str::to_owned),
        rack: request.rack_id.as_deref().map(str::to_owned),
        client: client_name(client),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topics: topics.map(|topics| topics.iter().map(|topic| topic.to_string()).collect()),
        pattern: pattern.map_err(|error| Refusal::new(ResponseError::InvalidRegularExpression, error))?,
        assignor: assignor.transpose()?,
        owned: owned.map(Iterator::collect),
        ..Heartbeat::default()
    })
}

fn heartbeat_response(member: String, answer: HeartbeatAnswer, interval: Duration) -> ConsumerGroupHeartbeatResponse {
    let HeartbeatAnswer { epoch, assignment, is_waiting } = answer;
    let interval = if is_waiting { interval.min(WAITING_INTERVAL_MAX) } else { interval };
    let assignment = assignment.map(|partitions| {
        let topics = by_topic(&partitions).into_iter().map(|(topic, numbers)| {
            TopicPartitions::default().with_topic_id(Uuid::from_u128(topic.0)).with_partitions(numbers)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(StrBytes::from_string(member)))
        .with_member_epoch(epoch)
        .with_heartbeat_interval_ms(i32::try_from(interval.as_millis()).unwrap_or(i32::MAX))
        .with_assignment(assignment)
}

fn describe(group: &ConsumerGroup) -> DescribedGroup {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let names = group.topic_names();
    let assignment = |partitions: &Partitions| {
        let topics = by_topic(partitions).into_iter().filter_map(|(topic, numbers)| {
            let named = described::TopicPartitions::default().with_topic_name(TopicName(text(names.get(&topic)?)));
            Some(named.with_topic_id(Uuid::from_u128(topic.0)).with_partitions(numbers))
        });
        described::Assignment::default().with_topic_partitions(topics.collect())
    };

    let members = group.members().iter().map(|(id, member)| {
        described::Member::default()
            .with_member_id(text(id))
            .with_instance_id(member.instance.as_deref().map(text))
            .with_rack_id(member.rack.as_deref().map(text))
            .with_member_epoch(member.epoch)
            .with_client_id(text(&member.client))
            .with_client_host(text(&member.host))
            .with_subscribed_topic_names(member.subscription.topics.iter().map(|name| TopicName(text(name))).collect())
            .with_subscribed_topic_regex(member.subscription.pattern.as_ref().map(|pattern| text(pattern.as_str())))
            .with_assignment(assignment(&member.assigned))
            .with_target_assignment(assignment(&member.target))
            .with_member_type(i8::from(member.classic_protocol.is_none()))
    });

    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state_name()))
        .with_group_epoch(group.epoch())
        .with_assignment_epoch(group.assignment_epoch())
        .with_assignor_name(StrBytes::from_static_str(group.assignor().name()))
        .with_members(members.collect())
}
