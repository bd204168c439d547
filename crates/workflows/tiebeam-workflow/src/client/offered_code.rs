//! Warns of a workflow whose code no node has. Its start isn't refused, since a node with the code may join later.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tiebeam_cluster::Cluster;
use tiebeam_world::lock;

use super::{Workflows, WorkflowsError};
use crate::dispatcher::Dispatcher;
use crate::limits::NAME_BYTES_MAX;
use crate::query::{InstanceView, Status};

/// The number of workflows whose first start a client checks.
const CHECKED_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct OfferedCode {
    cluster: Cluster,
    /// The workflows that this client has started.
    checked: Mutex<BTreeSet<String>>,
}

impl Workflows {
    /// Lets this client see which workflows the nodes of `cluster` have.
    #[must_use]
    #[doc(hidden)]
    pub fn with_cluster(self, cluster: Cluster) -> Self {
        Self { offered_code: Some(Arc::new(OfferedCode { cluster, checked: Mutex::default() })), ..self }
    }

    /// Returns a warning if this node knows of no node with the code of the workflow `name`.
    #[must_use]
    #[doc(hidden)]
    pub fn missing_code(&self, name: &str) -> Option<String> {
        let is_offered = Dispatcher::is_offered(&self.offered_code.as_ref()?.cluster, name);
        (!is_offered)
            .then(|| format!("no node has the code of workflow {name:?}, so its instances wait; hint: check the name"))
    }

    /// Logs that warning at the first start of a workflow.
    pub(super) fn log_missing_code(&self, name: &str) {
        let Some(offered) = &self.offered_code else { return };
        let mut checked = lock(&offered.checked);
        if checked.contains(name) || checked.len() >= CHECKED_MAX || name.len() > NAME_BYTES_MAX {
            return;
        }
        checked.insert(name.to_owned());
        if let Some(warning) = self.missing_code(name) {
            tracing::warn!("{warning}");
        }
    }

    /// Returns whether an instance hasn't begun, and this node knows of no node with its code.
    pub(super) async fn is_new_without_code(&self, instance: &InstanceView) -> Result<bool, WorkflowsError> {
        let is_new = instance.position == 0 && instance.status == Status::Running;
        if !is_new || self.missing_code(&instance.definition).is_none() {
            return Ok(false);
        }
        // A deployed definition has a version, and needs no code.
        Ok(self.details(&instance.id).await?.is_some_and(|details| details.is_code()))
    }
}
