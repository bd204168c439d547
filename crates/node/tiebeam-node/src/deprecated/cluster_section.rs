//! The section `[cluster]` as releases offered it to programs. Its fields are public, so it can never change.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::config::ClusterSection as Current;

/// The cluster to which the node belongs. The reference of the configuration describes each key.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSection {
    /// `cluster.name`
    pub name: String,
    /// `cluster.cookie`
    pub cookie: String,
    /// `cluster.cookie_previous`
    pub cookie_previous: String,
    /// `cluster.revoked_nodes`
    pub revoked_nodes: Vec<u64>,
    /// `cluster.revoked_serials`
    pub revoked_serials: Vec<String>,
    /// `cluster.cores`
    pub cores: BTreeMap<String, String>,
    /// `cluster.seeds`
    pub seeds: Vec<String>,
    /// `cluster.split`
    pub split: String,
    /// `cluster.cut_off`
    pub cut_off: String,
    /// `cluster.edges`
    pub edges: String,
    /// `cluster.relay`
    pub relay: bool,
    /// `cluster.lease_ms`
    pub lease_ms: u64,
    /// `cluster.idle_timeout_ms`
    pub idle_timeout_ms: u64,
    /// `cluster.replace_after_ms`
    pub replace_after_ms: u64,
}

impl Default for ClusterSection {
    fn default() -> Self {
        Current::default().into()
    }
}

impl fmt::Debug for ClusterSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Current::from(self.clone()).fmt(f)
    }
}

impl From<ClusterSection> for Current {
    fn from(section: ClusterSection) -> Self {
        Self {
            name: section.name,
            cookie: section.cookie,
            cookie_previous: section.cookie_previous,
            revoked_nodes: section.revoked_nodes,
            revoked_serials: section.revoked_serials,
            cores: section.cores,
            seeds: section.seeds,
            split: section.split,
            cut_off: section.cut_off,
            edges: section.edges,
            relay: section.relay,
            lease_ms: section.lease_ms,
            idle_timeout_ms: section.idle_timeout_ms,
            replace_after_ms: section.replace_after_ms,
            ..Self::default()
        }
    }
}

impl From<Current> for ClusterSection {
    fn from(section: Current) -> Self {
        Self {
            name: section.name,
            cookie: section.cookie,
            cookie_previous: section.cookie_previous,
            revoked_nodes: section.revoked_nodes,
            revoked_serials: section.revoked_serials,
            cores: section.cores,
            seeds: section.seeds,
            split: section.split,
            cut_off: section.cut_off,
            edges: section.edges,
            relay: section.relay,
            lease_ms: section.lease_ms,
            idle_timeout_ms: section.idle_timeout_ms,
            replace_after_ms: section.replace_after_ms,
        }
    }
}
