//! Tests what becomes of the records that a bridge can't copy.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde_json::json;
use tiebeam_bridge::{Bridge, BridgeContext, BridgeError};
use tiebeam_kv::EpochCause;
use tiebeam_node::BoxFuture;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::world::lock;

use super::{delete_before, expect, spec, start, until_status};
use crate::pipelines::values;

/// An inbound bridge that only leaves dead letters.
pub(super) struct Refusing;

impl Bridge for Refusing {
    fn remote(&self) -> String {
        "memory".to_owned()
    }

    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    fn run(self: Arc<Self>, context: BridgeContext) -> BoxFuture<'static, Result<(), BridgeError>> {
        Box::pin(async move {
            let notice = Record { timestamp_ms: -1, ..Record::default() };
            for record in [notice, Record::new(vec![b'x'; 1_100_000]), Record::new("fits")] {
                context.dead_letter("orders", 0, record, "refused").await;
            }
            context.stopped().await;
            Ok(())
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_outbound_bridge_sends_its_dead_letters_again() {
    let (memory, node, _dir) = start().await;
    for value in ["poison", "good"] {
        node.handle().topics().publish("orders", value).await.unwrap();
    }
    expect(&node, "POST /api/bridges/out/redrive", "", 404, "there is no bridge").await;
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    until_status(&node, |of| of["lag"] == 0 && of["dead_letters"] == 1).await;
    delete_before(&node, 2).await;

    memory.takes_poison.store(true, Ordering::Relaxed);
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/b"), 200, "").await;
    expect(&node, "POST /api/bridges/out/redrive", "", 200, r#"{"records":1}"#).await;
    until_status(&node, |of| of["dead_letters"] == 0).await;
    memory.until_it_has(&["good", "poison"]).await;
    let incarnations = lock(&memory.incarnations).clone();
    assert_ne!(incarnations[0], incarnations[1], "a sink with a position would skip the letter");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inbound_redrive_publishes_what_fits_keeps_the_rest_and_skips_notices() {
    let (_, node, _dir) = start().await;
    let inbound = json!({ "name": "out", "from": { "memory": {} }, "to": { "topic": "orders" } });
    expect(&node, "POST /api/bridges", &inbound.to_string(), 200, "").await;
    until_status(&node, |of| of["dead_letters"] == 3).await;
    expect(&node, "POST /api/bridges/out/redrive", "", 200, "").await;
    until_status(&node, |of| of["dead_letters"] == 1 && of["copied"] == 1).await;
    assert_eq!(values(node.handle().topics(), "orders").await, ["fits"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_that_has_never_copied_reports_deleted_records() {
    let (memory, node, _dir) = start().await;
    memory.is_down.store(true, Ordering::Relaxed);
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    node.handle().topics().publish("orders", "lost").await.unwrap();
    delete_before(&node, 1).await;
    until_status(&node, |of| of["lost"][0]["offsets"] == json!([{ "first": 0, "last": 0 }])).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_after_a_recovery_are_new_to_the_sink() {
    let (memory, node, _dir) = start().await;
    node.handle().topics().publish("orders", "before").await.unwrap();
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    until_status(&node, |of| of["lag"] == 0).await;
    node.handle().kv().begin_epoch(EpochCause::Recovery, 0).await.unwrap();
    node.handle().kv().epoch().await.unwrap();
    node.handle().topics().publish("orders", "after").await.unwrap();
    memory.until_it_has(&["before", "after"]).await;
    let incarnations = lock(&memory.incarnations).clone();
    assert_ne!(incarnations[0], incarnations[1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discarded_letters_are_neither_counted_nor_sent_again() {
    let (_, node, _dir) = start().await;
    node.handle().topics().publish("orders", "poison").await.unwrap();
    expect(&node, "POST /api/bridges", &spec("orders", "tiebeam/secrets/a"), 200, "").await;
    until_status(&node, |of| of["dead_letters"] == 1).await;

    expect(&node, "POST /api/bridges/out/discard", "", 200, r#"{"records":1}"#).await;
    until_status(&node, |of| of["dead_letters"] == 0).await;
    expect(&node, "POST /api/bridges/out/redrive", "", 200, r#"{"records":0}"#).await;
    node.stop().await;
}
