//! The configuration as releases offered it to programs.
//!
//! Its fields are public, so it can never change. The node uses a type of its own, which users can't name, and which is
//! free to grow. The two still share most sections. Before a section without `#[non_exhaustive]` gets a key, copy it
//! into this file, as `Config` is. [`Config::read`] must then refuse a file with a key that the copy would lose.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tiebeam_cluster::quorum::SplitStrategy;
use tiebeam_cluster::services::WhenCutOff;
use tiebeam_cluster::{EdgeTopology, Seed};
use tiebeam_resources::Thresholds;
use tiebeam_wire::{NodeId, Role};

use super::cluster_section::ClusterSection;
use crate::config::{
    AccessSection, ChaosSection, Config as Current, ConfigError, HttpsSection, JoinSection, ListenSection,
    MetricsSection, NodeSection, OtlpHeadersSection, TlsSection, TracesSection,
};
#[cfg(feature = "node")]
use crate::config::{BackupSection, KafkaSection, ModelsSection, ServicesSection};
#[cfg(feature = "durable")]
use crate::config::{TasksSection, TopicsSection};
use crate::tasks::BackgroundSection;
use crate::telemetry::section::LogSection;

/// All sections of the file.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[doc(hidden)]
#[deprecated(since = "0.1.5", note = "use `Node::builder()` with `config_file` and `set`")]
pub struct Config {
    /// `[node]`
    pub node: NodeSection,
    /// `[listen]`
    pub listen: ListenSection,
    /// `[tls]`
    pub tls: TlsSection,
    /// `[https]`
    pub https: HttpsSection,
    /// `[cluster]`
    pub cluster: ClusterSection,
    /// `[join]`
    pub join: JoinSection,
    /// `[topics]`
    #[cfg(feature = "durable")]
    pub topics: TopicsSection,
    /// `[kafka]`
    #[cfg(feature = "node")]
    pub kafka: KafkaSection,
    /// `[backup]`
    #[cfg(feature = "node")]
    pub backup: BackupSection,
    /// `[access]`
    pub access: AccessSection,
    /// `[tasks]`
    #[cfg(feature = "durable")]
    pub tasks: TasksSection,
    /// `[services]`
    #[cfg(feature = "node")]
    pub services: ServicesSection,
    /// `[models]`
    #[cfg(feature = "node")]
    pub models: ModelsSection,
    /// `[resources]`
    pub resources: Thresholds,
    /// `[chaos]`
    pub chaos: ChaosSection,
    /// `[metrics]`
    pub metrics: MetricsSection,
    /// `[traces]`
    pub traces: TracesSection,
    /// `[otlp_headers]`
    pub otlp_headers: OtlpHeadersSection,
    /// `[log]`
    pub log: LogSection,
    /// `[background]`
    pub background: BackgroundSection,
    /// `[apps]`
    pub apps: BTreeMap<String, toml::Table>,
}

impl Config {
    /// Reads the file at `path`, if given, and the environment.
    pub fn read(path: Option<&Path>) -> Result<Self, ConfigError> {
        Self::keeping_all_keys(Current::read(path)?)
    }

    /// Reads the file at `path`. `overrides` are the names and values of `TIEBEAM_SECTION_KEY` variables.
    pub fn load(path: &Path, overrides: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        Self::keeping_all_keys(Current::load(path, overrides)?)
    }

    /// Returns the node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        NodeId(self.node.id)
    }

    /// Returns the node's role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.current().role()
    }

    /// Returns the address for Kafka's clients.
    #[must_use]
    #[cfg(feature = "node")]
    pub fn kafka_listen(&self) -> Option<std::net::SocketAddr> {
        self.current().kafka_listen()
    }

    /// Returns the address at which other nodes reach this one.
    #[must_use]
    pub fn advertise(&self) -> Option<Seed> {
        self.current().advertise()
    }

    /// Returns the addresses at which to find other nodes.
    #[must_use]
    pub fn seeds(&self) -> Vec<Seed> {
        self.current().seeds()
    }

    /// Returns which part of a split cluster continues.
    #[must_use]
    pub fn split(&self) -> SplitStrategy {
        self.current().split()
    }

    /// Returns what happens to services when the node is cut off.
    #[must_use]
    pub fn cut_off(&self) -> WhenCutOff {
        self.current().cut_off()
    }

    /// Returns to which nodes an edge connects.
    #[must_use]
    pub fn edges(&self) -> EdgeTopology {
        self.current().edges()
    }

    /// Returns the cores with their addresses.
    #[must_use]
    pub fn cores(&self) -> BTreeMap<NodeId, Seed> {
        self.current().cores()
    }

    /// Converts a configuration, unless it sets a key for which this type has no field.
    fn keeping_all_keys(config: Current) -> Result<Self, ConfigError> {
        let converted = Self::from(config.clone());
        let kept = converted.current();
        let keys = [
            ("storage.logs", config.storage.logs, kept.storage.logs),
            ("cluster.workflow_partitions", config.cluster.workflow_partitions, kept.cluster.workflow_partitions),
        ];

        match keys.into_iter().find(|(_, set, kept)| set != kept) {
            Some((key, value, _)) => {
                let reason = "`Config` would lose it; hint: use `Node::builder()` with `config_file`".to_owned();
                Err(ConfigError::Value { key, value: value.to_string(), reason })
            }
            None => Ok(converted),
        }
    }

    fn current(&self) -> Current {
        self.clone().into()
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current().fmt(f)
    }
}

impl From<Config> for Current {
    fn from(config: Config) -> Self {
        Self {
            node: config.node,
            listen: config.listen,
            tls: config.tls,
            https: config.https,
            cluster: config.cluster.into(),
            join: config.join,
            #[cfg(feature = "durable")]
            topics: config.topics,
            #[cfg(feature = "node")]
            kafka: config.kafka,
            #[cfg(feature = "node")]
            backup: config.backup,
            access: config.access,
            #[cfg(feature = "durable")]
            tasks: config.tasks,
            #[cfg(feature = "node")]
            services: config.services,
            #[cfg(feature = "node")]
            models: config.models,
            resources: config.resources,
            chaos: config.chaos,
            metrics: config.metrics,
            traces: config.traces,
            otlp_headers: config.otlp_headers,
            log: config.log,
            background: config.background,
            storage: crate::config::StorageSection::default(),
            apps: config.apps,
        }
    }
}

impl From<Current> for Config {
    fn from(config: Current) -> Self {
        Self {
            node: config.node,
            listen: config.listen,
            tls: config.tls,
            https: config.https,
            cluster: config.cluster.into(),
            join: config.join,
            #[cfg(feature = "durable")]
            topics: config.topics,
            #[cfg(feature = "node")]
            kafka: config.kafka,
            #[cfg(feature = "node")]
            backup: config.backup,
            access: config.access,
            #[cfg(feature = "durable")]
            tasks: config.tasks,
            #[cfg(feature = "node")]
            services: config.services,
            #[cfg(feature = "node")]
            models: config.models,
            resources: config.resources,
            chaos: config.chaos,
            metrics: config.metrics,
            traces: config.traces,
            otlp_headers: config.otlp_headers,
            log: config.log,
            background: config.background,
            apps: config.apps,
        }
    }
}
