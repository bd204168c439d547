//! Schedules on three cores that crash, freeze and have wrong clocks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use tiebeam_node::schedule::{MissedRuns, Overlap, ScheduleSpec, ScheduleView};
use tiebeam_node::{Bytes, Handle, Node, WorkflowApp};
use tiebeam_sim::workload::Cores;
use tiebeam_sim::{NodeContext, SECOND, Simulation, run_simulated};
use tiebeam_wire::NodeId;
use tiebeam_workflow::{Search, Wf};
use tiebeam_world::lock;
use tracing::Level;

const WEEK: i64 = 7 * 24 * 3_600 * SECOND as i64;

#[derive(Default)]
struct Observed {
    /// The time at which the code of each instance first ran, by the time in its input. Both are milliseconds since 1970.
    runs: BTreeMap<i64, i64>,
    /// The true time at which the simulation began.
    epoch_ms: i64,
    /// The number of instances that the cluster has started.
    started: u64,
    /// The number of instances that name the schedule `all`.
    found: usize,
    schedules: Vec<ScheduleView>,
}

/// Runs a core that applies `specs`, as a program does at each start, and then observes the cluster.
async fn run_core(node_ctx: NodeContext, cores: Cores, specs: Vec<ScheduleSpec>, observed: Arc<Mutex<Observed>>) {
    let env = Arc::clone(&node_ctx.env);
    let seen = Arc::clone(&observed);
    if env.now() == 0 {
        lock(&observed).epoch_ms = tiebeam_world::wall_clock_ms();
    }
    let tick = WorkflowApp::new("tick", move |_: Handle, _: Wf, input: Bytes| {
        let due_ms = tiebeam_units::parse_timestamp(str::from_utf8(&input).unwrap().trim_matches('"')).unwrap();
        let seen = &mut *lock(&seen);
        seen.runs.entry(due_ms).or_insert_with(|| seen.epoch_ms + (env.now() / 1_000_000) as i64);
        async { Ok(Bytes::new()) }
    });
    let node: Node = cores.start(&node_ctx, Arc::new(tick)).await.unwrap();
    for spec in specs {
        let spec = spec.workflow_code("tick").input("{{scheduled_time}}");
        while node.handle().schedules().apply(spec.clone()).await.is_err() {
            tiebeam_world::sleep(Duration::from_millis(100)).await;
        }
    }
    loop {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
        if node_ctx.node() == NodeId(1) && node_ctx.env.now() > 3_600 * SECOND {
            let mut search = Search::default();
            search.attributes.insert("tiebeam.schedule".to_owned(), "all".to_owned());
            let found = node.handle().workflows().search(&search).await.map_or(0, |found| found.len());
            lock(&observed).found = found;
        }
        let counts = node.handle().workflows().counts().await;
        let schedules = node.handle().schedules().list("", 9).await;
        if let (Ok(counts), Ok(schedules)) = (counts, schedules) {
            let observed = &mut *lock(&observed);
            observed.started = counts.started;
            observed.schedules = schedules;
        }
    }
}

/// Returns the observations, and the true time at the end.
fn simulated(specs: Vec<ScheduleSpec>, faults: impl FnOnce(&mut Simulation) + Send + 'static) -> (Observed, i64) {
    run_simulated(7, move || {
        let cores = Cores::default();
        let observed = Arc::new(Mutex::new(Observed::default()));
        let shared = Arc::clone(&observed);
        let work = move |node_ctx| run_core(node_ctx, cores.clone(), specs.clone(), Arc::clone(&shared)).boxed();
        let mut simulation = Simulation::with_roles(7, 3, 3, Level::INFO, Arc::new(work)).unwrap();
        (1..=3).for_each(|node| simulation.start(NodeId(node)));
        pass(&mut simulation, 6);
        faults(&mut simulation);
        assert_eq!(simulation.env().failure(), None);
        let observed = std::mem::take(&mut *lock(&observed));
        let now_ms = observed.epoch_ms + (simulation.now() / 1_000_000) as i64;
        (observed, now_ms)
    })
}

fn pass(simulation: &mut Simulation, seconds: u64) {
    simulation.run_until(simulation.now() + seconds * SECOND);
}

/// Each core gets the faults in turn, so they hit the one with the scheduler.
#[test]
fn each_run_starts_once_and_never_early_while_cores_crash_freeze_and_are_a_week_ahead() {
    let spec = ScheduleSpec::every("second", Duration::from_secs(1)).overlap(Overlap::Allow);
    let (observed, now_ms) = simulated(vec![spec], |simulation| {
        for node in (1..=3).map(NodeId) {
            simulation.set_wall(node, WEEK);
            // The crash comes while a run is being started.
            simulation.run_until((simulation.now() / SECOND + 2) * SECOND + 2_000_000);
            simulation.crash(node);
            pass(simulation, 3);
            simulation.start(node);
            pass(simulation, 3);
            simulation.set_wall(node, 0);
        }
        for node in (1..=3).map(NodeId) {
            simulation.pause(node);
            pass(simulation, 3);
            simulation.resume(node);
            pass(simulation, 1);
        }
        pass(simulation, 3);
    });
    let due: Vec<i64> = observed.runs.keys().copied().collect();
    assert!(due.len() >= 39 && due[due.len() - 1] >= now_ms - 2_000, "{due:?} at {now_ms}");
    assert!(due.windows(2).all(|pair| pair[1] - pair[0] == 1_000), "{due:?}");
    assert!(observed.runs.iter().all(|(due_ms, at_ms)| at_ms >= due_ms), "{:?}", observed.runs);
    assert!(observed.started <= due.len() as u64 + 1, "{} instances for {due:?}", observed.started);
}

#[test]
fn runs_of_an_outage_of_all_cores_follow_the_policy_for_missed_runs() {
    let spec =
        |name, missed| ScheduleSpec::every(name, Duration::from_hours(1)).overlap(Overlap::QueueAll).missed(missed);
    let mut specs =
        vec![spec("all", MissedRuns::All), spec("latest", MissedRuns::Latest), spec("skip", MissedRuns::Skip)];
    specs.iter_mut().for_each(|spec| spec.starts_at = Some("1970-01-01T00:17:00Z".to_owned()));
    let (observed, _) = simulated(specs, |simulation| {
        (1..=3).for_each(|node| simulation.crash(NodeId(node)));
        pass(simulation, 3 * 3_600);
        (1..=3).for_each(|node| simulation.start(NodeId(node)));
        pass(simulation, 12);
    });
    let last =
        observed.schedules.iter().map(|of| &of.recent_runs[0]).map(|run| format!("{} {}", run.count, run.outcome));
    assert_eq!(last.collect::<Vec<_>>(), ["1 started", "1 started", "3 skipped"]);
    assert_eq!((observed.started, observed.runs.len(), observed.found), (3 + 1, 3, 3));
}
