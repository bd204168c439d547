use std::future::pending;

use tiebeam_subsystem::{Branch, Tree};
use tiebeam_world::{now, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

async fn start(tasks_max: u32) -> (Tasks, Tree) {
    let system = System::local();
    let tasks = Tasks::new("a".into(), system.clone(), &BackgroundSection { tasks_max, drain_ms: 5_000 });
    let tree = Tree::new(system);
    tree.branch(Branch::Foundation).child(tasks.child_spec());
    tree.start().await.unwrap();
    (tasks, tree)
}

fn names(tasks: &Tasks) -> Vec<String> {
    tasks.list().into_iter().map(|task| task.name).collect()
}

fn metrics(tasks: &Tasks) -> String {
    let mut scrape = Scrape::default();
    tasks.measure(&mut scrape);
    scrape.into_text()
}

#[tokio::test(start_paused = true)]
async fn task_completes_panics_or_is_cancelled_alone() {
    let (tasks, _tree) = start(9).await;
    let slow = tasks.spawn("slow", sleep(3600 * SECOND).map(|()| 7)).await.unwrap();
    let endless = tasks.spawn("endless", pending::<()>()).await.unwrap();
    let faulty = tasks.spawn("faulty", sleep(SECOND).map(|()| panic!("boom"))).await.unwrap();
    assert_eq!(names(&tasks), ["slow", "endless", "faulty"]);

    let crashed = faulty.pid();
    assert_eq!(faulty.await, Err::<(), _>(TaskError::Exit(ExitReason::Panic("boom".into()))));
    assert_eq!(tasks.system.crashes()[0].names, [format!("task/faulty/{}", crashed.serial)]);
    assert_eq!(tasks.cancel(endless.pid()).await, Ok(()));
    assert_eq!(names(&tasks), ["slow"]);
    assert_eq!(endless.await, Err(TaskError::Exit(ExitReason::Shutdown)));
    assert_eq!(slow.await, Ok(7));

    let supervisor = tasks.supervisor().await.unwrap().pid();
    for pid in [crashed, supervisor] {
        assert_eq!(tasks.cancel(pid).await, Err(CancelTaskError::NotFound(pid)));
    }
    for outcome in ["completed", "panicked", "cancelled"] {
        assert!(metrics(&tasks).contains(&format!("ended_tasks_total{{outcome=\"{outcome}\"}} 1\n")), "{outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_spawn_waits_and_try_spawn_refuses() {
    let limit = BackgroundSection::default().tasks_max;
    let (tasks, _tree) = start(limit).await;
    let began = now();
    for _ in 0..limit {
        tasks.try_spawn("filler", sleep(60 * SECOND)).await.unwrap();
    }
    assert_eq!(tasks.try_spawn("refused", async {}).await.unwrap_err(), SpawnTaskError::Full { limit });
    assert!(metrics(&tasks).contains("tiebeam_node_refused_tasks_total 1\n"));
    let waited = tasks.spawn("waiting", async move { now().since(began).as_secs() }).await.unwrap();
    assert_eq!(waited.await, Ok(60));
}

#[tokio::test(start_paused = true)]
async fn names_are_checked() {
    let (tasks, _tree) = start(1).await;
    assert_eq!(tasks.spawn(&"n".repeat(NAME_BYTES_MAX), async { 1 }).await.unwrap().await, Ok(1));
    for name in ["", "a\nb", &"n".repeat(NAME_BYTES_MAX + 1)] {
        assert!(matches!(tasks.spawn(name, async {}).await, Err(SpawnTaskError::Name { .. })), "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn drain_lets_tasks_finish_until_the_deadline_and_starts_no_more() {
    let (tasks, _tree) = start(2).await;
    let began = now();
    let polite = tasks.spawn("polite", tasks.stopping().then(|()| sleep(SECOND))).await.unwrap();
    let endless = tasks.spawn("endless", pending::<()>()).await.unwrap();
    let (waiting, ()) = tokio::join!(biased; tasks.spawn("waiting", async {}), tasks.drain());
    assert_eq!(waiting.unwrap_err(), SpawnTaskError::Stopping);
    assert_eq!((now().since(began).as_secs(), names(&tasks)), (5, Vec::new()));
    assert_eq!((polite.await, endless.await), (Ok(()), Err(TaskError::Exit(ExitReason::Shutdown))));
    assert_eq!(tasks.try_spawn("late", async {}).await.unwrap_err(), SpawnTaskError::Stopping);

    let (tasks, _tree) = start(2).await;
    let began = now();
    tasks.spawn("short", sleep(SECOND)).await.unwrap();
    tasks.drain().await;
    assert_eq!(now().since(began).as_secs(), 1);
}

#[tokio::test(start_paused = true)]
async fn killed_supervisor_frees_the_slots_and_comes_back() {
    let (tasks, _tree) = start(1).await;
    let orphan = tasks.spawn("orphan", pending::<()>()).await.unwrap();
    tasks.system.exit(tasks.supervisor().await.unwrap().pid(), ExitReason::Kill);
    assert_eq!(orphan.await, Err(TaskError::Exit(ExitReason::Killed)));
    assert_eq!(tasks.try_spawn("next", async { 1 }).await.unwrap().await, Ok(1));
}
