//! Turns a core that a token has admitted from a spare into a core that votes and holds replicas.
//!
//! The new core does this itself, since only a core that is up can be added. The wish is stored with its admission, so
//! it survives any restart.

use std::time::Duration;

use tiebeam_kv::Keys;
use tiebeam_layout::{ChangeError, InvalidChange};
use tiebeam_subsystem::Context;
use tiebeam_wire::{ClusterVersion, NodeId};
use tiebeam_world::error_chain;

/// The pause after an attempt that failed, as it does until the new core is connected to a majority.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Returns the key that exists from the admission of the core `node` until it is in the layout.
pub(super) fn key(node: NodeId) -> String {
    format!("tiebeam/join/cores/{}", node.0)
}

/// Adds this core to the layout, if it was admitted by a token and hasn't done so yet.
pub(crate) async fn add_to_layout(context: &Context) {
    while let Err(error) = try_to_add(context).await {
        tracing::debug!(error = error_chain(&error), "this core can't add itself to the layout yet");
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
}

async fn try_to_add(context: &Context) -> Result<(), ChangeError> {
    let node = context.cluster.node();
    if context.kv.get(&key(node)).await?.is_none() {
        return Ok(());
    }

    tracing::debug!(%node, "this core was admitted by token, adding it to the layout");
    match add(context, node).await {
        Ok(()) => tracing::info!("this core has joined by token, and now takes its share of the replicas"),
        Err(ChangeError::Refused(InvalidChange::Gone(_))) => {
            tracing::debug!("this core was removed before it was added")
        }
        Err(error) => return Err(error),
    }
    context.kv.delete(Keys::One(key(node))).await?;
    Ok(())
}

/// Adds the core `node` to a cluster that was founded again, and has lost the key of its admission. Returns when that
/// has succeeded.
pub(crate) async fn add_again(context: &Context, node: NodeId) {
    while let Err(error) = add(context, node).await {
        tracing::debug!(%node, error = error_chain(&error), "core can't be added to the new cluster yet");
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
}

async fn add(context: &Context, node: NodeId) -> Result<(), ChangeError> {
    // Until this node knows the cluster's version, it would change the layout by the rules of the first one.
    while context.cluster.version() < ClusterVersion::V5 {
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
    context.layout.add(node).await
}
