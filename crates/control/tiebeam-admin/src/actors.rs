//! Lists, inspects, traces and controls the actors of all nodes.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tiebeam_actor::{ExitReason, Pid, Rank, TraceLimits};
use tiebeam_api::operations::{
    ControlActor, GetActor, InspectActor, ListActors, ListCrashes, ListSupervised, TraceActor,
};
use tiebeam_api::{ActorControl, ActorDetail, ActorEvent, ActorRank, ActorState, ActorView, CrashView, SupervisedView};
use tiebeam_cluster::RequestError;
use tiebeam_cluster::inspect::InspectError;
use tiebeam_wire::NodeId;

use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;
use crate::respond::StreamItem;

/// How long the busiest actors are measured by default, in milliseconds.
const MEASURED_MS: u64 = 1_000;

/// Returns the operations on the actors of all nodes.
#[must_use]
pub fn operations() -> Operations {
    Operations::default().with(list).with(supervised).with(crashes).with(info).with(inspect).with(trace).with(control)
}

async fn list(call: Call, ListActors { of, after, top, ms, by, .. }: ListActors) -> Result<Vec<ActorView>, Problem> {
    let actors = call.source().actors();
    let node = member(&call, of.as_deref())?;
    let after = after.as_deref().map(parse_pid).transpose()?;
    let rank = if by == Some(ActorRank::Queue) { Rank::QueueLen } else { Rank::Handled };
    Ok(match top {
        Some(count) => actors.busiest(node, Duration::from_millis(ms.unwrap_or(MEASURED_MS)), rank, count).await?,
        None => actors.list(node, after).await?,
    })
}

async fn supervised(call: Call, request: ListSupervised) -> Result<Vec<SupervisedView>, Problem> {
    Ok(call.source().actors().supervised(member(&call, request.of.as_deref())?).await?)
}

async fn crashes(call: Call, request: ListCrashes) -> Result<Vec<CrashView>, Problem> {
    Ok(call.source().actors().crashes(member(&call, request.of.as_deref())?).await?)
}

async fn info(call: Call, request: GetActor) -> Result<ActorView, Problem> {
    Ok(call.source().actors().info(parse_pid(&request.pid)?).await?)
}

async fn inspect(call: Call, request: InspectActor) -> Result<ActorState, Problem> {
    let InspectActor { pid, what: ActorDetail::State, .. } = request;
    Ok(ActorState { state: call.source().actors().state(parse_pid(&pid)?).await? })
}

async fn trace(call: Call, request: TraceActor) -> Result<BoxStream<'static, StreamItem<ActorEvent>>, Problem> {
    let pid = parse_pid(&request.pid)?;
    let permit = call.stream_permit()?;
    let limits = TraceLimits::default();
    let limits = TraceLimits { events_max: request.events.unwrap_or(limits.events_max), ..limits };
    let trace = call.source().actors().trace(pid, limits).await?;
    let events = stream::unfold(Some((trace, permit)), |state| async move {
        let (mut trace, permit) = state?;
        Some(match trace.next().await {
            Ok(Some(event)) => (StreamItem::Event(event), Some((trace, permit))),
            Ok(None) => (StreamItem::Over(trace.lost()), None),
            Err(error) => (StreamItem::Error(error.to_string()), None),
        })
    });
    Ok(events.boxed())
}

async fn control(call: Call, request: ControlActor) -> Result<(), Problem> {
    let actors = call.source().actors();
    let pid = parse_pid(&request.pid)?;
    let done = match request.what {
        // The work of such a process runs beside its handlers, and wouldn't pause.
        ActorControl::Suspend if actors.info(pid).await?.kind.ends_with("::SupervisedTask") => {
            return Err(Problem::invalid(format!("{pid} is one of the node's own tasks, which can't be suspended")));
        }
        ActorControl::Suspend => actors.suspend(pid).await,
        ActorControl::Resume => actors.resume(pid).await,
        ActorControl::Kill => actors.exit(pid, ExitReason::Kill).await,
    };
    Ok(done?)
}

/// Finds a node by its name or id. With none, returns this node.
fn member(call: &Call, of: Option<&str>) -> Result<NodeId, Problem> {
    call.source()
        .member(of)?
        .ok_or_else(|| Problem::not_found(format!("there is no node {:?}", of.unwrap_or_default())))
}

fn parse_pid(pid: &str) -> Result<Pid, Problem> {
    pid.parse().map_err(Problem::invalid)
}

impl From<InspectError> for Problem {
    fn from(error: InspectError) -> Self {
        match error {
            InspectError::NoProc(_) => Self::not_found(error),
            InspectError::Request(RequestError::Forbidden { .. }) => Self::forbidden(error),
            _ => Self::unavailable(error),
        }
    }
}
