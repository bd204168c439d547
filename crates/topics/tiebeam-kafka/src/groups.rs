//! Requests of consumers that share partitions as a group.
//!
//! This file has the requests of the classic protocol. Keys store the members of a group, and partitions its offsets.

mod catalog;
mod config;
mod consumer;
mod expiry;
mod failover;
mod members;
mod offset_delete;
pub(crate) mod offset_metadata;
mod offsets;
mod settings;
mod withheld;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest, SyncGroupResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_kafka_groups::classic::{Join, JoinAnswer, JoinedMember, Synced};
use tiebeam_kafka_groups::{Caller, Group};
use tiebeam_rights::Permissions;
use tiebeam_topics::partition::NAME_BYTES_MAX;
use tiebeam_world::now;

use crate::broker::Broker;
use crate::coordinator::{HostedGroup, PROTOCOL_CHANGED};
use crate::error_code::code;
use crate::internal::check_group_not_internal;

pub(crate) use self::catalog::TopicLists;
use self::catalog::{LIST_AGE_MAX, TopicList, VisibleTopics};
pub use self::config::GroupsConfig;
pub(crate) use self::expiry::expire_groups;
pub(crate) use self::failover::maintain_groups;
pub(crate) use self::members::announce;
#[cfg(any(test, feature = "testkit"))]
pub(crate) use self::members::subscribed;
use self::members::{client_name, new_member_id};
pub(crate) use self::offsets::KnownOffsets;
pub use self::settings::PREFIX as SETTINGS_PREFIX;
pub(crate) use self::settings::{GroupSetting, GroupSettings};

/// The shortest session timeout that a member may ask for.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The longest session timeout that a member may ask for.
const SESSION_TIMEOUT_MAX: Duration = Duration::from_mins(30);

/// The most assignment strategies of a member. A member with more is refused.
const PROTOCOLS_MAX: usize = 32;

/// The most bytes in the names and metadata of a member's assignment strategies together. A member with more is
/// refused.
const PROTOCOLS_BYTES_MAX: usize = 1024 * 1024;

/// From this version on, a new member gets an id and joins a second time with it.
const MUST_KNOW_ID: i16 = 4;

/// From this version on, members may have names, and many may leave at once.
const LEAVE_MANY: i16 = 3;

impl Broker {
    /// Refuses groups with an invalid name, or with another broker as coordinator.
    pub(crate) fn check_group(&self, group: &str) -> Result<(), ResponseError> {
        if (1..=NAME_BYTES_MAX).contains(&group.len()) {
            self.check_coordinator(group)
        } else {
            Err(ResponseError::InvalidGroupId)
        }
    }

    pub(crate) async fn join_group(
        &self,
        request: JoinGroupRequest,
        version: i16,
        client: &str,
        host: &str,
        permissions: &Permissions,
    ) -> JoinGroupResponse {
        let member = request.member_id.clone();
        let group = request.group_id.clone();
        let joined = async {
            let refusal = |code| (code, String::new());
            check_group_not_internal(&request.group_id).map_err(refusal)?;
            self.check_join(&request.group_id, &request).map_err(refusal)?;
            let hosted = self.load_group(&request.group_id).await.map_err(refusal)?;
            let joined = self.join_member(&hosted, join(request, version, client, host), permissions).await;
            self.before_answer(&hosted, joined.as_ref().err().map(|(code, _)| code)).await.map_err(refusal)?;
            joined
        };

        match joined.await {
            Ok(joined) => joined_answer(joined),
            Err((code, id)) => {
                let member = if id.is_empty() { member } else { StrBytes::from_string(id) };
                tracing::debug!(group = &**group, member = &*member, ?code, "join of a Kafka client refused");
                let answer = JoinGroupResponse::default().with_error_code(code.code()).with_member_id(member);
                // Before version 7, the name can't be null.
                let empty_name = (version < 7).then(StrBytes::default);
                answer.with_generation_id(-1).with_protocol_name(empty_name)
            }
        }
    }

    /// Waits for the next generation. A refusal may have the id for the next attempt.
    async fn join_member(
        &self,
        hosted: &HostedGroup,
        join: Join,
        permissions: &Permissions,
    ) -> Result<JoinAnswer, (ResponseError, String)> {
        let list = self.topics_for(hosted, Duration::ZERO).await.map_err(|code| (code, String::new()))?;
        let Some(list) = &list else { return hosted.join(join).await };
        let catalog = VisibleTopics { list, permissions };
        let joined = hosted.change(|group| {
            let consumers = group.consumer().map_err(|_| PROTOCOL_CHANGED)?;
            let beat = consumers.translate_join(&join, &catalog)?;
            let growth = consumers.growth_by(&beat);
            hosted.check_room(group, growth)?;
            group.consumer()?.join_classic(now(), beat, &catalog)
        });
        joined.map_err(|code| (code, if code == ResponseError::MemberIdRequired { join.new_id } else { String::new() }))
    }

    /// Returns the topics if the coordinator assigns the partitions of the group's members.
    async fn topics_for(
        &self,
        hosted: &HostedGroup,
        age_max: Duration,
    ) -> Result<Option<Arc<TopicList>>, ResponseError> {
        if hosted.view(|group| matches!(group, Group::Consumer(_)) && group.has_members())? {
            self.topic_lists.get(&self.topics, age_max).await.map(Some)
        } else {
            Ok(None)
        }
    }

    fn check_join(&self, group: &str, request: &JoinGroupRequest) -> Result<(), ResponseError> {
        self.check_group(group)?;
        let bytes: usize = request.protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len()).sum();
        if request.protocols.len() > PROTOCOLS_MAX || bytes > PROTOCOLS_BYTES_MAX {
            let protocols = request.protocols.len();
            tracing::warn!(
                group,
                protocols,
                bytes,
                protocols_max = PROTOCOLS_MAX,
                bytes_max = PROTOCOLS_BYTES_MAX,
                "member refused: its assignment strategies exceed a limit"
            );
            return Err(ResponseError::InvalidRequest);
        }

        let session = milliseconds(request.session_timeout_ms);
        if (SESSION_TIMEOUT_MIN..=SESSION_TIMEOUT_MAX).contains(&session) {
            Ok(())
        } else {
            tracing::debug!(group, ?session, "member refused: its session timeout is out of range");
            Err(ResponseError::InvalidSessionTimeout)
        }
    }

    pub(crate) async fn sync_group(&self, request: SyncGroupRequest) -> SyncGroupResponse {
        let answer = SyncGroupResponse::default();
        let group = request.group_id.to_string();
        let caller = Caller {
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            generation: request.generation_id,
        };
        let protocol = (request.protocol_type.as_deref(), request.protocol_name.as_deref());
        let assignments =
            request.assignments.iter().map(|assigned| (assigned.member_id.to_string(), detached(&assigned.assignment)));

        let synced = async {
            let hosted = self.load_group(&group).await?;
            let synced = match hosted.sync(caller, protocol, assignments.collect()).await {
                Ok(synced) => {
                    Ok(Synced { assignment: self.withhold_offline(&hosted, caller, &synced).await, ..synced })
                }
                refused => refused,
            };
            self.before_answer(&hosted, synced.as_ref().err()).await.and(synced)
        };

        match synced.await {
            Ok(synced) => {
                let answer = answer.with_assignment(synced.assignment);
                let answer = answer.with_protocol_type(Some(StrBytes::from_string(synced.protocol_type)));
                answer.with_protocol_name(Some(StrBytes::from_string(synced.protocol)))
            }
            Err(code) => {
                tracing::debug!(group, member = caller.member, ?code, "member of a group gets no assignment");
                answer.with_error_code(code.code())
            }
        }
    }

    pub(crate) async fn heartbeat(&self, request: &HeartbeatRequest, permissions: &Permissions) -> HeartbeatResponse {
        let caller = Caller {
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            generation: request.generation_id,
        };

        let result = async {
            let hosted = self.load_group(&request.group_id).await?;
            let list = self.topics_for(&hosted, LIST_AGE_MAX).await?;
            let withheld = hosted.change(|group| match (group, &list) {
                (Group::Classic(group), _) => group.heartbeat(now(), caller).map(|()| group.withheld(caller.member)),
                (Group::Consumer(group), Some(list)) => {
                    let catalog = VisibleTopics { list, permissions };
                    group.heartbeat_classic(now(), caller, &catalog).map(|()| BTreeSet::new())
                }
                // The group has just changed its protocol, or has lost its last member.
                (Group::Consumer(group), None) => group.sync_classic(now(), caller).map(|_| BTreeSet::new()),
            });

            self.before_answer(&hosted, withheld.as_ref().err()).await?;
            self.check_still_offline(&withheld?).await
        };

        let result = result.await;
        if let Err(code) = result {
            tracing::debug!(
                group = &**request.group_id,
                member = caller.member,
                ?code,
                "heartbeat of a Kafka client refused"
            );
        }
        HeartbeatResponse::default().with_error_code(code(result))
    }

    pub(crate) async fn leave_group(&self, request: LeaveGroupRequest, version: i16) -> LeaveGroupResponse {
        let leave = |group: &mut Group| {
            if version < LEAVE_MANY {
                return group.leave(now(), &request.member_id, None).map(|()| Vec::new());
            }
            let left = request.members.iter().map(|member| {
                let code = code(group.leave(now(), &member.member_id, member.group_instance_id.as_deref()));
                let left = MemberResponse::default().with_member_id(member.member_id.clone()).with_error_code(code);
                left.with_group_instance_id(member.group_instance_id.clone())
            });
            Ok(left.collect())
        };
        match self.with_group(&request.group_id, leave).await {
            Ok(members) => LeaveGroupResponse::default().with_members(members),
            Err(code) => LeaveGroupResponse::default().with_error_code(code.code()),
        }
    }
}

/// Copies bytes that a group keeps. A slice would keep the memory of the whole request.
fn detached(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn milliseconds(ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

fn join(request: JoinGroupRequest, version: i16, client: &str, host: &str) -> Join {
    let session_timeout = milliseconds(request.session_timeout_ms);
    let protocols =
        request.protocols.into_iter().map(|protocol| (protocol.name.to_string(), detached(&protocol.metadata)));
    Join {
        member: request.member_id.to_string(),
        instance: request.group_instance_id.map(|instance| instance.to_string()),
        new_id: new_member_id(client),
        client: client_name(client),
        host: host.to_owned(),
        session_timeout,
        // Version 0 has no rebalance timeout.
        rebalance_timeout: if version == 0 { session_timeout } else { milliseconds(request.rebalance_timeout_ms) },
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        must_know_id: version >= MUST_KNOW_ID,
    }
}

fn joined_answer(joined: JoinAnswer) -> JoinGroupResponse {
    let JoinAnswer { generation, protocol_type, protocol, leader, member, members } = joined;
    let members = members.into_iter().map(|JoinedMember { id, instance, metadata }| {
        let member = JoinGroupResponseMember::default().with_member_id(StrBytes::from_string(id));
        let instance = instance.map(StrBytes::from_string);
        member.with_group_instance_id(instance).with_metadata(metadata)
    });
    JoinGroupResponse::default()
        .with_generation_id(generation)
        .with_protocol_type(Some(StrBytes::from_string(protocol_type)))
        .with_protocol_name(Some(StrBytes::from_string(protocol)))
        .with_leader(StrBytes::from_string(leader))
        .with_member_id(StrBytes::from_string(member))
        .with_members(members.collect())
}
