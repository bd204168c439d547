#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use tiebeam_subsystem::backup::{BackupSource, Restore, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_workflow::{ChildWorkflow, NewInstance, Status, TaskReport, Workflows, partition_of};
use tiebeam_workflow_host::WorkflowBackup;

use super::{Cores, Saved, TIMEOUT, assert_refused};
use crate::{Application, WorkflowApp};

const PACK: &str = r#"{"StartAt":"A","States":{"A":{"Type":"Task",
    "Resource":"arn:aws:states:local:0:activity:pack","End":true}}}"#;

const DONE: &str = r#"{"StartAt":"A","States":{"A":{"Type":"Succeed"}}}"#;

/// Starts a child and doesn't wait for it, so nothing would start it again.
const SPAWN: &str = r#"{"StartAt":"A","States":{"A":{"Type":"Task","Resource":"arn:aws:states:::states:startExecution",
    "Parameters":{"StateMachineArn":"done","Name.$":"$.name"},"End":true}}}"#;

fn apps() -> Vec<Arc<dyn Application>> {
    vec![
        Arc::new(WorkflowApp::new("waits", |_, wf, _| async move { Ok(wf.receive_bytes("go").await) })),
        Arc::new(WorkflowApp::new("sleeps", |_, wf, input| async move {
            wf.sleep(Duration::from_secs(2)).await;
            Ok(input)
        })),
        Arc::new(WorkflowApp::new("parent", |_, wf, _| async move {
            wf.child("child", ChildWorkflow::registered("waits", "")).await
        })),
        // Its journal is larger than a piece.
        Arc::new(WorkflowApp::new("large", |_, wf, _| async move {
            for number in 0..20 {
                wf.set_query_result("part", vec![number; 250_000]).await;
            }
            Ok(wf.receive_bytes("go").await)
        })),
    ]
}

fn source(cluster: &Cores) -> WorkflowBackup {
    WorkflowBackup(cluster.handle().workflows().clone())
}

async fn result(workflows: &Workflows, id: &str) -> Bytes {
    let ended = workflows.wait(id, TIMEOUT).await.unwrap().unwrap().view;
    assert_eq!(ended.status, Status::Completed, "{id}: {}", ended.error);
    ended.result
}

async fn until_asleep(workflows: &Workflows, id: &str) {
    until("the instance sleeps", async || {
        workflows.details(id).await.unwrap().is_some_and(|of| of.sleeps_until_ms.is_some())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_workflows_finish_after_a_restore_and_not_before_its_end() {
    let old = Cores::start(1, &apps()).await;
    let workflows = old.handle().workflows();
    for definition in [DONE, PACK] {
        workflows.deploy("pack", definition).await.unwrap();
    }
    workflows.start_deployed("task", "pack", None, "{}").await.unwrap();
    let token = workflows.take_task("pack", "worker", TIMEOUT).await.unwrap().unwrap().token;
    for (id, code) in [("finished", "waits"), ("signal", "waits"), ("family", "parent"), ("large", "large")] {
        workflows.start(id, code, "").await.unwrap();
    }
    workflows.signal("finished", "go", "early").await.unwrap();
    result(workflows, "finished").await;
    let child = "family/child/1";
    assert_ne!(partition_of("family"), partition_of(child));
    workflows.start("timer", "sleeps", "awake").await.unwrap();
    join_all(["signal", child, "large"].map(|id| until_asleep(workflows, id))).await;
    let history = workflows.recorded_events("finished").await.unwrap();
    let saved = Saved::default().export(&source(&old)).await;
    assert_eq!((saved.counted("workflows"), saved.counted("definitions")), (7, 1));
    old.stop().await;

    let new = Cores::start(3, &apps()).await;
    let target = source(&new);
    let restore = Restore::new(1, RestoreScope::Everything);
    let workflows = &target.0;
    target.check_restore(&saved, &restore).await.unwrap();
    for _ in 0..2 {
        target.restore(&saved, &restore).await.unwrap();
    }
    workflows.signal("signal", "go", "signalled").await.unwrap();
    let paused = workflows.wait("signal", Duration::from_secs(1)).await.unwrap().unwrap();
    assert_eq!(paused.view.status, Status::Running);
    target.finish_restore(&restore).await.unwrap();

    workflows.report_task(&token, TaskReport::Succeeded { output: "7".into() }).await.unwrap();
    workflows.signal(child, "go", "from the child").await.unwrap();
    workflows.signal("large", "go", "all").await.unwrap();
    let results = join_all(["finished", "signal", "timer", "task", "family", "large"].map(|id| result(workflows, id)));
    assert_eq!(results.await, ["early", "signalled", "awake", "7", "from the child", "all"]);
    assert_eq!(workflows.recorded_events("finished").await.unwrap(), history);
    assert_eq!(workflows.definition("pack", Some(1)).await.unwrap().unwrap().source, DONE);
    assert_eq!(workflows.deploy("pack", DONE).await.unwrap().version, 3);
    assert_refused(saved.restore(&target, RestoreScope::Everything).await, "it has 7 workflows and 1 definitions");
    new.stop().await;
}

/// Fails if a parent has recorded the start of a child that the backup lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_under_load_has_the_child_of_every_parent() {
    let old = Cores::start(1, &[]).await;
    let from = source(&old);
    let is_saved = AtomicBool::new(false);
    from.0.deploy("done", DONE).await.unwrap();
    from.0.deploy("spawn", SPAWN).await.unwrap();
    let load = join_all((0..16).map(async |worker| {
        for number in (0..).take_while(|_| !is_saved.load(Ordering::Relaxed)) {
            let id = format!("{worker}-{number}");
            from.0.start_deployed(&id, "spawn", None, format!(r#"{{"name":"{id}"}}"#)).await.unwrap();
            result(&from.0, &id).await;
        }
    }));
    let backup = async {
        until("over 100 instances have completed", async || from.0.counts().await.unwrap().completed > 100).await;
        let saved = Saved::default().export(&from).await;
        is_saved.store(true, Ordering::Relaxed);
        saved
    };
    let (_, saved) = join(load, backup).await;
    old.stop().await;

    let new = Cores::start(1, &[]).await;
    let target = source(&new);
    saved.restore(&target, RestoreScope::Everything).await.unwrap();
    until("all instances have ended", async || target.0.counts().await.unwrap().running == 0).await;
    let mut parents = 0;
    let counts = target.0.counts().await.unwrap();
    for worker in 0..16 {
        for id in (0..).map(|number| format!("{worker}-{number}")) {
            let Some(parent) = target.0.status(&id).await.unwrap() else { break };
            assert_eq!(parent.status, Status::Completed, "{}", parent.error);
            result(&target.0, &format!("done:{id}")).await;
            parents += 1;
        }
    }
    assert!(parents >= 50 && counts.completed == counts.started, "{parents} parents, {counts:?}");
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_backup_sends_only_the_pieces_of_changed_instances() {
    let cluster = Cores::start(1, &apps()).await;
    let source = source(&cluster);
    let new = |number: u32| NewInstance { id: number.to_string(), definition: "waits".to_owned(), input: Bytes::new() };
    assert!(source.0.start_many((0..2_000).map(new).collect()).await.iter().all(Result::is_ok));
    for number in 0..2_000 {
        until_asleep(&source.0, &number.to_string()).await;
    }

    let first = Saved::default().export(&source).await;
    source.0.signal("7", "go", "").await.unwrap();
    result(&source.0, "7").await;
    let second = first.next().export(&source).await;

    assert!(
        (1..first.new_bytes() / 10).contains(&second.new_bytes()),
        "{} of {}",
        second.new_bytes(),
        first.new_bytes()
    );
    cluster.stop().await;
}
