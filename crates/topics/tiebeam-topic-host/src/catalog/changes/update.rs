//! Changes the partitions, the replicas and the settings of a topic, in one transaction.

use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_kv::{Keys, Op, Txn};
use tiebeam_topics::catalog::{Mode, Retention, TOPIC_NAME_BYTES_MAX, TopicEntry, TopicMeta};
use tiebeam_topics::settings::{SettingChanges, SettingError};
use tiebeam_wire::{ClusterVersion, NodeId};

use super::assignment::check_chosen;
use super::{check, check_not_reserved};
use crate::catalog::cache::Cached;
use crate::catalog::pins::Pins;
use crate::catalog::replication::{self, wanted_for};
use crate::catalog::{Catalog, CreateTopicError, check_not_internal};

/// The changes to a topic. The rest stays as it is.
#[derive(Debug, Default)]
pub(crate) struct Update {
    pub(crate) partitions: Option<u32>,
    /// Setting it also unpins all partitions.
    pub(crate) replicas: Option<usize>,
    pub(crate) settings: Option<SettingChanges>,
    /// The nodes of each added partition, or none.
    pub(crate) chosen: Vec<Vec<NodeId>>,
}

impl Catalog {
    /// Adds partitions to `topic` until it has `partitions`. New partitions have as many replicas as the others.
    ///
    /// # Errors
    /// Fails as [`Catalog::create`] and [`Catalog::alter`] do, or with [`CreateTopicError::Fewer`] if the topic has
    /// more partitions.
    pub async fn add_partitions(&self, topic: &str, partitions: u32) -> Result<TopicMeta, CreateTopicError> {
        let update = Update { partitions: Some(partitions), ..Update::default() };
        Ok(self.located(self.update_entry(topic, update, Mode::Apply).await?.0.meta.clone()))
    }

    /// Sets the number of replicas of each partition of `topic`, and returns it: two become three if there are three
    /// cores. The controller adds or removes the replicas afterwards, and again chooses the nodes of partitions that
    /// were assigned by hand.
    ///
    /// # Errors
    /// Fails as [`Catalog::alter`] does, or with [`CreateTopicError::Replication`] or [`CreateTopicError::Upgrade`].
    pub async fn set_replicas(&self, topic: &str, count: usize) -> Result<usize, CreateTopicError> {
        Ok(self.update_entry(topic, Update { replicas: Some(count), ..Update::default() }, Mode::Apply).await?.1)
    }

    /// Sets which records each partition of `topic` keeps.
    ///
    /// # Errors
    /// Returns [`CreateTopicError::NotFound`], [`CreateTopicError::Internal`], [`CreateTopicError::Setting`],
    /// [`CreateTopicError::Kv`] or [`CreateTopicError::Entry`].
    pub async fn alter(&self, topic: &str, retention: Retention) -> Result<TopicMeta, CreateTopicError> {
        let entry = self.alter_entry(topic, SettingChanges::new().retention(retention), Mode::Apply).await?;
        Ok(self.located(entry.meta.clone()))
    }

    pub(in crate::catalog) async fn alter_entry(
        &self,
        topic: &str,
        changes: SettingChanges,
        mode: Mode,
    ) -> Result<Arc<TopicEntry>, CreateTopicError> {
        Ok(self.update_entry(topic, Update { settings: Some(changes), ..Update::default() }, mode).await?.0)
    }

    /// Makes all changes of `update`, or none. Returns the topic and its number of replicas.
    pub(crate) fn update_entry<'a>(
        &'a self,
        topic: &'a str,
        update: Update,
        mode: Mode,
    ) -> BoxFuture<'a, Result<(Arc<TopicEntry>, usize), CreateTopicError>> {
        Box::pin(async move {
            self.check_changeable(topic, &update).await?;
            let layout = if update.replicas.is_some() { self.latest_layout().await? } else { self.layout().await? };
            let cores = layout.cores.len();

            loop {
                let Cached { entry: old, revision, .. } = self.read_existing(topic).await?;
                let wanted = match update.replicas {
                    Some(count) if (1..=cores).contains(&count) => wanted_for(Some(count)),
                    Some(replication) => {
                        return Err(CreateTopicError::Replication { topic: topic.to_owned(), replication, cores });
                    }
                    None => self.wanted_replicas(&layout, &old.meta).await?,
                };
                let replicas = wanted.min(cores);

                let more = update.partitions.map_or(Ok(0), |asked| count_added(&old.meta, asked, replicas, cores))?;
                let new = self.with_settings(&old, update.settings.as_ref()).await?;
                if more == 0 && update.replicas.is_none() && new.config == old.config {
                    return Ok((old, replicas));
                }

                check_chosen(&update.chosen, more, replicas)?;
                let pins = self.read_pins(topic).await?;
                let fewest_pinned = pins.replica_counts().first().copied().filter(|_| update.replicas.is_none());
                new.config.check(fewest_pinned.map_or(replicas, |pinned| pinned.min(replicas)))?;

                let (new, mut txn, counts) = match more {
                    0 => (new, Txn::of(Vec::new()), None),
                    _ => {
                        let (new, txn, counts) = self.grow(&layout, new, more, replicas, &update.chosen).await?;
                        (new, txn, Some(counts))
                    }
                };
                pins.guard(topic, &mut txn);
                if update.replicas.is_some() {
                    txn.then.extend([replication::put(topic, wanted), Op::Delete(Keys::One(Pins::key(topic)))]);
                }

                if mode == Mode::Validate {
                    return Ok((Arc::new(new), replicas));
                }
                if let Some(new) = self.write(new, revision, txn).await? {
                    if let Some(counts) = counts {
                        self.keep_counts(counts);
                    }
                    let partitions = new.meta.partitions.len();
                    tracing::info!(topic, partitions, replicas, settings = ?new.config, "topic altered");
                    return Ok((new, replicas));
                }
            }
        })
    }

    async fn check_changeable(&self, topic: &str, update: &Update) -> Result<(), CreateTopicError> {
        // More replicas only make the records of transactions safer.
        if update.partitions.is_some() || update.settings.is_some() {
            check_not_internal(topic)?;
            crate::catalog::check_not_files(topic)?;
        }
        if update.partitions.is_some() {
            crate::catalog::check_not_events(topic)?;
        }
        check_not_reserved(topic)?;
        if topic.len() > TOPIC_NAME_BYTES_MAX {
            return Err(CreateTopicError::NotFound(topic.chars().take(TOPIC_NAME_BYTES_MAX).collect()));
        }
        if update.replicas.is_some() {
            let allowed = self.cluster_version().await?.require(ClusterVersion::V3, "changing the number of replicas");
            allowed.map_err(CreateTopicError::Upgrade)?;
        }
        Ok(())
    }

    async fn with_settings(
        &self,
        old: &TopicEntry,
        changes: Option<&SettingChanges>,
    ) -> Result<TopicEntry, CreateTopicError> {
        let Some(changes) = changes else { return Ok(old.clone()) };
        let config = changes.apply(old.config.clone())?;
        if config.differences(&old.config).any(|setting| !matches!(setting.name, "retention.ms" | "retention.bytes")) {
            crate::catalog::check_not_events(&old.meta.name)?;
        }
        if let Some(fixed) = config.differences(&old.config).find(|setting| setting.is_fixed()) {
            return Err(SettingError::Fixed(fixed.name).into());
        }
        self.for_cluster_version(TopicEntry::new(old.meta.name.clone(), old.meta.partitions.clone(), config)).await
    }
}

/// Returns how many partitions `topic` lacks to have as many as are `asked` for.
fn count_added(topic: &TopicMeta, asked: u32, replicas: usize, cores: usize) -> Result<u32, CreateTopicError> {
    check(&topic.name, asked, replicas, cores)?;
    let partitions = topic.partitions.len() as u32;
    asked.checked_sub(partitions).ok_or_else(|| CreateTopicError::Fewer {
        topic: topic.name.clone(),
        partitions,
        asked,
    })
}
