//! Tests code of several versions on edges, against a core without code.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam::durable::{DurableError, Tx};
use tiebeam_testkit::until;

use super::cluster::DurableCluster;

#[derive(Default, Serialize, Deserialize)]
struct Old {
    name: String,
    visits: u64,
}

#[tiebeam::durable(kind = "guest")]
impl Old {
    #[call]
    fn visit(&mut self, tx: &Tx<Self>) -> u64 {
        self.name = tx.key().to_owned();
        self.visits += 1;
        self.visits
    }
}

/// Its author has added a field, and has forgotten to raise the version.
#[derive(Default, Serialize, Deserialize)]
struct Wider {
    name: String,
    visits: u64,
    #[serde(default)]
    note: String,
}

#[tiebeam::durable(kind = "guest")]
impl Wider {
    #[call]
    const fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }

    #[call]
    fn note(&mut self, tx: &mut Tx<Self>, note: String, later_ms: u64) {
        self.note = note;
        tx.timer("visit", Duration::from_millis(later_ms)).visit();
    }
}

#[derive(Default, Serialize, Deserialize)]
struct New {
    nights: u64,
}

#[tiebeam::durable(kind = "guest", version = 2)]
impl New {
    fn migrate(version: u32, state: Value) -> Result<Self, String> {
        let visits = state["visits"].as_u64().filter(|_| version == 1 && state["name"] != "stubborn");
        Ok(Self { nights: 10 * visits.ok_or("it resists")? })
    }

    #[call]
    const fn visit(&mut self) -> u64 {
        self.nights += 10;
        self.nights
    }
}

#[tokio::test]
async fn old_code_beside_new_code_loses_no_field_and_messages_wait_for_code_that_fits() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Old::APP]).await;
    cluster.start_with_code("edge-2", &[Wider::APP]).await;
    for key in (0..20).map(|key| key.to_string()) {
        assert_eq!(cluster.of::<Old>().get(&key).visit().await, Ok(1));
        cluster.of::<Wider>().get(&key).note("vegan", 3_600_000).await.unwrap();
        assert_eq!(cluster.of::<Old>().get(&key).visit().await, Ok(2));
        assert_eq!(cluster.state("guest", &key).await["note"], "vegan");
    }
    cluster.of::<Wider>().get("late").note("vegan", 3_000).await.unwrap();
    cluster.stop_node("edge-2").await;
    let error = cluster.of::<Old>().get("0").visit().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        r#"guest "0" can't be used: its state of version 1 can't be read: the code has no field note"#
    );
    let has_tried =
        async || cluster.show("guest", "late").await.unwrap().timers.iter().all(|of| of.message.attempts > 0);
    until("old code has had the timer", has_tried).await;
    cluster.start_with_code("edge-2", &[Wider::APP]).await;
    until("new code has had it", async || cluster.state("guest", "late").await["visits"] == 1).await;
}

#[tokio::test]
async fn state_is_migrated_on_load_and_is_never_replaced_by_a_default() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Old::APP]).await;
    for key in ["ada", "stubborn"] {
        cluster.of::<Old>().get(key).visit().await.unwrap();
    }
    cluster.stop_node("edge-1").await;
    cluster.start_with_code("edge-2", &[New::APP]).await;
    assert_eq!(cluster.of::<New>().get("ada").visit().await, Ok(20));
    let error = cluster.of::<New>().get("stubborn").visit().await.unwrap_err();
    assert!(matches!(&error, DurableError::Unreadable(why) if why.ends_with("it resists")), "{error}");
    assert_eq!(cluster.state("guest", "stubborn").await, json!({"name": "stubborn", "visits": 1}));

    cluster.stop_node("edge-2").await;
    cluster.start_with_code("edge-1", &[Old::APP]).await;
    let error = cluster.of::<Old>().get("ada").visit().timeout(Duration::from_secs(3)).await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
    let shown = cluster.show("guest", "ada").await.unwrap();
    assert_eq!((shown.version, shown.state), (Some(2), json!({"nights": 20})));
}
