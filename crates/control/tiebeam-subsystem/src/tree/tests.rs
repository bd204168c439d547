use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_actor::{Actor, Agent, CallError, ChildError, ChildSpec, ChildState, Ctx};
use tiebeam_wire::{Incarnation, NodeId};

use super::*;
use crate::task::{task, try_task};

/// Records the starts and ends of tasks.
#[derive(Clone, Default)]
struct Events(Arc<Mutex<Vec<String>>>);

struct Running(Events, &'static str);

impl Drop for Running {
    fn drop(&mut self) {
        lock(&self.0.0).push(format!("-{}", self.1));
    }
}

impl Events {
    fn task(&self, name: &'static str) -> ChildSpec {
        let events = self.clone();
        task(name, move || {
            lock(&events.0).push(format!("+{name}"));
            let running = Running(events.clone(), name);
            async move {
                let _running = running;
                std::future::pending().await
            }
        })
    }

    /// Waits for restarts, and returns the events since the last call.
    async fn take(&self) -> Vec<String> {
        tiebeam_world::sleep(Duration::from_secs(2)).await;
        std::mem::take(&mut lock(&self.0))
    }
}

fn tree() -> (Tree, System, Events) {
    let system = System::new(NodeId(1), Incarnation(1));
    (Tree::new(system.clone()), system, Events::default())
}

fn sorted(mut events: Vec<String>) -> Vec<String> {
    events.sort();
    events
}

#[tokio::test(start_paused = true)]
async fn branches_start_in_their_order_and_stop_in_reverse() {
    let (tree, _, events) = tree();
    tree.branch(Branch::Apps).child(events.task("app"));
    tree.branch(Branch::Storage).child(events.task("keys")).child(events.task("leases"));
    tree.start().await.unwrap();
    assert_eq!(events.take().await, ["+keys", "+leases", "+app"]);
    let paths: Vec<String> = tree.supervisors().into_iter().map(|(path, _)| path).collect();
    assert_eq!(paths, ["", "storage", "apps"], "empty branches are left out");
    tree.stop().await;
    assert_eq!(events.take().await, ["-app", "-leases", "-keys"]);
    let late = tree.branch(Branch::Apps).add(events.task("late")).await;
    assert_eq!(late, Err(ChildError::Call(CallError::NoProc)));
}

#[tokio::test(start_paused = true)]
async fn every_killed_supervisor_returns_with_the_children_that_were_added_later() {
    let (tree, system, events) = tree();
    let shop = Subtree::new("shop", Strategy::OneForOne);
    tree.branch(Branch::Apps).subtree(shop.child(events.task("first")));
    tree.start().await.unwrap();
    shop.add(events.task("added")).await.unwrap();
    shop.add(events.task("removed")).await.unwrap();
    shop.add(events.task("temporary").temporary()).await.unwrap();
    events.take().await;
    shop.remove("removed").await;
    assert_eq!(events.take().await, ["-removed"]);
    system.exit(shop.pid().unwrap(), ExitReason::Kill);
    assert_eq!(sorted(events.take().await), ["+added", "+first", "-added", "-first", "-temporary"]);
    for index in [1, 0] {
        system.exit(tree.supervisors()[index].1, ExitReason::Kill);
        assert_eq!(events.take().await, ["-added", "-first", "+first", "+added"]);
    }
}

#[tokio::test(start_paused = true)]
async fn child_that_is_added_while_its_supervisor_is_down_starts_once() {
    let (tree, system, events) = tree();
    tree.branch(Branch::Apps).child(events.task("first"));
    tree.start().await.unwrap();
    events.take().await;
    system.exit(tree.supervisors()[0].1, ExitReason::Kill);
    tiebeam_world::sleep(ROOT_PAUSE / 2).await;
    tree.branch(Branch::Apps).add(events.task("added")).await.unwrap();
    assert_eq!(events.take().await, ["-first", "+first", "+added"]);
    let again = tree.branch(Branch::Apps).add(events.task("added")).await;
    assert_eq!(again, Err(ChildError::Exists { id: "added".to_owned() }));
}

#[tokio::test(start_paused = true)]
async fn child_that_does_not_start_is_not_kept() {
    let (tree, system, events) = tree();
    let apps = tree.branch(Branch::Apps).child(events.task("first"));
    tree.start().await.unwrap();
    let broken = ChildSpec::new("stock", |_| async { Err::<Pid, _>(ExitReason::other("no file")) });
    assert_eq!(apps.add(broken).await, Err(ChildError::Start { reason: ExitReason::other("no file") }));
    apps.add(ChildSpec::actor::<Agent<u8>>("stock", 0)).await.unwrap();
    assert!(matches!(system.children(apps.pid().unwrap())[1].info.state, ChildState::Running(_)));
}

#[tokio::test(start_paused = true)]
async fn crash_loop_is_reported_with_path_and_reason_until_it_ends() {
    let (tree, _, events) = tree();
    let is_broken = Arc::new(AtomicBool::new(true));
    let switch = Arc::clone(&is_broken);
    let flaky = try_task("retention", move || {
        let is_broken = switch.load(Ordering::Relaxed);
        async move { if is_broken { Err(std::io::Error::other("disk is full")) } else { std::future::pending().await } }
    });
    let topics = Subtree::new("topics", Strategy::OneForOne);
    tree.branch(Branch::Messaging).subtree(topics.child(flaky).child(events.task("other")));
    tree.start().await.unwrap();
    for _ in 0..600 {
        tiebeam_world::sleep(Duration::from_millis(100)).await;
        let failures: Vec<String> = tree.failures().iter().map(Unready::to_string).collect();
        assert_eq!(failures, ["messaging/topics/retention keeps failing: disk is full"]);
    }
    is_broken.store(false, Ordering::Relaxed);
    // The longest pause, and the run that ends a long crash loop.
    tiebeam_world::sleep(Duration::from_secs(5 + 10)).await;
    assert_eq!(tree.failures(), []);
    assert_eq!(events.take().await, ["+other"], "its sibling was never restarted");
}

/// Takes the first duration for its `init`, and the second for its `terminate`.
struct Slow(Duration, Events);

impl Actor for Slow {
    type Args = (Duration, Duration, Events);

    async fn init((start, end, events): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        tiebeam_world::sleep(start).await;
        lock(&events.0).push("+slow".to_owned());
        Ok(Self(end, events))
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        tiebeam_world::sleep(self.0).await;
        lock(&self.1.0).push("-slow".to_owned());
    }
}

fn slow(start_s: u64, end_s: u64, events: &Events) -> ChildSpec {
    ChildSpec::actor::<Slow>("slow", (Duration::from_secs(start_s), Duration::from_secs(end_s), events.clone()))
}

#[tokio::test(start_paused = true)]
async fn start_that_hangs_is_reported_and_does_not_prevent_the_stop() {
    let (tree, _, events) = tree();
    tree.branch(Branch::Storage).child(events.task("keys"));
    let apps = tree.branch(Branch::Apps).child(events.task("first"));
    tree.start().await.unwrap();
    let added = tiebeam_world::spawn("test.add", apps.add(slow(3_600, 0, &events)));
    tiebeam_world::sleep(Duration::from_secs(6)).await;
    assert_eq!(tree.failures(), [Unready::new("apps/slow is stuck in its start")]);
    tiebeam_world::timeout(Duration::from_secs(2), tree.stop()).await.unwrap();
    assert_eq!(sorted(events.take().await), ["+first", "+keys", "-first", "-keys"]);
    assert!(added.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn start_that_hangs_is_interrupted_only_when_a_sibling_waits_for_its_restart() {
    let (tree, system, events) = tree();
    let apps = tree.branch(Branch::Apps).child(events.task("first")).child(slow(3_600, 0, &events));
    tree.start().await.unwrap();
    assert_eq!(events.take().await, ["+first", "+slow"]);
    let kill = |index: usize| match apps.children(&system)[index].info.state {
        ChildState::Running(pid) => system.exit(pid, ExitReason::Kill),
        state => panic!("child {index} is {state:?}"),
    };
    kill(1);
    tiebeam_world::sleep(Duration::from_secs(600)).await;
    assert_eq!(apps.children(&system)[1].restarts, 1, "it delays nobody");

    kill(0);
    tiebeam_world::sleep(Duration::from_secs(70)).await;
    assert_eq!(events.take().await, ["-first", "+first"]);
    tiebeam_world::sleep(Duration::from_secs(3_600)).await;
    assert_eq!(events.take().await, ["+slow"], "its start was tried again");
}

#[tokio::test(start_paused = true)]
async fn slow_child_is_added_and_ends_before_its_successor_starts_and_before_the_stop_returns() {
    let (tree, system, events) = tree();
    let apps = tree.branch(Branch::Apps).child(ChildSpec::actor::<Agent<u8>>("stock", 0));
    tree.start().await.unwrap();
    apps.add(slow(60, 0, &events)).await.unwrap();
    apps.remove("slow").await;
    apps.add(slow(0, 1, &events)).await.unwrap();
    assert_eq!(events.take().await, ["+slow", "-slow", "+slow"]);
    system.exit(apps.pid().unwrap(), ExitReason::Kill);
    assert_eq!(events.take().await, ["-slow", "+slow"]);
    system.exit(tree.supervisors()[0].1, ExitReason::Kill);
    tree.stop().await;
    assert_eq!(*lock(&events.0), ["-slow"]);
}

#[tokio::test(start_paused = true)]
async fn repeated_attempt_may_add_the_children_of_the_earlier_one_once() {
    let (tree, _, events) = tree();
    let apps = tree.branch(Branch::Apps).child(events.task("first"));
    tree.start().await.unwrap();
    let attempt = async { [apps.add(events.task("first")).await, apps.add(events.task("first")).await] };
    assert_eq!(apps.repeat(attempt).await, [Ok(()), Err(ChildError::Exists { id: "first".to_owned() })]);
    assert_eq!(events.take().await, ["+first"]);
}

#[tokio::test(start_paused = true)]
async fn crash_loops_below_own_supervisors_and_suspended_subtrees_are_reported() {
    let (tree, system, _) = tree();
    let broken = || try_task("prices", || async { Err(std::io::Error::other("no list")) });
    let second = Duration::from_secs(1);
    let spec = tiebeam_actor::SupervisorSpec::one_for_one;
    let apps = tree.branch(Branch::Apps);
    apps.child(ChildSpec::supervisor("patient", spec().backoff(second, second).child(broken())));
    apps.child(ChildSpec::supervisor("strict", spec().child(broken())));
    tree.start().await.unwrap();
    tiebeam_world::sleep(second).await;
    system.suspend(apps.pid().unwrap()).await.unwrap();
    let expected = [
        "apps is suspended",
        "apps/strict keeps failing: its children fail too often; tiebeam actor crashes says why",
        "apps/patient/prices keeps failing: no list",
    ];
    assert_eq!(tree.failures().iter().map(Unready::to_string).collect::<Vec<_>>(), expected);
}
