//! Chaos mode: injects faults into the running node, to show what applications survive.
//!
//! An administrator starts it for the whole cluster ([`ChaosRun`]). Each node that allows it injects faults into itself
//! alone, so no other node is ever affected.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_actor::{ExitReason, Pid, ProcessInfo};
use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_api::{ChaosCounts, ChaosLevel, ChaosRun};
use tiebeam_events::Event;
use tiebeam_kv::settings::LiveSettings;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Check, SupervisedTask, Tree};

use crate::handle::Handle;
use crate::subsystems::format_pid;

/// Chaos mode has killed an actor.
///
/// Data: `actor`, `type`.
const ACTOR_KILLED_EVENT: &str = "chaos.actor-killed";

/// Chaos mode has killed a workflow engine.
///
/// Data: `engine`.
#[cfg(feature = "durable")]
const ENGINE_KILLED_EVENT: &str = "chaos.engine-killed";

/// Chaos mode has closed a connection to another node.
///
/// Data: `peer`.
const CONNECTION_CLOSED_EVENT: &str = "chaos.connection-closed";

/// Chaos mode is on, and injects faults.
const ACTIVE: ProblemType = ProblemType::warning("chaos_mode", "cluster", Area::Dashboard);

/// The number of candidate actors for one fault. The next fault considers those that started after them.
const ACTORS_MAX: usize = 1_000;

/// The largest number of actors between an actor and a supervisor of the node's tree.
const DEPTH_MAX: usize = 64;

/// The faults that were injected into this node.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    actors: AtomicU64,
    engines: AtomicU64,
    connections: AtomicU64,
}

impl Faults {
    pub(crate) fn counts(&self) -> ChaosCounts {
        let count = |faults: &AtomicU64| faults.load(Ordering::Relaxed);
        ChaosCounts {
            actors: count(&self.actors),
            engines: count(&self.engines),
            connections: count(&self.connections),
        }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let ChaosCounts { actors, engines, connections } = self.counts();
        let rows = [(["actor"], actors), (["engine"], engines), (["connection"], connections)];
        scrape.counters("tiebeam_node_chaos_faults_total", "Faults injected by chaos mode.", ["kind"], rows);
    }
}

/// Injects faults while chaos mode is on. Never returns.
pub(crate) async fn run(handle: Handle, tree: Arc<Tree>, faults: Arc<Faults>) {
    let settings = handle.live_settings().clone();
    // The values of the last run may name a run that was stopped since.
    settings.wait_until_current().await;
    let mut injector = Injector { handle, tree, faults, after: 0 };
    let mut changes = settings.changes();
    loop {
        let Some(level) = active_level(&settings) else {
            // The sender lives as long as the settings.
            let _ = changes.changed().await;
            continue;
        };
        tiebeam_world::sleep(pause(level, tiebeam_world::random())).await;
        if active_level(&settings).is_some() {
            injector.inject(tiebeam_world::random());
        }
    }
}

/// Makes the check that lists chaos mode while it is on.
pub(crate) fn check(settings: LiveSettings) -> Check {
    Check::of_cluster("chaos mode", &[ACTIVE], move |state| {
        let describe =
            |level| ACTIVE.of(&state.view.cluster, format!("chaos mode is on: {level}"), "tiebeam chaos stop");
        std::future::ready(Ok(active_level(&settings).map(describe).into_iter().collect()))
    })
}

/// Returns the level of the present run; none if chaos mode is off, or if the setting can't be read.
fn active_level(settings: &LiveSettings) -> Option<ChaosLevel> {
    let run: Option<ChaosRun> = settings.get(ChaosRun::SETTING).ok()?;
    run.filter(|run| run.is_active(tiebeam_world::wall_clock_ms())).map(|run| run.level)
}

/// Returns three to five quarters of the level's interval. Faults at a fixed rate would always meet the same moment of
/// other periodic work.
fn pause(level: ChaosLevel, random: u64) -> Duration {
    let interval_ms = level.interval_ms();
    Duration::from_millis(interval_ms * 3 / 4 + random % (interval_ms / 2))
}

struct Injector {
    handle: Handle,
    tree: Arc<Tree>,
    faults: Arc<Faults>,
    /// The serial number of the last actor that was a candidate.
    after: u64,
}

impl Injector {
    /// Injects a fault of a random kind. If there is nothing of that kind here, kills an actor.
    fn inject(&mut self, random: u64) {
        let kind = random % 3;
        let random = random / 3;
        let is_done = match kind {
            #[cfg(feature = "durable")]
            0 => self.kill_engine(random),
            1 => self.close_connection(random),
            _ => false,
        };
        if !is_done {
            self.kill_actor(random);
        }
    }

    /// Kills a workflow engine with all instances that it runs.
    #[cfg(feature = "durable")]
    fn kill_engine(&self, random: u64) -> bool {
        let system = self.handle.system();
        let supervisors = self
            .tree
            .supervisors()
            .into_iter()
            .filter(|(path, _)| path == tiebeam_workflow_host::WorkflowHost::ENGINES);
        let engines = supervisors.flat_map(|(_, supervisor)| system.children(supervisor));
        let running = engines.filter_map(|child| match child.info.state {
            tiebeam_actor::ChildState::Running(pid) => Some((format!("workflow/{}", child.info.id), pid)),
            _ => None,
        });
        let Some((engine, pid)) = choose(running.collect(), random) else { return false };
        tracing::warn!(%engine, "chaos mode kills a workflow engine");
        self.record(ENGINE_KILLED_EVENT, &json!({ "engine": engine }));
        system.exit(pid, ExitReason::Kill);
        self.faults.engines.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn close_connection(&self, random: u64) -> bool {
        let cluster = self.handle.cluster();
        let others = cluster.members().into_iter().filter(|member| member.live && member.node != cluster.node());
        let Some(peer) = choose(others.collect(), random).filter(|peer| cluster.disconnect(peer.node)) else {
            return false;
        };
        tracing::warn!(node = %peer.node, "chaos mode closed a connection");
        self.record(CONNECTION_CLOSED_EVENT, &json!({ "peer": peer.name }));
        self.faults.connections.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Kills an actor in the node's tree. Others would be lost permanently, since no supervisor restarts them. The tree's
    /// own supervisors and tasks are spared, since chaos mode is about what applications survive.
    fn kill_actor(&mut self, random: u64) {
        let system = self.handle.system();
        let after = Pid { node: system.node(), incarnation: system.incarnation(), serial: self.after };
        let actors = system.processes_after(after, ACTORS_MAX);
        self.after = actors.last().filter(|_| actors.len() == ACTORS_MAX).map_or(0, |last| last.pid.serial);
        let supervisors: Vec<Pid> = self.tree.supervisors().into_iter().map(|(_, pid)| pid).collect();
        let is_spared = |actor: &ProcessInfo| {
            supervisors.contains(&actor.pid) || actor.kind == std::any::type_name::<SupervisedTask>()
        };
        let supervised = actors.into_iter().filter(|actor| !is_spared(actor) && self.is_below(actor, &supervisors));
        let Some(actor) = choose(supervised.collect(), random) else { return };
        tracing::warn!(pid = %actor.pid, kind = actor.kind, "chaos mode kills an actor");
        self.record(ACTOR_KILLED_EVENT, &json!({ "actor": format_pid(actor.pid), "type": actor.kind }));
        system.exit(actor.pid, ExitReason::Kill);
        self.faults.actors.fetch_add(1, Ordering::Relaxed);
    }

    fn record(&self, kind: &str, data: &Value) {
        self.handle.context.events.record_system(Event::new(kind).data(data));
    }

    fn is_below(&self, actor: &ProcessInfo, supervisors: &[Pid]) -> bool {
        let parent = |pid: &Pid| self.handle.system().process_info(*pid).and_then(|info| info.parent);
        let ancestors = std::iter::successors(actor.parent, parent).take(DEPTH_MAX);
        ancestors.into_iter().any(|ancestor| supervisors.contains(&ancestor))
    }
}

fn choose<T>(mut from: Vec<T>, random: u64) -> Option<T> {
    let index = usize::try_from(random.checked_rem(from.len() as u64)?).ok()?;
    Some(from.swap_remove(index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_between_faults_stay_near_their_interval() {
        let shortest = ChaosLevel::ALL.into_iter().map(|level| pause(level, 0)).min().expect("there are levels");
        assert_eq!(shortest, Duration::from_millis(750));
        assert!(pause(ChaosLevel::Gentle, u64::MAX) < Duration::from_millis(12_500));
    }

    #[test]
    fn every_candidate_can_be_chosen_and_an_empty_list_does_not_panic() {
        assert_eq!(
            (0..3).map(|random| choose(vec!["a", "b", "c"], random)).collect::<Vec<_>>(),
            ["a", "b", "c"].map(Some)
        );
        assert_eq!(choose(Vec::<u8>::new(), 7), None);
    }
}
