//! Tests code that continues as new.

use tiebeam_wire::ClusterVersion;

use super::*;
use crate::testkit::TestKit;
use crate::typed::{Query, Signal, WorkflowFn, box_workflow};

const ADD: Signal<u32> = Signal::new("add");
const KEY: Query<String> = Query::new("key");
const COLLECT: WorkflowFn<Vec<u32>, Vec<u32>> = WorkflowFn::new("w", |wf, all, ()| box_workflow(collect(wf, all)));

/// Collects 50 signals, five in each run.
async fn collect(wf: Wf, mut all: Vec<u32>) -> Result<Vec<u32>, WorkflowError> {
    for _ in 0..5 {
        all.push(wf.receive(&ADD).await);
    }
    let key = wf.call("save", async |call| Ok(call.key)).await?;
    wf.answer(&KEY, &key).await;
    if all.len() == 50 { Ok(all) } else { wf.continue_as_new(&all).await }
}

#[tokio::test(start_paused = true)]
async fn each_signal_counts_once_through_runs_restarts_and_repetitions() {
    let mut kit = TestKit::start(Registry::new().with(COLLECT)).await;
    let workflows = kit.workflows().clone();
    let handle = workflows.handle(&COLLECT, "i");
    for (count, key) in [(7, "i/save/1"), (23, "i/save/4.1"), (50, "i/save/10.1")] {
        for number in 0..count {
            let once = format!("k{number}");
            workflows.signal_with_start(&COLLECT, "i", &Vec::new(), &ADD, &number, Some(&once)).await.unwrap();
        }
        kit.restart().await;
        assert_eq!(handle.query(&KEY).await.unwrap().unwrap(), key);
    }
    assert_eq!(handle.result().await.unwrap(), Vec::from_iter(0..50));
    let first = workflows.history("i").await.unwrap().remove(0);
    assert_eq!(format!("{} {}", first.event, first.details), r#"ContinuedAsNew {"run":10}"#);
}

/// The request arrives at each point of a run, also while its last record is being written.
#[tokio::test(start_paused = true)]
async fn request_to_cancel_survives_the_end_of_a_run() {
    let kit = TestKit::start(registry(|wf| async move {
        if wf.run_number() == 200 { Ok(wf.receive_bytes("never").await) } else { wf.continue_as_new(&()).await }
    }))
    .await;
    for yields in 0..12 {
        let id = format!("i{yields}");
        kit.workflows().start(&id, "w", "").await.unwrap();
        for _ in 0..yields {
            tokio::task::yield_now().await;
        }
        kit.workflows().cancel(&id, "enough").await.unwrap();
        kit.skip(Duration::from_secs(1)).await;
        assert_eq!(kit.workflows().status(&id).await.unwrap().unwrap().status, Status::Cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn instance_is_stuck_if_the_cluster_is_too_old_or_the_input_too_large() {
    for (version, why) in [(ClusterVersion::V3, "needs cluster version 4"), (ClusterVersion::V4, "has 300002 bytes")] {
        let mut log = MemoryLog::new();
        log.version = version;
        log.start("i", "w", b"");
        log.lead(1);
        let code = registry(|wf| async move { wf.continue_as_new(&"x".repeat(300_000)).await });
        let _engine = engine(&log, code, Config::default()).await;
        log.until(|p| p.counts().stuck == 1).await;
        assert!(log.result("i").contains(why), "{}", log.result("i"));
    }
}

#[tokio::test(start_paused = true)]
async fn input_of_another_type_is_refused_before_the_run_ends() {
    async fn mistaken(wf: Wf) -> Result<(), WorkflowError> {
        wf.continue_as_new(&"text").await
    }
    const MISTAKEN: WorkflowFn<u32, ()> = WorkflowFn::new("w", |wf, _, ()| box_workflow(mistaken(wf)));
    let kit = TestKit::start(Registry::new().with(MISTAKEN)).await;
    let error = kit.workflows().start(&MISTAKEN, "i", &1_u32).await.unwrap().result().await.unwrap_err().to_string();
    assert!(error.contains("is stuck: code can't continue as new: input doesn't fit"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn wait_in_a_kit_gives_up_after_many_runs() {
    let code = registry(|wf| async move {
        if wf.run_number() > 2_000 { Ok(wf.receive_bytes("never").await) } else { wf.continue_as_new(&()).await }
    });
    let kit = TestKit::start(code).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    let error = tiebeam_world::error_chain(&kit.workflows().wait("i", Duration::from_secs(60)).await.unwrap_err());
    assert!(error.contains("hasn't ended after 2001 runs"), "{error}");
}
