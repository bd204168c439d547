//! Consumer groups as JSON.

use axum::http::StatusCode;
use futures::future::try_join_all;
use tiebeam_api::operations::{DeleteGroup, GetGroup, ListGroups, ListTopicGroups, RedriveGroup, ResetGroup};
use tiebeam_api::{Deleted, GroupPartitionView, GroupView, RecordCount};
use tiebeam_rights::ResourceType::{Group, Topic};
use tiebeam_topics::internal::InternalGroup;
use tiebeam_topics::{GroupError, GroupStatus, ReadError, Start};
use tiebeam_world::error_chain;

use super::status_of;
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

pub(super) fn operations() -> Operations {
    Operations::default().with(all).with(list).with(describe).with(reset).with(redrive).with(delete)
}

async fn all(call: Call, _: ListGroups) -> Result<Vec<GroupView>, Problem> {
    let topics = call.source().topics();
    let all = topics.admin().list().await?;
    let groups =
        try_join_all(all.iter().filter(|topic| call.sees(Topic, &topic.name)).map(|topic| topics.groups(&topic.name)))
            .await?;
    Ok(groups.into_iter().flatten().filter(|of| call.sees(Group, &of.group)).map(view).collect())
}

async fn list(call: Call, request: ListTopicGroups) -> Result<Vec<GroupView>, Problem> {
    let groups = call.source().topics().groups(&request.topic).await?;
    Ok(groups.into_iter().filter(|of| call.sees(Group, &of.group)).map(view).collect())
}

async fn describe(call: Call, request: GetGroup) -> Result<GroupView, Problem> {
    Ok(view(call.source().topics().group(&request.topic, &request.group).await?))
}

async fn reset(call: Call, ResetGroup { topic, group, position, .. }: ResetGroup) -> Result<GroupView, Problem> {
    let start: Start =
        position.to.parse().map_err(|error| Problem::invalid(format!("position is not valid: {error}")))?;
    Ok(view(call.source().topics().reset_group(&topic, &group, start, position.partition).await?))
}

async fn redrive(call: Call, request: RedriveGroup) -> Result<RecordCount, Problem> {
    let RedriveGroup { topic, group, dead_letter_topic, .. } = request;
    if let Some(InternalGroup::Bridge(bridge)) = InternalGroup::of(&group) {
        let hint = format!("tiebeam bridge redrive {bridge}");
        return Err(Problem::conflict(format!("the group of a bridge has no redrive; hint: {hint}")));
    }
    Ok(RecordCount { records: call.source().topics().redrive(&topic, &group, dead_letter_topic.as_deref()).await? })
}

async fn delete(call: Call, DeleteGroup { topic, group, .. }: DeleteGroup) -> Result<Deleted, Problem> {
    call.source().topics().delete_group(&topic, &group).await?;
    Ok(Deleted { deleted: group })
}

impl From<GroupError> for Problem {
    fn from(error: GroupError) -> Self {
        let status = match &error {
            GroupError::Read(ReadError::Topic(error)) => status_of(error),
            GroupError::Read(ReadError::Partition { .. }) => StatusCode::BAD_REQUEST,
            GroupError::NotFound { .. } => StatusCode::NOT_FOUND,
            GroupError::Active { .. }
            | GroupError::Conflict { .. }
            | GroupError::Partition { .. }
            | GroupError::Internal(_) => StatusCode::CONFLICT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}

fn view(group: GroupStatus) -> GroupView {
    let partitions = group.partitions.iter().map(|(partition, at)| GroupPartitionView {
        partition: *partition,
        offset: at.offset.get(),
        end_offset: at.end.get(),
        lag: at.lag,
    });
    let lag = group.partitions.values().map(|at| at.lag).sum();
    GroupView { partitions: partitions.collect(), topic: group.topic, group: group.group, members: group.members, lag }
}
