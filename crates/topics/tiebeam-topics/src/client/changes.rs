//! Creates topics, and changes their partitions, replicas and settings.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;

use super::Topics;
use crate::catalog::{Mode, NewTopic, Retention, TopicError, TopicMeta};
use crate::settings::SettingChanges;

type Running<'a> = BoxFuture<'a, Result<TopicMeta, TopicError>>;

/// The future that [`Topics::create`] returns. Its methods panic once it has been polled.
#[must_use = "no topic is created until this is awaited"]
pub struct TopicCreation<'a> {
    topics: &'a Topics,
    topic: NewTopic,
    settings: SettingChanges,
    running: Option<Running<'a>>,
}

/// The future that [`Topics::update`] returns. Its methods panic once it has been polled.
#[must_use = "the topic isn't changed until this is awaited"]
pub struct TopicUpdate<'a> {
    topics: &'a Topics,
    name: &'a str,
    partitions: Option<u32>,
    replicas: Option<usize>,
    settings: SettingChanges,
    running: Option<Running<'a>>,
}

impl Topics {
    /// Creates a topic with `partitions` partitions. If the topic exists with the same values, nothing changes.
    ///
    /// ```no_run
    /// # async fn example(topics: tiebeam_topics::Topics) -> Result<(), tiebeam_topics::catalog::TopicError> {
    /// topics.create("orders", 3).await?;
    /// topics.create("clicks", 12).replicas(1).set("retention.ms", 60_000).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`TopicError::Exists`] if the topic has other values, and [`TopicError::Setting`] if a setting can't take effect.
    pub fn create(&self, topic: &str, partitions: u32) -> TopicCreation<'_> {
        let topic = NewTopic { name: topic.to_owned(), partitions, replicas: None, retention: Retention::default() };
        TopicCreation { topics: self, topic, settings: SettingChanges::new(), running: None }
    }

    /// Changes the partitions, replicas and settings that you name, and leaves the rest as it is. If one change is
    /// refused, none is made.
    ///
    /// ```no_run
    /// # async fn example(topics: tiebeam_topics::Topics) -> Result<(), tiebeam_topics::catalog::TopicError> {
    /// topics.update("clicks").partitions(24).set("max.message.bytes", 5_000_000).reset("retention.ms").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`TopicError::NotFound`], and [`TopicError::Setting`] if a setting can't take effect.
    pub fn update<'a>(&'a self, topic: &'a str) -> TopicUpdate<'a> {
        let settings = SettingChanges::new();
        TopicUpdate { topics: self, name: topic, partitions: None, replicas: None, settings, running: None }
    }

    pub(crate) async fn create_topic(
        &self,
        topic: NewTopic,
        settings: SettingChanges,
    ) -> Result<TopicMeta, TopicError> {
        tiebeam_world::consume_budget().await;
        self.check_may_create(&topic.name)?;

        // A catalog need not support settings.
        if settings == SettingChanges::new() {
            return self.inner.admin.create(topic).await;
        }
        let entry = self.inner.admin.create_with_settings(topic, settings, Mode::Apply).await?;
        Ok(entry.meta.clone())
    }
}

impl TopicCreation<'_> {
    /// Sets how many core nodes keep each partition. By default three do, or all while the cluster has fewer. Two become
    /// three too, since two replicas survive no failure.
    pub fn replicas(mut self, replicas: impl Into<Option<usize>>) -> Self {
        assert_not_polled(self.running.as_ref());
        self.topic.replicas = replicas.into();
        self
    }

    /// Sets which records each partition keeps. By default it keeps all. Settings override this.
    pub fn retention(mut self, retention: Retention) -> Self {
        assert_not_polled(self.running.as_ref());
        self.topic.retention = retention;
        self
    }

    /// Sets one of the [`SETTINGS`](crate::settings::SETTINGS).
    pub fn set(self, name: &str, value: impl ToString) -> Self {
        self.settings(SettingChanges::new().set(name, value))
    }

    /// Adds several settings, such as those of a preset.
    pub fn settings(mut self, settings: SettingChanges) -> Self {
        assert_not_polled(self.running.as_ref());
        self.settings = self.settings.then(settings);
        self
    }
}

impl TopicUpdate<'_> {
    /// Adds partitions until the topic has `partitions`. A number below the present one is refused.
    ///
    /// The partition of a key depends on the number of partitions, so the records of a key may go to another partition
    /// from then on. They have no order relative to the earlier ones. Members of groups consume the new partitions
    /// within a minute.
    pub fn partitions(mut self, partitions: u32) -> Self {
        assert_not_polled(self.running.as_ref());
        self.partitions = Some(partitions);
        self
    }

    /// Sets how many core nodes keep each partition. The cluster adds or removes the replicas afterwards.
    pub fn replicas(mut self, replicas: usize) -> Self {
        assert_not_polled(self.running.as_ref());
        self.replicas = Some(replicas);
        self
    }

    /// Replaces the size limit, the age limit and the compaction together. Excess records are deleted within a minute.
    /// A topic that is in memory or halts keeps its size limit unless `retention` has one.
    pub fn retention(self, retention: Retention) -> Self {
        self.settings(SettingChanges::new().retention(retention))
    }

    /// Sets one of the [`SETTINGS`](crate::settings::SETTINGS).
    pub fn set(self, name: &str, value: impl ToString) -> Self {
        self.settings(SettingChanges::new().set(name, value))
    }

    /// Gives a setting its default.
    pub fn reset(self, name: &str) -> Self {
        self.settings(SettingChanges::new().reset(name))
    }

    /// Adds several changes of settings, such as those of a preset.
    pub fn settings(mut self, changes: SettingChanges) -> Self {
        assert_not_polled(self.running.as_ref());
        self.settings = self.settings.then(changes);
        self
    }
}

/// Panics if the request is on its way, because a later option would be ignored.
fn assert_not_polled(running: Option<&Running<'_>>) {
    assert!(running.is_none(), "a request for a topic is configured before it is polled");
}

// These are futures, and not only `IntoFuture`, so that `join_all` and `select!` take them.
impl Future for TopicCreation<'_> {
    type Output = Result<TopicMeta, TopicError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { topics, topic, settings, running } = self.get_mut();
        running.get_or_insert_with(|| topics.create_topic(topic.clone(), settings.clone()).boxed()).poll_unpin(cx)
    }
}

impl Future for TopicUpdate<'_> {
    type Output = Result<TopicMeta, TopicError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { topics, name, partitions, replicas, ref settings, ref mut running } = *self.get_mut();
        let start = || {
            let settings = settings.clone();
            let update = async move {
                tiebeam_world::consume_budget().await;
                let (topic, _replicas) = topics.inner.admin.update(name, partitions, replicas, settings).await?;
                Ok(topic)
            };
            update.boxed()
        };
        running.get_or_insert_with(start).poll_unpin(cx)
    }
}

impl fmt::Debug for TopicCreation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicCreation").field("topic", &self.topic.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for TopicUpdate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicUpdate").field("topic", &self.name).finish_non_exhaustive()
    }
}
