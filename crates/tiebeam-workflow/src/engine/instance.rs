//! One running instance as an actor.

use std::sync::Arc;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_world::ClusterClock;
use tokio::sync::watch;

use super::execution;
use crate::command::{Append, Command};
use crate::partition::{Inbox, LoadedInstance};
use crate::proposer::Proposer;
use crate::registry::Registry;
use crate::waiting_parents::WaitingParents;
use crate::wf::{Exit, Record, Run, RunFuture, VersionSource, Wf, drive};

pub(super) struct InstanceArgs {
    pub(super) id: String,
    pub(super) term: u64,
    /// This node.
    pub(super) node: u64,
    pub(super) load: LoadedInstance,
    /// The inbox of the instance, updated with each new message.
    pub(super) inbox: watch::Receiver<Inbox>,
    pub(super) registry: Arc<Registry>,
    pub(super) proposer: Proposer,
    pub(super) waiting: WaitingParents,
    pub(super) clock: ClusterClock,
    pub(super) version: VersionSource,
    /// Whether an earlier run in this term stopped before the instance ended or slept.
    pub(super) is_reload: bool,
}

/// Runs one instance in a separate task, so that exit signals reach this actor while the code waits.
#[derive(Debug)]
pub(super) struct InstanceActor;

struct Ended(Exit);

impl Actor for InstanceActor {
    type Args = InstanceArgs;

    async fn init(args: InstanceArgs, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let addr = ctx.addr();
        ctx.spawn_task(async move {
            let exit = run(args).await;
            addr.cast(Ended(exit)).await;
        });
        Ok(Self)
    }
}

impl Handler<Ended> for InstanceActor {
    type Reply = ();

    async fn handle(&mut self, Ended(exit): Ended, ctx: &mut Ctx<Self>) {
        ctx.stop(match exit {
            Exit::Ended => ExitReason::Normal,
            Exit::MustReload(why) => ExitReason::Other(why),
        });
    }
}

/// Runs an instance from its journal until it ends or sleeps.
pub(super) async fn run(mut args: InstanceArgs) -> Exit {
    match args.load.source.take() {
        Some(source) => Box::pin(execution::run(args, source)).await,
        None => run_code(args).await,
    }
}

async fn run_code(args: InstanceArgs) -> Exit {
    let InstanceArgs { id, term, node, load, mut inbox, registry, proposer, waiting, clock, version, .. } = args;
    let run =
        Arc::new(Run::new(id.clone(), term, &load, registry.workflows().cloned(), waiting, clock.clone(), version));
    let wf = Wf::new(Arc::clone(&run));
    let code = code(&registry, &load, wf, &run);
    let write = move |Record { position, events, received, sleep }| {
        let at_ms = clock.now_ms();
        let append = Append { id: id.clone(), position, term, node, at_ms, events, received, sleep };
        proposer.propose(Command::Append(append))
    };
    let listen = async {
        while inbox.changed().await.is_ok() {
            run.replace_inbox(inbox.borrow_and_update().clone());
        }
        std::future::pending::<Exit>().await
    };
    tokio::select! {
        // Update the inbox first, so that the code finds the new messages.
        biased;
        exit = listen => exit,
        exit = drive(Arc::clone(&run), code, Box::new(write)) => exit,
    }
}

fn code(registry: &Registry, load: &LoadedInstance, wf: Wf, run: &Arc<Run>) -> RunFuture {
    let (name, input) = (load.start.definition.clone(), load.start.input.clone());
    if let Some(definition) = registry.find(&name) {
        let definition = Arc::clone(definition);
        // Called within the future, so that a panic of the call itself is caught as one of the code.
        return Box::pin(async move { definition(wf, input).await });
    }
    let run = Arc::clone(run);
    Box::pin(async move { run.halt(format!("definition {name} is not registered on this node")).await })
}
