//! Tests the formats of step results across changes of the code and of the cluster's version.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::ClusterVersion;

use super::*;

fn returning<T>(value: T) -> Registry
where
    T: Copy + ToString + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    registry(move |wf| async move {
        let got = wf.run("fetch", Retry::default(), |_| ok(value)).await?;
        wf.receive_bytes("go").await;
        Ok(got.to_string().into())
    })
}

/// Records a step with `old` at `version`, and continues with `new` at the newest version. Returns the recorded bytes
/// and the outcome.
async fn continue_with(version: ClusterVersion, old: Registry, new: Registry) -> (Bytes, String) {
    let (mut log, upgraded) = {
        let log = MemoryLog::new();
        (log.replica(), log)
    };
    log.version = version;
    log.start("i", "w", b"");
    log.lead(1);
    let before = engine(&log, old, Config::default()).await;
    log.until(|p| p.next_wake_ms().is_some()).await;
    before.1.stop(ExitReason::Shutdown).await.unwrap();
    upgraded.lead(2);
    let _after = engine(&upgraded, new, Config::default()).await;
    log.signal("i", "go", "");
    log.until(|p| p.counts().running == 0).await;
    let Event::StepCompleted { result, .. } = log.journal("i").remove(1) else { panic!("the step has completed") };
    (result, log.result("i"))
}

#[tokio::test(start_paused = true)]
async fn result_keeps_its_value_when_its_type_changes() {
    let (_, outcome) = continue_with(ClusterVersion::V3, returning(100_u32), returning(0_i64)).await;
    assert_eq!(outcome, "Completed 100");
}

#[tokio::test(start_paused = true)]
async fn result_from_before_the_upgrade_is_positional_and_still_read() {
    let (recorded, outcome) = continue_with(ClusterVersion::V2, returning(100_u32), returning(0_u32)).await;
    assert_eq!((&*recorded, &*outcome), (&[1_u8, 100][..], "Completed 100"));
}
