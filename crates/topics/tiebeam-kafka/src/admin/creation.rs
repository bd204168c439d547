//! Creates topics and partitions.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse,
};
use tiebeam_topics::catalog::{Mode, NewTopic, Retention, TopicEntry, TopicError, TopicMeta};
use tiebeam_topics::kafka::AssignError;
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::NodeId;

use super::alter_configs::set;
use super::describe_configs::of_created_topic;
use super::refusal::{Refusal, distinct, mode, nodes_of, outcome, refusal_of};
use crate::broker::Broker;
use crate::internal::check_not_internal;
use crate::topic_ids::topic_id;

/// The number of partitions or replicas that leaves the choice to the broker, or to an assignment.
const UNSPECIFIED: i16 = -1;

/// How long new partitions may take to open if the client sets no timeout.
const OPEN_WAIT: Duration = Duration::from_secs(5);

/// A topic, and the nodes that a client has chosen for each of its new partitions.
type Created = (Arc<TopicEntry>, Vec<Vec<NodeId>>);

impl Broker {
    pub(crate) async fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let mode = mode(request.validate_only);
        let defaults = self.settings.read().await.ok();
        let mut results = Vec::with_capacity(request.topics.len());
        let mut opening = Vec::new();

        // One after the other: each creation changes the same entry of the catalog.
        for (topic, is_distinct) in distinct(request.topics, |topic| topic.name.clone()) {
            let mut result = CreatableTopicResult::default().with_name(topic.name.clone());
            let created = match is_distinct {
                Ok(()) => self.create_topic(topic, mode).await,
                Err(refusal) => Err(refusal),
            };
            (result.error_code, result.error_message) = outcome(&created);

            if let Ok((created, chosen)) = created {
                let partitions = &created.meta.partitions;
                result.num_partitions = partitions.len() as i32;
                result.replication_factor = partitions.first().map_or(0, |partition| partition.replicas.len() as i16);
                result.configs = defaults.as_ref().map(|defaults| of_created_topic(&created.config, defaults));
                if mode == Mode::Apply {
                    result.topic_id = topic_id(&created.meta);
                    opening.push((created, chosen));
                }
            }
            results.push(result);
        }

        self.open_all(&opening, request.timeout_ms).await;
        CreateTopicsResponse::default().with_topics(results)
    }

    async fn create_topic(&self, topic: CreatableTopic, mode: Mode) -> Result<Created, Refusal> {
        let name = topic.name.to_string();
        let chosen = chosen_nodes(&topic)?;
        let (partitions, replicas) = match chosen.first() {
            Some(nodes) => (chosen.len() as u32, Some(nodes.len())),
            None => self.counts_of(&topic)?,
        };
        let settings = topic
            .configs
            .iter()
            .fold(SettingChanges::new(), |all, config| set(all, &config.name, config.value.as_deref()));

        match self.topics.find_latest(&name).await {
            Err(TopicError::NotFound(_)) => {}
            Ok(_) => return Err((ResponseError::TopicAlreadyExists, format!("topic {name} exists"))),
            Err(error) => return Err(refusal_of(&error)),
        }
        self.topics.check_may_create(&name).map_err(|error| refusal_of(&error))?;

        let new = NewTopic { name, partitions, replicas, retention: Retention::default() };
        let created = match self.replica_admin() {
            Ok(admin) => admin.create_topic(new, settings, &chosen, mode).await,
            Err(refusal) if !chosen.is_empty() => return Err(refusal),
            Err(_) => self.topics.admin().create_with_settings(new, settings, mode).await.map_err(AssignError::Topic),
        };

        let created = created.map_err(|error| match refusal_to_create(error) {
            (ResponseError::InvalidReplicationFactor, reason) if !chosen.is_empty() => {
                (ResponseError::InvalidReplicaAssignment, reason)
            }
            refusal => refusal,
        })?;
        Ok((created, chosen))
    }

    /// Returns the numbers of partitions and replicas that `topic` asks for.
    fn counts_of(&self, topic: &CreatableTopic) -> Result<(u32, Option<usize>), Refusal> {
        let negative = |code, count: i32| (code, format!("{count} is no count; hint: -1 selects the default"));
        let partitions = match topic.num_partitions {
            count if count == i32::from(UNSPECIFIED) => self.config.partitions,
            count => count.try_into().map_err(|_| negative(ResponseError::InvalidPartitions, count))?,
        };
        match topic.replication_factor {
            count @ ..UNSPECIFIED => Err(negative(ResponseError::InvalidReplicationFactor, count.into())),
            count => Ok((partitions, count.try_into().ok())),
        }
    }

    pub(crate) async fn create_partitions(&self, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
        let mut results = Vec::with_capacity(request.topics.len());
        let mut opening = Vec::new();
        // One after the other: each changes the same entry of the catalog.
        for (topic, is_distinct) in distinct(request.topics, |topic| topic.name.clone()) {
            let grown = match is_distinct {
                Ok(()) => self.add_partitions(&topic, mode(request.validate_only)).await,
                Err(refusal) => Err(refusal),
            };
            let (code, reason) = outcome(&grown);
            opening.extend(grown.ok().filter(|_| !request.validate_only));
            let result = CreatePartitionsTopicResult::default().with_name(topic.name);
            results.push(result.with_error_code(code).with_error_message(reason));
        }
        self.open_all(&opening, request.timeout_ms).await;
        CreatePartitionsResponse::default().with_results(results)
    }

    async fn add_partitions(&self, topic: &CreatePartitionsTopic, mode: Mode) -> Result<Created, Refusal> {
        let CreatePartitionsTopic { name, count, assignments, .. } = topic;
        check_not_internal(name)
            .map_err(|code| (code, "the topic is internal: waiting records would be lost".to_owned()))?;
        let found = self.topics.find_latest(name).await.map_err(|error| refusal_of(&error))?;
        let partitions = u32::try_from(*count).unwrap_or(0);
        if partitions as usize <= found.partitions.len() {
            let reason = format!("topic has {} partitions, so it can't have {count}", found.partitions.len());
            return Err((ResponseError::InvalidPartitions, reason));
        }
        let chosen = assignments
            .iter()
            .flatten()
            .map(|assignment| nodes_of(&assignment.broker_ids))
            .collect::<Result<Vec<_>, _>>()?;
        let grown = self.replica_admin()?.add_partitions(name, partitions, &chosen, mode).await;
        Ok((grown.map_err(refusal_to_create)?, chosen))
    }

    /// Opens the new partitions of all topics at the same time. They exist already, so this waits only for half of
    /// the client's `timeout_ms`.
    async fn open_all(&self, topics: &[Created], timeout_ms: i32) {
        let wait =
            u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0).map_or(OPEN_WAIT, |ms| Duration::from_millis(ms / 2));
        let opened = join_all(topics.iter().map(|(topic, chosen)| self.open_as_chosen(&topic.meta, chosen)));
        let _ = tiebeam_world::timeout(wait, opened).await;
    }

    /// Waits until the partitions of `topic` are open, and lets the first of the `chosen` nodes lead each new one.
    async fn open_as_chosen(&self, topic: &TopicMeta, chosen: &[Vec<NodeId>]) {
        self.wait_until_open(topic).await;
        let new = topic.partitions.iter().rev().zip(chosen.iter().rev());
        let wanted: Vec<_> = new.filter_map(|(partition, nodes)| Some((partition.group, *nodes.first()?))).collect();
        if !wanted.is_empty()
            && let Ok(admin) = self.replica_admin()
            && let Err(error) = admin.elect(&wanted).await
        {
            tracing::debug!(topic = topic.name, %error, "new partitions keep the leaders that they have elected");
        }
    }
}

/// Returns the nodes that a request has chosen for each partition of `topic`; none if it leaves that to the cluster.
fn chosen_nodes(topic: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    if !assignments.is_empty()
        && (topic.num_partitions, topic.replication_factor) != (i32::from(UNSPECIFIED), UNSPECIFIED)
    {
        let reason = "a topic has either an assignment, or numbers of partitions and replicas";
        return Err((ResponseError::InvalidRequest, reason.to_owned()));
    }
    assignments.sort_by_key(|assignment| assignment.partition_index);
    if (0..).zip(&assignments).any(|(number, assignment)| assignment.partition_index != number) {
        let reason = "an assignment must name each partition once, from 0 on";
        return Err((ResponseError::InvalidReplicaAssignment, reason.to_owned()));
    }
    assignments.into_iter().map(|assignment| nodes_of(&assignment.broker_ids)).collect()
}

fn refusal_to_create(error: AssignError) -> Refusal {
    match error {
        AssignError::Nodes(reason) => (ResponseError::InvalidReplicaAssignment, reason),
        AssignError::Topic(TopicError::Invalid(reason)) if reason.contains(" replicas: ") => {
            (ResponseError::InvalidReplicationFactor, reason)
        }
        AssignError::Topic(TopicError::Invalid(reason)) if !reason.starts_with("topic name") => {
            (ResponseError::InvalidPartitions, reason)
        }
        AssignError::Topic(error) => refusal_of(&error),
    }
}
