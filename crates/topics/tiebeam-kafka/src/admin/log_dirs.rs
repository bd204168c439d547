//! Shows how much room the replicas of this broker take, and in which directories (KIP-113).

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
};
use tiebeam_topics::kafka::LogDir;

use crate::broker::Broker;
use crate::error_code::code;
use crate::internal::is_listed;

impl Broker {
    pub(crate) async fn describe_log_dirs(&self, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
        let dirs = self.log_dirs().await;
        let asked: Option<HashSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
            topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&**topic.topic, *index))).collect()
        });

        let topic = |(name, sizes): (String, BTreeMap<u32, u64>)| {
            let is_asked =
                |index| asked.as_ref().map_or_else(|| is_listed(&name), |asked| asked.contains(&(&*name, index)));
            let sizes = sizes.into_iter().map(|(number, bytes)| (number as i32, bytes as i64));
            let partitions = sizes.filter(|(index, _)| is_asked(*index)).map(|(index, bytes)| {
                DescribeLogDirsPartition::default().with_partition_index(index).with_partition_size(bytes)
            });
            DescribeLogDirsTopic::default().with_partitions(partitions.collect()).with_name(TopicName(name.into()))
        };

        let results = dirs.into_iter().map(|LogDir { path, total_and_usable_bytes, replicas }| {
            let (total, usable) =
                total_and_usable_bytes.map_or((-1, -1), |(total, usable)| (total as i64, usable as i64));
            let topics = replicas.into_iter().map(topic).filter(|topic| !topic.partitions.is_empty());
            let result = DescribeLogDirsResult::default().with_log_dir(path.into()).with_topics(topics.collect());
            result.with_total_bytes(total).with_usable_bytes(usable)
        });
        DescribeLogDirsResponse::default().with_results(results.collect())
    }

    /// Confirms the directory that a replica is in. It can't move to another: a topic's directory is fixed.
    pub(crate) async fn alter_log_dirs(&self, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
        let dirs = self.log_dirs().await;
        let check = |path: &str, topic: &str, index: i32| {
            let holds = |dir: &LogDir| {
                let Ok(index) = u32::try_from(index) else { return false };
                dir.replicas.get(topic).is_some_and(|sizes| sizes.contains_key(&index))
            };
            match dirs.iter().find(|dir| dir.path == path) {
                None => Err(ResponseError::LogDirNotFound),
                Some(dir) if holds(dir) => Ok(()),
                Some(_) if dirs.iter().any(holds) => Err(ResponseError::PolicyViolation),
                Some(_) => Err(ResponseError::ReplicaNotAvailable),
            }
        };

        let asked = request.dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (&dir.path, topic)));
        let results = asked.map(|(path, topic)| {
            let partitions = topic.partitions.iter().map(|index| {
                let result = AlterReplicaLogDirPartitionResult::default().with_partition_index(*index);
                result.with_error_code(code(check(path, &topic.name, *index)))
            });
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        AlterReplicaLogDirsResponse::default().with_results(results.collect())
    }

    async fn log_dirs(&self) -> Vec<LogDir> {
        match self.replica_admin() {
            Ok(admin) => admin.log_dirs().await,
            Err(_) => Vec::new(),
        }
    }
}
