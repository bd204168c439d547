//! Stops clusters while their workflows run.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tiebeam_node::local::LocalNode;
use tiebeam_node::workflow::{NewInstance, StepCall, Wf};
use tiebeam_node::{Node, WorkflowApp, world};
use tiebeam_testkit::{lay_out, load_config, until};

/// Starts and stops mostly wait for timers, so several clusters run side by side.
const CLUSTERS: usize = 8;
const STOPS_PER_CLUSTER: usize = 25;

/// Longer than any request that was in flight at the last stop is repeated.
const END_TIMEOUT: Duration = Duration::from_secs(60);

/// Set in the process that runs only this test.
const ALONE: &str = "TIEBEAM_TEST_ALONE";

#[test]
fn two_hundred_stops_leave_no_task_and_no_thread() {
    if std::env::var_os(ALONE).is_none() {
        return run_alone("workflows::stops::two_hundred_stops_leave_no_task_and_no_thread");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).thread_keep_alive(Duration::from_millis(100)).enable_all().build().unwrap();
    let threads_before = thread_count();
    let left = || (runtime.metrics().num_alive_tasks(), thread_count().saturating_sub(threads_before));
    runtime.block_on(async {
        join_all((0..CLUSTERS).map(|_| Box::pin(start_and_stop()))).await;
        let ended = async {
            while left() != (0, 0) {
                world::sleep(Duration::from_millis(20)).await;
            }
        };
        let _ = world::timeout(END_TIMEOUT, ended).await;
    });
    let left = left();
    let threads = threads_by_name();
    // Dropping the runtime would wait for a task that spins.
    runtime.shutdown_background();
    assert_eq!(left, (0, 0), "tasks and threads are left; all threads: {threads:?}");
}

/// Runs a test in a process of its own, in which no other test starts threads.
fn run_alone(test: &str) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", test]).env(ALONE, "1").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("ok. 1 passed"), "{report}{}", String::from_utf8_lossy(&output.stderr));
}

/// Counts the threads of this process by their names. Finds none on a system without `/proc`.
fn threads_by_name() -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for thread in std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten() {
        let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        *counts.entry(name.trim().to_owned()).or_default() += 1;
    }
    counts
}

fn thread_count() -> usize {
    threads_by_name().values().sum()
}

/// Starts a core and an edge again and again, and stops them as soon as a step runs.
async fn start_and_stop() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = lay_out(dir.path(), 1, 1, "[apps.busy]\n");
    for round in 0..STOPS_PER_CLUSTER {
        let steps = Arc::new(AtomicUsize::new(0));
        let core = start(&nodes[0], &steps).await;
        let edge = start(&nodes[1], &steps).await;
        let new = |n| NewInstance { id: format!("{round}-{n}"), definition: "busy".to_owned(), input: "".into() };
        let workflows = core.handle().workflows();
        let start_all = async || workflows.start_many((0..4).map(new).collect()).await;
        until("all are started", async || start_all().await.iter().all(Result::is_ok)).await;
        until("a step runs", async || steps.load(Ordering::Relaxed) > 0).await;
        edge.stop().await;
        core.stop().await;
    }
}

async fn start(node: &LocalNode, steps: &Arc<AtomicUsize>) -> Node {
    let config = load_config(&node.config);
    let steps = Arc::clone(steps);
    let app = WorkflowApp::new("busy", move |_, wf: Wf, _| {
        let steps = Arc::clone(&steps);
        async move {
            for number in 0..10 {
                let work = |_: StepCall| async {
                    steps.fetch_add(1, Ordering::Relaxed);
                    world::sleep(Duration::from_millis(20)).await;
                    Ok(())
                };
                wf.step(&format!("step-{number}")).run(work).await?;
            }
            Ok(Bytes::new())
        }
    });
    tiebeam_node::start_with_config(config, vec![Arc::new(app)]).await.unwrap()
}
