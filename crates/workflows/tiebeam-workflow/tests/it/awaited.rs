//! Tests that an instance names the signals and the workers for which it waits.

use std::time::Duration;

use tiebeam_workflow::typed::Signal;
use tiebeam_workflow::{Registry, TestKit, Wf};

const BOTH: &str = r#"{"StartAt":"P","States":{"P":{"Type":"Parallel","End":true,"Branches":[
    {"StartAt":"A","States":{"A":{"Type":"Task","Resource":"signal:paid","End":true}}},
    {"StartAt":"B","States":{"B":{"Type":"Task","Resource":"arn:aws:states:local:0:activity:pack","End":true}}}]}}}"#;

async fn awaited(kit: &TestKit) -> Vec<String> {
    kit.skip(Duration::from_mins(1)).await;
    let all = kit.workflows().awaited("a").await.unwrap();
    all.iter().map(|awaited| format!("{} {} {:?}", awaited.kind, awaited.name, awaited.worker)).collect()
}

#[tokio::test(start_paused = true)]
async fn definition_names_its_signal_its_activity_and_the_worker() {
    let kit = TestKit::start(Registry::new()).await;
    kit.workflows().deploy("both", BOTH).await.unwrap();
    kit.workflows().start_deployed("a", "both", None, "{}").await.unwrap();
    assert_eq!(awaited(&kit).await, ["activity pack None", "signal paid None"]);
    kit.workflows().signal("a", "paid", "{}").await.unwrap();
    kit.workflows().take_task("pack", "ada", Duration::from_mins(1)).await.unwrap().unwrap();
    assert_eq!(awaited(&kit).await, [r#"activity pack Some("ada")"#]);
}

#[tokio::test(start_paused = true)]
async fn code_no_longer_names_a_signal_after_its_timeout() {
    const APPROVE: Signal<bool> = Signal::new("approve");
    let mut registry = Registry::new();
    registry.register("ask", |wf: Wf, _| async move {
        wf.receive_within(&APPROVE, Duration::from_hours(1)).await;
        Ok(wf.receive_bytes("escalate").await)
    });
    let kit = TestKit::start(registry).await;
    kit.workflows().start("a", "ask", "").await.unwrap();
    assert_eq!(awaited(&kit).await, ["signal approve None"]);
    kit.skip(Duration::from_hours(1)).await;
    assert_eq!(awaited(&kit).await, ["signal escalate None"]);
}
