//! The keys that a confined edge may read because of its assignments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_cluster::PeerIdentity;
use tiebeam_deployments::{Assignment, AssignmentId, Version, keys};
use tiebeam_files::FileStore;
use tiebeam_kv::setting_keys;
use tiebeam_kv::{Kv, KvError};
use tiebeam_world::lock;

use super::assignments::Assignments;

/// The number of remembered grants at which all are forgotten. Those that are still needed are read again.
const REMEMBERED_MAX: usize = 20_000;

/// The keys that one assignment needs.
#[derive(Debug, Default)]
pub(super) struct Grant {
    keys: BTreeSet<String>,
    prefixes: Vec<String>,
}

/// Finds the grants of confined edges.
pub(super) struct Grants {
    kv: Kv,
    assignments: Arc<Assignments>,
    /// By assignment and version. No id is used twice, and a version never changes.
    remembered: Mutex<BTreeMap<(AssignmentId, u64), Arc<Grant>>>,
}

impl Grant {
    /// Returns the versions of the deployment, and the files and secrets that `spec` names for the node `edge`.
    fn of(spec: &ServiceSpec, edge: &str) -> Self {
        let secrets = spec.secrets.values().chain(&spec.image.login);
        let keys = secrets.flat_map(|path| setting_keys(edge, path)).collect();

        let mut prefixes = vec![keys::versions_of(&spec.name)];
        prefixes.extend(spec.files.as_ref().and_then(|files| FileStore::keys_of(&files.sha256)));
        Self { keys, prefixes }
    }

    pub(super) fn has_key(&self, key: &str) -> bool {
        self.keys.contains(key) || self.has_prefix(key)
    }

    /// Returns whether all keys with `prefix` are granted.
    pub(super) fn has_prefix(&self, prefix: &str) -> bool {
        self.prefixes.iter().any(|granted| prefix.starts_with(granted))
    }
}

impl Grants {
    pub(super) fn new(kv: Kv, assignments: Arc<Assignments>) -> Self {
        Self { kv, assignments, remembered: Mutex::default() }
    }

    /// Returns whether one of the grants of `edge` satisfies `suffices`.
    pub(super) async fn allows(
        &self,
        edge: &PeerIdentity,
        suffices: impl Fn(&Grant) -> bool + Sync,
    ) -> Result<bool, KvError> {
        if self.any(edge, self.assignments.of(edge.node), &suffices).await? {
            return Ok(true);
        }

        // The edge may have read an assignment that this core's copy still lacks.
        let stored = self.kv.list(&keys::assignments_of(edge.node)).await?;
        let newest = stored.iter().filter_map(|pair| serde_json::from_slice(&pair.value).ok()).collect();
        self.any(edge, newest, &suffices).await
    }

    async fn any(
        &self,
        edge: &PeerIdentity,
        assignments: Vec<Assignment>,
        suffices: &(dyn Fn(&Grant) -> bool + Sync),
    ) -> Result<bool, KvError> {
        for assignment in assignments {
            if suffices(&*self.grant(edge, &assignment).await?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn grant(&self, edge: &PeerIdentity, assignment: &Assignment) -> Result<Arc<Grant>, KvError> {
        let id = (assignment.id, assignment.version);
        let remembered = lock(&self.remembered).get(&id).cloned();
        if let Some(grant) = remembered {
            return Ok(grant);
        }

        let stored = self.kv.get(&keys::version(&assignment.deployment, assignment.version)).await?;
        let Some(version) = stored.and_then(|pair| serde_json::from_slice::<Version>(&pair.value).ok()) else {
            // The deployment is being deleted, which the edge must be able to see.
            return Ok(Arc::new(Grant {
                prefixes: vec![keys::versions_of(&assignment.deployment)],
                ..Grant::default()
            }));
        };
        let grant = Arc::new(Grant::of(&version.spec, &edge.name));

        let mut remembered = lock(&self.remembered);
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(id, Arc::clone(&grant));
        Ok(grant)
    }
}
