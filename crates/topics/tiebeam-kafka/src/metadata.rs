//! Lists brokers and topics, and finds coordinators.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    MetadataRequest, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_topics::catalog::{PartitionMeta, TopicEntry, TopicError, TopicMeta};
use tiebeam_topics::settings::TopicSettings;
use tiebeam_topics::{ReplicaSet, partition_of};
use tiebeam_wire::{GroupId, Instant, NodeId};
use uuid::Uuid;

use crate::broker::Broker;
use crate::brokers::{Advertised, broker_id, broker_ids};
use crate::error_code::code_of;
use crate::internal::{check_not_internal, is_listed};
use crate::leader_epochs::{NO_EPOCH, epoch_of};
use crate::topic_ids::topic_id;
use crate::topic_partition::TopicPartition;

/// The kinds of coordinators: of groups, and of transactions.
const COORDINATORS: [i8; 2] = [0, 1];

/// The kind of endpoint that a broker has, unlike a controller of Kafka.
const BROKER_ENDPOINT: i8 = 1;

/// From this version on, a null list requests all topics. Before it, an empty list did.
const ALL_IS_NULL: i16 = 1;

/// How long a partition may be silent before the catalog is asked whether it still exists.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a request that has failed waits for the key store to tell whether its topic was deleted.
const DELETION_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the list of all topics may take.
const LIST_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a broker that has withdrawn looks for topics. Its client needs the other brokers before it gives up.
const WITHDRAWN_TIMEOUT: Duration = Duration::from_secs(4);

impl Broker {
    /// Finds a partition.
    pub(crate) async fn partition(&self, topic: &str, partition: i32) -> Result<PartitionMeta, ResponseError> {
        Ok(self.partition_and_entry(topic, partition).await?.0)
    }

    /// Finds a partition, with the settings by which this broker takes records for it.
    pub(crate) async fn partition_and_settings(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<(PartitionMeta, Arc<TopicSettings>), ResponseError> {
        let (partition, entry) = self.partition_and_entry(topic, partition).await?;
        Ok((partition, self.settings.for_producers(&entry)))
    }

    async fn partition_and_entry(
        &self,
        topic: &str,
        partition: i32,
    ) -> Result<(PartitionMeta, Arc<TopicEntry>), ResponseError> {
        let entry = self.topics.entry(topic).await.map_err(|error| code_of(&error))?;
        let found = usize::try_from(partition).ok().and_then(|at| entry.meta.partitions.get(at));
        Ok((found.ok_or(ResponseError::UnknownTopicOrPartition)?.clone(), entry))
    }

    /// Returns when `partition` is no longer the one called `name`. Its replicas have stopped then, and never answer.
    pub(crate) async fn until_deleted(&self, name: TopicPartition<'_>, partition: &PartitionMeta) {
        loop {
            tiebeam_world::sleep(DELETION_CHECK_INTERVAL).await;
            match Box::pin(self.partition(name.topic, name.index)).await {
                Ok(found) if found.group != partition.group => return,
                Err(ResponseError::UnknownTopicOrPartition) => return,
                _ => {}
            }
        }
    }

    /// Returns whether the key store confirms before `deadline` that `topic` no longer has `partition`. Uses no cache.
    pub(crate) async fn is_deleted(&self, topic: &str, partition: &PartitionMeta, deadline: Instant) -> bool {
        let left = deadline.since(tiebeam_world::now()).min(DELETION_CHECK_TIMEOUT);
        match tiebeam_world::timeout(left, self.topics.find_latest(topic)).await {
            Ok(Ok(latest)) => latest.partitions.iter().all(|found| found.group != partition.group),
            Ok(Err(error)) => matches!(error, TopicError::NotFound(_)),
            Err(_) => false,
        }
    }

    /// Returns the topics that lists show, in the order of their names.
    pub(crate) async fn listed_topics(&self) -> Result<Vec<TopicMeta>, TopicError> {
        Ok(self.topics.list().await?.into_iter().filter(|topic| is_listed(&topic.name)).collect())
    }

    /// Returns nothing if the client asks for all topics, and they can't be listed. The answer has no field for that
    /// error, and a client would take an empty list for the truth.
    pub(crate) async fn metadata(&self, request: MetadataRequest, version: i16) -> Option<MetadataResponse> {
        let health = self.topics.replica_sets().await;
        let mut brokers = self.brokers.all();
        // The others may be gone for good, and some clients never return to a broker that the metadata has dropped.
        if self.brokers.is_withdrawn() && self.brokers.others().is_empty() {
            brokers.insert(self.brokers.me(), self.brokers.address().clone());
        }

        let may_create = self.config.create_topics && request.allow_auto_topic_creation;
        let asked = request.topics.filter(|topics| version >= ALL_IS_NULL || !topics.is_empty());
        let topics = match asked {
            None => {
                let all = tiebeam_world::timeout(LIST_TIMEOUT, self.listed_topics()).await.ok()?.ok()?;
                all.iter().map(|topic| self.describe(topic, &brokers, &health)).collect()
            }
            Some(mut asked) => {
                let deadline = self.brokers.is_withdrawn().then(|| tiebeam_world::now() + WITHDRAWN_TIMEOUT);
                // Repeating the name of a topic must not multiply the answer.
                let mut seen = HashSet::new();
                asked.retain(|topic| seen.insert((topic.name.clone(), topic.topic_id)));

                let mut topics = Vec::with_capacity(asked.len());
                // Java's client sends an empty name beside an id.
                let with_id = async |id: Uuid| {
                    if id.is_nil() { None } else { Some(until(deadline, self.topic_with_id(id)).await) }
                };
                let with_ids = join_all(asked.iter().map(|topic| with_id(topic.topic_id))).await;

                for (asked, with_id) in asked.into_iter().zip(with_ids) {
                    let described = match (with_id, &asked.name) {
                        (Some(found), _) => found,
                        (None, Some(name)) => until(deadline, self.find_or_create(name, may_create)).await,
                        (None, None) => Err(ResponseError::UnknownTopicId),
                    };
                    topics.push(match described {
                        Ok(topic) => self.describe(&topic, &brokers, &health),
                        Err(code) => {
                            let topic = MetadataResponseTopic::default().with_error_code(code.code());
                            topic.with_name(asked.name).with_topic_id(asked.topic_id)
                        }
                    });
                }
                topics
            }
        };

        let mut racks = self.brokers.racks();
        let brokers = brokers.into_iter().map(|(node, Advertised { host, port })| {
            let broker = MetadataResponseBroker::default().with_node_id(BrokerId(broker_id(node)));
            broker.with_host(StrBytes::from_string(host)).with_port(i32::from(port)).with_rack(racks.remove(&node))
        });
        let answer = MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(StrBytes::from_string(self.config.cluster.clone())))
            .with_controller_id(BrokerId(broker_id(self.brokers.controller())))
            .with_topics(topics);
        Some(answer)
    }

    async fn find_or_create(&self, topic: &str, may_create: bool) -> Result<TopicMeta, ResponseError> {
        match self.topics.find(topic).await {
            Err(TopicError::NotFound(_)) if may_create && check_not_internal(topic).is_ok() => {}
            found => return found.map_err(|error| code_of(&error)),
        }
        match self.topics.create(topic, self.config.partitions).await {
            Ok(created) => {
                tracing::info!(topic, partitions = self.config.partitions, "topic created for a Kafka client");
                self.wait_until_open(&created).await;
                Ok(created)
            }
            // Another client has created it meanwhile.
            Err(TopicError::Exists(_)) => self.topics.find(topic).await.map_err(|error| code_of(&error)),
            Err(error) => {
                tracing::warn!(topic, %error, "topic can't be created for a Kafka client");
                Err(code_of(&error))
            }
        }
    }

    /// Waits for a few seconds until the partitions of a new topic have leaders. Without this, clients would get errors
    /// at first.
    pub(crate) async fn wait_until_open(&self, topic: &TopicMeta) {
        for partition in &topic.partitions {
            if let Err(reason) = self.topics.extent(partition).await {
                tracing::debug!(topic = topic.name, reason, "partition of a new topic isn't open yet");
                return;
            }
        }
    }

    fn describe(
        &self,
        topic: &TopicMeta,
        brokers: &BTreeMap<NodeId, Advertised>,
        health: &BTreeMap<GroupId, ReplicaSet>,
    ) -> MetadataResponseTopic {
        let partitions = (0..).zip(&topic.partitions).map(|(index, partition)| {
            let (assigned, hint) = self.topics.replicas(partition);
            // The health says nothing useful about a partition that is being founded.
            let known = health.get(&partition.group).filter(|set| set.is_offline || !set.in_sync.is_empty());
            let replicas = known.map_or(&assigned, |set| &set.replicas);
            let (mut in_sync, down): (Vec<NodeId>, Vec<NodeId>) =
                replicas.iter().copied().partition(|node| self.brokers.is_up(*node));
            in_sync.retain(|node| known.is_none_or(|set| set.in_sync.contains(node)));

            let described = MetadataResponsePartition::default().with_partition_index(index);
            let described = described.with_leader_epoch(known.map_or(NO_EPOCH, epoch_of));
            let described = described.with_replica_nodes(broker_ids(replicas)).with_isr_nodes(broker_ids(&in_sync));
            let described = described.with_offline_replicas(broker_ids(&down));
            if known.is_some_and(|set| set.is_offline) {
                // Clients then hold back its requests, which would delay those of other partitions on one connection.
                return described
                    .with_error_code(ResponseError::LeaderNotAvailable.code())
                    .with_leader_id(BrokerId(-1));
            }

            // Any broker serves any partition, but the leader needs no forwarding.
            let mut leaders = known.and_then(|set| set.leader).into_iter().chain(hint);
            let leader = leaders.find(|leader| brokers.contains_key(leader));
            let leader =
                leader.unwrap_or_else(|| preferred(brokers, &partition.group.0.to_be_bytes(), self.brokers.me()));
            described.with_leader_id(BrokerId(broker_id(leader)))
        });

        MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
            .with_topic_id(topic_id(topic))
            .with_is_internal(check_not_internal(&topic.name).is_err())
            .with_partitions(partitions.collect())
    }

    /// Returns the coordinator of a group. All brokers choose the same one as long as they know the same brokers.
    fn coordinator_of(&self, group: &str) -> NodeId {
        if self.is_last_resort(group) {
            return self.brokers.me();
        }
        preferred(&self.brokers.all(), group.as_bytes(), self.brokers.me())
    }

    /// Refuses requests for groups that another broker coordinates.
    pub(crate) fn check_coordinator(&self, group: &str) -> Result<(), ResponseError> {
        if self.coordinator_of(group) == self.brokers.me() { Ok(()) } else { Err(ResponseError::NotCoordinator) }
    }

    pub(crate) fn find_coordinator(&self, request: FindCoordinatorRequest, version: i16) -> FindCoordinatorResponse {
        let mut brokers = self.brokers.all();
        brokers.insert(self.brokers.me(), self.brokers.address().clone());

        let find = |key: &StrBytes| {
            let coordinator = Coordinator::default().with_key(key.clone()).with_error_message(None);
            if !COORDINATORS.contains(&request.key_type) {
                let reason = StrBytes::from_static_str("only groups and transactions have coordinators");
                let code = ResponseError::InvalidRequest.code();
                let refusal = coordinator.with_error_code(code).with_error_message(Some(reason));
                return refusal.with_node_id(BrokerId(-1)).with_port(-1);
            }

            let node = self.coordinator_of(key);
            let Some(Advertised { host, port }) = brokers.get(&node).cloned() else {
                tracing::debug!(key = &**key, %node, "no coordinator is named: its broker can't be reached");
                let code = ResponseError::CoordinatorNotAvailable.code();
                return coordinator.with_error_code(code).with_node_id(BrokerId(-1)).with_port(-1);
            };
            let coordinator = coordinator.with_node_id(BrokerId(broker_id(node)));
            coordinator.with_host(StrBytes::from_string(host)).with_port(i32::from(port))
        };

        if version >= 4 {
            let found = request.coordinator_keys.iter().map(find);
            return FindCoordinatorResponse::default().with_coordinators(found.collect());
        }

        let Coordinator { error_code, error_message, node_id, host, port, .. } = find(&request.key);
        let answer = FindCoordinatorResponse::default().with_error_code(error_code).with_node_id(node_id);
        answer.with_host(host).with_port(port).with_error_message(error_message)
    }

    pub(crate) fn describe_cluster(&self, request: &DescribeClusterRequest) -> DescribeClusterResponse {
        if request.endpoint_type != BROKER_ENDPOINT {
            let answer =
                DescribeClusterResponse::default().with_error_code(ResponseError::MismatchedEndpointType.code());
            return answer.with_error_message(Some("this is a broker; hint: use bootstrap.servers".into()));
        }
        let mut racks = self.brokers.racks();
        let brokers = self.brokers.all().into_iter().map(|(node, Advertised { host, port })| {
            let broker = DescribeClusterBroker::default().with_broker_id(BrokerId(broker_id(node)));
            broker.with_host(StrBytes::from_string(host)).with_port(i32::from(port)).with_rack(racks.remove(&node))
        });
        DescribeClusterResponse::default()
            .with_cluster_id(StrBytes::from_string(self.config.cluster.clone()))
            .with_controller_id(BrokerId(broker_id(self.brokers.controller())))
            .with_brokers(brokers.collect())
    }
}

/// Ends a `lookup` at the `deadline`, if there is one, with an error after which clients ask again.
async fn until(
    deadline: Option<Instant>,
    lookup: impl Future<Output = Result<TopicMeta, ResponseError>>,
) -> Result<TopicMeta, ResponseError> {
    let lookup = Box::pin(lookup);
    let Some(deadline) = deadline else { return lookup.await };
    let found = tiebeam_world::timeout(deadline.since(tiebeam_world::now()), lookup).await;
    found.unwrap_or(Err(ResponseError::LeaderNotAvailable))
}

/// Chooses a broker for a key by rendezvous hashing, so that few keys move when brokers come and go.
fn preferred(brokers: &BTreeMap<NodeId, Advertised>, key: &[u8], me: NodeId) -> NodeId {
    let weight = |node: &&NodeId| partition_of(&[&node.0.to_be_bytes(), key].concat(), u32::MAX);
    brokers.keys().max_by_key(weight).copied().unwrap_or(me)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if all groups had one coordinator, or if most of them changed theirs when a broker leaves.
    #[test]
    fn keys_are_spread_over_brokers_and_stay_there() {
        let at = Advertised { host: String::new(), port: 1 };
        let brokers: BTreeMap<NodeId, Advertised> = (1..=4).map(|node| (NodeId(node), at.clone())).collect();
        let mut fewer = brokers.clone();
        fewer.remove(&NodeId(4));
        let of = |brokers, key: u32| preferred(brokers, format!("group-{key}").as_bytes(), NodeId(1));
        for node in brokers.keys() {
            let count = (0..1_000).filter(|key| of(&brokers, *key) == *node).count();
            assert!((100..500).contains(&count), "{node} has {count} of 1,000");
        }
        let moved = (0..1_000).filter(|key| of(&brokers, *key) != NodeId(4) && of(&brokers, *key) != of(&fewer, *key));
        assert_eq!(moved.count(), 0);
    }
}
