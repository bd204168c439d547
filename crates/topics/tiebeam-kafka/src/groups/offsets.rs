//! Commits and reads the offsets of groups. Partitions store them, as for Tiebeam's own consumers.

use std::collections::{HashMap, HashSet};
use std::sync::Mutex;

use futures::future::join_all;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_kafka_groups::{Caller, Commit};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::{CommitError, Offset};
use tiebeam_world::{lock, now};

use super::offset_metadata::{self, METADATA_BYTES_MAX, OffsetMetadata};
use crate::broker::Broker;
use crate::error_code::{code, code_of};
use crate::internal::check_group_not_internal;
use crate::topic_partition::TopicPartition;

/// The most offsets that are remembered; beyond that, the node forgets all and looks them up again.
const KNOWN_MAX: usize = 100_000;

/// How many topics are queried at the same time for the offsets of a group.
const TOPICS_AT_ONCE: usize = 16;

/// From this version on, a request can name several groups.
const MANY_GROUPS: i16 = 8;

/// An offset with its metadata and its leader epoch; nothing if none was committed.
type Committed = Result<Option<(OffsetMetadata, Option<u32>)>, ResponseError>;

/// Offsets by topic and partition.
type Offsets = Vec<(TopicName, Vec<(i32, Committed)>)>;

/// The last known offsets of groups, which save a proposal in the next commit. They may be out of date.
#[derive(Debug, Default)]
pub(crate) struct KnownOffsets(Mutex<HashMap<(String, tiebeam_wire::GroupId), Offset>>);

impl KnownOffsets {
    fn get(&self, group: &str, partition: &PartitionMeta) -> Option<Offset> {
        lock(&self.0).get(&(group.to_owned(), partition.group)).copied()
    }

    fn set(&self, group: &str, partition: &PartitionMeta, offset: Option<Offset>) {
        let mut known = lock(&self.0);
        let key = (group.to_owned(), partition.group);
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        match offset {
            Some(offset) => known.insert(key, offset),
            None => known.remove(&key),
        };
    }
}

impl Broker {
    /// Checks whether `caller` may commit offsets of a group, and keeps the group from expiring.
    pub(crate) async fn check_committer(
        &self,
        group: &str,
        caller: Caller<'_>,
        kind: Commit,
    ) -> Result<(), ResponseError> {
        check_group_not_internal(group)?;
        let hosted = self.load_group(group).await?;
        let allowed = hosted.change(|group| group.check_commit(now(), caller, kind));
        match allowed {
            Ok(()) => hosted.set_idle(None),
            Err(code) => tracing::debug!(group, member = caller.member, ?code, "commit of offsets refused"),
        }
        // A broker that has lost the group would accept the offsets of a member that was replaced.
        self.confirm_group(&hosted).await.and(allowed)
    }

    pub(crate) async fn commit_offsets(&self, request: OffsetCommitRequest) -> OffsetCommitResponse {
        let caller = Caller {
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
        };
        let group = &request.group_id;
        let allowed = self.check_committer(group, caller, Commit::Plain).await;

        let topics = request.topics.into_iter().map(async |topic: OffsetCommitRequestTopic| {
            let OffsetCommitRequestTopic { name, partitions, .. } = topic;
            let partitions = partitions.into_iter().map(async |asked: OffsetCommitRequestPartition| {
                let committed = match allowed {
                    Ok(()) => {
                        let text = asked.committed_metadata.as_deref().unwrap_or_default();
                        let position = (asked.committed_offset, asked.committed_leader_epoch);
                        let target = TopicPartition::new(&name, asked.partition_index);
                        self.commit_with_epoch(group, target, position, text).await
                    }
                    Err(code) => Err(code),
                };
                let answer = OffsetCommitResponsePartition::default().with_partition_index(asked.partition_index);
                answer.with_error_code(code(committed))
            });
            let partitions = join_all(partitions).await;
            OffsetCommitResponseTopic::default().with_name(name).with_partitions(partitions)
        });
        OffsetCommitResponse::default().with_topics(join_all(topics).await)
    }

    /// Refuses an offset that [`Broker::commit`] would refuse now. Changes nothing.
    pub(crate) async fn check_offset(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        offset: i64,
        text: &str,
    ) -> Result<(), ResponseError> {
        let (partition, Some(to)) = self.parse_offset(target, offset, text).await? else { return Ok(()) };
        self.topics.check_offset(&partition, group, to).await.map_err(|error| refusal(group, target, offset, &error))
    }

    /// A negative offset means none, since that is what it means to a consumer that reads it.
    pub(crate) async fn parse_offset(
        &self,
        target: TopicPartition<'_>,
        offset: i64,
        text: &str,
    ) -> Result<(PartitionMeta, Option<Offset>), ResponseError> {
        if text.len() > METADATA_BYTES_MAX {
            return Err(ResponseError::OffsetMetadataTooLarge);
        }
        let partition = self.partition(target.topic, target.index).await?;
        if self.topics.is_offline(&partition).await {
            return Err(ResponseError::CoordinatorNotAvailable);
        }
        Ok((partition, u64::try_from(offset).ok().and_then(Offset::new)))
    }

    /// Stores an offset of a group. Any broker may call it.
    pub(crate) async fn commit(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        offset: i64,
        text: &str,
    ) -> Result<(), ResponseError> {
        self.commit_with_epoch(group, target, (offset, -1), text).await
    }

    async fn commit_with_epoch(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        (offset, leader_epoch): (i64, i32),
        text: &str,
    ) -> Result<(), ResponseError> {
        let (partition, to) = self.parse_offset(target, offset, text).await?;
        let Some(to) = to else { return self.delete_with_metadata(group, target, &partition).await };

        let expected = self.known_offsets.get(group, &partition);
        let committed = self.topics.set_offset(&partition, group, expected, (to, leader_epoch.try_into().ok())).await;
        self.known_offsets.set(group, &partition, committed.is_ok().then_some(to));
        committed.map_err(|error| refusal(group, target, offset, &error))?;

        if text.is_empty() {
            return Ok(());
        }
        let metadata = OffsetMetadata { offset: to, text: text.to_owned() };
        offset_metadata::write(&self.kv, group, target, &metadata)
            .await
            .map_err(|_| ResponseError::CoordinatorNotAvailable)
    }

    pub(super) async fn delete_with_metadata(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        partition: &PartitionMeta,
    ) -> Result<(), ResponseError> {
        self.delete_offset(group, partition).await?;
        offset_metadata::delete(&self.kv, group, target).await.map_err(|_| ResponseError::CoordinatorNotAvailable)
    }

    /// Deletes the offset of a group in a partition, if it has one there.
    pub(super) async fn delete_offset(&self, group: &str, partition: &PartitionMeta) -> Result<(), ResponseError> {
        self.known_offsets.set(group, partition, None);
        self.topics.delete_offset(partition, group).await.map_err(|error| {
            tracing::warn!(group, partition = %partition.group, %error, "offset of a Kafka client is not deleted");
            match error {
                CommitError::Unavailable(_) => ResponseError::CoordinatorNotAvailable,
                // The offset is that of a processor which runs on the nodes.
                _ => ResponseError::GroupSubscribedToTopic,
            }
        })
    }

    pub(crate) async fn fetch_offsets(&self, request: OffsetFetchRequest, version: i16) -> OffsetFetchResponse {
        if version >= MANY_GROUPS {
            return self.fetch_offsets_of_groups(request).await;
        }

        let topics = request
            .topics
            .map(|topics| topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)).collect::<Vec<_>>());
        match self.requested_offsets(&request.group_id, topics.clone(), request.require_stable).await {
            Ok(offsets) => OffsetFetchResponse::default().with_topics(offsets.into_iter().map(topic_of).collect()),
            // Before version 2, only partitions have an error code.
            Err(code) if version < 2 => {
                let failed = |(name, partitions): (TopicName, Vec<i32>)| {
                    topic_of((name, partitions.into_iter().map(|partition| (partition, Err(code))).collect()))
                };
                OffsetFetchResponse::default().with_topics(topics.into_iter().flatten().map(failed).collect())
            }
            Err(code) => OffsetFetchResponse::default().with_error_code(code.code()),
        }
    }

    /// Answers for one group at a time and for each only once, since a few bytes ask for all offsets of a group.
    async fn fetch_offsets_of_groups(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let mut groups = Vec::new();
        let mut seen = HashSet::new();
        for asked in request.groups {
            if !seen.insert(asked.group_id.clone()) {
                continue;
            }

            let topics = asked.topics.map(|topics| {
                topics.into_iter().map(|topic| (topic.name, topic.partition_indexes)).collect::<Vec<_>>()
            });
            let offsets =
                match self.check_fetcher(&asked.group_id, asked.member_id.as_deref(), asked.member_epoch).await {
                    Ok(()) => self.requested_offsets(&asked.group_id, topics, request.require_stable).await,
                    Err(code) => Err(code),
                };

            let answer = OffsetFetchResponseGroup::default().with_group_id(asked.group_id);
            groups.push(match offsets {
                Ok(offsets) => answer.with_topics(offsets.into_iter().map(topics_of_group).collect()),
                Err(code) => answer.with_error_code(code.code()),
            });
        }
        OffsetFetchResponse::default().with_groups(groups)
    }

    /// Refuses a member of the consumer protocol with an outdated epoch. Other clients name no member.
    async fn check_fetcher(&self, group: &str, member: Option<&str>, epoch: i32) -> Result<(), ResponseError> {
        let caller = Caller { member: member.unwrap_or_default(), instance: None, generation: epoch };
        if caller.member.is_empty() && epoch < 0 {
            Ok(())
        } else {
            self.with_group(group, |group| group.check_fetch(caller)).await
        }
    }

    /// As [`Broker::offsets_of`]. If a transaction may still change the offsets, a consumer that `requires_stable` ones
    /// gets an error and retries.
    async fn requested_offsets(
        &self,
        group: &GroupId,
        topics: Option<Vec<(TopicName, Vec<i32>)>>,
        requires_stable: bool,
    ) -> Result<Offsets, ResponseError> {
        self.check_group(group)?;
        // Transactions come first. One that ends between the two reads would otherwise make an old offset look stable.
        let is_unstable = requires_stable && self.has_pending_offsets(group).await?;
        let are_named = topics.is_some();
        let mut offsets = self.offsets_of(group, topics, requires_stable).await?;
        // Of the errors of a partition, Java's consumer survives only this one. It retries after those of the group.
        for (_, offset) in offsets.iter_mut().flat_map(|(_, partitions)| partitions) {
            if is_unstable || (requires_stable && offset.is_err()) {
                *offset = Err(ResponseError::UnstableOffsetCommit);
            } else if are_named && offset.is_err() {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
        }
        Ok(offsets)
    }

    /// Returns the offsets of a group in some partitions, or in all in which it has committed one.
    async fn offsets_of(
        &self,
        group: &GroupId,
        topics: Option<Vec<(TopicName, Vec<i32>)>>,
        requires_stable: bool,
    ) -> Result<Offsets, ResponseError> {
        let is_everything = topics.is_none();
        let topics = match topics {
            Some(topics) => topics,
            None => {
                let all = self.topics.admin().list().await.map_err(|error| code_of(&error))?;
                let all = all.into_iter().map(|topic| {
                    let partitions = 0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                    (TopicName(StrBytes::from_string(topic.name)), partitions.collect())
                });
                all.collect()
            }
        };

        let found = topics.into_iter().map(async |(topic, partitions): (TopicName, Vec<i32>)| {
            let offsets = partitions.into_iter().map(async |partition| {
                let target = TopicPartition::new(&topic, partition);
                let offset = if requires_stable { self.check_stable(group, target).await } else { Ok(()) };
                let offset = match offset {
                    Ok(()) => self.committed_offset(group, &topic, partition).await,
                    Err(code) => Err(code),
                };
                // As in Kafka, a partition that doesn't exist has no offset.
                (partition, if offset == Err(ResponseError::UnknownTopicOrPartition) { Ok(None) } else { offset })
            });
            let offsets: Vec<_> = join_all(offsets).await;
            (topic, offsets)
        });
        let mut found: Offsets = stream::iter(found).buffered(TOPICS_AT_ONCE).collect().await;

        // A transaction writes its metadata before its offsets, so this order finds that of each offset that was read.
        let metadata =
            offset_metadata::read(&self.kv, group).await.map_err(|_| ResponseError::CoordinatorLoadInProgress)?;
        for (topic, partitions) in &mut found {
            for (partition, committed) in partitions {
                if let Ok(Some((committed, _))) = committed
                    && let Some(full) = metadata.get(&(topic.to_string(), *partition))
                    && full.offset == committed.offset
                {
                    committed.clone_from(full);
                }
            }
        }

        if is_everything {
            found.iter_mut().for_each(|(_, partitions)| partitions.retain(|(_, offset)| !matches!(offset, Ok(None))));
            found.retain(|(_, partitions)| !partitions.is_empty());
        }
        Ok(found)
    }

    async fn committed_offset(&self, group: &str, topic: &str, partition: i32) -> Committed {
        let at = self.partition(topic, partition).await?;
        if self.topics.is_offline(&at).await {
            return Err(ResponseError::CoordinatorLoadInProgress);
        }
        let found = self.topics.offset_with_epoch(&at, group).await.map_err(|reason| {
            tracing::debug!(group, topic, partition, reason, "offset can't be read for a Kafka client");
            // Consumers retry after this code.
            ResponseError::CoordinatorLoadInProgress
        })?;
        self.known_offsets.set(group, &at, found.map(|(offset, _)| offset));
        Ok(found.map(|(offset, epoch)| (OffsetMetadata { offset, text: String::new() }, epoch)))
    }
}

/// Logs why an offset is not committed, and returns the error code for it.
fn refusal(group: &str, target: TopicPartition<'_>, offset: i64, error: &CommitError) -> ResponseError {
    let TopicPartition { topic, index: partition } = target;
    tracing::warn!(group, topic, partition, offset, %error, "offset of a Kafka client is not committed");
    match error {
        CommitError::Unavailable(_) => ResponseError::CoordinatorNotAvailable,
        _ => ResponseError::OffsetOutOfRange,
    }
}

fn topic_of((name, partitions): (TopicName, Vec<(i32, Committed)>)) -> OffsetFetchResponseTopic {
    let partitions = partitions.into_iter().map(|(partition, offset)| {
        let (offset, leader_epoch, text, code) = answer_of(offset);
        let answer = OffsetFetchResponsePartition::default().with_partition_index(partition);
        let answer = answer.with_committed_offset(offset).with_error_code(code);
        answer.with_committed_leader_epoch(leader_epoch).with_metadata(Some(text))
    });
    OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions.collect())
}

fn topics_of_group((name, partitions): (TopicName, Vec<(i32, Committed)>)) -> OffsetFetchResponseTopics {
    let partitions = partitions.into_iter().map(|(partition, offset)| {
        let (offset, leader_epoch, text, code) = answer_of(offset);
        let answer = OffsetFetchResponsePartitions::default().with_partition_index(partition);
        let answer = answer.with_committed_offset(offset).with_error_code(code);
        answer.with_committed_leader_epoch(leader_epoch).with_metadata(Some(text))
    });
    OffsetFetchResponseTopics::default().with_name(name).with_partitions(partitions.collect())
}

/// Converts an offset to its form in an answer: offset, leader epoch, metadata and error code. The offset is -1 if none
/// was committed.
fn answer_of(committed: Committed) -> (i64, i32, StrBytes, i16) {
    match committed {
        Ok(Some((found, epoch))) => {
            (found.offset.get() as i64, epoch.map_or(-1, u32::cast_signed), StrBytes::from_string(found.text), 0)
        }
        Ok(None) => (-1, -1, StrBytes::default(), 0),
        Err(code) => (-1, -1, StrBytes::default(), code.code()),
    }
}
