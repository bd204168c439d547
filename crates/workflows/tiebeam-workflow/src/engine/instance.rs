//! One running instance as an actor.

use std::sync::Arc;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler};
use tiebeam_world::ClusterClock;
use tokio::sync::watch;

use super::code::{begin_code, run_code};
use super::execution;
use super::parked::{Parked, ParkedRun, Parking};
use super::recorder::{Mismatch, Recorder};
use super::replay_check::ReplayCheck;
use crate::partition::{Inbox, LoadedInstance};
use crate::proposer::Proposer;
use crate::registry::Registry;
use crate::waiting_parents::WaitingParents;
use crate::wf::{Code, Exit, Run, VersionSource, Write};

pub(super) struct InstanceArgs {
    pub(super) id: String,
    pub(super) term: u64,
    /// This node.
    pub(super) node: u64,
    /// Without input and journal if there is a parked run.
    pub(super) load: LoadedInstance,
    /// The length of the journal, and its size in bytes.
    pub(super) size: (u32, usize),
    pub(super) parked: Option<ParkedRun>,
    /// Takes this run when it sleeps.
    pub(super) parking: Option<Parking>,
    /// The inbox of the instance, updated with each new message.
    pub(super) inbox: watch::Receiver<Inbox>,
    pub(super) registry: Arc<Registry>,
    pub(super) proposer: Proposer,
    pub(super) waiting: WaitingParents,
    pub(super) clock: ClusterClock,
    pub(super) version: VersionSource,
    /// Whether an earlier run in this term stopped before the instance ended or slept.
    pub(super) is_reload: bool,
    pub(super) mismatch: Arc<Mismatch>,
}

/// Runs one instance in a separate task, so that exit signals reach this actor while the code waits.
#[derive(Debug)]
pub(super) struct InstanceActor;

struct Ended(Exit);

impl Actor for InstanceActor {
    // Boxed, because it is large and would enlarge every future that passes it on.
    type Args = Box<InstanceArgs>;

    async fn init(args: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let addr = ctx.addr();
        // Boxed, because each async wrapper of the task would double the size of this future.
        let run = Box::pin(run(args));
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
        ctx.stop(match exit {
            Exit::Ended => ExitReason::Normal,
            Exit::MustReload(why) => ExitReason::Other(why),
        });
    }
}

impl InstanceArgs {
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
        let run = Run::new(id, term, &load, registry.workflows().cloned(), waiting, clock, version);
        begin_code(&registry, &load, &Arc::new(run))
    }
}

/// Runs an instance from its journal until it ends or sleeps.
pub(super) async fn run(mut args: Box<InstanceArgs>) -> Exit {
    args.clock.wait_while_pending().await;
    if let Some(source) = args.load.source.take() {
        return Box::pin(execution::run(*args, source)).await;
    }
    let mut write = write_with_permit(args.recorder(), args.waiting.clone());
    if args.parked.is_none()
        && let Some(check) = ReplayCheck::new(&args.registry, &args.id, &args.load)
    {
        // The check needs the journal, which isn't loaded for a parked run.
        args.parking = None;
        write = check.before(write);
    }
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
    // A declined run is no crash. The supervisor learns of it from `mismatch`.
    if mismatch.is_declined() { Exit::Ended } else { exit }
}

/// A step begins only after the outcomes before it are recorded. So holding back the outcome of a child makes its parent
/// wait for the permit.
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
