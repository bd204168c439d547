//! Finds the two topics of events, and creates them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_cluster::Cluster;
use tiebeam_events::{CLUSTER_TOPIC, USER_TOPIC};
use tiebeam_resilience::Backoff;
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::{NewTopic, PartitionMeta, Retention, TopicError};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{error_chain, lock};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const GIB: u64 = 1024 * 1024 * 1024;

/// The pauses between looks at the cluster's version. A node learns it within moments of its start, but an upgrade may
/// take weeks.
const VERSION_PAUSE: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

/// How long a request waits for a node that has just started to learn the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

/// The origin of events. Each has a topic of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Source {
    Cluster,
    User,
}

impl Source {
    pub(crate) const ALL: [Self; 2] = [Self::Cluster, Self::User];

    pub(crate) const fn topic(self) -> &'static str {
        match self {
            Self::Cluster => CLUSTER_TOPIC,
            Self::User => USER_TOPIC,
        }
    }

    /// Returns the name in metrics and paths.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::User => "user",
        }
    }

    /// Returns the id of the event at `offset`.
    pub(crate) fn id(self, offset: u64) -> String {
        format!("{}{offset}", &self.name()[..1])
    }

    const fn default_retention(self) -> Retention {
        let (days, gibibytes) = match self {
            Self::Cluster => (30, 1),
            Self::User => (7, 4),
        };
        Retention { max_bytes: Some(gibibytes * GIB), max_age_ms: Some(days * DAY_MS), compact: false }
    }
}

/// Why the partition of a source is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookUpError {
    #[error("{}", error_chain(.0))]
    Catalog(#[from] TopicError),
    #[error("topic has no partition")]
    NoPartition,
}

/// The topics of events. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct EventTopics {
    pub(crate) cluster: Cluster,
    client: Topics,
    /// Nobody deletes these topics, so events are written and read while the key store has no majority.
    known: Arc<Mutex<[Option<PartitionMeta>; 2]>>,
}

impl EventTopics {
    pub(crate) fn new(cluster: Cluster, client: Topics) -> Self {
        Self { cluster, client, known: Arc::default() }
    }

    pub(crate) const fn client(&self) -> &Topics {
        &self.client
    }

    /// Returns whether the cluster's version has events, as far as this node knows.
    pub(crate) fn are_enabled(&self) -> bool {
        self.cluster.version() >= ClusterVersion::V3
    }

    /// As [`Self::are_enabled`], but gives the node a moment to learn the version.
    pub(crate) async fn are_enabled_soon(&self) -> bool {
        tiebeam_world::timeout(VERSION_TIMEOUT, self.wait_until_enabled()).await.is_ok()
    }

    pub(crate) async fn wait_until_enabled(&self) {
        let mut attempt = 0_u32;
        while !self.are_enabled() {
            tiebeam_world::sleep(VERSION_PAUSE.delay(attempt / 8, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Returns the partition of `source` if it was found before.
    pub(crate) fn known(&self, source: Source) -> Option<PartitionMeta> {
        lock(&self.known)[source as usize].clone()
    }

    /// Returns the partition of `source`. Waits for cluster version 3, and creates the topic if necessary.
    pub(crate) async fn partition(&self, source: Source) -> Result<PartitionMeta, LookUpError> {
        match self.known(source) {
            Some(partition) => Ok(partition),
            None => self.look_up(source).await,
        }
    }

    /// As [`Self::partition`], but asks the catalog again. A recovery of the key store may have lost the topic.
    pub(crate) async fn look_up(&self, source: Source) -> Result<PartitionMeta, LookUpError> {
        self.wait_until_enabled().await;
        let mut found = self.client.find(source.topic()).await;
        if let Err(TopicError::NotFound(name)) = found {
            tracing::debug!(topic = name, "topic of events doesn't exist, creating it");
            let topic = NewTopic { name, partitions: 1, replicas: None, retention: source.default_retention() };
            // With the cluster's time, a node whose clock is wrong has no influence on retention.
            let settings = SettingChanges::new().set("message.timestamp.type", "LogAppendTime");
            self.client.admin().create_internal(topic, settings).await?;
            found = self.client.find(source.topic()).await;
        }

        let first = found?.partitions.into_iter().next();
        let partition = first.ok_or(LookUpError::NoPartition)?;
        lock(&self.known)[source as usize] = Some(partition.clone());
        Ok(partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catalog_protects_both_topics() {
        assert!(Source::ALL.iter().all(|source| tiebeam_topics::catalog::is_event_topic(source.topic())));
    }
}
