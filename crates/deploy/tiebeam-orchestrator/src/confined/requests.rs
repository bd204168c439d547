//! Checks what a confined edge sends to the orchestrator.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use tiebeam_api::deployment::HostView;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_deployments::{InstanceReport, Question, Report, Request, TokenReport};

use super::{Guard, GuardError};

/// Passes a request or a question on to the orchestrator, as far as it concerns the edge's own work.
pub(super) async fn answer(guard: Arc<Guard>, from: PeerIdentity, body: Bytes) -> Result<Bytes, GuardError> {
    match serde_json::from_slice(&body) {
        Ok(Question::Hosts) => return hosts(&guard, from).await,
        Ok(_) => return Err(GuardError::Refused("asking about deployments".to_owned())),
        Err(_) => {}
    }

    // The orchestrator accepts a token only for an assignment of its sender.
    if let Ok(token) = serde_json::from_slice::<TokenReport>(&body) {
        return pass_on(&guard, from, &token).await;
    }

    let request = match serde_json::from_slice(&body).map_err(|_| GuardError::Undecodable)? {
        Request::Report(mut report) => {
            guard.assignments.wait_until_read().await;
            confine(&guard, &from, &mut report);
            Request::Report(report)
        }
        // Any call through the ingress does that.
        wake @ Request::Wake(_) => wake,
    };
    pass_on(&guard, from, &request).await
}

/// Removes from a report what isn't the edge's to say.
fn confine(guard: &Guard, from: &PeerIdentity, report: &mut Report) {
    report.profile.confine(&from.name);

    // A deployment would wait for any instance that a node claims to be stopping.
    let is_own = |InstanceReport { assignment, .. }: &InstanceReport| {
        let is_own = assignment.node == from.node
            && guard.assignments.may_run(from.node, &assignment.deployment, assignment.instance);
        if !is_own {
            tracing::debug!(edge = %from.node, id = %assignment.id, "confined edge reports an instance that isn't its own");
        }
        is_own
    };
    report.instances.retain(is_own);
    report.prefetches.retain(is_own);

    // The assignment of a command names instance 0.
    report.commands.retain(|command| guard.assignments.may_run(from.node, &command.deployment, 0));
}

/// Says which nodes could take over, which is all that a stopping edge needs to know of them.
async fn hosts(guard: &Guard, from: PeerIdentity) -> Result<Bytes, GuardError> {
    let answer = pass_on(guard, from, &Question::Hosts).await?;
    let hosts: Vec<HostView> = serde_json::from_slice(&answer).map_err(|_| GuardError::Undecodable)?;

    let reduce = |host: HostView| {
        let mut reduced = HostView::default();
        reduced.node = host.node;
        reduced.up = host.up;
        reduced.draining = host.draining;
        reduced
    };
    encode(&hosts.into_iter().map(reduce).collect::<Vec<_>>())
}

async fn pass_on(guard: &Guard, from: PeerIdentity, message: &(impl Serialize + Sync)) -> Result<Bytes, GuardError> {
    let answer = guard.context.cluster.answer_checked(Service::ORCHESTRATOR, from, encode(message)?);
    Ok(answer.await?)
}

fn encode(value: &impl Serialize) -> Result<Bytes, GuardError> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|_| GuardError::Undecodable)
}
