//! The rules for requests about consumer groups and their offsets.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest,
    OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse, OffsetFetchRequest, OffsetFetchResponse,
    SyncGroupRequest, SyncGroupResponse, consumer_group_describe_response, describe_groups_response,
};
use tiebeam_rights::Action::{Delete, Describe, Read};
use tiebeam_rights::ResourceType::{Group, Topic};

use super::check::Check;
use super::verdict::Verdict;

pub(super) fn join(asked: &mut JoinGroupRequest, check: &mut Check) -> Verdict<JoinGroupResponse> {
    Verdict::whole(check.group(Read, &asked.group_id), JoinGroupResponse::with_error_code)
}

pub(super) fn sync(asked: &mut SyncGroupRequest, check: &mut Check) -> Verdict<SyncGroupResponse> {
    Verdict::whole(check.group(Read, &asked.group_id), SyncGroupResponse::with_error_code)
}

pub(super) fn heartbeat(asked: &mut HeartbeatRequest, check: &mut Check) -> Verdict<HeartbeatResponse> {
    Verdict::whole(check.group(Read, &asked.group_id), HeartbeatResponse::with_error_code)
}

pub(super) fn leave(asked: &mut LeaveGroupRequest, check: &mut Check) -> Verdict<LeaveGroupResponse> {
    Verdict::whole(check.group(Read, &asked.group_id), LeaveGroupResponse::with_error_code)
}

/// The group itself leaves out the topics of a pattern that the client may not see.
pub(super) fn consumer_heartbeat(
    asked: &mut ConsumerGroupHeartbeatRequest,
    check: &mut Check,
) -> Verdict<ConsumerGroupHeartbeatResponse> {
    let mut topics = asked.subscribed_topic_names.iter().flatten();
    let code = check.group(Read, &asked.group_id).or_else(|| topics.find_map(|topic| check.topic(Describe, topic)));
    Verdict::whole(code, ConsumerGroupHeartbeatResponse::with_error_code)
}

pub(super) fn commit_offsets(asked: &mut OffsetCommitRequest, check: &mut Check) -> Verdict<OffsetCommitResponse> {
    let of_group = check.group(Read, &asked.group_id);
    if of_group.is_some() && asked.topics.is_empty() {
        return Verdict::Refuse(OffsetCommitResponse::default());
    }

    Verdict::parts(
        &mut asked.topics,
        |answer: &mut OffsetCommitResponse| &mut answer.topics,
        |topic| {
            let code = of_group.or_else(|| check.topic(Read, &topic.name))?;
            let refused = OffsetCommitResponsePartition::default().with_error_code(code);
            let partitions =
                topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition_index));
            Some(
                OffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect()),
            )
        },
    )
}

/// The rule for the versions that ask for one group.
pub(super) fn fetch_offsets(asked: &mut OffsetFetchRequest, check: &mut Check) -> Verdict<OffsetFetchResponse> {
    let of_group = check.group(Describe, &asked.group_id);
    // Version 1 has error codes for partitions only.
    if of_group.is_some() && (check.version > 1 || asked.topics.as_ref().is_none_or(Vec::is_empty)) {
        return Verdict::whole(of_group, OffsetFetchResponse::with_error_code);
    }

    let Some(topics) = &mut asked.topics else {
        let is_visible = check.filter(Topic);
        return Verdict::amend(move |answer: &mut OffsetFetchResponse| {
            answer.topics.retain(|topic| is_visible(&topic.name))
        });
    };
    Verdict::parts(
        topics,
        |answer: &mut OffsetFetchResponse| &mut answer.topics,
        |topic| {
            let code = of_group.or_else(|| check.topic(Describe, &topic.name))?;
            let refused = OffsetFetchResponsePartition::default().with_error_code(code).with_committed_offset(-1);
            let partitions = topic.partition_indexes.iter().map(|index| refused.clone().with_partition_index(*index));
            Some(
                OffsetFetchResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn fetch_offsets_of_groups(
    asked: &mut OffsetFetchRequest,
    check: &mut Check,
) -> Verdict<OffsetFetchResponse> {
    let verdict = Verdict::parts(
        &mut asked.groups,
        |answer: &mut OffsetFetchResponse| &mut answer.groups,
        |group| {
            let refused = OffsetFetchResponseGroup::default().with_group_id(group.group_id.clone());
            Some(refused.with_error_code(check.group(Describe, &group.group_id)?))
        },
    );

    let mut refused_topics = Vec::new();
    for group in &mut asked.groups {
        let Some(topics) = &mut group.topics else { continue };
        topics.retain(|topic| {
            let Some(code) = check.topic(Describe, &topic.name) else { return true };
            let refused = OffsetFetchResponsePartitions::default().with_error_code(code).with_committed_offset(-1);
            let partitions = topic.partition_indexes.iter().map(|index| refused.clone().with_partition_index(*index));
            let answer = OffsetFetchResponseTopics::default().with_name(topic.name.clone());
            refused_topics.push((group.group_id.clone(), answer.with_partitions(partitions.collect())));
            false
        });
    }

    let is_visible = check.filter(Topic);
    verdict.and(move |answer| {
        answer.groups.iter_mut().for_each(|group| group.topics.retain(|topic| is_visible(&topic.name)));
        for (id, topic) in refused_topics {
            let group = answer.groups.iter_mut().find(|group| group.group_id == id && group.error_code == 0);
            if let Some(group) = group {
                group.topics.push(topic);
            }
        }
    })
}

pub(super) fn delete_offsets(asked: &mut OffsetDeleteRequest, check: &mut Check) -> Verdict<OffsetDeleteResponse> {
    if let Some(code) = check.group(Delete, &asked.group_id) {
        return Verdict::Refuse(OffsetDeleteResponse::default().with_error_code(code));
    }
    Verdict::parts(
        &mut asked.topics,
        |answer: &mut OffsetDeleteResponse| &mut answer.topics,
        |topic| {
            let refused = OffsetDeleteResponsePartition::default().with_error_code(check.topic(Read, &topic.name)?);
            let partitions =
                topic.partitions.iter().map(|asked| refused.clone().with_partition_index(asked.partition_index));
            Some(
                OffsetDeleteResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(partitions.collect()),
            )
        },
    )
}

pub(super) fn list(_: &mut ListGroupsRequest, check: &mut Check) -> Verdict<ListGroupsResponse> {
    if check.has_for_cluster(Describe) {
        return Verdict::Allow;
    }
    let is_visible = check.list_filter(Group);
    Verdict::amend(move |answer: &mut ListGroupsResponse| answer.groups.retain(|group| is_visible(&group.group_id)))
}

pub(super) fn describe(asked: &mut DescribeGroupsRequest, check: &mut Check) -> Verdict<DescribeGroupsResponse> {
    let verdict = Verdict::parts(
        &mut asked.groups,
        |answer: &mut DescribeGroupsResponse| &mut answer.groups,
        |id| {
            let refused = describe_groups_response::DescribedGroup::default().with_group_id(id.clone());
            Some(refused.with_error_code(check.group(Describe, id)?))
        },
    );
    if !asked.include_authorized_operations {
        return verdict;
    }
    let operations = check.authorized_operations(Group);
    verdict.and(move |answer| {
        answer.groups.iter_mut().for_each(|group| group.authorized_operations = operations(&group.group_id));
    })
}

pub(super) fn describe_consumers(
    asked: &mut ConsumerGroupDescribeRequest,
    check: &mut Check,
) -> Verdict<ConsumerGroupDescribeResponse> {
    let refusal =
        |id, code| consumer_group_describe_response::DescribedGroup::default().with_group_id(id).with_error_code(code);
    let operations = asked.include_authorized_operations.then(|| check.authorized_operations(Group));
    let is_visible = check.filter(Topic);

    Verdict::parts(
        &mut asked.group_ids,
        |answer: &mut ConsumerGroupDescribeResponse| &mut answer.groups,
        |id| Some(refusal(id.clone(), check.group(Describe, id)?)),
    )
    .and(move |answer| {
        for group in &mut answer.groups {
            let assignments = group.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
            if !assignments
                .flat_map(|assignment| &assignment.topic_partitions)
                .all(|topic| is_visible(&topic.topic_name))
            {
                *group = refusal(group.group_id.clone(), ResponseError::TopicAuthorizationFailed.code());
            } else if let Some(operations) = &operations {
                group.authorized_operations = operations(&group.group_id);
            }
        }
    })
}

pub(super) fn delete(asked: &mut DeleteGroupsRequest, check: &mut Check) -> Verdict<DeleteGroupsResponse> {
    Verdict::parts(
        &mut asked.groups_names,
        |answer: &mut DeleteGroupsResponse| &mut answer.results,
        |id| Some(DeletableGroupResult::default().with_group_id(id.clone()).with_error_code(check.group(Delete, id)?)),
    )
}
