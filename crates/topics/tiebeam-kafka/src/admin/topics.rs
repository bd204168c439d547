//! Deletes topics and records.

use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse, DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::loss::Readers;
use tiebeam_topics::partition::Extent;

use super::refusal::{Refusal, distinct, outcome, refusal_of};
use crate::broker::Broker;
use crate::internal::check_not_internal;

/// How long a partition may take to delete records.
const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a deletion waits for a backup before its client has to ask again. Later requests of the connection wait
/// too.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How many topics of a request are deleted at a time. Each deletion waits for the caches of all clients.
const DELETIONS_MAX: usize = 8;

/// The offset that stands for the end of a partition.
const END: i64 = -1;

impl Broker {
    pub(crate) async fn delete_topics(&self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let by_name = request.topic_names.into_iter().map(|name| DeleteTopicState::default().with_name(Some(name)));
        let asked = distinct(by_name.chain(request.topics).collect(), |topic| (topic.name.clone(), topic.topic_id));
        let named = asked.into_iter().map(async |(asked, is_distinct)| {
            let name = is_distinct.and(self.name_to_delete(&asked).await);
            (asked, name)
        });
        let deletions: Vec<_> =
            join_all(named).await.into_iter().map(|(asked, name)| self.delete_topic(asked, name)).collect();
        DeleteTopicsResponse::default().with_responses(stream::iter(deletions).buffered(DELETIONS_MAX).collect().await)
    }

    async fn name_to_delete(
        &self,
        DeleteTopicState { name, topic_id, .. }: &DeleteTopicState,
    ) -> Result<TopicName, Refusal> {
        match (name, topic_id.is_nil()) {
            (Some(name), true) => Ok(name.clone()),
            (None, false) => match self.topic_with_id(*topic_id).await {
                Ok(topic) => Ok(TopicName(topic.name.into())),
                Err(code) => Err((code, format!("no topic with id {topic_id} was found"))),
            },
            _ => Err((ResponseError::InvalidRequest, "a topic must have either a name or an id".to_owned())),
        }
    }

    async fn delete_topic(&self, asked: DeleteTopicState, name: Result<TopicName, Refusal>) -> DeletableTopicResult {
        let (code, reason) = match &name {
            Ok(name) => outcome(&self.topics.delete(name).await.map_err(|error| refusal_of(&error))),
            refused => outcome(refused),
        };
        let result = DeletableTopicResult::default().with_name(name.ok().or(asked.name)).with_topic_id(asked.topic_id);
        result.with_error_code(code).with_error_message(reason)
    }

    /// Deletes old records.
    pub(crate) async fn delete_records(&self, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
        let topics = request.topics.into_iter().map(async |topic: DeleteRecordsTopic| {
            let DeleteRecordsTopic { name, partitions, .. } = topic;
            let readers = match self.topics.find(&name).await {
                Ok(topic) => self.readers_after_backup(&topic).await,
                // Each partition reports the error.
                Err(_) => Some(Readers::default()),
            };

            let partitions = partitions.into_iter().map(async |asked: DeleteRecordsPartition| {
                let result = DeleteRecordsPartitionResult::default().with_partition_index(asked.partition_index);
                match self.delete_before(&name, asked.partition_index, asked.offset, readers.as_ref()).await {
                    Ok(start) => result.with_low_watermark(start.get() as i64),
                    Err(code) => result.with_error_code(code.code()).with_low_watermark(-1),
                }
            });

            let partitions = join_all(partitions).await;
            DeleteRecordsTopicResult::default().with_name(name).with_partitions(partitions)
        });
        DeleteRecordsResponse::default().with_topics(join_all(topics).await)
    }

    /// Returns the readers of a topic; `None` if a backup still holds its records, which it does in all partitions.
    async fn readers_after_backup(&self, topic: &TopicMeta) -> Option<Readers> {
        if self.topics.admin().is_held_for_backup(topic.partitions.first()?, BACKUP_TIMEOUT).await {
            return None;
        }
        Some(self.topics.readers(topic).await)
    }

    async fn delete_before(
        &self,
        topic: &str,
        partition: i32,
        before: i64,
        readers: Option<&Readers>,
    ) -> Result<Offset, ResponseError> {
        check_not_internal(topic)?;
        let partition = self.partition(topic, partition).await?;
        let Extent { start, end, .. } =
            self.topics.extent(&partition).await.map_err(|_| ResponseError::NotLeaderOrFollower)?;
        let before = match before {
            END => Some(end),
            before => u64::try_from(before).ok().and_then(Offset::new).filter(|before| *before <= end),
        };
        let before = before.ok_or(ResponseError::OffsetOutOfRange)?;
        // Replicas of earlier releases stop at a deletion in an empty partition.
        if before <= start {
            return Ok(start);
        }
        let readers = readers.ok_or(ResponseError::RequestTimedOut)?;
        let deleted = self.topics.delete_and_note_losses(&partition, before, readers, DELETE_TIMEOUT).await;
        deleted.map_err(|_| ResponseError::RequestTimedOut)
    }
}
