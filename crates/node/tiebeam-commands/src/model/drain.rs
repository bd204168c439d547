//! Waits until a drained node has no models.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::model::ModelReplicaState::{Draining, Ready};
use tiebeam_api::model::{ModelList, ModelView};
use tiebeam_api::operations::ListModels;
use tiebeam_world::now;

use crate::deploy::wait::{poll, while_unavailable};
use crate::http::Node;

/// How long a drain waits while no node loads or unloads any of the models.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

impl Node {
    /// Waits until the node called `name` has no replica of a model. Fails if one of them can't leave.
    pub(crate) fn wait_for_models(&self, name: &str) -> Result<()> {
        let mut moved_at = now();
        poll(Duration::MAX, || {
            let list = match self.try_send(ListModels::new()) {
                Ok(list) => list,
                // Its release has no models.
                Err((ErrorKind::NotFound, _)) => return Ok(Break(())),
                Err(error) => return while_unavailable(error),
            };

            let models = remaining(&list, name)?;
            if models.iter().flat_map(|model| &model.replicas).any(|replica| replica.state != Ready) {
                moved_at = now();
            }

            let line = if !models.is_empty() {
                let names: Vec<_> = models.iter().map(|model| model.name.as_str()).collect();
                format!("models still on {name}: {}", names.join(", "))
            } else if !list.models.is_empty() && list.unanswered.iter().any(|silent| silent.node == name) {
                format!("{name} doesn't say which models it has")
            } else {
                return Ok(Break(()));
            };

            let hint = "check that the drain wasn't cancelled, or use tiebeam model unload";
            ensure!(
                now().since(moved_at) < STALL_TIMEOUT,
                "{line}; none has moved for {STALL_TIMEOUT:?}; hint: {hint}"
            );
            Ok(Continue(line))
        })
    }
}

/// Returns the models that `node` still has. Fails if no other node can take one of them.
fn remaining<'a>(list: &'a ModelList, node: &str) -> Result<Vec<&'a ModelView>> {
    let mut models = Vec::new();
    for model in &list.models {
        let Some(replica) = model.replicas.iter().find(|replica| replica.node == node) else { continue };
        if let Some(reason) = &model.unplaced
            && replica.state != Draining
        {
            bail!("model {} can't leave {node}, which stays marked as draining: {reason}", model.name);
        }
        models.push(model);
    }
    Ok(models)
}
