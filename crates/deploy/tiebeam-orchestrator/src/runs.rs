//! Starts, reads and cancels the runs of commands, for administrators and for schedules.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::json;
use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::deployment::{CommandRunView, CommandSpec, check_run_id};
use tiebeam_api::operations::{CancelCommandRun, GetCommandRun, StartCommandRun};
use tiebeam_deployments::{ChangeRefused, Deployment, Run};
use tiebeam_events::Event;
use tiebeam_subsystem::{CommandRunner, Context};
use tiebeam_wire::ClusterVersion;

use crate::client::Client;
use crate::records::Records;
use crate::store::DEPLOYMENTS;

/// An administrator has asked for a run of a command.
///
/// Data: `deployment`, `run`, `by`.
const RUN_REQUESTED_EVENT: &str = "deployment.run-requested";

/// Returns the means by which this node's scheduler runs commands.
#[must_use]
pub fn command_runner(context: &Context) -> Arc<dyn CommandRunner> {
    Arc::new(Client::new(context))
}

pub(crate) fn operations(client: &Client) -> Operations {
    Operations::default().with_state(client, start).with_state(client, get).with_state(client, cancel)
}

async fn start(client: Client, call: Call, request: StartCommandRun) -> Result<CommandRunView, Problem> {
    let StartCommandRun { name, id, command, .. } = request;
    let id = id.unwrap_or_else(|| format!("run-{:08x}", tiebeam_world::random() as u32));
    let by = call.caller().name();

    if store_run(&client, &name, &id, command, by).await? {
        let data = json!({ "deployment": name, "run": id, "by": by });
        client.context.events.record_system(Event::new(RUN_REQUESTED_EVENT).data(&data));
    }
    stored_view(&client, &name, &id).await
}

async fn get(client: Client, _: Call, request: GetCommandRun) -> Result<CommandRunView, Problem> {
    let GetCommandRun { name, id, .. } = request;
    let stored = stored_view(&client, &name, &id).await?;
    if stored.state.has_ended() {
        return Ok(stored);
    }
    client.runs_with_nodes(&name).await?.into_iter().find(|run| run.id == id).ok_or_else(|| unknown_run(&name, &id))
}

async fn cancel(client: Client, call: Call, request: CancelCommandRun) -> Result<CommandRunView, Problem> {
    let CancelCommandRun { name, id, .. } = request;
    CommandRunner::cancel(&client, &name, &id).await?;
    get(client, call, GetCommandRun::new(name, id)).await
}

/// Returns whether the run is new.
async fn store_run(client: &Client, name: &str, id: &str, command: CommandSpec, by: &str) -> Result<bool, Problem> {
    check_run_id(id).map_err(Problem::invalid)?;
    command.check().map_err(Problem::invalid)?;

    let run = Run::new(id, command, by, client.context.cluster.clock().now_ms());
    let add = |deployment: &mut Deployment| {
        deployment.start_run(run.clone()).map_err(|refused| match refused {
            ChangeRefused::TooManyRuns(_) => Problem::unavailable(refused),
            _ => Problem::conflict(refused),
        })
    };
    records(client)?.edit_runs(name, add).await
}

async fn stored_view(client: &Client, name: &str, id: &str) -> Result<CommandRunView, Problem> {
    client.records()?.get(name).await?.runs.get(id).map(Run::view).ok_or_else(|| unknown_run(name, id))
}

/// Returns the records, unless the cluster may have nodes that would drop the runs from them.
fn records(client: &Client) -> Result<Records<'_>, Problem> {
    client.context.cluster.version().require(ClusterVersion::V5, "running a command").map_err(Problem::conflict)?;
    client.records()
}

fn unknown_run(name: &str, id: &str) -> Problem {
    Problem::not_found(format!("{name} has no run {id:?}; hint: tiebeam deploy status {name} lists the recent ones"))
}

impl CommandRunner for Client {
    fn check<'a>(&'a self, deployment: &'a str) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move { records(self)?.get(deployment).await?.check_runs_commands().map_err(Problem::conflict) })
    }

    fn start<'a>(
        &'a self,
        deployment: &'a str,
        id: &'a str,
        command: CommandSpec,
        by: &'a str,
    ) -> BoxFuture<'a, Result<(), Problem>> {
        Box::pin(async move { store_run(self, deployment, id, command, by).await.map(drop) })
    }

    fn runs<'a>(&'a self, deployment: &'a str) -> BoxFuture<'a, Result<Vec<CommandRunView>, Problem>> {
        Box::pin(async move {
            let record: Option<Deployment> = self.context.store(&DEPLOYMENTS).read(deployment).await?.decode()?;
            Ok(record.iter().flat_map(|record| record.runs.all()).map(Run::view).collect())
        })
    }

    fn cancel<'a>(&'a self, deployment: &'a str, id: &'a str) -> BoxFuture<'a, Result<(), Problem>> {
        let cancel = |record: &mut Deployment| {
            record.runs.cancel(id);
            Ok(())
        };
        Box::pin(async move { self.records()?.edit_runs(deployment, cancel).await.map(drop) })
    }
}
