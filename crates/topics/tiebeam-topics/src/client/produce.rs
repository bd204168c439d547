//! Appends for producers whose ids are the same in all partitions, and asks partitions about their transactions.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tiebeam_log::Term;

use super::Topics;
use crate::batch::EncodedBatch;
use crate::catalog::PartitionMeta;
use crate::fetch::{FetchServer, LocalReplicas};
use crate::partition::{
    Extent, LeaderEpochs, Produce, ProduceReply, ProducerQuery, ProducerStatus, Watermarks, decode_reply,
};

/// How long a partition may take to answer a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

#[doc(hidden)]
impl Topics {
    /// Appends batches as [`Topics::append_all`] does, by Kafka's rules for epochs and sequences. Needs cluster
    /// version 3. Batches without a producer aren't sent again after a lost answer, since they would be kept twice.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time: the batches may be kept.
    pub async fn produce(
        &self,
        partition: &PartitionMeta,
        produce: Produce,
        batches: &[EncodedBatch],
        timeout: Duration,
    ) -> Result<ProduceReply, String> {
        let command = produce.encode(batches);
        if batches.first().and_then(EncodedBatch::producer).is_some() {
            return self.propose(partition, command, timeout).await;
        }
        let probe = ProducerQuery::Watermarks.encode();
        let answer = self.inner.client.propose_once(&partition.route(), &probe, command, timeout).await;
        decode_reply(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }

    /// As [`Topics::produce`], for several appends in one request, which the leader stores in their order. It sends
    /// none of them again. Needs cluster version 4.
    ///
    /// Returns the replies to the first ones. The others were not appended.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time: the first ones, or all, may be kept.
    pub async fn produce_all(
        &self,
        partition: &PartitionMeta,
        appends: &[(Produce, EncodedBatch)],
        timeout: Duration,
    ) -> Result<Vec<ProduceReply>, String> {
        let commands = appends.iter().map(|(produce, batch)| produce.encode(std::slice::from_ref(batch))).collect();
        let probe = ProducerQuery::Watermarks.encode();
        let replies = self.inner.client.propose_all_once(&partition.route(), &probe, commands, timeout).await;
        let replies = replies.map_err(|error| error.to_string())?;
        replies.iter().map(|reply| decode_reply(reply).map_err(|error| error.to_string())).collect()
    }

    /// Returns whether this node leads `partition`, as far as it knows.
    #[must_use]
    pub fn is_led_here(&self, partition: &PartitionMeta) -> bool {
        let replica = self.inner.local.get().and_then(|local| local.find(partition.group));
        replica.is_some_and(|replica| replica.is_leader())
    }

    /// Registers this node's replicas with the client and its clones. Only the first call has an effect.
    pub fn set_local_replicas(&self, server: &FetchServer) {
        // An error means that they are known already.
        let _ = self.inner.local.set(LocalReplicas::of(server));
    }

    /// Appends batches as [`Topics::produce`] does, if this node leads the partition, and calls `on_appended` as soon
    /// as they are in its log. With `in_term`, the term that an earlier call has got, they are stored only after its
    /// batches.
    ///
    /// Returns `None` if there is no answer, and then the batches may be stored. It tries only once, and has no
    /// timeout.
    pub async fn produce_locally(
        &self,
        partition: &PartitionMeta,
        (produce, batches): (Produce, &[EncodedBatch]),
        in_term: Option<Term>,
        on_appended: impl FnOnce(Term),
    ) -> Option<ProduceReply> {
        let group = self.inner.local.get()?.find(partition.group)?;
        let appended = group.append(produce.encode(batches), in_term).await?;
        on_appended(appended.term);
        decode_reply(&appended.reply.await.ok()?).ok()
    }

    /// Asks the leader of a partition for its start, its last stable offset and its end.
    ///
    /// # Errors
    /// A human-readable message, if the leader gives no answer within 5 s.
    pub async fn watermarks(&self, partition: &PartitionMeta) -> Result<Watermarks, String> {
        match self.ask_if_known(partition, &ProducerQuery::Watermarks).await? {
            Some(watermarks) => Ok(watermarks),
            None => {
                self.extent(partition).await.map(|Extent { start, end, .. }| Watermarks { start, stable: end, end })
            }
        }
    }

    /// Returns the idempotent and transactional producers of a partition that have written since cluster version 3.
    ///
    /// # Errors
    /// As [`Topics::watermarks`].
    pub async fn producers(&self, partition: &PartitionMeta) -> Result<Vec<ProducerStatus>, String> {
        self.ask(partition, &ProducerQuery::Producers).await
    }

    /// Returns which leader of a partition appended which records.
    ///
    /// # Errors
    /// As [`Topics::watermarks`].
    pub async fn leader_epochs(&self, partition: &PartitionMeta) -> Result<LeaderEpochs, String> {
        self.ask(partition, &ProducerQuery::LeaderEpochs).await
    }

    /// Returns whether an open transaction has an offset of `group` in a partition.
    ///
    /// # Errors
    /// As [`Topics::watermarks`].
    pub async fn has_pending_offset(&self, partition: &PartitionMeta, group: &str) -> Result<bool, String> {
        self.ask(partition, &ProducerQuery::IsPending { group: group.to_owned() }).await
    }

    /// Returns the default if the leader doesn't know the query, since it has no transactions then.
    pub(super) async fn ask<T>(&self, partition: &PartitionMeta, query: &ProducerQuery) -> Result<T, String>
    where
        T: DeserializeOwned + Default,
    {
        self.ask_if_known(partition, query).await.map(Option::unwrap_or_default)
    }

    /// Returns `None` if the leader is of an earlier release, which answers an unknown query with nothing.
    pub(super) async fn ask_if_known<T>(
        &self,
        partition: &PartitionMeta,
        query: &ProducerQuery,
    ) -> Result<Option<T>, String>
    where
        T: DeserializeOwned,
    {
        let answer = self.inner.client.query(&partition.route(), &query.encode(), QUERY_TIMEOUT).await;
        let answer = answer.map_err(|error| error.to_string())?;
        let decoded = (!answer.is_empty()).then(|| decode_reply(&answer)).transpose();
        decoded.map_err(|error| format!("answer can't be decoded, perhaps of another version: {error}"))
    }
}
