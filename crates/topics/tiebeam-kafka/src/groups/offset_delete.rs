//! Deletes offsets of a group in topics that it doesn't read (KIP-496).

use std::collections::BTreeSet;

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use tiebeam_kafka_groups::Group;
use tiebeam_kafka_groups::embedded::CONSUMER;

use super::members::subscriptions;
use crate::broker::Broker;
use crate::error_code::code;
use crate::internal::check_group_not_internal;
use crate::topic_partition::TopicPartition;

impl Broker {
    pub(crate) async fn delete_offsets(&self, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
        let group = &request.group_id;
        let subscribed = match self.subscribed_topics(group).await {
            Ok(topics) => topics,
            Err(code) => return OffsetDeleteResponse::default().with_error_code(code.code()),
        };

        let mut topics = Vec::with_capacity(request.topics.len());
        for OffsetDeleteRequestTopic { name, partitions, .. } in request.topics {
            let is_read =
                if subscribed.contains(&**name) { Ok(true) } else { self.has_announced_members(&name, group).await };
            let partitions = partitions.iter().map(async |asked| {
                let target = TopicPartition::new(&name, asked.partition_index);
                let deleted = self.delete_unread(group, target, is_read).await;
                let answer = OffsetDeleteResponsePartition::default().with_partition_index(asked.partition_index);
                answer.with_error_code(code(deleted))
            });
            let partitions = join_all(partitions).await;
            topics.push(OffsetDeleteResponseTopic::default().with_name(name).with_partitions(partitions));
        }
        OffsetDeleteResponse::default().with_topics(topics)
    }

    /// Returns the topics that the members of a group read. Fails if there is no such group, or if that is unknown.
    async fn subscribed_topics(&self, name: &str) -> Result<BTreeSet<String>, ResponseError> {
        check_group_not_internal(name)?;
        let hosted = self.load_group(name).await?;
        self.confirm_group(&hosted).await?;
        if !hosted.exists() && !self.topics_of_groups().await?.contains_key(name) {
            return Err(ResponseError::GroupIdNotFound);
        }

        self.announce_now().await?;
        hosted.view(|group: &Group| {
            if group.has_members() && group.protocol_type() != CONSUMER {
                Err(ResponseError::NonEmptyGroup)
            } else {
                Ok(subscriptions(group).into_iter().flat_map(|(_, topics)| topics).collect())
            }
        })?
    }

    async fn delete_unread(
        &self,
        group: &str,
        target: TopicPartition<'_>,
        is_read: Result<bool, ResponseError>,
    ) -> Result<(), ResponseError> {
        let partition = self.partition(target.topic, target.index).await?;
        if is_read? {
            return Err(ResponseError::GroupSubscribedToTopic);
        }
        self.delete_with_metadata(group, target, &partition).await
    }
}
