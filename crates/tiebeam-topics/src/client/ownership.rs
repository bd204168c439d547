//! Enforces the rules for the [cluster's own topics and groups](crate::internal).

use super::Topics;
use crate::catalog::TopicError;
use crate::group::JoinError;
use crate::internal::{GroupUse, InternalError, InternalGroup, InternalTopic, Owner};

impl Topics {
    /// Returns a clone that may change the topics and groups of `owner`, and those of no other owner.
    #[doc(hidden)]
    #[must_use]
    pub fn acting_for(&self, owner: Owner) -> Self {
        Self { owner: Some(owner), ..self.clone() }
    }

    pub(crate) fn check_may_write(&self, topic: &str) -> Result<(), TopicError> {
        match InternalTopic::of(topic) {
            Some(internal) if self.owner != Some(internal.owner()) => Err(InternalError::not_writable(topic).into()),
            _ => Ok(()),
        }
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

    fn foreign_group<'a>(&self, group: &'a str) -> Option<InternalGroup<'a>> {
        InternalGroup::of(group).filter(|internal| self.owner != Some(internal.owner()))
    }
}

impl From<InternalError> for TopicError {
    fn from(error: InternalError) -> Self {
        Self::Invalid(error.to_string())
    }
}
