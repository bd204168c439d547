//! Finds the models that fail, and those that a stop would interrupt.

use tiebeam_api::model::{ModelReplicaState, ModelView};
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_models::declaration::Declaration;
use tiebeam_subsystem::{Check, CheckError, Checked, Context};
use tiebeam_wire::NodeId;

use crate::control::{self, REPLY_TIMEOUT, Reports};
use crate::stored::{self, MODELS};
use crate::{catalog, placement};

/// No node that a model's `placement` selects has the memory budget for the model.
const UNPLACED: ProblemType = ProblemType::critical("model_unplaced", "model", Area::Services);
/// A model has failed to load, and no replica is ready.
const FAILED: ProblemType = ProblemType::critical("model_failed", "model", Area::Services);
/// A model has too few replicas, and is pinned or has failed on a node.
const DEGRADED: ProblemType = ProblemType::warning("model_degraded", "model", Area::Services);

pub(crate) fn check(context: Context) -> Check {
    Check::of_cluster("models", &[UNPLACED, FAILED, DEGRADED], move |_| find(context.clone()))
}

pub(crate) async fn stop_obstacles(context: &Context, node: NodeId) -> Result<Vec<String>, CheckError> {
    // A node without replicas is judged without the key store, which may be offline.
    let reports = reports(context).await;
    let is_silent = reports.unanswered.iter().any(|(id, _)| *id == node);
    if !is_silent && !reports.by_node.iter().any(|(id, report)| *id == node && !report.replicas.is_empty()) {
        return Ok(Vec::new());
    }

    let declarations = stored::list(&context.store(&MODELS)).await?;
    if is_silent && !declarations.is_empty() {
        return Err("the node doesn't say which models it has loaded".into());
    }
    let reports = reports.with_drains(&context.kv).await;
    Ok(declarations.iter().filter_map(|model| placement::stop_obstacle(model, node, &reports.by_node)).collect())
}

async fn find(context: Context) -> Checked {
    let declarations = stored::list(&context.store(&MODELS)).await?;
    if declarations.is_empty() {
        return Ok(Vec::new());
    }

    let reports = reports(&context).await;
    let assess = |declaration: Declaration| {
        let selected =
            reports.by_node.iter().filter(|(_, report)| placement::mismatch(&declaration.spec, report).is_none());
        let budget_bytes = selected.map(|(_, report)| report.budget_bytes).max();
        problem(&catalog::view(declaration, &reports), budget_bytes)
    };
    let problems: Vec<_> = declarations.into_iter().filter_map(assess).collect();

    match reports.unanswered.first() {
        // It may have the budget or the replicas that seem to be missing.
        Some((_, silent)) if !problems.is_empty() => {
            Err(format!("{} doesn't answer: {}", silent.node, silent.reason).into())
        }
        _ => Ok(problems),
    }
}

async fn reports(context: &Context) -> Reports {
    control::reports(&context.cluster, |_| REPLY_TIMEOUT).await
}

/// `budget_bytes` is the largest budget of a node that its placement selects.
fn problem(model: &ModelView, budget_bytes: Option<u64>) -> Option<ClusterProblem> {
    let ModelView { name, replicas_wanted, .. } = model;
    if budget_bytes.is_none_or(|bytes| bytes < model.memory_bytes) {
        let problem = UNPLACED.of(
            name,
            format!("no node has the placement and the budget for model {name}"),
            "tiebeam model nodes",
        );
        return Some(match &model.unplaced {
            Some(reason) => problem.because(reason),
            None => problem,
        });
    }

    let ready = model.replicas.iter().filter(|replica| replica.state == ModelReplicaState::Ready).count();
    if ready >= *replicas_wanted as usize {
        return None;
    }

    let remedy = format!("tiebeam model load {name}");
    if let Some(failure) = model.failures.iter().find(|failure| failure.unresolved) {
        let kind = if ready == 0 { FAILED } else { DEGRADED };
        return Some(
            kind.of(name, format!("model {name} has failed on {}", failure.node), remedy).because(&failure.error),
        );
    }
    model
        .pinned
        .then(|| DEGRADED.of(name, format!("pinned model {name} has {ready} of {replicas_wanted} replicas"), remedy))
}

#[cfg(test)]
mod tests {
    use tiebeam_api::model::{ModelFailure, ModelReplica};

    use super::*;

    #[test]
    fn missing_replicas_are_a_problem_if_they_are_pinned_or_have_failed() {
        let kind = |model: &ModelView| problem(model, Some(1)).map(|problem| problem.kind).unwrap_or_default();
        let mut model = ModelView::default();
        model.replicas_wanted = 2;
        assert_eq!(kind(&model), "");
        model.pinned = true;
        assert_eq!(kind(&model), "model_degraded");
        model.failures.push(ModelFailure::default());
        model.failures[0].unresolved = true;
        assert_eq!(kind(&model), "model_failed");
        model.replicas.push(ModelReplica::default());
        model.replicas[0].state = ModelReplicaState::Ready;
        assert_eq!(kind(&model), "model_degraded");
        model.replicas_wanted = 1;
        assert_eq!(kind(&model), "");
        model.memory_bytes = 2;
        assert_eq!(kind(&model), "model_unplaced");
    }
}
