//! Decides which bridges this node holds, and lets them finish their records when the node stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Shutdown};
use tiebeam_bridge::DRAIN_TIMEOUT;
use tiebeam_kv::Revision;
use tiebeam_wire::{Instant, Role};
use tiebeam_world::now;
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::placement::{self, Candidate};
use crate::runner::Runner;
use crate::stored::Runs;

/// How often a node reads which bridges are to run, while any is.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The same while there is none. The node that makes a change wakes the others.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How long a bridge is left to the node that was chosen for it, before any node with its connector takes it.
const CLAIM_DELAY: Duration = Duration::from_secs(10);

/// The process that runs the bridges of a node.
pub(crate) struct BridgeSupervisor {
    /// Is closed when all bridges have stopped.
    stop: watch::Sender<bool>,
}

/// A bridge that this node holds, or is claiming.
struct Held {
    mark: Revision,
    stop: watch::Sender<bool>,
}

struct Holdings {
    runner: Runner,
    held: BTreeMap<String, Held>,
    /// Since when each bridge has had no owner.
    unplaced: BTreeMap<String, Instant>,
    /// Each returns the name of its bridge when this node has let go of it.
    holds: FuturesUnordered<BoxFuture<'static, String>>,
}

impl BridgeSupervisor {
    pub(crate) fn child(runner: Runner) -> ChildSpec {
        ChildSpec::actor::<Self>("bridges", runner).shutdown(Shutdown::Timeout(DRAIN_TIMEOUT))
    }
}

impl Actor for BridgeSupervisor {
    type Args = Runner;

    async fn init(runner: Runner, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let (stop, stopped) = watch::channel(false);
        let holdings =
            Holdings { runner, held: BTreeMap::new(), unplaced: BTreeMap::new(), holds: FuturesUnordered::new() };
        ctx.spawn_task(holdings.run(stopped));
        Ok(Self { stop })
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        self.stop.send_replace(true);
        self.stop.closed().await;
    }
}

impl Holdings {
    async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut next = read_runs_after(self.runner.clone(), Duration::ZERO);
        loop {
            tokio::select! {
                biased;
                _ = stop.changed() => {
                    tracing::debug!(bridges = self.held.len(), "node stops, so its bridges finish their records");
                    break;
                }
                Some(name) = self.holds.next() => {
                    // A changed bridge can start again at once. A claim that has failed waits for the next poll.
                    if self.held.remove(&name).is_some_and(|held| *held.stop.borrow()) {
                        self.runner.local.changed.notify_one();
                    }
                }
                (runs, candidates) = &mut next => {
                    self.release(&runs, &candidates);
                    self.claim(&runs, &candidates);
                    let pause = if runs.marks.is_empty() { IDLE_POLL_INTERVAL } else { POLL_INTERVAL };
                    next = read_runs_after(self.runner.clone(), pause);
                }
            }
        }

        for held in self.held.values() {
            held.stop.send_replace(true);
        }
        self.holds.count().await;
    }

    /// Stops the bridges that have changed, and on a core those that an edge can run.
    fn release(&self, runs: &Runs, candidates: &[Candidate]) {
        let is_core = self.runner.context.cluster.role() == Role::Core;
        for (name, held) in &self.held {
            let reason = match runs.marks.get(name) {
                None => "it is paused or deleted",
                Some(mark) if mark.revision != held.mark => "it has changed",
                Some(mark) if is_core && placement::has_edge(candidates, &mark.kind) => "an edge can run it",
                Some(_) => continue,
            };

            let was_stopping = held.stop.send_replace(true);
            if !was_stopping {
                tracing::debug!(bridge = name, reason, "releasing bridge");
            }
        }
    }

    fn claim(&mut self, runs: &Runs, candidates: &[Candidate]) {
        let assigned = placement::assign(runs, candidates);
        let node = Arc::clone(&self.runner.context.name);
        let former = std::mem::take(&mut self.unplaced);
        let is_edge = self.runner.context.cluster.role() == Role::Edge;

        for (name, mark) in runs.marks.iter().filter(|(name, _)| !runs.owners.contains_key(*name)) {
            let since = former.get(name).copied().unwrap_or_else(now);
            if !former.contains_key(name) {
                let chosen = assigned.get(name.as_str());
                tracing::debug!(bridge = name, connector = mark.kind, ?chosen, "bridge has no owner");
            }
            self.unplaced.insert(name.clone(), since);

            // A core would give the bridge up again.
            let is_overdue =
                now().since(since) >= CLAIM_DELAY && (is_edge || !placement::has_edge(candidates, &mark.kind));
            let is_chosen = is_overdue || assigned.get(name.as_str()) == Some(&&*node);
            if is_chosen && self.runner.local.connectors.contains(&mark.kind) && !self.held.contains_key(name) {
                tracing::debug!(bridge = name, is_overdue, "claiming bridge");
                let (stop, stopped) = watch::channel(false);
                self.held.insert(name.clone(), Held { mark: mark.revision, stop });
                let span = tracing::debug_span!("bridge", bridge = name);
                let hold = self.runner.clone().hold(name.clone(), mark.revision, stopped).instrument(span);
                let name = name.clone();
                self.holds.push(Box::pin(async move {
                    hold.await;
                    name
                }));
            }
        }
    }
}

/// Waits for `pause` or a change. Then returns the marks and owners, and the nodes that matter for a decision.
fn read_runs_after(runner: Runner, pause: Duration) -> BoxFuture<'static, (Runs, Vec<Candidate>)> {
    Box::pin(async move {
        let context = &runner.context;
        let _ = tiebeam_world::timeout(pause, runner.local.changed.notified()).await;

        let runs = loop {
            match Runs::read(&context.kv).await {
                Ok(runs) => break runs,
                Err(error) => tracing::debug!(%error, "bridges can't be read, trying again"),
            }
            tiebeam_world::sleep(POLL_INTERVAL).await;
        };

        let can_claim = |name: &String, kind| !runs.owners.contains_key(name) && runner.local.connectors.contains(kind);
        let has_unplaced = runs.marks.iter().any(|(name, mark)| can_claim(name, &mark.kind));
        let may_hand_over =
            context.cluster.role() == Role::Core && runs.owners.values().any(|owner| *owner == *context.name);
        let candidates = if has_unplaced || may_hand_over {
            placement::candidates(&context.cluster, !has_unplaced).await
        } else {
            Vec::new()
        };
        (runs, candidates)
    })
}
