//! Consumer groups as JSON.

use futures::future::{join_all, try_join_all};
use tiebeam_admin::{Call, Need, Operations, Problem};
use tiebeam_api::operations::{
    DeleteGroup, DiscardGroupDeadLetters, GetGroup, ListGroups, ListTopicGroups, RedriveGroup, ResetGroup,
    SkipGroupRecord,
};
use tiebeam_api::{Deleted, GroupPartitionView, GroupView, Operation as _, RecordCount, RecordPosition};
use tiebeam_events::EventRecorder;
use tiebeam_rights::Action::{Delete, Describe, Read};
use tiebeam_rights::ResourceType::{Group, Topic};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::internal::InternalGroup;
use tiebeam_topics::{GroupError, GroupStatus, Offset, Position, Start, TopicStatus, Topics};
use tiebeam_units::Moment;

use super::access::on_topic;
use super::omissions::warn_of_omissions;
use super::problems::{group_problem, topic_problem};
use crate::dropped_backlog::DroppedBacklog;
use crate::seek::cursor_at;

pub(super) fn operations(topics: &Topics, events: &EventRecorder) -> Operations {
    let on_group = |action| Need::named(action, Group, "group");
    Operations::default()
        .with_state(topics, all)
        .with_state(topics, list)
        .with_state(topics, describe)
        .with_state(topics, reset)
        .with_state(topics, redrive)
        .with_state(topics, discard)
        .with_state(topics, skip)
        .with_state(&(topics.clone(), events.clone()), delete)
        .allow_by_acls(&[ListGroups::DECLARATION], &[Need::any(Describe, Group)])
        .allow_by_acls(&[ListTopicGroups::DECLARATION], &[on_topic(Describe)])
        .allow_by_acls(&[GetGroup::DECLARATION], &[on_topic(Describe), on_group(Describe)])
        .allow_by_acls(&[ResetGroup::DECLARATION], &[on_topic(Read), on_group(Read)])
        .allow_by_acls(&[DeleteGroup::DECLARATION], &[on_topic(Read), on_group(Delete)])
}

async fn all(topics: Topics, call: Call, _: ListGroups) -> Result<Vec<GroupView>, Problem> {
    let mut visible = topics.admin().list().await.map_err(topic_problem)?;
    visible.retain(|topic| call.sees(Topic, &topic.name));
    let mut statuses = join_all(visible.iter().map(|topic| topics.status(&topic.name))).await;
    // A topic may be deleted meanwhile.
    statuses.retain(|status| !matches!(status, Err(TopicError::NotFound(_))));
    let statuses = statuses.into_iter().collect::<Result<_, _>>().map_err(topic_problem)?;
    views(&topics, &call, statuses).await
}

async fn list(topics: Topics, call: Call, request: ListTopicGroups) -> Result<Vec<GroupView>, Problem> {
    let status = topics.status(&request.topic).await.map_err(topic_problem)?;
    views(&topics, &call, vec![status]).await
}

async fn describe(topics: Topics, call: Call, GetGroup { topic, group, .. }: GetGroup) -> Result<GroupView, Problem> {
    let status = topics.status(&topic).await.map_err(topic_problem)?;
    let may_be_hidden = is_partial(&status);
    match views(&topics, &call, vec![status]).await?.into_iter().find(|view| view.group == group) {
        Some(view) => Ok(view),
        None if may_be_hidden => {
            Err(Problem::unavailable(format!("the partitions of {topic} that answer know no group {group:?}")))
        }
        None => Err(group_problem(GroupError::NotFound { topic, group })),
    }
}

/// Returns the groups in `statuses` that the caller may see.
async fn views(topics: &Topics, call: &Call, statuses: Vec<TopicStatus>) -> Result<Vec<GroupView>, Problem> {
    let partial: Vec<String> =
        statuses.iter().filter(|status| is_partial(status)).map(|status| status.topic.clone()).collect();
    warn_of_omissions(call, "the groups and their lags", &partial);
    let groups =
        try_join_all(statuses.into_iter().map(|status| topics.groups_in(status))).await.map_err(group_problem)?;
    Ok(groups.into_iter().flatten().filter(|status| call.sees(Group, &status.group)).map(view).collect())
}

fn is_partial(status: &TopicStatus) -> bool {
    status.partitions.iter().any(|partition| partition.extent.is_err())
}

async fn reset(
    topics: Topics,
    _: Call,
    ResetGroup { topic, group, position, .. }: ResetGroup,
) -> Result<GroupView, Problem> {
    let start = match position.to.parse::<Start>() {
        // Nobody writes an offset with leading zeros, as in 03:00.
        Ok(Start::Cursor(cursor)) if cursor.to_string() != position.to && position.to.parse::<Moment>().is_ok() => {
            let hint = format!("write {}:00 for the time, or {cursor} for PARTITION:OFFSET", position.to);
            return Err(Problem::invalid(format!("position {} is ambiguous; hint: {hint}", position.to)));
        }
        Ok(start) => start,
        Err(error) => {
            let invalid = |_| {
                Problem::invalid(format!(
                    "position is not valid: {error}, or a time such as 2h or 2026-01-31T03:00:00Z"
                ))
            };
            let time = position.to.parse::<Moment>().map_err(invalid)?;
            start_at(&topics, &topic, position.partition, time).await?
        }
    };

    let status = topics.reset_group(&topic, &group, start, position.partition).await.map_err(group_problem)?;
    Ok(view(status))
}

/// Returns the position of a time in one partition, or in all.
async fn start_at(topics: &Topics, topic: &str, partition: Option<u32>, time: Moment) -> Result<Start, Problem> {
    let meta = topics.find_latest(topic).await.map_err(topic_problem)?;
    let partitions = match partition {
        Some(number) if number as usize >= meta.partitions.len() => {
            return Err(Problem::invalid(format!("topic {topic} has no partition {number}")));
        }
        Some(number) => vec![number],
        None => (0..).take(meta.partitions.len()).collect(),
    };
    let at_ms = time.resolve(topics.timestamp_ms().await.map_err(topic_problem)?);
    cursor_at(topics, &meta, partitions, at_ms).await.map(Start::Cursor).map_err(Problem::unavailable)
}

async fn redrive(topics: Topics, _: Call, request: RedriveGroup) -> Result<RecordCount, Problem> {
    let RedriveGroup { topic, group, dead_letter_topic, .. } = request;
    if let Some(InternalGroup::Bridge(bridge)) = InternalGroup::of(&group) {
        let hint = format!("tiebeam bridge redrive {bridge}");
        return Err(Problem::conflict(format!("the group of a bridge has no redrive; hint: {hint}")));
    }
    let records = topics.redrive(&topic, &group, dead_letter_topic.as_deref()).await.map_err(group_problem)?;
    Ok(RecordCount { records })
}

async fn discard(topics: Topics, _: Call, request: DiscardGroupDeadLetters) -> Result<RecordCount, Problem> {
    let DiscardGroupDeadLetters { topic, group, dead_letter_topic, .. } = request;
    refuse_internal(&group)?;
    let discarded = topics.discard_dead_letters(&topic, &group, dead_letter_topic.as_deref()).await;
    Ok(RecordCount { records: discarded.map_err(group_problem)? })
}

async fn skip(topics: Topics, _: Call, request: SkipGroupRecord) -> Result<(), Problem> {
    let SkipGroupRecord { topic, group, record, dead_letter_topic, .. } = request;
    refuse_internal(&group)?;
    let position = record_position(&record)?;
    topics.skip_record(&topic, &group, position, dead_letter_topic.as_deref()).await.map_err(group_problem)
}

/// The owners of these groups have their dead letters elsewhere.
fn refuse_internal(group: &str) -> Result<(), Problem> {
    let Some(owner) = InternalGroup::of(group) else { return Ok(()) };
    let hint = "use the commands of the route, the bridge or the group that was redriven";
    Err(Problem::conflict(format!("group {group} belongs to {owner}; hint: {hint}")))
}

/// Converts the position of a record in a request.
///
/// # Errors
/// Status 400, if no partition can have the offset.
pub fn record_position(record: &RecordPosition) -> Result<Position, Problem> {
    let too_large = || Problem::invalid(format!("offset {} is larger than {}", record.offset, Offset::MAX));
    Ok(Position { partition: record.partition, offset: Offset::new(record.offset).ok_or_else(too_large)? })
}

async fn delete(
    (topics, events): (Topics, EventRecorder),
    call: Call,
    DeleteGroup { topic, group, .. }: DeleteGroup,
) -> Result<Deleted, Problem> {
    let mut backlog = DroppedBacklog::default();
    backlog.add_group(&topics, &topic, &group).await;
    topics.delete_group(&topic, &group).await.map_err(group_problem)?;

    if let Some(warning) = backlog.report(&events, &format!("group {group} was deleted")).await {
        call.warn(&warning);
    }
    Ok(Deleted { deleted: group })
}

fn view(group: GroupStatus) -> GroupView {
    let partitions = group.partitions.iter().map(|(partition, at)| GroupPartitionView {
        partition: *partition,
        offset: at.offset.get(),
        end_offset: at.end.get(),
        lag: at.lag,
    });
    let lag = group.partitions.values().map(|progress| progress.lag).sum();
    GroupView { partitions: partitions.collect(), topic: group.topic, group: group.group, members: group.members, lag }
}
