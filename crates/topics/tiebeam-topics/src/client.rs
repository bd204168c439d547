//! Publishes to and reads from topics by name.

mod changes;
mod cursor;
mod done_records;
mod groups;
mod items;
mod losses;
mod members;
mod metrics;
mod offline;
mod offsets;
mod ownership;
mod partition;
mod produce;
mod publish;
mod publish_once;
mod read;
mod settings;
mod status;
mod transfer;

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use tiebeam_log::Client;
use tiebeam_metrics::Scrape;
use tiebeam_resilience::BreakerConfig;
use tiebeam_world::ReadMostly;

pub use self::changes::{TopicCreation, TopicUpdate};
pub use self::cursor::{Cursor, InvalidStart, Start};
pub use self::groups::{GroupError, GroupOffset, GroupStatus};
pub(crate) use self::metrics::{Counters, GroupCounters};
use self::offline::Availability;
pub use self::offline::{HealthSource, ReplicaSet, ReplicaSets};
pub use self::partition::CommitError;
pub use self::publish::PublishError;
pub(crate) use self::publish::check_publishable;
pub use self::read::{Page, ReadError, ReadOptions};
pub use self::status::{PartitionStatus, TopicStatus};
pub use self::transfer::PartitionRestore;
use crate::catalog::{CatalogError, TOPIC_NAME_BYTES_MAX, TopicAdmin, TopicError, TopicMeta};
use crate::fetch::{FetchTransport, LocalReplicas};
use crate::group::Coordinator;
use crate::internal::Owner;
use crate::producer::{OpenError, Producer, ProducerConfig};
use crate::queue;
use crate::schema::Schemas;
use crate::transaction::store::TransactionStore;

/// The topics of a cluster, from any node and from programs outside it. Cheap to clone; clones share their producers.
#[derive(Clone)]
pub struct Topics {
    pub(crate) inner: Arc<Inner>,
    /// The circuit breaker of the groups that are joined through this value.
    pub(crate) breaker: Option<BreakerConfig>,
    /// The part of the cluster whose internal topics and groups this value may change.
    pub(crate) owner: Option<Owner>,
}

pub(crate) struct Inner {
    pub(crate) client: Client,
    pub(crate) transport: Arc<dyn FetchTransport>,
    admin: Arc<dyn TopicAdmin>,
    pub(crate) coordinator: Arc<dyn Coordinator>,
    producer_name: String,
    /// Whether publishing waits for room and for leaders; see [`Topics::patient`].
    is_patient: bool,
    /// One producer for each topic that was published to.
    producers: ReadMostly<HashMap<String, Producer>>,
    pub(crate) counters: Counters,
    pub(crate) queues: queue::Shared,
    availability: Arc<Availability>,
    pub(crate) transactions: OnceLock<Arc<dyn TransactionStore>>,
    local: OnceLock<LocalReplicas>,
}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topics").field("producer", &self.inner.producer_name).finish_non_exhaustive()
    }
}

impl Topics {
    /// Makes a client. It proposes through `client`, reads through `transport`, finds topics in `admin`, and joins
    /// groups through `coordinator`.
    ///
    /// `producer_name` must belong to this process alone: a second process that publishes under the same name fences
    /// this one.
    #[doc(hidden)]
    pub fn new(
        client: Client,
        transport: Arc<dyn FetchTransport>,
        admin: Arc<dyn TopicAdmin>,
        coordinator: Arc<dyn Coordinator>,
        producer_name: String,
    ) -> Self {
        let inner = Inner {
            client,
            transport,
            admin,
            coordinator,
            producer_name,
            is_patient: false,
            producers: ReadMostly::default(),
            counters: Counters::default(),
            queues: queue::Shared::default(),
            availability: Arc::default(),
            transactions: OnceLock::new(),
            local: OnceLock::new(),
        };
        Self { inner: Arc::new(inner), breaker: None, owner: None }
    }

    /// Makes a client with producers of its own, which wait while a partition is full or has no leader. A caller that
    /// got an error instead would have to publish again, and so repeat the records that other partitions have taken.
    pub(crate) fn patient(&self, producer_name: String) -> Self {
        let Inner { client, transport, admin, coordinator, .. } = &*self.inner;
        let inner = Inner {
            client: client.clone(),
            transport: Arc::clone(transport),
            admin: Arc::clone(admin),
            coordinator: Arc::clone(coordinator),
            producer_name,
            is_patient: true,
            producers: ReadMostly::default(),
            counters: Counters::default(),
            queues: queue::Shared::default(),
            availability: Arc::clone(&self.inner.availability),
            transactions: self.inner.transactions.clone(),
            local: self.inner.local.clone(),
        };
        Self { inner: Arc::new(inner), breaker: None, owner: self.owner }
    }

    /// Returns the schemas that check and convert records.
    #[must_use]
    #[doc(hidden)]
    pub fn schemas(&self) -> Schemas {
        self.inner.admin.schemas()
    }

    /// Returns all topics in the order of their names, except the topics of events
    /// and those with the files of deployments.
    ///
    /// # Errors
    /// [`TopicError::Unavailable`].
    pub async fn list(&self) -> Result<Vec<TopicMeta>, TopicError> {
        let mut topics = self.inner.admin.list().await?;
        topics.retain(|topic| !crate::catalog::is_hidden_topic(&topic.name));
        Ok(topics)
    }

    /// Deletes a topic with all its records, delayed ones included, and the offsets of its consumers. When this
    /// succeeds, no node acknowledges records for it any longer.
    ///
    /// # Errors
    /// [`TopicError`]. [`TopicError::Unavailable`] also if the topic is deleted, but most replicas of one of its
    /// partitions haven't confirmed that.
    pub async fn delete(&self, topic: &str) -> Result<(), TopicError> {
        tiebeam_world::consume_budget().await;
        self.check_may_delete(topic).await?;
        let deleted = self.inner.admin.delete(topic).await;
        // Also after an error: the topic may be gone, by this call or by an interrupted one.
        deleted.and(self.delete_queues(topic).await)
    }

    /// Looks a topic up. The result may be a few seconds old.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn find(&self, topic: &str) -> Result<TopicMeta, TopicError> {
        tiebeam_world::consume_budget().await;
        check_name_length(topic)?;
        let found = self.inner.admin.topic(topic).await.map_err(CatalogError::into_topic_error)?;
        found.ok_or_else(|| TopicError::NotFound(topic.to_owned()))
    }

    /// As [`Topics::find`], but reflects every change that was acknowledged before. Use it to compute new settings from
    /// the present ones.
    ///
    /// # Errors
    /// [`TopicError::NotFound`], [`TopicError::Unavailable`].
    pub async fn find_latest(&self, topic: &str) -> Result<TopicMeta, TopicError> {
        tiebeam_world::consume_budget().await;
        check_name_length(topic)?;
        let found = self.inner.admin.latest_topic(topic).await.map_err(CatalogError::into_topic_error)?;
        found.ok_or_else(|| TopicError::NotFound(topic.to_owned()))
    }

    /// Opens a producer on a node. It fences all earlier ones with this `name`, in each partition that it opens.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was done then.
    #[doc(hidden)]
    pub async fn named_producer(&self, topic: &str, name: &str, config: ProducerConfig) -> Result<Producer, OpenError> {
        tiebeam_world::consume_budget().await;
        Producer::open_on_node(self.inner.client.clone(), self.inner.admin.clone(), topic, name, config).await
    }

    /// Returns the cluster's time, in milliseconds since 1970.
    #[doc(hidden)]
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.inner.client.clock().now_ms()
    }

    /// Returns the cluster's time if a majority has agreed on it. Use this to decide what can't be undone.
    #[doc(hidden)]
    #[must_use]
    pub fn verified_now_ms(&self) -> Option<i64> {
        self.inner.client.clock().verified_now_ms()
    }

    /// Writes the metrics of this client and its clones.
    #[doc(hidden)]
    pub fn measure(&self, scrape: &mut Scrape) {
        self.inner.counters.measure(scrape);
    }
}

/// No topic has a longer name, and the catalog would report a lookup that is too large as unavailable.
fn check_name_length(topic: &str) -> Result<(), TopicError> {
    if topic.len() > TOPIC_NAME_BYTES_MAX { Err(TopicError::NotFound(topic.to_owned())) } else { Ok(()) }
}
