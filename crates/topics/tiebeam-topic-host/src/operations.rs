//! The admin operations on topics, their records, consumer groups, queues and transactions.

mod access;
pub(crate) mod groups;
mod omissions;
pub(crate) mod problems;
pub(crate) mod queues;
mod records;
pub(crate) mod selection;
pub(crate) mod settings;
pub(crate) mod transactions;

use tiebeam_admin::{Call, Need, Operations, Problem};
use tiebeam_api::operations::{
    AlterTopic, AlterTopicSettings, CreateTopic, DeleteTopic, GetTopic, GetTopicSettings, ListLosses, ListTopics,
    SetTopicReplicas, UpdateTopic,
};
use tiebeam_api::{
    Deleted, LossView, Operation as _, RetentionView, TopicChange, TopicDetails, TopicOptions, TopicPartitionView,
    TopicUpdate, TopicView,
};
use tiebeam_events::EventRecorder;
use tiebeam_rights::Action::{AlterConfigs, Create, Delete, Describe, DescribeConfigs};
use tiebeam_rights::ResourceType::{Group, Topic};
use tiebeam_topics::catalog::{Retention, TopicError, TopicMeta};
use tiebeam_topics::partition::Full;
use tiebeam_topics::settings::{SettingChanges, TopicSettings};
use tiebeam_topics::{PartitionStatus, TopicStatus, Topics};

use self::access::{any_change, check_acls, check_may_alter, on_topic};
use self::problems::topic_problem;
use crate::loss_views;

/// Returns the operations on topics, their records, consumer groups and queues.
#[must_use]
pub fn operations(topics: &Topics, events: &EventRecorder) -> Operations {
    Operations::default()
        .with_state(topics, list)
        .with_state(topics, describe)
        .with_state(topics, create)
        .with_state(topics, alter)
        .with_state(topics, delete)
        .with_state(topics, update)
        .with_state(topics, set_replicas)
        .with_state(topics, settings::list)
        .with_state(topics, settings::alter)
        .with_state(topics, losses)
        .allow_by_acls(&[ListTopics::DECLARATION], &[Need::any(Describe, Topic)])
        .allow_by_acls(&[GetTopic::DECLARATION, ListLosses::DECLARATION], &[on_topic(Describe)])
        .allow_by_acls(&[CreateTopic::DECLARATION], &[on_topic(Create)])
        .allow_by_acls(&[AlterTopic::DECLARATION, UpdateTopic::DECLARATION], &[any_change()])
        .allow_by_acls(&[GetTopicSettings::DECLARATION], &[on_topic(DescribeConfigs)])
        .allow_by_acls(&[AlterTopicSettings::DECLARATION], &[on_topic(AlterConfigs)])
        .allow_by_acls(&[DeleteTopic::DECLARATION], &[on_topic(Delete)])
        .merge(queues::operations(topics, events))
        .merge(transactions::operations(topics))
        .merge(records::operations(topics))
        .merge(groups::operations(topics, events))
}

async fn list(topics: Topics, call: Call, _: ListTopics) -> Result<Vec<TopicView>, Problem> {
    let all = topics.list().await.map_err(topic_problem)?;
    Ok(all.iter().filter(|topic| call.sees(Topic, &topic.name)).map(view).collect())
}

async fn describe(topics: Topics, _: Call, request: GetTopic) -> Result<TopicDetails, Problem> {
    let settings = topics.settings(&request.topic).await.map_err(topic_problem)?;
    let status = topics.status(&request.topic).await.map_err(topic_problem)?;
    Ok(details(status, &settings))
}

async fn create(topics: Topics, _: Call, request: CreateTopic) -> Result<TopicView, Problem> {
    let TopicOptions { partitions, replicas, retention, preset, settings, .. } = request.options;
    let retention = limits(retention);
    let changes = settings::of_preset(preset).add_retention(retention).then(settings::of_values(settings));
    let creation = topics.create(&request.topic, partitions).replicas(replicas).retention(retention).settings(changes);
    Ok(view(&creation.await.map_err(topic_problem)?))
}

async fn alter(topics: Topics, call: Call, request: AlterTopic) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let TopicChange { partitions, max_bytes, max_age_ms, compact } = request.change;
    let has_limits = Retention { max_bytes, max_age_ms, compact } != Retention::default();
    check_acls(&call, &request.topic, partitions.is_some(), has_limits)?;
    let topic = apply_change(&topics, &request.topic, request.change).await.map_err(topic_problem)?;
    Ok(view(&topic))
}

async fn update(topics: Topics, call: Call, request: UpdateTopic) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let TopicUpdate { partitions, replicas, retention, preset, limits: added, settings, .. } = request.update;
    if replicas.is_some() && call.acls().is_some() {
        return Err(Problem::forbidden("a change of replicas needs the role operator"));
    }
    let has_limits = retention.is_some() || added != RetentionView::default();
    check_acls(&call, &request.topic, partitions.is_some(), has_limits || preset.is_some() || !settings.is_empty())?;
    let replaced = retention.map_or_else(SettingChanges::new, |view| SettingChanges::new().retention(limits(view)));
    let mut changes = replaced.then(settings::of_preset(preset));
    if added != RetentionView::default() {
        changes = changes.add_retention(limits(added));
    }
    let changes = changes.then(settings::of_values(settings));
    let (topic, replicas) =
        topics.admin().update(&request.topic, partitions, replicas, changes).await.map_err(topic_problem)?;
    Ok(TopicView { replicas, ..view(&topic) })
}

async fn set_replicas(topics: Topics, call: Call, request: SetTopicReplicas) -> Result<TopicView, Problem> {
    check_may_alter(&call, &request.topic)?;
    let replicas = topics.admin().set_replicas(&request.topic, request.count).await.map_err(topic_problem)?;
    let topic = topics.find_latest(&request.topic).await.map_err(topic_problem)?;
    Ok(TopicView { replicas, ..view(&topic) })
}

async fn apply_change(topics: &Topics, topic: &str, change: TopicChange) -> Result<TopicMeta, TopicError> {
    let TopicChange { partitions, max_bytes, max_age_ms, compact } = change;
    let retention = Retention { max_bytes, max_age_ms, compact };

    let update = topics.update(topic);
    match partitions {
        None => update.retention(retention).await,
        Some(partitions) if retention == Retention::default() => update.partitions(partitions).await,
        Some(partitions) => update.partitions(partitions).retention(retention).await,
    }
}

const fn limits(view: RetentionView) -> Retention {
    let RetentionView { max_bytes, max_age_ms, compact } = view;
    Retention { max_bytes, max_age_ms, compact }
}

async fn delete(topics: Topics, _: Call, DeleteTopic { topic, .. }: DeleteTopic) -> Result<Deleted, Problem> {
    topics.delete(&topic).await.map_err(topic_problem)?;
    Ok(Deleted { deleted: topic })
}

async fn losses(topics: Topics, call: Call, ListLosses { topic, .. }: ListLosses) -> Result<Vec<LossView>, Problem> {
    let answers = topics.losses_by_partition(&topic).await.map_err(topic_problem)?;
    let mut losses = loss_views::of_all_partitions(&topic, answers)?;
    losses.retain(|loss| call.sees(Group, &loss.reader.name));
    Ok(losses.iter().map(|loss| loss_views::view(&topic, loss)).collect())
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
