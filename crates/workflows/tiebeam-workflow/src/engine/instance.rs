//! Runs one instance on the node that leads its partition.
//!
//! The supervisor of the term (`supervisor/launch.rs`) loads the instance and starts an [`InstanceActor`]. If only
//! another node has the code, it starts a `Relay` with the same arguments instead (`remote`).
//!
//! A *run* executes the code from its beginning. Steps whose results are in the journal return them at once, and the
//! first other step does real work (`wf/step.rs`). The run ends when the instance ends, sleeps, or must be loaded
//! again. A sleeping run with a long journal is *parked*: it stays in memory, so that waking needs no replay.

use std::sync::Arc;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_world::ClusterClock;
use tokio::sync::watch;
use tracing::Instrument as _;

use super::code::{begin_code, node_parts, run_code};
use super::execution;
use super::parked::{Parked, ParkedRun, Parking};
use super::recorder::{Mismatch, Recorder};
use super::replay_check::ReplayCheck;
use crate::partition::{Inbox, JournalSize, LoadedInstance};
use crate::proposer::Proposer;
use crate::registry::Registry;
use crate::waiting_parents::WaitingParents;
use crate::wf::{Code, Exit, Run, VersionSource, Write};

/// Everything that one run of an instance needs.
pub(super) struct InstanceArgs {
    pub(super) id: String,
    /// The Raft term in which this node leads. The partition refuses the records of an earlier one.
    pub(super) term: u64,
    /// The id of this node, which the journal keeps with each record.
    pub(super) node: u64,
    /// The stored state of the instance; without input and journal if there is a parked run.
    pub(super) load: LoadedInstance,
    pub(super) journal_size: JournalSize,
    /// The previous run, if it was kept in memory while the instance slept.
    pub(super) parked: Option<ParkedRun>,
    /// Takes this run when it sleeps; `None` if the journal is short enough to replay.
    pub(super) parking: Option<Parking>,
    /// The inbox of the instance, updated with each new message.
    pub(super) inbox: watch::Receiver<Inbox>,
    /// The code of this node's workflows.
    pub(super) registry: Arc<Registry>,
    /// Commits the records of the run, together with those of other instances.
    pub(super) proposer: Proposer,
    /// Lets another instance run in place of this one while it only waits for child workflows.
    pub(super) waiting: WaitingParents,
    pub(super) clock: ClusterClock,
    pub(super) version: VersionSource,
    /// Whether an earlier run in this term stopped before the instance ended or slept.
    pub(super) is_reload: bool,
    /// Tells the supervisor that this node's code doesn't fit the instance, so that it tries another node.
    pub(super) mismatch: Arc<Mismatch>,
}

/// Runs one instance in a separate task, so that exit signals reach this actor while the code waits.
#[derive(Debug)]
pub(super) struct InstanceActor;

/// Tells the actor how its task has ended.
struct Ended(Exit);

impl Actor for InstanceActor {
    // Boxed, because it is large and would enlarge every future that passes it on.
    type Args = Box<InstanceArgs>;

    async fn init(args: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let addr = ctx.addr();
        let span = tracing::debug_span!("workflow", workflow = args.load.start.definition, id = args.id);
        // Boxed, because each async wrapper of the task would double the size of this future.
        let run = Box::pin(run(args)).instrument(span);
        ctx.spawn_task(async move {
            let exit = run.await;
            addr.cast(Ended(exit)).await;
        });
        Ok(Self)
    }
}

impl Handler<Ended> for InstanceActor {
    type Reply = ();

    async fn handle(&mut self, Ended(exit): Ended, ctx: &mut Ctx<Self>) {
        // After any reason but `Normal`, the supervisor loads the instance again.
        let reason = match exit {
            Exit::Ended => ExitReason::Normal,
            Exit::MustReload(why) => ExitReason::Other(why),
        };
        ctx.stop(reason);
    }
}

impl InstanceArgs {
    /// Returns the writer that turns the records of this run into proposals.
    pub(super) fn recorder(&self) -> Recorder {
        Recorder {
            id: self.id.clone(),
            run_number: self.load.run_number,
            term: self.term,
            node: self.node,
            clock: self.clock.clone(),
            version: Arc::clone(&self.version),
            proposer: self.proposer.clone(),
            mismatch: Arc::clone(&self.mismatch),
        }
    }

    /// Returns the parked code, or else new code that replays the journal.
    fn into_code(self) -> Code {
        let Self { id, term, load, registry, waiting, clock, version, parked, .. } = self;
        if let Some(ParkedRun { run: Parked::Code(code), .. }) = parked {
            code.run().wake(load.inbox, waiting);
            return code;
        }

        let run = Run::new(id, term, &load, node_parts(&registry), waiting, clock, version);
        begin_code(&registry, &load, &Arc::new(run))
    }
}

/// Runs an instance from its journal until it ends or sleeps.
pub(super) async fn run(mut args: Box<InstanceArgs>) -> Exit {
    args.clock.wait_while_pending().await;
    tracing::debug!(instance = args.id, term = args.term, is_reload = args.is_reload, "instance starts or wakes");

    // An instance with a source is a deployed definition, which the interpreter runs. The rest is for Rust code.
    if let Some(source) = args.load.source.take() {
        return Box::pin(execution::run(*args, source)).await;
    }

    let mut write = write_with_permit(args.recorder(), args.waiting.clone());
    if args.parked.is_none()
        && let Some(check) = ReplayCheck::new(&args.registry, &args.id, &args.load)
    {
        // In a test kit, each record is replayed before it is written. That needs the journal, which isn't loaded
        // for a parked run.
        args.parking = None;
        write = check.before(write);
    }

    // `into_code` consumes the arguments.
    let inbox = args.inbox.clone();
    let parking = args.parking.take();
    let clock = args.clock.clone();
    let mismatch = Arc::clone(&args.mismatch);
    let mut code = args.into_code();
    let exit = run_code(&mut code, inbox, write).await;

    if let Exit::MustReload(why) = &exit {
        mismatch.run_stopped(why);
    } else if let Some((parking, position)) = parking.zip(code.paused_at()) {
        parking.park(Parked::Code(code), position, &clock);
    }

    // A run that was declined because its code doesn't fit is no crash. The supervisor reads that in `mismatch`.
    if mismatch.is_declined() { Exit::Ended } else { exit }
}

/// Returns a writer that holds each record back until the instance has its permit to run.
///
/// A parent may give up its permit while it waits for a child. A step begins only after the outcomes before it are
/// recorded, so holding back the outcome of the child makes the parent wait for the permit.
fn write_with_permit(recorder: Recorder, waiting: WaitingParents) -> Write {
    let recorder = Arc::new(recorder);
    Box::new(move |record| {
        let recorder = Arc::clone(&recorder);
        let waiting = waiting.clone();
        Box::pin(async move {
            waiting.regain_permit().await;
            recorder.write(record).await
        })
    })
}
