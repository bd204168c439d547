use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{
    Actor, Addr, AutoShutdown, ChildCounts, ChildError, ChildSpec, ChildState, Ctx, DynamicSpec, DynamicSupervisor,
    ExitReason, Intensity, Pid, Restart, Shutdown, Supervisor, SupervisorSpec, System,
};
use tiebeam_world::now;

use crate::probe::{settle, system};

/// Records starts and ends.
#[derive(Clone, Default)]
struct EventLog {
    lines: Arc<Mutex<Vec<String>>>,
    /// How many starts of a name fail.
    failures: Arc<Mutex<BTreeMap<String, u32>>>,
}

impl EventLog {
    fn write(&self, line: impl Into<String>) {
        self.lines.lock().unwrap().push(line.into());
    }

    async fn read(&self) -> Vec<String> {
        settle().await;
        std::mem::take(&mut self.lines.lock().unwrap())
    }

    fn fail(&self, name: &str, times: u32) {
        self.failures.lock().unwrap().insert(name.into(), times);
    }

    /// Describes a child that traps exits, so that its `terminate` records the end in order.
    fn child(&self, name: &'static str) -> ChildSpec {
        ChildSpec::actor::<Worker>(name, (name, self.clone(), true))
    }
}

struct Worker {
    name: &'static str,
    log: EventLog,
}

impl Actor for Worker {
    type Args = (&'static str, EventLog, bool);

    async fn init((name, log, traps): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if traps {
            ctx.trap_exit();
        }
        if let Some(left) = log.failures.lock().unwrap().get_mut(name).filter(|left| **left > 0) {
            *left -= 1;
            return Err(ExitReason::Other("not yet".into()));
        }
        log.write(format!("+{name}"));
        Ok(Self { name, log })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.log.write(format!("-{}", self.name));
    }
}

async fn start(system: &System, spec: SupervisorSpec) -> Addr<Supervisor> {
    system.spawn::<Supervisor>(spec).await.unwrap()
}

fn with_three_children(spec: SupervisorSpec, log: &EventLog) -> SupervisorSpec {
    spec.child(log.child("a")).child(log.child("b")).child(log.child("c"))
}

async fn pid_of(supervisor: &Addr<Supervisor>, id: &str) -> Pid {
    let children = supervisor.which_children().await.unwrap();
    match children.iter().find(|child| child.id == id).map(|child| child.state) {
        Some(ChildState::Running(pid)) => pid,
        other => panic!("child {id} is {other:?}"),
    }
}

async fn kill(system: &System, supervisor: &Addr<Supervisor>, id: &str) {
    system.exit(pid_of(supervisor, id).await, ExitReason::Kill);
    settle().await;
}

#[tokio::test(start_paused = true)]
async fn children_start_in_order_and_stop_in_reverse() {
    let system = system(1);
    let log = EventLog::default();
    let supervisor = start(&system, with_three_children(SupervisorSpec::one_for_one(), &log)).await;
    assert_eq!(log.read().await, ["+a", "+b", "+c"]);
    supervisor.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(log.read().await, ["-c", "-b", "-a"]);
    assert_eq!(system.process_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn failed_start_stops_the_children_that_started() {
    let system = system(1);
    let log = EventLog::default();
    log.fail("c", 1);
    let started = system.spawn::<Supervisor>(with_three_children(SupervisorSpec::one_for_one(), &log)).await;
    assert!(matches!(started, Err(ExitReason::Other(text)) if text.contains("\"c\"") && text.contains("not yet")));
    assert_eq!(log.read().await, ["+a", "+b", "-b", "-a"]);
    assert_eq!(system.process_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn strategies_restart_the_right_children() {
    let cases = [
        (SupervisorSpec::one_for_one(), vec!["-b", "+b"]),
        (SupervisorSpec::rest_for_one(), vec!["-b", "-c", "+b", "+c"]),
        (SupervisorSpec::one_for_all(), vec!["-b", "-c", "-a", "+a", "+b", "+c"]),
    ];
    for (spec, expected) in cases {
        let system = system(1);
        let log = EventLog::default();
        let supervisor = start(&system, with_three_children(spec, &log)).await;
        log.read().await;
        let before = pid_of(&supervisor, "b").await;
        kill(&system, &supervisor, "b").await;
        assert_eq!(log.read().await, expected);
        assert_ne!(pid_of(&supervisor, "b").await, before, "a restarted actor has a new pid");
        assert_eq!(supervisor.count_children().await.unwrap().active, 3);
    }
}

#[tokio::test(start_paused = true)]
async fn restart_types_depend_on_the_reason() {
    let cases = [
        (Restart::Permanent, ExitReason::Normal, true, true),
        (Restart::Permanent, ExitReason::Kill, true, true),
        (Restart::Transient, ExitReason::Normal, false, true),
        (Restart::Transient, ExitReason::Shutdown, false, true),
        (Restart::Transient, ExitReason::Other("broke".into()), true, true),
        (Restart::Temporary, ExitReason::Other("broke".into()), false, false),
        (Restart::Temporary, ExitReason::Normal, false, false),
    ];
    for (restart, reason, runs, stays) in cases {
        let system = system(1);
        let log = EventLog::default();
        let child = log.child("a");
        let child = match restart {
            Restart::Permanent => child.permanent(),
            Restart::Transient => child.transient(),
            Restart::Temporary => child.temporary(),
        };
        let supervisor = start(&system, SupervisorSpec::one_for_one().child(child)).await;
        let worker = system.addr::<Worker>(pid_of(&supervisor, "a").await);
        worker.stop(reason.clone()).await.unwrap_or_else(|error| panic!("{error}"));
        settle().await;
        let counts = supervisor.count_children().await.unwrap();
        assert_eq!((counts.active == 1, counts.specs == 1), (runs, stays), "{restart:?} {reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn temporary_child_is_not_restarted_with_the_others() {
    let system = system(1);
    let log = EventLog::default();
    let spec = SupervisorSpec::one_for_all().child(log.child("a")).child(log.child("t").temporary());
    let supervisor = start(&system, spec.child(log.child("c"))).await;
    log.read().await;
    kill(&system, &supervisor, "a").await;
    assert_eq!(log.read().await, ["-a", "-c", "-t", "+a", "+c"]);
    assert_eq!(supervisor.count_children().await.unwrap().specs, 2);
}

/// Fails if restarts are counted per child: no child restarts more than twice here.
#[tokio::test(start_paused = true)]
async fn intensity_is_per_supervisor() {
    let system = system(1);
    let log = EventLog::default();
    let supervisor = start(&system, with_three_children(SupervisorSpec::one_for_one(), &log)).await;
    let ended = system.wait(supervisor.pid());
    for id in ["a", "b", "c"] {
        kill(&system, &supervisor, id).await;
    }
    assert_eq!(supervisor.count_children().await.unwrap().active, 3, "three restarts in five seconds are allowed");
    kill(&system, &supervisor, "a").await;
    assert_eq!(ended.await, ExitReason::Shutdown);
    assert_eq!(system.process_count(), 0, "the remaining children were stopped");
}

#[tokio::test(start_paused = true)]
async fn restarts_are_forgotten_after_the_period() {
    let system = system(1);
    let log = EventLog::default();
    let spec = SupervisorSpec::one_for_one().intensity(1, Duration::from_secs(5)).child(log.child("a"));
    let supervisor = start(&system, spec).await;
    for _ in 0..10 {
        kill(&system, &supervisor, "a").await;
        tiebeam_world::sleep(Duration::from_secs(6)).await;
    }
    assert!(system.is_alive(supervisor.pid()));
}

#[tokio::test(start_paused = true)]
async fn exceeded_intensity_escalates_to_the_next_supervisor() {
    let system = system(1);
    let log = EventLog::default();
    let inner = SupervisorSpec::one_for_one().intensity(0, Duration::from_secs(5)).child(log.child("a"));
    let outer = SupervisorSpec::one_for_one().child(ChildSpec::supervisor("inner", inner));
    let supervisor = start(&system, outer).await;
    let first = pid_of(&supervisor, "inner").await;
    let counts = ChildCounts { specs: 1, active: 1, supervisors: 1, workers: 0 };
    assert_eq!(supervisor.count_children().await, Ok(counts));
    kill(&system, &system.addr(first), "a").await;
    let second = pid_of(&supervisor, "inner").await;
    assert_ne!(first, second);
    assert_eq!(log.read().await, ["+a", "-a", "+a"]);
    let seen = system.process_info(supervisor.pid()).unwrap().children;
    assert_eq!((seen[0].id.as_str(), seen[0].state), ("inner", ChildState::Running(second)));
}

#[tokio::test(start_paused = true)]
async fn failed_restart_counts_and_is_retried() {
    let system = system(1);
    let log = EventLog::default();
    let supervisor = start(&system, with_three_children(SupervisorSpec::rest_for_one(), &log)).await;
    log.read().await;
    log.fail("b", 2);
    kill(&system, &supervisor, "a").await;
    assert_eq!(log.read().await, ["-a", "-c", "-b", "+a", "+b", "+c"]);
    // The two failed restarts count too, and three restarts are allowed.
    kill(&system, &supervisor, "c").await;
    assert!(!system.is_alive(supervisor.pid()));
}

#[tokio::test(start_paused = true)]
async fn child_that_fails_to_restart_ends_the_supervisor() {
    let system = system(1);
    let log = EventLog::default();
    let supervisor = start(&system, with_three_children(SupervisorSpec::one_for_one(), &log)).await;
    let ended = system.wait(supervisor.pid());
    log.fail("b", u32::MAX);
    system.exit(pid_of(&supervisor, "b").await, ExitReason::Kill);
    assert_eq!(ended.await, ExitReason::Shutdown);
    assert_eq!(log.read().await, ["+a", "+b", "+c", "-b", "-c", "-a"]);
}

/// Doesn't end when it is asked to stop.
struct NeverStops;

impl Actor for NeverStops {
    type Args = ();

    async fn init((): (), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        Ok(Self)
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_kills_after_the_timeout() {
    for (shutdown, secs) in [(Shutdown::Timeout(Duration::from_secs(7)), 7), (Shutdown::BrutalKill, 0)] {
        let system = system(1);
        let child = ChildSpec::actor::<NeverStops>("stuck", ()).shutdown(shutdown);
        let supervisor = start(&system, SupervisorSpec::one_for_one().child(child)).await;
        let ended = system.wait(pid_of(&supervisor, "stuck").await);
        let began = now();
        supervisor.stop(ExitReason::Shutdown).await.unwrap();
        assert_eq!(now().since(began).as_secs(), secs);
        assert_eq!(ended.await, ExitReason::Killed);
    }
}

#[tokio::test(start_paused = true)]
async fn children_end_with_a_killed_supervisor() {
    let system = system(1);
    let log = EventLog::default();
    let inner = with_three_children(SupervisorSpec::one_for_one(), &log);
    let outer = SupervisorSpec::one_for_one().child(ChildSpec::supervisor("inner", inner));
    let supervisor = start(&system, outer).await;
    system.exit(supervisor.pid(), ExitReason::Kill);
    settle().await;
    assert_eq!(system.process_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn children_can_be_added_and_removed() {
    let system = system(1);
    let log = EventLog::default();
    let supervisor = start(&system, SupervisorSpec::one_for_one()).await;
    let pid = supervisor.start_child(log.child("a")).await.unwrap();
    assert_eq!(supervisor.start_child(log.child("a")).await, Err(ChildError::Exists { id: "a".into() }));
    assert_eq!(supervisor.restart_child("a").await, Err(ChildError::Running { id: "a".into() }));
    assert_eq!(supervisor.delete_child("a").await, Err(ChildError::Running { id: "a".into() }));
    supervisor.stop_child("a").await.unwrap();
    assert_eq!(supervisor.which_children().await.unwrap()[0].state, ChildState::Stopped);
    assert!(!system.is_alive(pid));
    let again = supervisor.restart_child("a").await.unwrap();
    assert!(system.is_alive(again));
    supervisor.stop_child("a").await.unwrap();
    supervisor.delete_child("a").await.unwrap();
    assert_eq!(supervisor.stop_child("a").await, Err(ChildError::Missing { id: "a".into() }));
    log.fail("b", 1);
    let failed = supervisor.start_child(log.child("b")).await;
    assert_eq!(failed, Err(ChildError::Start { reason: ExitReason::Other("not yet".into()) }));
    assert_eq!(supervisor.count_children().await, Ok(ChildCounts::default()));
}

#[tokio::test(start_paused = true)]
async fn two_children_may_not_share_an_id() {
    let system = system(1);
    let log = EventLog::default();
    let spec = SupervisorSpec::one_for_one().child(log.child("a")).child(log.child("a"));
    assert!(system.spawn::<Supervisor>(spec).await.is_err());
    assert_eq!(log.read().await, [] as [&str; 0]);
}

/// Returns `Ignore` from `init` while the flag is set.
struct Idle;

impl Actor for Idle {
    type Args = Arc<AtomicBool>;

    async fn init(is_idle: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        if is_idle.load(Ordering::SeqCst) { Err(ExitReason::Ignore) } else { Ok(Self) }
    }
}

/// Fails if an ignored start counts as a failure, if its spec is lost, or if the spec of a temporary child stays.
#[tokio::test(start_paused = true)]
async fn ignored_child_keeps_its_spec() {
    let system = system(1);
    let is_idle = Arc::new(AtomicBool::new(true));
    let child = |id: &str| ChildSpec::actor::<Idle>(id, Arc::clone(&is_idle));
    let spec = SupervisorSpec::one_for_one().intensity(1, Duration::from_secs(5));
    let supervisor = start(&system, spec.child(child("a")).child(child("t").temporary())).await;
    let ignored = Err(ChildError::Start { reason: ExitReason::Ignore });
    assert_eq!(supervisor.start_child(child("b")).await, ignored);
    assert_eq!(supervisor.start_child(child("u").temporary()).await, ignored);
    assert_eq!(supervisor.restart_child("a").await, ignored);
    let counts = |specs, active| Ok(ChildCounts { specs, active, supervisors: 0, workers: specs });
    assert_eq!(supervisor.count_children().await, counts(2, 0));
    is_idle.store(false, Ordering::SeqCst);
    let pid = supervisor.restart_child("a").await.unwrap();
    is_idle.store(true, Ordering::SeqCst);
    system.exit(pid, ExitReason::Kill);
    settle().await;
    assert_eq!(supervisor.count_children().await, counts(2, 0));
}

/// Stops the child `id`. Returns whether the supervisor still runs afterwards.
async fn outlives(system: &System, supervisor: &Addr<Supervisor>, id: &str) -> bool {
    let worker = system.addr::<Worker>(pid_of(supervisor, id).await);
    worker.stop(ExitReason::Normal).await.unwrap();
    settle().await;
    system.is_alive(supervisor.pid())
}

/// Fails if a child counts that is not significant, if the first of several ends a supervisor that waits for all, or if
/// the other children are not stopped.
#[tokio::test(start_paused = true)]
async fn significant_children_end_their_supervisor() {
    let cases = [(AutoShutdown::AnySignificant, vec!["a"]), (AutoShutdown::AllSignificant, vec!["a", "b"])];
    for (auto_shutdown, ends) in cases {
        let system = system(1);
        let log = EventLog::default();
        let significant = |name| log.child(name).transient().significant();
        let spec = SupervisorSpec::one_for_one().auto_shutdown(auto_shutdown).child(significant("a"));
        let spec = spec.child(significant("b")).child(log.child("c")).child(log.child("d").transient());
        let supervisor = start(&system, spec).await;
        let ended = system.wait(supervisor.pid());
        assert!(outlives(&system, &supervisor, "d").await, "{auto_shutdown:?}");
        let (last, first) = ends.split_last().unwrap();
        for id in first {
            assert!(outlives(&system, &supervisor, id).await, "{auto_shutdown:?} {id}");
        }
        assert!(!outlives(&system, &supervisor, last).await, "{auto_shutdown:?} {last}");
        assert_eq!(ended.await, ExitReason::Shutdown);
        assert_eq!(system.process_count(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn explicitly_stopped_significant_child_does_not_count() {
    let system = system(1);
    let log = EventLog::default();
    let child = log.child("a").temporary().significant();
    let spec = SupervisorSpec::one_for_one().auto_shutdown(AutoShutdown::AnySignificant).child(child);
    let supervisor = start(&system, spec).await;
    supervisor.stop_child("a").await.unwrap();
    settle().await;
    assert!(system.is_alive(supervisor.pid()));
}

#[tokio::test(start_paused = true)]
async fn child_that_cannot_be_significant_is_refused() {
    let system = system(1);
    let log = EventLog::default();
    let permanent = log.child("a").significant();
    let any = SupervisorSpec::one_for_one().auto_shutdown(AutoShutdown::AnySignificant);
    let refused = system.spawn::<Supervisor>(any.clone().child(permanent.clone())).await;
    assert!(matches!(refused, Err(ExitReason::Other(text)) if text.contains("\"a\"")));
    let without = SupervisorSpec::one_for_one().child(permanent.clone().temporary());
    assert!(system.spawn::<Supervisor>(without).await.is_err());
    let supervisor = start(&system, any).await;
    assert_eq!(supervisor.start_child(permanent).await, Err(ChildError::Significant { id: "a".into() }));
    assert_eq!(log.read().await, [] as [&str; 0]);
}

#[tokio::test(start_paused = true)]
async fn dynamic_supervisor_keeps_its_limit() {
    let system = system(1);
    let log = EventLog::default();
    let spec = DynamicSpec { children_max: 2, ..DynamicSpec::default() };
    let supervisor = system.spawn::<DynamicSupervisor<Worker>>(spec).await.unwrap();
    let a = supervisor.start_child(("a", log.clone(), false)).await.unwrap();
    supervisor.start_child(("b", log.clone(), false)).await.unwrap();
    let refused = supervisor.start_child(("c", log.clone(), false)).await;
    assert_eq!(refused, Err(ChildError::TooMany { limit: 2 }));
    a.stop(ExitReason::Normal).await.unwrap();
    settle().await;
    let c = supervisor.start_child(("c", log.clone(), false)).await.unwrap();
    supervisor.stop_child(c.pid()).await.unwrap();
    assert_eq!(supervisor.count_children().await.unwrap().active, 1);
    supervisor.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(system.process_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn dynamic_supervisor_restarts_and_escalates() {
    let system = system(1);
    let log = EventLog::default();
    let intensity = Intensity { restarts: 2, period: Duration::from_secs(5) };
    let spec = DynamicSpec { restart: Restart::Permanent, intensity, ..DynamicSpec::default() };
    let supervisor = system.spawn::<DynamicSupervisor<Worker>>(spec).await.unwrap();
    let ended = system.wait(supervisor.pid());
    let a = supervisor.start_child(("a", log.clone(), false)).await.unwrap();
    log.fail("a", 1);
    system.exit(a.pid(), ExitReason::Kill);
    settle().await;
    let children = supervisor.which_children().await.unwrap();
    let ChildState::Running(second) = children[0].state else { panic!("{children:?}") };
    assert_ne!(second, a.pid());
    system.exit(second, ExitReason::Kill);
    assert_eq!(ended.await, ExitReason::Shutdown);
}

/// One after the other, ten children that don't stop would take fifty seconds.
#[tokio::test(start_paused = true)]
async fn dynamic_supervisor_stops_all_at_the_same_time() {
    let system = system(1);
    let supervisor = system.spawn::<DynamicSupervisor<NeverStops>>(DynamicSpec::default()).await.unwrap();
    for _ in 0..10 {
        supervisor.start_child(()).await.unwrap();
    }
    let began = now();
    supervisor.stop(ExitReason::Shutdown).await.unwrap();
    assert_eq!(now().since(began).as_secs(), 5);
    assert_eq!(system.process_count(), 0);
}

const PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(4));

fn status(system: &System, supervisor: &Addr<Supervisor>, id: &str) -> tiebeam_actor::ChildStatus {
    system.children(supervisor.pid()).into_iter().find(|child| child.info.id == id).unwrap()
}

#[tokio::test(start_paused = true)]
async fn supervisor_with_backoff_starts_without_a_failing_child_and_never_gives_up() {
    let system = system(1);
    let log = EventLog::default();
    log.fail("a", 30);
    let spec = SupervisorSpec::one_for_one().backoff(PAUSES.0, PAUSES.1).child(log.child("a")).child(log.child("b"));
    let supervisor = start(&system, spec).await;
    assert_eq!(log.read().await, ["+b"]);
    let a = status(&system, &supervisor, "a");
    assert_eq!((a.info.state, a.is_failing()), (ChildState::Restarting, true));
    assert_eq!(a.last_failure.unwrap().reason, ExitReason::Other("not yet".into()));

    // The 27 pauses take 46 to 95 seconds.
    tiebeam_world::sleep(Duration::from_secs(40)).await;
    assert!(log.read().await.is_empty());
    tiebeam_world::sleep(Duration::from_secs(60)).await;
    assert_eq!(log.read().await, ["+a"]);
    let a = status(&system, &supervisor, "a");
    assert_eq!((a.restarts, a.is_failing()), (30, false));
    assert_eq!(status(&system, &supervisor, "b").restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn dependents_stay_down_during_the_pause_of_a_child_and_start_after_it() {
    let system = system(1);
    let log = EventLog::default();
    let spec = SupervisorSpec::rest_for_one().backoff(PAUSES.0, PAUSES.1);
    let supervisor = start(&system, spec.child(log.child("a")).child(log.child("b")).child(log.child("c"))).await;
    log.read().await;
    for _ in 0..3 {
        kill(&system, &supervisor, "b").await;
        assert_eq!(log.read().await, ["-b", "-c", "+b", "+c"]);
    }
    kill(&system, &supervisor, "b").await;
    assert_eq!(log.read().await, ["-b", "-c"]);
    assert!(!status(&system, &supervisor, "c").is_failing(), "it only waits for another child");
    tiebeam_world::sleep(PAUSES.0).await;
    assert_eq!(log.read().await, ["+b", "+c"]);
}

#[tokio::test(start_paused = true)]
async fn child_that_is_stopped_during_its_pause_stays_stopped() {
    let system = system(1);
    let log = EventLog::default();
    log.fail("a", 4);
    let spec = SupervisorSpec::one_for_one().backoff(PAUSES.0, PAUSES.1).child(log.child("a"));
    let supervisor = start(&system, spec).await;
    settle().await;
    supervisor.stop_child("a").await.unwrap();
    tiebeam_world::sleep(PAUSES.1).await;
    assert!(log.read().await.is_empty());
    assert!(!status(&system, &supervisor, "a").is_failing());
}

#[tokio::test(start_paused = true)]
async fn queues_busyness_and_restarts_are_summed_for_each_supervisor() {
    use crate::probe::{Block, Note, Probe};

    let system = system(1);
    let log = EventLog::default();
    let (started, mut probes) = tokio::sync::mpsc::unbounded_channel();
    let (recorded, _recorded) = tokio::sync::mpsc::unbounded_channel();
    let busy = ChildSpec::new("busy", move |starter| {
        let started = started.clone();
        let probe = starter.spawn::<Probe>(recorded.clone());
        async move { probe.await.inspect(|probe| started.send(probe.clone()).unwrap()) }
    });
    let inner = SupervisorSpec::one_for_one().child(busy).child(log.child("a"));
    let root = start(&system, SupervisorSpec::one_for_one().child(ChildSpec::supervisor("inner", inner))).await;
    let ChildState::Running(inner) = status(&system, &root, "inner").info.state else { panic!("it runs") };
    let ChildState::Running(a) = system.children(inner)[1].info.state else { panic!("it runs") };
    system.exit(a, ExitReason::Kill);
    let probe = probes.recv().await.unwrap();
    let (_release, blocked) = tokio::sync::oneshot::channel();
    probe.cast(Block(blocked)).await;
    probe.cast(Note(1)).await;
    probe.cast(Note(2)).await;
    settle().await;

    let all = system.supervised(Duration::from_millis(250)).await;
    let row = |of: &tiebeam_actor::Supervised| {
        let load = of.load;
        (of.child.info.id.clone(), of.child.restarts + load.restarts, load.actors, load.queue_len, load.busy_percent)
    };
    let expected = [("inner", 1, 3, 2, 100), ("busy", 0, 1, 2, 100), ("a", 1, 1, 0, 0)];
    assert_eq!(all.iter().map(row).collect::<Vec<_>>(), expected.map(|(id, a, b, c, d)| (id.to_owned(), a, b, c, d)));
}

#[tokio::test(start_paused = true)]
async fn child_that_fails_every_few_seconds_is_reported_but_restarted_at_once() {
    let system = system(1);
    let log = EventLog::default();
    let spec = SupervisorSpec::one_for_one().backoff(PAUSES.0, PAUSES.1).child(log.child("a"));
    let supervisor = start(&system, spec).await;
    for kills in 1..=12 {
        tiebeam_world::sleep(Duration::from_secs(2)).await;
        kill(&system, &supervisor, "a").await;
        assert_eq!(status(&system, &supervisor, "a").is_failing(), kills > 10);
    }
    tiebeam_world::sleep(Duration::from_secs(10)).await;
    assert!(!status(&system, &supervisor, "a").is_failing());
}
