use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_actor::{Agent, CallError, ChildError, ChildSpec, ChildState};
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
        let failures: Vec<String> = tree.failures().iter().map(Failure::to_string).collect();
        assert_eq!(failures, ["messaging/topics/retention keeps failing: disk is full"]);
    }
    is_broken.store(false, Ordering::Relaxed);
    tiebeam_world::sleep(Duration::from_secs(7)).await;
    assert_eq!(tree.failures(), []);
    assert_eq!(events.take().await, ["+other"], "its sibling was never restarted");
}
