//! Keeps the cluster's version on this node.
//!
//! The version only grows, so it needs no consensus: each core stores it in its data directory before it uses it, and
//! every node adopts a higher one from any core.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_cluster::Cluster;
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use super::Outcome;
use crate::data_dir::VersionFile;

pub(super) struct Versions {
    cluster: Cluster,
    /// `None` on an edge, and in a simulation.
    file: Option<Arc<VersionFile>>,
    /// Whether this node started without data, and has met no voter that had any.
    is_founding: AtomicBool,
    /// Whether this node doubts that its cluster is new, although it has no data.
    is_held: AtomicBool,
}

impl Versions {
    pub(super) fn new(cluster: Cluster, file: Option<VersionFile>, is_founding: bool) -> Self {
        if cluster.role() == Role::Edge {
            cluster.expect_version();
        }
        if let Some(file) = &file {
            tracing::debug!(version = %file.stored(), is_founding, "starting with the stored cluster version");
            cluster.raise_version(file.stored());
        }

        Self {
            cluster,
            is_founding: AtomicBool::new(is_founding),
            is_held: AtomicBool::new(false),
            file: file.map(Arc::new),
        }
    }

    pub(super) fn is_founding(&self) -> bool {
        self.is_founding.load(Ordering::Relaxed)
    }

    pub(super) fn hold(&self) {
        self.is_held.store(true, Ordering::Relaxed);
    }

    pub(super) fn release(&self) {
        self.is_held.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Relaxed)
    }

    /// Takes the outcomes of probing all voters. If all of them are founding, the cluster is new, and begins at the
    /// newest version that all support.
    pub(super) async fn learn(&self, outcomes: &BTreeMap<NodeId, Outcome>) {
        let mut highest = self.cluster.version();
        let mut common = Some(ClusterVersion::NEWEST);
        for outcome in outcomes.values() {
            match outcome {
                Outcome::Answered { answer, .. } if answer.is_founding => {
                    highest = highest.max(answer.version);
                    common = common.min(Some(answer.supported));
                }
                Outcome::Answered { answer, .. } => {
                    highest = highest.max(answer.version);
                    self.is_founding.store(false, Ordering::Relaxed);
                }
                Outcome::Unsupported => self.is_founding.store(false, Ordering::Relaxed),
                Outcome::Silent => common = None,
            }
        }

        let founds = self.is_founding() && !self.is_held() && outcomes.contains_key(&self.cluster.node());
        let version = match common {
            Some(common) if founds => common.max(highest),
            _ => highest,
        };
        if version > self.cluster.version() {
            tracing::debug!(%version, %highest, founds, "voters have a higher cluster version, or found the cluster");
        }
        self.adopt(version).await;

        if self.cluster.role() == Role::Edge && outcomes.values().any(|outcome| !matches!(outcome, Outcome::Silent)) {
            // Ends the wait for the version also in a cluster that has the lowest one.
            self.cluster.raise_version(self.cluster.version());
        }
    }

    /// Stores and then uses `version`, if it is higher than the current one. A failure is logged, and the next probe
    /// tries again.
    pub(super) async fn adopt(&self, version: ClusterVersion) {
        let version = version.min(ClusterVersion::NEWEST);
        if version <= self.cluster.version() {
            return;
        }

        if let Some(file) = self.file.clone() {
            let stored = tiebeam_world::blocking(move || file.store(version)).await;
            if let Err(error) = stored.unwrap_or_else(|error| Err(std::io::Error::other(error.to_string()))) {
                return tracing::warn!(%version, %error, "cluster version can't be stored, so it isn't used yet");
            }
        }

        self.cluster.raise_version(version);
        tracing::info!(%version, "cluster version raised");
    }
}
