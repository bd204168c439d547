//! Answers inspection requests on the inspected node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_actor::{
    CallError, ChildFailure, ChildInfo, ChildState, Crash, Pid, ProcessInfo, ProcessStatus, Rank, Restart, Supervised,
    TraceLimits,
};
use tiebeam_views::{ActorTies, ActorView, ChildView, CrashView, SupervisedView};
use tiebeam_wire::{NodeId, codec};

use super::message::{ACTORS_MAX, InspectRequest, InspectResponse, SUPERVISED_MAX, VERSION, WATCHED_MAX};
use super::secrets::mask;
use crate::node::Node;

/// How long the actors are sampled for their busyness.
const SUPERVISED_WATCHED: Duration = Duration::from_millis(250);

/// The size at which the reason of a failure is cut. The list of crashes has all of it.
const FAILURE_BYTES_MAX: usize = 300;

/// Handles a request of node `by`.
pub(super) async fn handle_request(node: Arc<Node>, by: NodeId, body: Bytes) -> Result<Bytes, String> {
    let request = codec::decode::<InspectRequest>(VERSION, &body).map_err(|error| error.to_string())?;
    if matches!(request, InspectRequest::Suspend(_) | InspectRequest::Resume(_) | InspectRequest::Exit(..)) {
        // Log the request, so that operators can find out why an actor stopped or is suspended.
        tracing::warn!(%by, order = ?request, "another node controls an actor");
    }
    // Any failed call means that the actor is gone.
    let response = execute(&node, request).await.unwrap_or(InspectResponse::NoProc);
    Ok(codec::encode(VERSION, &response).into())
}

async fn execute(node: &Arc<Node>, request: InspectRequest) -> Result<InspectResponse, CallError> {
    let system = &node.system;
    let count = |count: u32| count.min(ACTORS_MAX) as usize;
    let listed = |infos: Vec<ProcessInfo>| {
        InspectResponse::Actors(infos.into_iter().map(actor_view).map(|(actor, _ties)| actor).collect())
    };

    Ok(match request {
        InspectRequest::List { after, count: wanted } => {
            let after = Pid { node: system.node(), incarnation: system.incarnation(), serial: after };
            listed(system.processes_after(after, count(wanted)))
        }
        InspectRequest::Busiest { watched_ms, by_queue, count: wanted } => {
            let watched = Duration::from_millis(u64::from(watched_ms)).min(WATCHED_MAX);
            let rank = if by_queue { Rank::QueueLen } else { Rank::Handled };
            listed(system.busiest(watched, rank, count(wanted)).await)
        }
        InspectRequest::Info(pid) => {
            let (actor, ties) = actor_view(system.process_info(pid).ok_or(CallError::NoProc)?);
            InspectResponse::Actors(vec![ActorView { ties: Some(ties), ..actor }])
        }
        InspectRequest::State(pid) => InspectResponse::State(system.status_text(pid).await?.as_deref().map(mask)),
        InspectRequest::Suspend(pid) => system.suspend(pid).await.map(|()| InspectResponse::Done)?,
        InspectRequest::Resume(pid) => system.resume(pid).await.map(|()| InspectResponse::Done)?,
        InspectRequest::Exit(pid, reason) if system.is_alive(pid) => {
            system.exit(pid, reason);
            InspectResponse::Done
        }
        InspectRequest::Exit(..) => InspectResponse::NoProc,
        InspectRequest::Trace { pid, events_max, events_per_second_max } => {
            let trace = system.trace(pid, TraceLimits { events_max, events_per_second_max })?;
            node.traces.hold(&node.runtime, trace).map_or(InspectResponse::TooManyTraces, InspectResponse::Trace)
        }
        InspectRequest::Events { trace } => node.traces.next(trace).await,
        InspectRequest::Crashes => InspectResponse::Crashes(system.crashes().into_iter().map(crash_view).collect()),
        InspectRequest::Supervised => {
            let children = system.supervised(SUPERVISED_WATCHED).await;
            InspectResponse::Supervised(children.into_iter().take(SUPERVISED_MAX).map(supervised_view).collect())
        }
    })
}

fn supervised_view(Supervised { supervisor, child, load, .. }: Supervised) -> SupervisedView {
    let (pid, state) = match child.info.state {
        ChildState::Running(pid) => (Some(format_pid(pid)), "running"),
        ChildState::Restarting => (None, "restarting"),
        ChildState::Stopped => (None, "stopped"),
    };
    let state = if child.is_stuck() {
        "stuck"
    } else if child.is_failing() {
        "failing"
    } else {
        state
    };

    let reason = |failure: &ChildFailure| {
        let mut reason = mask(&failure.reason.to_string());
        reason.truncate(reason.floor_char_boundary(FAILURE_BYTES_MAX));
        reason
    };

    SupervisedView {
        supervisor: format_pid(supervisor),
        pid,
        state: state.to_owned(),
        restarts: child.restarts + load.restarts,
        last_failure_at_ms: child.last_failure.as_ref().map(|failure| failure.at_ms),
        last_failure: child.last_failure.as_ref().map(reason),
        id: child.info.id,
        actors: load.actors,
        queue_len: load.queue_len,
        busy_percent: load.busy_percent,
    }
}

/// Returns the view of an actor, and its ties apart from it, because lists of actors leave those out.
fn actor_view(info: ProcessInfo) -> (ActorView, ActorTies) {
    let status = match info.status {
        ProcessStatus::Waiting => "waiting",
        ProcessStatus::Ready => "ready",
        ProcessStatus::Running => "running",
        ProcessStatus::Suspended => "suspended",
    };

    let ties = ActorTies {
        traps_exit: info.traps_exit,
        links: format_pids(&info.links),
        monitors: format_pids(&info.monitors),
        monitored_by: format_pids(&info.monitored_by),
        children: info.children.into_iter().map(child_view).collect(),
    };

    let actor = ActorView {
        pid: format_pid(info.pid),
        parent: info.parent.map(format_pid),
        names: info.names,
        kind: info.kind.to_owned(),
        status: status.to_owned(),
        queue_len: info.queue_len,
        handled: info.handled,
        refused: info.refused,
        dropped: info.dropped,
        handling: info.handling.map(str::to_owned),
        ties: None,
    };
    (actor, ties)
}

fn crash_view(crash: Crash) -> CrashView {
    CrashView {
        at_ms: crash.at_ms,
        pid: format_pid(crash.pid),
        names: crash.names,
        kind: crash.kind.to_owned(),
        reason: mask(&crash.reason.to_string()),
        handling: crash.handling.map(str::to_owned),
        queue_len: crash.queue_len,
        state: crash.state.as_deref().map(mask),
    }
}

fn child_view(info: ChildInfo) -> ChildView {
    let pid = match info.state {
        ChildState::Running(pid) => Some(format_pid(pid)),
        ChildState::Restarting | ChildState::Stopped => None,
    };
    let restart = match info.restart {
        Restart::Permanent => "permanent",
        Restart::Transient => "transient",
        Restart::Temporary => "temporary",
    };
    ChildView { id: info.id, pid, restart: restart.to_owned() }
}

fn format_pids(pids: &[Pid]) -> Vec<String> {
    pids.iter().copied().map(format_pid).collect()
}

/// Formats a pid without its angle brackets, which have a meaning in shells.
fn format_pid(pid: Pid) -> String {
    pid.to_string().trim_matches(['<', '>']).to_owned()
}
