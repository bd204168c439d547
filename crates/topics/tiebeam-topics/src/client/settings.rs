//! Reads the settings of topics.

use std::sync::Arc;

use super::{Topics, check_name_length};
use crate::catalog::{CatalogError, TopicAdmin, TopicEntry, TopicError};
use crate::settings::{TopicConfig, TopicSettings};

impl Topics {
    /// Returns the settings of a topic as they were set. Reflects every change that was acknowledged before.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn config(&self, topic: &str) -> Result<TopicConfig, TopicError> {
        tiebeam_world::consume_budget().await;
        check_name_length(topic)?;
        let found = self.inner.admin.latest_entry(topic).await.map_err(CatalogError::into_topic_error)?;
        let entry = found.ok_or_else(|| TopicError::NotFound(topic.to_owned()))?;
        Ok(entry.config.clone().without_lineage())
    }

    /// Returns the values that are in force for a topic. The result may be a few seconds old.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn settings(&self, topic: &str) -> Result<Arc<TopicSettings>, TopicError> {
        Ok(Arc::clone(&self.entry(topic).await?.settings))
    }

    /// Looks a topic up with its settings, without copying it. The result may be a few seconds old.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn entry(&self, topic: &str) -> Result<Arc<TopicEntry>, TopicError> {
        tiebeam_world::consume_budget().await;
        self.entry_without_budget(topic).await
    }

    /// As [`Topics::entry`], but never yields for a cached topic, so that no later record overtakes the caller's.
    pub(crate) async fn entry_without_budget(&self, topic: &str) -> Result<Arc<TopicEntry>, TopicError> {
        check_name_length(topic)?;
        let found = self.inner.admin.entry(topic).await.map_err(CatalogError::into_topic_error)?;
        found.ok_or_else(|| TopicError::NotFound(topic.to_owned()))
    }

    /// Returns the catalog, which can also validate a change without making it.
    #[must_use]
    #[doc(hidden)]
    pub fn admin(&self) -> &dyn TopicAdmin {
        &*self.inner.admin
    }
}
