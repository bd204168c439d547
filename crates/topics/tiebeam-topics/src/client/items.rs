//! Gives readers the idempotency keys of records, and tells writers whether records can carry ids.

use std::time::Duration;

use tiebeam_wire::ClusterVersion;

use super::Topics;
use crate::batch::Record;
use crate::catalog::TopicError;

/// How long a node may take to name the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

impl Topics {
    /// Returns the idempotency key of a record that was read from `partition` of `topic`.
    ///
    /// The key is the same in each delivery, after a redrive and after a restore. Two records have the same key only if
    /// they are one item that was stored twice. All readers get the same key, so add the reader's name if several of
    /// them call one service.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn idempotency_key(&self, topic: &str, partition: u32, record: &Record) -> Result<String, TopicError> {
        let topic = self.entry(topic).await?;
        Ok(topic.item_id(partition, record).to_string())
    }

    /// Returns whether ids may be written into records. Before cluster version 5 a core may ignore them, and would give
    /// a record another key than its successor does.
    ///
    /// # Errors
    /// [`TopicError::Unavailable`] if the cluster's version isn't known in time.
    #[doc(hidden)]
    pub async fn has_item_ids(&self) -> Result<bool, TopicError> {
        let version = self.cluster_version(VERSION_TIMEOUT).await;
        Ok(version.map_err(|reason| TopicError::Unavailable(reason.into()))? >= ClusterVersion::V5)
    }
}
