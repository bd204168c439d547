//! Enforces the rules for the [cluster's own topics and groups](crate::internal).

use super::Topics;
use crate::catalog::TopicError;
use crate::group::JoinError;
use crate::internal::{GroupUse, InternalError, InternalGroup, InternalTopic, Owner};
use crate::queue::QueueError;

impl Topics {
    /// Returns a clone that may change the topics and groups of `owner`, and those of no other owner.
    #[doc(hidden)]
    #[must_use]
    pub fn acting_for(&self, owner: Owner) -> Self {
        Self { owner: Some(owner), ..self.clone() }
    }

    pub(crate) fn check_may_write(&self, topic: &str) -> Result<(), TopicError> {
        match self.foreign_topic(topic) {
            Some(_) => Err(InternalError::not_writable(topic).into()),
            None => Ok(()),
        }
    }

    /// Refuses to create the topic of Kafka's transactions, since nobody could alter or delete it afterwards.
    ///
    /// # Errors
    /// [`TopicError::Invalid`].
    #[doc(hidden)]
    pub fn check_may_create(&self, topic: &str) -> Result<(), TopicError> {
        if self.foreign_topic(topic) == Some(InternalTopic::Transactions) {
            let reason = "only the cluster creates it; hint: choose another name";
            return Err(InternalError::topic_in_use(topic, reason).into());
        }
        Ok(())
    }

    /// Refuses to delete files, and the results or unfinished jobs of models. The catalog protects the other internal
    /// topics.
    pub(super) async fn check_may_delete(&self, topic: &str) -> Result<(), TopicError> {
        let reason = match self.foreign_topic(topic) {
            Some(InternalTopic::ModelResults) => "it holds the results of jobs; hint: lower its retention.ms",
            Some(InternalTopic::Files) => "it holds the files of a deployment, and is deleted once no version has them",
            Some(InternalTopic::ModelJobs) => {
                if !self.may_have_model_jobs(topic).await? {
                    return Ok(());
                }
                "it has unfinished jobs; hint: wait for them, or remove the model so that they fail"
            }
            _ => return Ok(()),
        };
        Err(InternalError::topic_in_use(topic, reason).into())
    }

    async fn may_have_model_jobs(&self, topic: &str) -> Result<bool, TopicError> {
        let queue = self.queue(topic, InternalTopic::MODEL_QUEUE);
        let status = match queue.status().await {
            Ok(status) => status,
            Err(error) if error.is_retryable() => return Err(TopicError::Unavailable(error.into())),
            // There is no such queue, and no job is accepted without it.
            Err(_) => return Ok(false),
        };
        let is_partial = status.partitions.iter().any(|partition| partition.counts.is_err());
        Ok(is_partial || status.counts.ready + status.counts.leased + status.counts.delayed > 0)
    }

    /// Refuses to change the queue of a model or its jobs, since they would get no result.
    pub(crate) fn check_may_use_queue(&self, topic: &str, queue: &str) -> Result<(), QueueError> {
        if queue == InternalTopic::MODEL_QUEUE && self.foreign_topic(topic) == Some(InternalTopic::ModelJobs) {
            return Err(QueueError::Invalid(InternalError::queue_in_use(topic, queue).to_string()));
        }
        Ok(())
    }

    /// Refuses to join a group of another owner or to commit for it, since the owner would miss those records.
    pub(crate) fn check_may_commit(&self, group: &str) -> Result<(), TopicError> {
        match self.foreign_group(group) {
            Some(internal) => Err(InternalError::group_in_use(group, internal, "choose another name").into()),
            None => Ok(()),
        }
    }

    /// Returns the internal group with this name and its use in `topic`, unless this client acts for its owner.
    pub(super) async fn foreign_use<'a>(
        &self,
        topic: &str,
        group: &'a str,
    ) -> Result<Option<(InternalGroup<'a>, GroupUse)>, JoinError> {
        let Some(internal) = self.foreign_group(group) else { return Ok(None) };
        Ok(Some((internal, self.inner.coordinator.group_use(topic, internal).await?)))
    }

    fn foreign_topic<'a>(&self, topic: &'a str) -> Option<InternalTopic<'a>> {
        InternalTopic::of(topic).filter(|internal| self.owner != Some(internal.owner()))
    }

    fn foreign_group<'a>(&self, group: &'a str) -> Option<InternalGroup<'a>> {
        InternalGroup::of(group).filter(|internal| self.owner != Some(internal.owner()))
    }
}

impl From<InternalError> for TopicError {
    fn from(error: InternalError) -> Self {
        Self::Invalid(error.to_string())
    }
}
