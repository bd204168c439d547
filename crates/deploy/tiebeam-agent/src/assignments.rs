//! Follows the assignments of this node in the key store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_deployments::{Assignment, Version, command_spec, keys};
use tiebeam_kv::{Keys, Kv, KvError};
use tiebeam_subsystem::uninterrupted;
use tiebeam_world::{blocking_io, sleep};

use crate::assignment_file::{ASSIGNMENTS_FILE, Assigned, AssignmentFile};
use crate::host::Host;

/// How long a node that starts waits for the cores before it trusts its file, whose instances may have moved since.
const CORES_WAIT: Duration = Duration::from_secs(3);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Keeps [`Host::assignments`] and the file up to date. Never returns.
pub(crate) async fn follow(host: Arc<Host>) {
    let dir = host.node.dir.clone();
    let mut saved = blocking_io(move || AssignmentFile::read(&dir)).await.unwrap_or_else(|error| {
        tracing::warn!(file = ASSIGNMENTS_FILE, %error, "can't read the saved assignments: waiting for the cores");
        AssignmentFile::default()
    });
    host.restored.get_or_init(|| saved.assigned.iter().map(|assigned| assigned.assignment.id).collect());

    let fallback = saved.clone();
    let fall_back = async {
        sleep(CORES_WAIT).await;
        if host.assignments.borrow().is_none() {
            let assignments = fallback.assigned.len();
            tracing::debug!(assignments, "no core has answered, so the node starts from its saved assignments");
        }
        host.assignments.send_modify(|assignments| _ = assignments.get_or_insert(fallback));
    };

    let follow = async {
        loop {
            if let Err(error) = update_and_wait(&host, &mut saved).await {
                tracing::debug!(%error, "can't read the assignments: instances keep running");
                sleep(RETRY_PAUSE).await;
            }
        }
    };
    tokio::join!(fall_back, follow);
}

/// Reads all assignments, and waits until one changes.
async fn update_and_wait(host: &Host, saved: &mut AssignmentFile) -> Result<(), KvError> {
    let kv = &host.context.kv;
    let prefix = keys::assignments_of(host.context.cluster.node());
    let keys = Keys::Prefix(prefix);
    let page = kv.snapshot(&keys).await?;

    let current = host.assignments.borrow().clone().unwrap_or_else(|| saved.clone());
    let mut known: BTreeMap<_, _> = current.assigned.into_iter().map(|old| (old.assignment.key(), old)).collect();
    let mut assigned = Vec::new();
    for pair in &page.pairs {
        // The version of a module may change.
        let is_unchanged =
            |old: &Assigned| serde_json::from_slice(&pair.value).is_ok_and(|new: Assignment| new == old.assignment);
        match known.remove(&pair.key).filter(is_unchanged) {
            Some(old) => assigned.push(old),
            None => assigned.extend(read_new(kv, &pair.key, &pair.value).await?),
        }
    }

    let has_used_docker = current.has_used_docker || assigned.iter().any(|new| new.spec.container.is_some());
    let file = AssignmentFile { has_used_docker, assigned };
    // Save first, so that the node knows of each container that it starts.
    if file != *saved {
        tracing::debug!(before = saved.assigned.len(), now = file.assigned.len(), "assignments have changed");
        let dir = host.node.dir.clone();
        let written = file.clone();
        match uninterrupted(blocking_io(move || written.write(&dir))).await {
            Ok(()) => saved.clone_from(&file),
            Err(error) => tracing::warn!(file = ASSIGNMENTS_FILE, %error, "can't save the assignments"),
        }
    }

    host.assignments.send_replace(Some(file));
    kv.watch(keys, Some(page.revision)).await?.next().await.map(drop)
}

/// Adds its spec to an assignment. Returns `None` if the node has nothing to do for it.
async fn read_new(kv: &Kv, key: &str, value: &[u8]) -> Result<Option<Assigned>, KvError> {
    let unreadable = |error: &serde_json::Error| {
        tracing::error!(key, %error, "can't read an assignment; hint: upgrade this node");
    };
    let assignment = serde_json::from_slice::<Assignment>(value).inspect_err(unreadable).ok();
    let Some(assignment) = assignment.filter(|new| !new.is_waiting || new.is_prefetch()) else { return Ok(None) };

    // A version is missing only if its deployment is being deleted.
    let version = kv.get(&keys::version(&assignment.deployment, assignment.version)).await?;
    if version.is_none() {
        let Assignment { deployment, instance, version, .. } = &assignment;
        tracing::debug!(%deployment, instance, version, "assignment is ignored: its version is no longer stored");
    }
    Ok(version.and_then(|pair| {
        let mut spec = serde_json::from_slice::<Version>(&pair.value).inspect_err(unreadable).ok()?.spec;
        if let Some(command) = &assignment.terms.command {
            spec = command_spec(&spec, &command.spec.command);
        }
        Some(Assigned { assignment, spec, revision: pair.created.0 })
    }))
}
