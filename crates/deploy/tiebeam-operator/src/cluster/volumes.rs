//! Creates, enlarges and replaces the volume claims of the nodes.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use serde_json::json;
use tiebeam_admin_client::Client;

use super::admin;
use super::pod::node_labels;
use super::run::Run;
use super::state::{Node, Phase};
use crate::error::{Error, Result};
use crate::json;
use crate::resource::Pending;

/// The annotation of a claim with a hash of the location for which it was made.
const LOCATION: &str = "tiebeam.dev/location";

impl Run<'_> {
    /// Gives a node the claim that its spec asks for. A core that has lost its claim gets another only if `admin` says
    /// that the others have all its data.
    pub(super) async fn apply_claim(&self, admin: Option<&Client>, node: &Node) -> Result<Option<Pending>> {
        let storage = match &node.pool {
            None => Some(&self.cluster.spec.cores.storage),
            Some(pool) => self.pools.get(pool).and_then(|pool| pool.spec.storage.as_ref()),
        };
        let name = node.object_name(&self.name);
        let location = json::hash(&node.location);
        let live = self.observed.claims.get(&name);
        let Some(storage) = storage.filter(|_| node.location.has_volume && node.phase <= Phase::Member) else {
            return Ok(None);
        };

        // A volume that is to be replaced stays as it is.
        let is_replaced =
            storage.class_name != node.location.storage_class || self.cluster.spec.replace_nodes.contains(&node.id);
        let is_misplaced =
            |claim: &PersistentVolumeClaim| claim.annotations().get(LOCATION).is_some_and(|old| *old != location);
        let is_lost = live.is_none() && node.is_core() && node.phase == Phase::Member;
        match live {
            // A founder that has never run was given another location.
            Some(claim) if node.phase == Phase::Joining && is_misplaced(claim) => {
                return self.context.delete(live).await.map(|()| None);
            }
            Some(claim) if is_replaced || claim.metadata.deletion_timestamp.is_some() => return Ok(None),
            None if is_lost && self.cluster.spec.replace_nodes.contains(&node.id) => return Ok(None),
            None if is_lost && !is_dispensable(admin, node).await? => {
                let why = "the other cores don't have all its data, or don't answer";
                let hint = "hint: create the claim again for its old volume, or see the manual on lost volumes";
                return Ok(Some(Pending::new("Blocked", format!("claim {name} is gone, and {why}; {hint}"))));
            }
            _ => {}
        }

        let mut metadata = self.durable_metadata(&name);
        metadata["labels"] = node_labels(&self.name, node);
        metadata["annotations"] = json!({ LOCATION: location });
        let resources = json!({ "requests": { "storage": storage.size } });
        let class = &node.location.storage_class;
        let spec = json!({ "accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": resources });

        match self.context.apply(live, json!({ "metadata": metadata, "spec": spec })).await {
            Err(error) if live.is_some() && error.is_refusal() => {
                let hint = "hint: take the size back, or add the nodes to replaceNodes";
                return Err(Error::Invalid(format!(
                    "claim {name} can't get the size {}: {error}; {hint}",
                    storage.size
                )));
            }
            applied => drop(applied?),
        }

        if is_lost {
            self.report("VolumeReplaced", format!("{} has lost its volume, and gets an empty one", node.name())).await;
        }
        Ok(None)
    }
}

/// On an empty volume, a core would found again the groups that no other core has, and their data would be gone.
async fn is_dispensable(admin: Option<&Client>, core: &Node) -> Result<bool> {
    let Some(admin) = admin else { return Ok(false) };
    let check = admin::can_stop(admin, core.id).await?;
    Ok(check.offline_count == 0 && admin::awaited_obstacle(&check).is_none())
}
