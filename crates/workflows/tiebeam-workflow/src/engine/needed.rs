//! Finds the finished instances that retention must keep, because another instance needs them.
//!
//! A dead letter needs the children that didn't complete: without their journals, its retry or replacement would repeat
//! their effects under new keys. The replacement of code also takes the results of the other children from them. A
//! replacement needs the old instance, through which signals and reports reach it.

use std::collections::BTreeSet;

use crate::child::responsible_parent;
use crate::client::replace::REPLACED_BY_ATTRIBUTE;
use crate::client::{Workflows, WorkflowsError};
use crate::query::Status;
use crate::replica::Replica;

/// Returns those of the finished instances `ids` that are needed, or may be.
pub(super) async fn among<R: Replica>(replica: &R, workflows: &Workflows, ids: &[String]) -> Vec<String> {
    let mut needed = Vec::new();
    for id in ids {
        let is_completed = replica.read(|partition| partition.status(id)) == Some(Status::Completed);
        if is_completed && parent_in_code(id).is_none() {
            continue;
        }

        let answer = is_needed(workflows, id).await;
        if !matches!(answer, Ok(false)) {
            tracing::debug!(instance = id, error = ?answer.err(), "expired instance stays, since another may need it");
            needed.push(id.clone());
        }
    }
    needed
}

/// Returns whether a dead letter or an unfinished replacement needs the finished instance `id`.
async fn is_needed(workflows: &Workflows, id: &str) -> Result<bool, WorkflowsError> {
    // Notes and attributes come from users too, so they may form a cycle.
    let mut visited = BTreeSet::new();
    let mut id = id.to_owned();
    let mut is_replacement = false;
    while visited.insert(id.clone()) {
        let Some(instance) = workflows.details(&id).await? else { break };
        let status = instance.view.status;
        let is_dead_letter = status == Status::Stuck || (status == Status::Failed && instance.resolution.is_none());
        if is_dead_letter || (is_replacement && !status.is_finished()) {
            return Ok(true);
        }

        let replacement = workflows.attributes(&id).await?.unwrap_or_default().remove(REPLACED_BY_ATTRIBUTE);
        is_replacement = replacement.is_some();
        let parent = responsible_parent(&instance).or_else(|| parent_in_code(&id));
        let Some(next) = replacement.or_else(|| parent.map(str::to_owned)) else { break };
        id = next;
    }
    Ok(false)
}

/// Returns the parent of a child whose id is the key of a step: `PARENT/STEP/NUMBER`.
fn parent_in_code(id: &str) -> Option<&str> {
    id.rsplitn(3, '/').nth(2)
}
