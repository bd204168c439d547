//! Runs the instances of a partition while this node leads its group.
//!
//! There is one [`Engine`] for each local replica. When this node becomes leader, the engine starts an
//! `InstanceSupervisor`, which lasts as long as the term. It runs each unfinished instance as an actor. Each definition
//! has a queue (`backlog`), and runs at most [`Config::running_max`] instances at once. Code that this node lacks runs
//! on another one (`remote`). When leadership is lost, all instances are stopped at once, and only the events in their
//! journals count. A change of leader, a lost proposal and a crashed instance actor are handled in the same way: load
//! the journal, run the code from its beginning with the recorded results, and continue after them.
//!
//! ```text
//! Engine ── link ── InstanceSupervisor (one term) ── links ── InstanceActor* and Relay*
//!                     └ task: Proposer
//! ```
//!
//! An instance is code ([`Registry`]) or a deployed definition in Amazon States Language (`execution`). The latter
//! sleeps while it waits for a time: the partition remembers when to wake it, and the supervisor has a timer for the
//! first one.

mod backlog;
mod code;
mod dropped_signals;
mod execution;
mod failures;
mod instance;
mod needed;
mod parked;
mod recorder;
mod remote;
mod replay_check;
mod start_server;
mod stuck;
mod supervisor;
mod unreadable;

use std::fmt;
use std::sync::Arc;

use tiebeam_actor::{Actor, Addr, ChildSpec, Ctx, ExitReason, Handler, Info};
use tiebeam_log::Group;
use tiebeam_resilience::Backoff;

pub use self::remote::{code_host, spawn_code_host};
use self::supervisor::{InstanceSupervisor, InstanceSupervisorArgs};
use crate::partition::Partition;
use crate::registry::Registry;
use crate::replica::Replica;

/// The limits of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The maximum number of instances of one definition that a partition runs at once, at least 1. Default: 1,024.
    /// Further ones wait in order of their start. While the partition runs four times as many in all, a definition may
    /// run only a sixteenth of this.
    pub running_max: usize,
    /// How long to wait before an instance is loaded again after it crashed or could not write its journal. Default:
    /// from 20 ms, doubling up to 2 s.
    pub reload: Backoff,
}

impl Default for Config {
    fn default() -> Self {
        use std::time::Duration;
        let reload = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(2) };
        Self { running_max: 1_024, reload }
    }
}

/// The arguments of an [`Engine`].
#[derive(Clone)]
pub struct EngineArgs {
    /// This node's replica of the partition.
    pub group: Group<Partition>,
    /// The code of workflows that this node has.
    pub registry: Arc<Registry>,
    /// The limits of the engine.
    pub config: Config,
}

impl fmt::Debug for EngineArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineArgs").field("registry", &self.registry).field("config", &self.config).finish()
    }
}

impl EngineArgs {
    /// Describes the engine as the child `id` of a supervisor.
    #[must_use]
    pub fn child_spec(self, id: String) -> ChildSpec {
        ChildSpec::actor::<Engine>(id, self)
    }
}

/// The actor that runs a partition's instances whenever this node leads it. Start it as a permanent child of a
/// supervisor. A restart loses nothing, because all state is in the log.
#[derive(Debug)]
pub struct Engine {
    _watcher: Addr<LeadershipWatcher<Group<Partition>>>,
}

impl Actor for Engine {
    type Args = EngineArgs;

    async fn init(args: EngineArgs, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let shared = Shared { replica: args.group, registry: args.registry, config: args.config };
        Ok(Self { _watcher: ctx.spawn_link(shared).await? })
    }
}

/// The resources that all parts of an engine share.
#[derive(Clone)]
pub(crate) struct Shared<R> {
    pub(crate) replica: R,
    pub(crate) registry: Arc<Registry>,
    pub(crate) config: Config,
}

/// Follows the leadership, and runs one [`InstanceSupervisor`] in each term in which this node leads.
pub(crate) struct LeadershipWatcher<R: Replica> {
    shared: Shared<R>,
    supervisor: Option<Addr<InstanceSupervisor<R>>>,
}

impl<R: Replica> fmt::Debug for LeadershipWatcher<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeadershipWatcher").field("leads", &self.supervisor.is_some()).finish_non_exhaustive()
    }
}

struct LeadershipGained {
    term: u64,
}

struct LeadershipLost;

impl<R: Replica> Actor for LeadershipWatcher<R> {
    type Args = Shared<R>;

    async fn init(shared: Shared<R>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let replica = shared.replica.clone();
        let addr = ctx.addr();
        ctx.spawn_task(async move {
            loop {
                let term = replica.wait_until_leader().await;
                addr.cast(LeadershipGained { term }).await;
                replica.wait_until_deposed(term).await;
                addr.cast(LeadershipLost).await;
            }
        });
        Ok(Self { shared, supervisor: None })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Info::Exit { from, reason } = info
            && self.supervisor.as_ref().is_some_and(|supervisor| supervisor.pid() == from)
        {
            tracing::debug!(%reason, "instance supervisor has ended, so the engine starts again");
            // A crashed instance supervisor isn't restarted here: the supervisor of the engine restarts the whole
            // engine, within its restart intensity.
            ctx.stop(reason);
        }
    }
}

impl<R: Replica> Handler<LeadershipGained> for LeadershipWatcher<R> {
    type Reply = ();

    async fn handle(&mut self, LeadershipGained { term }: LeadershipGained, ctx: &mut Ctx<Self>) {
        match ctx.spawn_link(InstanceSupervisorArgs { shared: self.shared.clone(), term }).await {
            Ok(supervisor) => self.supervisor = Some(supervisor),
            Err(reason) => {
                tracing::debug!(term, %reason, "instance supervisor can't start");
                ctx.stop(reason);
            }
        }
    }
}

impl<R: Replica> Handler<LeadershipLost> for LeadershipWatcher<R> {
    type Reply = ();

    async fn handle(&mut self, _: LeadershipLost, _: &mut Ctx<Self>) {
        if let Some(supervisor) = self.supervisor.take() {
            tracing::debug!("leadership of a partition of workflows is lost, stopping its instances");
            // An error means that it has ended already.
            let _ = supervisor.stop(ExitReason::Shutdown).await;
        }
    }
}

#[cfg(test)]
mod tests;
