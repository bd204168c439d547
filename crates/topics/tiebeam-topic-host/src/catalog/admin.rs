//! The catalog as the clients of topics see it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_kv::KvError;
use tiebeam_topics::catalog::{
    self, CatalogError, Mode, NewTopic, PartitionMeta, Retention, TopicAdmin, TopicEntry, TopicError, TopicMeta,
};
use tiebeam_topics::settings::SettingChanges;

use super::changes::Update;
use super::creation::Creation;
use super::restore::check_restored;
use super::{Catalog, CreateTopicError};
use crate::backup_holds::{Held, keeps_records};

/// How often a deletion that waits for a backup looks whether it may go on.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long it waits for the key store. It then goes on, and a backup notices what it has lost.
const HOLD_READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Catalog {
    async fn are_deletions_held(&self) -> bool {
        let is_held = tiebeam_world::timeout(HOLD_READ_TIMEOUT, Held::Deletions.is_held(self.kv())).await;
        matches!(is_held, Ok(Ok(true)))
    }
}

impl catalog::Catalog for Catalog {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        async move { self.find(name).await.map_err(unreadable) }.boxed()
    }

    fn latest_topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        async move { Ok(self.latest_entry(name).await?.map(|entry| entry.meta.clone())) }.boxed()
    }

    fn entry<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicEntry>>, CatalogError>> {
        async move { self.find_entry(name).await.map_err(unreadable) }.boxed()
    }

    fn latest_entry<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicEntry>>, CatalogError>> {
        async move {
            let stored = self.stored(name).await;
            stored.and_then(|found| found.map(check_restored).transpose()).map_err(unreadable)
        }
        .boxed()
    }

    fn schemas(&self) -> tiebeam_topics::schema::Schemas {
        self.schemas.clone()
    }
}

impl TopicAdmin for Catalog {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        async move { Ok(Self::list(self).await?) }.boxed()
    }

    fn is_held_for_backup<'a>(&'a self, partition: &'a PartitionMeta, wait: Duration) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let began = tiebeam_world::now();
            if !self.are_deletions_held().await {
                return false;
            }

            let is_exempt = self.list_with_settings().await.unwrap_or_default().iter().any(|(topic, settings)| {
                topic.partitions.iter().any(|own| own.group == partition.group) && !keeps_records(&topic.name, settings)
            });
            if is_exempt {
                return false;
            }

            while tiebeam_world::now().since(began) < wait {
                tiebeam_world::sleep(HOLD_POLL_INTERVAL).await;
                if !self.are_deletions_held().await {
                    return false;
                }
            }
            true
        })
    }

    fn create(&self, topic: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        let created = self.create_entry(topic, SettingChanges::new(), Creation::Idempotent, Mode::Apply);
        async move { Ok(created.await.map_err(without_setting)?.meta.clone()) }.boxed()
    }

    fn alter<'a>(&'a self, topic: &'a str, retention: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        async move { Self::alter(self, topic, retention).await.map_err(without_setting) }.boxed()
    }

    fn add_partitions<'a>(&'a self, topic: &'a str, partitions: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        async move { Self::add_partitions(self, topic, partitions).await.map_err(without_setting) }.boxed()
    }

    fn delete<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        async move { Ok(Self::delete(self, topic).await?) }.boxed()
    }

    fn replication<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Option<usize>, TopicError>> {
        async move { Ok(self.asked_replicas(topic).await?) }.boxed()
    }

    fn set_replicas<'a>(&'a self, topic: &'a str, count: usize) -> BoxFuture<'a, Result<usize, TopicError>> {
        async move { Ok(Self::set_replicas(self, topic, count).await?) }.boxed()
    }

    fn update<'a>(
        &'a self,
        topic: &'a str,
        partitions: Option<u32>,
        replicas: Option<usize>,
        changes: SettingChanges,
    ) -> BoxFuture<'a, Result<(TopicMeta, usize), TopicError>> {
        let settings = Some(changes).filter(|changes| *changes != SettingChanges::new());
        let updated =
            self.update_entry(topic, Update { partitions, replicas, settings, chosen: Vec::new() }, Mode::Apply);
        async move { Ok(updated.await.map(|(entry, replicas)| (self.located(entry.meta.clone()), replicas))?) }.boxed()
    }

    fn create_with_settings(
        &self,
        topic: NewTopic,
        settings: SettingChanges,
        mode: Mode,
    ) -> BoxFuture<'_, Result<Arc<TopicEntry>, TopicError>> {
        async move { Ok(self.create_entry(topic, settings, Creation::Idempotent, mode).await?) }.boxed()
    }

    fn create_internal(&self, topic: NewTopic, settings: SettingChanges) -> BoxFuture<'_, Result<(), TopicError>> {
        async move { Ok(self.create_any(topic, settings, Creation::Idempotent, Mode::Apply).await.map(drop)?) }.boxed()
    }

    fn alter_settings<'a>(
        &'a self,
        topic: &'a str,
        changes: SettingChanges,
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, TopicError>> {
        async move { Ok(self.alter_entry(topic, changes, mode).await?) }.boxed()
    }
}

fn unreadable(error: CreateTopicError) -> CatalogError {
    match error {
        CreateTopicError::Kv(KvError::Refused(_)) => CatalogError(Box::new(TopicError::from(error))),
        error => CatalogError(Box::new(error)),
    }
}

/// Callers that name no settings expect [`TopicError::Invalid`] for a limit that is refused.
fn without_setting(error: CreateTopicError) -> TopicError {
    match error {
        CreateTopicError::Setting(error) => TopicError::Invalid(error.to_string()),
        error => error.into(),
    }
}
