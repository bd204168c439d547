//! Holds a new cluster closed to clients until its restore is done, or an administrator opens it.
//!
//! A node with `backup.closed_until_restored` starts closed, and opens when the cluster's key says so. The first such
//! node writes that key. A cluster that was opened is never closed again, so the setting can stay.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_kv::{KvError, Revision, Txn};
use tiebeam_subsystem::backup::{BackupError, BackupSource};
use tiebeam_subsystem::{Check, Context, Unready};
use tiebeam_wire::{ClusterVersion, Role};

use crate::empty_cluster::is_empty;
use crate::state::Snapshot;

/// The key, with its two values. Needs cluster version 5.
const KEY: &str = "tiebeam/backup/clients";
const OPEN: &str = "open";
const CLOSED: &str = "closed";

/// How often a closed node reads the key.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a node may take to tell the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// The reasons with which clients are refused, before and after the node has read the key.
const UNDECIDED: &str = "node doesn't know yet whether its cluster is open to clients";
const AWAITS_RESTORE: &str = "cluster is closed to clients until its restore is done";

const HINT: &str = "run tiebeam backup restore ID, or tiebeam backup open to begin without a restore";

/// A core has `backup.closed_until_restored`, and the cluster is neither restored nor opened yet. `tiebeam backup
/// restore` or `tiebeam backup open` ends that.
const CLOSED_CLUSTER: ProblemType = ProblemType::critical("closed_until_restored", "backup", Area::Backups);

/// Closes this node. Call it before the node serves.
pub(crate) fn close(context: &Context) {
    set_refusal(context, Some(UNDECIDED));
}

/// Opens this node when its cluster is open.
pub(crate) async fn follow(context: &Context, sources: &[Arc<dyn BackupSource>]) {
    while context.client_gate.refusal().is_some() {
        match is_open(context, sources).await {
            Ok(true) => {
                tracing::info!("node is open to clients");
                set_refusal(context, None);
            }
            Ok(false) if context.client_gate.refusal() == Some(UNDECIDED) => {
                tracing::info!("{AWAITS_RESTORE}; hint: {HINT}");
                set_refusal(context, Some(AWAITS_RESTORE));
            }
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "node stays closed, since it can't find out whether to open"),
        }
        tiebeam_world::sleep(POLL_INTERVAL).await;
    }
}

/// Opens the cluster permanently. This node is open on return, and the others follow.
pub(crate) async fn open(context: &Context) -> Result<(), BackupError> {
    if has_key(context).await? {
        context.kv.put(KEY, OPEN).await.map_err(|error| unavailable(&error))?;
    }
    set_refusal(context, None);
    Ok(())
}

/// Returns why the node isn't ready. An edge has no data of its own, so it is closed while a core is.
pub(crate) fn health(context: &Context) -> Option<Unready> {
    if let Some(reason) = context.client_gate.refusal() {
        return Some(Unready::new(reason));
    }
    let is_closed = context.cluster.role() == Role::Edge && context.cluster.has_core_unready_for(AWAITS_RESTORE);
    is_closed.then(|| Unready::new(AWAITS_RESTORE))
}

/// Makes the check that lists a closed cluster as a problem.
pub(crate) fn check(context: &Context) -> Check {
    let gate = context.client_gate.clone();
    Check::of_node("the closure until a restore", &[CLOSED_CLUSTER], move || {
        let is_closed = gate.refusal() == Some(AWAITS_RESTORE);
        let problem = is_closed.then(|| CLOSED_CLUSTER.of("restore", AWAITS_RESTORE, HINT));
        std::future::ready(Ok(Vec::from_iter(problem)))
    })
}

fn set_refusal(context: &Context, reason: Option<&'static str>) {
    context.cluster.refuse_clients(reason);
    context.client_gate.set(reason);
}

/// Reads the key, and writes it if no node has.
async fn is_open(context: &Context, sources: &[Arc<dyn BackupSource>]) -> Result<bool, BackupError> {
    let kv = &context.kv;
    loop {
        if let Some(pair) = kv.get(KEY).await.map_err(|error| unavailable(&error))? {
            return Ok(pair.value == OPEN);
        }
        if !has_key(context).await? {
            tracing::info!("cluster isn't held closed, since an earlier release has founded it");
            return Ok(true);
        }

        // A restore is recorded before it writes, so its data never passes for that of clients.
        let is_new = is_empty(sources).await? || !Snapshot::read(kv).await?.state.restores.is_empty();
        if !is_new {
            tracing::info!("cluster isn't held closed, since it has data already");
        }
        let first_write = Txn::put_if(KEY, Revision(0), if is_new { CLOSED } else { OPEN });
        kv.txn(&first_write).await.map_err(|error| unavailable(&error))?;
    }
}

/// Returns whether the cluster's version allows the key.
async fn has_key(context: &Context) -> Result<bool, BackupError> {
    let version = context.client.cluster_version(VERSION_TIMEOUT).await;
    Ok(version.map_err(|error| BackupError::failed("cluster's version isn't known", &error))? >= ClusterVersion::V5)
}

fn unavailable(error: &KvError) -> BackupError {
    BackupError::failed(format_args!("key {KEY} isn't available"), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_golden() {
        assert_eq!([KEY, OPEN, CLOSED], ["tiebeam/backup/clients", "open", "closed"]);
    }
}
