//! The offsets of groups that transactions commit.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use tiebeam_kafka_groups::{Caller, Commit};
use tiebeam_topics::transaction::{Member, PendingOffset, ProducerEpoch};

use super::outcome::{code_of, unless_staged};
use crate::broker::Broker;
use crate::error_code::code;
use crate::groups::offset_metadata::{self, OffsetMetadata};
use crate::staging::staged::{APPEND_TIMEOUT, Staged, StagedContent};
use crate::topic_partition::TopicPartition;

/// A topic, and the offset for one of its partitions.
type Asked<'a> = (&'a str, &'a TxnOffsetCommitRequestPartition);

impl Broker {
    /// Adds offsets of a group to a transaction. Clients send this request to the group's coordinator.
    pub(crate) async fn commit_offsets_in_transaction(
        &self,
        request: TxnOffsetCommitRequest,
    ) -> TxnOffsetCommitResponse {
        let mut asked: Vec<Asked<'_>> = Vec::new();
        for topic in &request.topics {
            asked.extend(topic.partitions.iter().map(|partition| (topic.name.as_str(), partition)));
        }
        let results = self.add_offsets(&request, &asked).await.unwrap_or_else(|code| vec![Err(code); asked.len()]);

        let mut codes = results.into_iter().map(|result| match result {
            // Only the coordinator of the transaction answers with `ProducerFenced` (KIP-588).
            Err(ResponseError::ProducerFenced) => ResponseError::InvalidProducerEpoch.code(),
            result => code(result),
        });
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().zip(&mut codes).map(|(partition, code)| {
                TxnOffsetCommitResponsePartition::default()
                    .with_partition_index(partition.partition_index)
                    .with_error_code(code)
            });
            TxnOffsetCommitResponseTopic::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
        });
        TxnOffsetCommitResponse::default().with_topics(topics.collect())
    }

    /// Returns the result of each offset, or the error of all.
    async fn add_offsets(
        &self,
        request: &TxnOffsetCommitRequest,
        asked: &[Asked<'_>],
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let id = request.transactional_id.as_str();
        let group = request.group_id.as_str();
        let producer = ProducerEpoch { id: request.producer_id.0, epoch: request.producer_epoch };
        let caller = Caller {
            member: &request.member_id,
            instance: request.group_instance_id.as_deref(),
            generation: request.generation_id_or_member_epoch,
        };
        self.check_committer(group, caller, Commit::InTransaction).await?;

        let mut parsed = Vec::with_capacity(asked.len());
        for offset in asked {
            parsed.push(self.pending_offset(group, *offset).await);
        }
        let valid: Vec<PendingOffset> = parsed.iter().flatten().cloned().collect();

        let Some(added) = unless_staged(self.transactions.add_offsets(id, producer, group, &valid).await) else {
            return Box::pin(self.stage_offsets(id, producer, group, asked)).await;
        };
        let mut added = added?.into_iter().map(|result| result.map_err(|error| code_of(&error)));

        // A member that has got a partition meanwhile may have read its offset before this one was pending.
        self.check_committer(group, caller, Commit::InTransaction).await?;
        Ok(parsed.into_iter().map(|parsed| parsed.and_then(|_| added.next().unwrap_or(Ok(())))).collect())
    }

    async fn pending_offset(&self, group: &str, (topic, asked): Asked<'_>) -> Result<PendingOffset, ResponseError> {
        let target = TopicPartition::new(topic, asked.partition_index);
        let text = asked.committed_metadata.as_deref().unwrap_or_default();
        let (meta, offset) = self.parse_offset(target, asked.committed_offset, text).await?;
        let offset = offset.ok_or(ResponseError::OffsetOutOfRange)?;

        let member =
            Member { topic: topic.to_owned(), partition: target.index.unsigned_abs(), meta, has_records: false };
        let metadata = OffsetMetadata { offset, text: text.to_owned() };
        let metadata = (!text.is_empty()).then(|| offset_metadata::pair(group, target, &metadata));
        Ok(PendingOffset { member, offset, leader_epoch: asked.committed_leader_epoch.try_into().ok(), metadata })
    }

    /// Stages the offsets for the commit of a transaction. Returns a result for each of `asked`, in their order.
    async fn stage_offsets(
        &self,
        id: &str,
        ProducerEpoch { id: producer, epoch }: ProducerEpoch,
        group: &str,
        asked: &[Asked<'_>],
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let staging = self.staging_for_offsets(id, (producer, epoch), group).await?;
        let mut results = Vec::with_capacity(asked.len());
        for (topic, asked) in asked {
            let text = asked.committed_metadata.as_deref().unwrap_or_default().to_owned();
            let partition = asked.partition_index;
            let offset = asked.committed_offset;

            let kept = async {
                // Outside of a transaction, a negative offset deletes the committed one.
                if offset < 0 {
                    return Err(ResponseError::OffsetOutOfRange);
                }
                self.check_offset(group, TopicPartition::new(topic, partition), offset, &text).await?;

                let content = StagedContent::Offset { group: group.to_owned(), offset, text };
                let staged = Staged { topic: (*topic).to_owned(), partition, content };
                self.stage(&staging, (producer, epoch), staged, APPEND_TIMEOUT).await
            };
            results.push(kept.await);
        }
        Ok(results)
    }

    /// Refuses while a transaction has an offset of `group` in a partition. Call it before the offset is read: a
    /// transaction that ends in between would otherwise make an old offset look stable.
    pub(crate) async fn check_stable(&self, group: &str, target: TopicPartition<'_>) -> Result<(), ResponseError> {
        let partition = self.partition(target.topic, target.index).await?;
        match self.topics.unless_offline(&partition, self.topics.has_pending_offset(&partition, group)).await {
            Some(Ok(false)) => Ok(()),
            Some(Ok(true)) => Err(ResponseError::UnstableOffsetCommit),
            // Consumers retry after this code.
            None | Some(Err(_)) => Err(ResponseError::CoordinatorLoadInProgress),
        }
    }
}
