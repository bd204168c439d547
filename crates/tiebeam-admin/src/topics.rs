//! The cluster's topics as JSON.

mod groups;
mod queues;
mod records;
pub(crate) mod selection;
mod settings;
mod transactions;

use axum::http::StatusCode;
use tiebeam_api::operation::Role;
use tiebeam_api::operations::{
    AlterTopic, CreateTopic, DeleteTopic, GetTopic, ListTopics, SetTopicReplicas, UpdateTopic,
};
use tiebeam_api::{
    Deleted, RetentionView, TopicChange, TopicDetails, TopicOptions, TopicPartitionView, TopicUpdate, TopicView,
};
use tiebeam_rights::Action::{Alter, AlterConfigs};
use tiebeam_rights::ResourceType::Topic;
use tiebeam_topics::catalog::{NewTopic, Retention, TopicError, TopicMeta, is_event_topic};
use tiebeam_topics::partition::Full;
use tiebeam_topics::settings::{SettingChanges, TopicSettings};
use tiebeam_topics::{PartitionStatus, TopicStatus, Topics};
use tiebeam_world::error_chain;

use crate::access::AccessRole;
use crate::acl_check;
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// Returns the operations on topics, their records, consumer groups and queues.
#[must_use]
pub fn operations() -> Operations {
    let topics = Operations::default().with(list).with(describe).with(create).with(alter).with(delete);
    let topics = topics.with(update).with(set_replicas).with(settings::list).with(settings::alter);
    let topics = topics.with(crate::losses::list);
    let topics = topics.merge(queues::operations()).with(transactions::list).with(transactions::abort);
    topics.with(records::read).with(records::publish).with(records::publish_delayed).merge(groups::operations())
}

async fn list(call: Call, _: ListTopics) -> Result<Vec<TopicView>, Problem> {
    Ok(call.source().topics().list().await?.iter().filter(|topic| call.sees(Topic, &topic.name)).map(view).collect())
}

async fn describe(call: Call, request: GetTopic) -> Result<TopicDetails, Problem> {
    let topics = call.source().topics();
    let settings = topics.settings(&request.topic).await?;
    Ok(details(topics.status(&request.topic).await?, &settings))
}

async fn create(call: Call, request: CreateTopic) -> Result<TopicView, Problem> {
    let TopicOptions { partitions, replicas, retention, preset, settings, .. } = request.options;
    let new = NewTopic { name: request.topic, partitions, replicas, retention: limits(retention) };
    let changes = settings::of_preset(preset).add_retention(new.retention).then(settings::of_values(settings));
    Ok(view(&call.source().topics().create_with_settings(new, changes).await?.meta))
}

async fn alter(call: Call, request: AlterTopic) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let TopicChange { partitions, max_bytes, max_age_ms, compact } = request.change;
    let has_limits = Retention { max_bytes, max_age_ms, compact } != Retention::default();
    check_acls(&call, &request.topic, partitions.is_some(), has_limits)?;
    Ok(view(&apply_change(&call.source().topics(), &request.topic, request.change).await?))
}

async fn update(call: Call, request: UpdateTopic) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let TopicUpdate { partitions, replicas, retention, preset, limits: added, settings, .. } = request.update;
    if replicas.is_some() && call.by_acls.is_some() {
        return Err(Problem::forbidden("a change of replicas needs the role operator"));
    }
    let has_limits = retention.is_some() || added != RetentionView::default();
    check_acls(&call, &request.topic, partitions.is_some(), has_limits || preset.is_some() || !settings.is_empty())?;
    let replaced = retention.map_or_else(SettingChanges::new, |view| SettingChanges::new().retention(limits(view)));
    let mut changes = replaced.then(settings::of_preset(preset));
    if added != RetentionView::default() {
        changes = changes.add_retention(limits(added));
    }
    let (topics, changes) = (call.source().topics(), changes.then(settings::of_values(settings)));
    let (topic, replicas) = topics.admin().update(&request.topic, partitions, replicas, changes).await?;
    Ok(TopicView { replicas, ..view(&topic) })
}

async fn set_replicas(call: Call, request: SetTopicReplicas) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let topics = call.source().topics();
    let replicas = topics.admin().set_replicas(&request.topic, request.count).await?;
    Ok(TopicView { replicas, ..view(&topics.find_latest(&request.topic).await?) })
}

/// Those whom the audit entries are about must not be able to erase them with a short retention.
fn check_may_alter(call: &Call, topic: &str) -> Result<(), Problem> {
    if is_event_topic(topic) && call.caller().role() < Some(AccessRole::Administrator) {
        return Err(Problem::forbidden(format!("topic {topic} holds events, so this needs the role administrator")));
    }
    Ok(())
}

/// Requires the ACLs for the parts of a change. One without partitions may reset the limits.
fn check_acls(call: &Call, topic: &str, has_partitions: bool, has_settings: bool) -> Result<(), Problem> {
    let Some(permissions) = &call.by_acls else { return Ok(()) };
    let needs = [(Alter, has_partitions), (AlterConfigs, has_settings || !has_partitions)];
    match needs.into_iter().find(|(action, is_needed)| *is_needed && !permissions.allows(*action, Topic, topic)) {
        Some((action, _)) => Err(acl_check::refusal(call, Role::Operator, &format!("{action} on topic {topic:?}"))),
        None => Ok(()),
    }
}

async fn apply_change(topics: &Topics, topic: &str, change: TopicChange) -> Result<TopicMeta, TopicError> {
    let TopicChange { partitions, max_bytes, max_age_ms, compact } = change;
    let retention = Retention { max_bytes, max_age_ms, compact };
    match partitions {
        None => topics.alter(topic, retention).await,
        Some(partitions) if retention == Retention::default() => topics.add_partitions(topic, partitions).await,
        Some(partitions) => {
            let changes = SettingChanges::new().retention(retention);
            Ok(topics.admin().update(topic, Some(partitions), None, changes).await?.0)
        }
    }
}

const fn limits(view: RetentionView) -> Retention {
    let RetentionView { max_bytes, max_age_ms, compact } = view;
    Retention { max_bytes, max_age_ms, compact }
}

async fn delete(call: Call, DeleteTopic { topic, .. }: DeleteTopic) -> Result<Deleted, Problem> {
    call.source().topics().delete(&topic).await?;
    Ok(Deleted { deleted: topic })
}

fn view(topic: &TopicMeta) -> TopicView {
    let Retention { max_bytes, max_age_ms, compact } = topic.retention;
    TopicView {
        topic: topic.name.clone(),
        partitions: topic.partitions.len(),
        replicas: topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
        retention: RetentionView { max_bytes, max_age_ms, compact },
    }
}

fn details(topic: TopicStatus, settings: &TopicSettings) -> TopicDetails {
    let view = |(partition, found): (u32, PartitionStatus)| {
        let (error, extent) = match found.extent {
            Ok(extent) => (Full::halt_reason(settings, extent.bytes).unwrap_or_default(), Some(extent)),
            Err(error) => (error, None),
        };
        // A leader that didn't answer may be dead.
        let leader = found.leader.filter(|_| extent.is_some()).map(|node| node.0);
        let replicas = found.replicas.iter().map(|node| node.0).collect();
        TopicPartitionView {
            partition,
            leader,
            replicas,
            start_offset: extent.as_ref().map(|extent| extent.start.get()),
            end_offset: extent.as_ref().map(|extent| extent.end.get()),
            bytes: extent.as_ref().map(|extent| extent.bytes),
            error,
        }
    };
    TopicDetails { topic: topic.topic, partitions: (0..).zip(topic.partitions).map(view).collect() }
}

impl From<TopicError> for Problem {
    fn from(error: TopicError) -> Self {
        Self::new(status_of(&error), error_chain(&error))
    }
}

fn status_of(error: &TopicError) -> StatusCode {
    match error {
        TopicError::Invalid(_) | TopicError::Setting(_) => StatusCode::BAD_REQUEST,
        TopicError::Exists(_) => StatusCode::CONFLICT,
        TopicError::NotFound(_) => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
