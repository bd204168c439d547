//! Names of released versions. Programs that use them still compile, with a warning that gives today's name.

use std::sync::Arc;

use bytes::Bytes;

use crate::batch::{BatchError, Record, RecordBatch};
use crate::catalog::{Mode, NewTopic, Retention, TopicEntry, TopicError, TopicMeta};
use crate::settings::SettingChanges;
use crate::{Offset, Topics};

#[doc(hidden)]
impl RecordBatch {
    /// The former name of [`RecordBatch::with_base_offset`].
    ///
    /// # Panics
    /// As [`RecordBatch::with_base_offset`].
    #[deprecated(note = "renamed to `with_base_offset`")]
    #[must_use]
    pub fn at(self, base_offset: Offset) -> Self {
        self.with_base_offset(base_offset)
    }

    /// The former name of [`RecordBatch::decode_stored`].
    ///
    /// # Errors
    /// As [`RecordBatch::decode_stored`].
    #[deprecated(note = "renamed to `decode_stored`")]
    pub fn decode_kept(bytes: Bytes) -> Result<Self, BatchError> {
        Self::decode_stored(bytes)
    }

    /// The former name of [`RecordBatch::filter_if_changed`].
    #[deprecated(note = "renamed to `filter_if_changed`")]
    #[must_use]
    pub fn retain(&self, keep: impl FnMut(&Record) -> bool) -> Option<Self> {
        self.filter_if_changed(keep)
    }
}

#[doc(hidden)]
impl Topics {
    /// A former way to [`Topics::create`].
    #[deprecated(since = "0.1.5", note = "use `create(name, partitions)` with `.replicas(..)` and `.retention(..)`")]
    pub async fn create_as(&self, topic: NewTopic) -> Result<TopicMeta, TopicError> {
        self.create_topic(topic, SettingChanges::new()).await
    }

    /// A former way to [`Topics::create`].
    #[deprecated(since = "0.1.5", note = "use `create(name, partitions)` with `.replicas(..)` and `.retention(..)`")]
    pub async fn create_with(&self, topic: NewTopic) -> Result<TopicMeta, TopicError> {
        self.create_topic(topic, SettingChanges::new()).await
    }

    /// A former way to [`Topics::create`].
    #[deprecated(since = "0.1.5", note = "use `create(name, partitions).settings(..)`")]
    pub async fn create_with_settings(
        &self,
        topic: NewTopic,
        settings: SettingChanges,
    ) -> Result<Arc<TopicEntry>, TopicError> {
        tiebeam_world::consume_budget().await;
        self.check_may_create(&topic.name)?;
        self.admin().create_with_settings(topic, settings, Mode::Apply).await
    }

    /// A former way to [`Topics::update`].
    #[deprecated(since = "0.1.5", note = "use `update(topic).retention(..)`")]
    pub async fn alter(&self, topic: &str, retention: Retention) -> Result<TopicMeta, TopicError> {
        tiebeam_world::consume_budget().await;
        self.admin().alter(topic, retention).await
    }

    /// A former way to [`Topics::update`].
    #[deprecated(since = "0.1.5", note = "use `update(topic).settings(..)`")]
    pub async fn alter_settings(&self, topic: &str, changes: SettingChanges) -> Result<Arc<TopicEntry>, TopicError> {
        tiebeam_world::consume_budget().await;
        self.admin().alter_settings(topic, changes, Mode::Apply).await
    }

    /// A former way to [`Topics::update`].
    #[deprecated(since = "0.1.5", note = "use `update(topic).partitions(..)`")]
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<TopicMeta, TopicError> {
        tiebeam_world::consume_budget().await;
        self.admin().add_partitions(topic, partitions).await
    }
}
