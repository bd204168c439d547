//! Tests the schema registry, and the topics that validate their records.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tiebeam_node::Node;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::producer::{ProducerConfig, SendError};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Cursor, Offset, PublishError, ReadOptions};
use tiebeam_node::world::{error_chain, sleep, timeout};
use tiebeam_testkit::restart_single;

use crate::settings::http;
use crate::site;

const ORDER: &str = r#"syntax = "proto3"; message Order { string item = 1; int32 total = 2; }"#;

async fn start() -> (Node, tempfile::TempDir) {
    let (node, dir) = site::start().await;
    site::until_upgraded(&node).await;
    (node, dir)
}

/// Sends `METHOD PATH` to the registry.
async fn ask(node: &Node, request: &str, body: Value) -> Value {
    let (status, answer) = http(node, &request.replacen(" /", " /schema-registry/", 1), &body.to_string()).await;
    let answer: Value = serde_json::from_str(&answer).unwrap_or_else(|_| panic!("{request}: {status} {answer}"));
    assert_eq!(status == 200, answer.get("error_code").is_none(), "{request}: {status} {answer}");
    answer
}

async fn register(node: &Node, subject: &str, text: &str) -> Value {
    ask(node, &format!("POST /subjects/{subject}/versions"), json!({ "schemaType": "PROTOBUF", "schema": text })).await
}

/// Returns an `Order` of the schema `id`.
fn order(id: u8, total: u8) -> Record {
    Record::new([&[0, 0, 0, 0, id, 0, 0x0a, 4][..], b"pear", &[0x10, total]].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn versions_must_be_compatible_and_ids_outlast_them() {
    let (node, dir) = start().await;
    let added = ORDER.replace('}', "bool paid = 3; }");
    let changed = ORDER.replace("int32", "string");
    let id_and_version = |answer: Value| json!([answer["id"], answer["version"]]);
    assert_eq!(id_and_version(register(&node, "a", ORDER).await), json!([1, 1]));
    let saved = format!("\u{feff}// An order.\r\n{}", ORDER.replace("; ", ";\r\n"));
    assert_eq!(id_and_version(register(&node, "a", &saved).await), json!([1, 1]));
    assert_eq!(id_and_version(register(&node, "b%2Fc.proto", ORDER).await), json!([1, 1]));
    assert_eq!(id_and_version(register(&node, "a", &added).await), json!([2, 2]));
    let refused = register(&node, "a", &changed).await;
    assert!(refused["error_code"] == 409 && refused["message"].as_str().unwrap().contains("total"), "{refused}");

    let schema = |text: &str| json!({ "schemaType": "PROTOBUF", "schema": text });
    let mut importer = schema(r#"syntax = "proto3"; import "o.proto"; message Cart { Order order = 1; }"#);
    assert_eq!(ask(&node, "POST /subjects/cart/versions", importer.clone()).await["error_code"], 42201);
    importer["references"] = json!([{ "name": "o.proto", "subject": "b/c.proto", "version": 1 }]);
    let with_rules = json!({ "schemaType": "JSON", "schema": "{}", "ruleSet": { "domainRules": [{ "name": "a" }] } });
    for (request, body, field, expected) in [
        ("POST /subjects/cart/versions", importer.clone(), "/references", importer["references"].clone()),
        ("GET /subjects", Value::Null, "", json!(["a", "b/c.proto", "cart"])),
        ("GET /subjects/a/versions/latest", Value::Null, "/schema", json!(added)),
        ("GET /subjects/a/versions/3", Value::Null, "/error_code", json!(40402)),
        ("GET /subjects/a/versions/0", Value::Null, "/error_code", json!(42202)),
        ("GET /subjects/a/versions/1?unknown=1&deleted=&format=other", Value::Null, "/version", json!(1)),
        ("GET /exporters", Value::Null, "/error_code", json!(404)),
        ("POST /subjects/a", schema(ORDER), "/version", json!(1)),
        ("POST /subjects/a", schema(&changed), "/error_code", json!(40403)),
        ("POST /subjects/a/versions", json!({ "schema": "\"text\"" }), "/error_code", json!(42201)),
        ("POST /subjects/j/versions", with_rules, "/error_code", json!(422)),
        ("POST /compatibility/subjects/a/versions/latest", schema(&changed), "/is_compatible", json!(false)),
        ("GET /config/a", Value::Null, "/error_code", json!(40408)),
        ("PUT /config/a", json!({ "compatibility": "some" }), "/error_code", json!(42203)),
        ("PUT /config/a", json!({ "compatibility": "none" }), "/compatibility", json!("NONE")),
        ("GET /config", Value::Null, "/compatibilityLevel", json!("BACKWARD")),
        ("POST /subjects/a/versions", schema(&changed), "/version", json!(3)),
        ("DELETE /subjects/a?permanent=true", Value::Null, "/error_code", json!(40405)),
        ("DELETE /subjects/a/versions/2", Value::Null, "", json!(2)),
        ("GET /subjects/a/versions", Value::Null, "", json!([1, 3])),
        ("GET /subjects/a/versions?deleted=false&deleted_only=true", Value::Null, "", json!([2])),
        ("DELETE /subjects/a", Value::Null, "", json!([1, 3])),
        ("DELETE /subjects/a?permanent=True", Value::Null, "", json!([1, 2, 3])),
        ("DELETE /subjects/b%2Fc.proto", Value::Null, "", json!([1])),
        ("DELETE /subjects/b%2Fc.proto?permanent=true", Value::Null, "/error_code", json!(42206)),
        ("POST /subjects/cart", importer.clone(), "/version", json!(1)),
        ("GET /subjects/:.context:a/versions", Value::Null, "/error_code", json!(42208)),
    ] {
        let answer = ask(&node, request, body).await;
        assert_eq!(answer.pointer(field), Some(&expected), "{request}: {answer}");
    }

    node.stop().await;
    let node = restart_single(dir.path()).await;
    assert_eq!(ask(&node, "GET /schemas/ids/2", Value::Null).await["schema"], added);
    let at_once = (0..20).map(async |n| {
        register(&node, &format!("s{n}"), &ORDER.replace("Order", &format!("O{}", n / 2))).await["id"].as_u64().unwrap()
    });
    let mut ids = join_all(at_once).await;
    ids.sort_unstable();
    assert_eq!(ids, (5..15).flat_map(|id| [id, id]).collect::<Vec<_>>());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_versions_keep_their_ids_and_replace_nothing() {
    let (node, _dir) = start().await;
    let avro =
        |name: &str, id: i32, version: i32| json!({ "schema": format!("{name:?}"), "id": id, "version": version });
    let mode = |name: &str| json!({ "mode": name });
    for (request, body, field, expected) in [
        ("POST /subjects/own/versions", avro("int", -1, 0), "/id", json!(1)),
        ("POST /subjects/a/versions", avro("string", 70, 5), "/error_code", json!(42205)),
        ("PUT /mode", mode("other"), "/error_code", json!(42204)),
        ("PUT /mode", mode("IMPORT"), "/error_code", json!(42205)),
        ("PUT /mode?force=True", mode("IMPORT"), "/mode", json!("IMPORT")),
        ("GET /mode/a", Value::Null, "/error_code", json!(40409)),
        ("POST /subjects/a/versions", avro("string", 70, 5), "/id", json!(70)),
        ("POST /subjects/a/versions", avro("string", 70, 0), "/version", json!(5)),
        ("POST /subjects/a/versions", avro("int", 60, 2), "/id", json!(60)),
        ("POST /subjects/a/versions", avro("long", 1, 6), "/error_code", json!(42205)),
        ("POST /subjects/a/versions", avro("long", 80, 5), "/error_code", json!(42205)),
        ("POST /subjects/a/versions", avro("long", i32::MAX, 6), "/error_code", json!(422)),
        ("POST /subjects/b/versions", avro("long", 0, 0), "/error_code", json!(42205)),
        ("GET /subjects/a/versions", Value::Null, "", json!([2, 5])),
        ("PUT /mode", mode("READONLY"), "/mode", json!("READONLY")),
        ("POST /subjects/a", avro("int", 0, 0), "/id", json!(60)),
        ("POST /subjects/a/versions", avro("int", 0, 0), "/id", json!(60)),
        ("DELETE /subjects/a", Value::Null, "/error_code", json!(42205)),
        ("PUT /config/a", json!({ "compatibility": "NONE" }), "/error_code", json!(42205)),
        ("PUT /mode/b", mode("READWRITE"), "/mode", json!("READWRITE")),
        ("POST /subjects/b/versions", avro("long", 0, 0), "/id", json!(71)),
        ("DELETE /mode/b", Value::Null, "/mode", json!("READWRITE")),
        ("GET /mode/b?defaultToGlobal=true", Value::Null, "/mode", json!("READONLY")),
    ] {
        let answer = ask(&node, request, body.clone()).await;
        assert_eq!(answer.pointer(field), Some(&expected), "{request} {body}: {answer}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_consoles_and_of_the_java_client_are_answered() {
    let (node, _dir) = start().await;
    register(&node, "a", ORDER).await;
    register(&node, "a", &ORDER.replace('}', "bool paid = 3; }")).await;
    let cart = json!({
        "schemaType": "PROTOBUF",
        "schema": r#"syntax = "proto3"; import "o.proto"; message Cart { Order order = 1; }"#,
        "references": [{ "name": "o.proto", "subject": "a", "version": 1 }],
        "metadata": { "tags": {}, "properties": null, "sensitive": [] },
        "ruleSet": {},
    });
    for (request, body, field, expected) in [
        ("POST /subjects/cart/versions", cart.clone(), "/id", json!(3)),
        ("POST /compatibility/subjects/cart/versions/?verbose=true", cart, "/is_compatible", json!(true)),
        ("GET /", Value::Null, "", json!({})),
        ("GET /contexts", Value::Null, "", json!(["."])),
        ("GET /mode", Value::Null, "/mode", json!("READWRITE")),
        ("GET /subjects?subjectPrefix=:*:", Value::Null, "", json!(["a", "cart"])),
        ("GET /schemas?deleted=false&latestOnly=false", Value::Null, "/0/schema", json!(ORDER)),
        ("GET /schemas?latestOnly=true", Value::Null, "/0/version", json!(2)),
        ("GET /schemas?subjectPrefix=:.:c", Value::Null, "/0/id", json!(3)),
        ("GET /schemas?offset=1&limit=1", Value::Null, "/0/id", json!(2)),
        ("GET /schemas/ids/2/subjects", Value::Null, "", json!(["a"])),
        ("GET /subjects/a/versions/1/referencedby", Value::Null, "", json!([3])),
        ("GET /subjects/a/versions/latest/referencedby", Value::Null, "", json!([])),
        ("PUT /config", json!({ "compatibility": "FULL", "alias": "b" }), "/error_code", json!(422)),
        ("PUT /config", json!({ "compatibility": "FULL", "alias": null }), "/compatibility", json!("FULL")),
        ("DELETE /config", Value::Null, "/compatibilityLevel", json!("FULL")),
    ] {
        let answer = ask(&node, request, body).await;
        assert_eq!(answer.pointer(field), Some(&expected), "{request}: {answer}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_writer_refuses_records_that_do_not_match() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    topics.create("orders", 1).await.unwrap();
    let validation = SettingChanges::new().set("confluent.value.schema.validation", "true");
    topics.update("orders").settings(validation).await.unwrap();
    register(&node, "orders-value", ORDER).await;
    register(&node, "other-value", &ORDER.replace("Order", "Other")).await;
    let producer = node.handle().producer("orders", "shop", ProducerConfig::default()).await.unwrap();
    let mut transactions = topics.transactional_producer("shop", Duration::from_mins(1)).await.unwrap();
    let cut = Record::new(order(1, 5).value.unwrap().slice(..9));
    for (wrong, reason) in [(Record::new("{}"), "zero byte"), (order(2, 5), "schema 2 is not one"), (cut, "schema 1: ")]
    {
        let both = vec![(None, order(1, 5)), (None, wrong.clone())];
        let refused = topics.publish_all("orders", both.clone()).await.unwrap_err();
        assert!(matches!(refused, PublishError::Schema { number: 1, .. }) && !refused.is_retryable(), "{refused:?}");
        assert!(error_chain(&refused).contains(reason), "{}", error_chain(&refused));
        let delayed = topics.publish_all_delayed("orders", both.clone(), Duration::ZERO).await;
        assert!(matches!(delayed, Err(PublishError::Schema { .. })), "{delayed:?}");
        let refused = transactions.begin().await.unwrap().publish_all("orders", both).await.unwrap_err();
        assert!(error_chain(&refused).contains(reason), "{}", error_chain(&refused));
        assert!(matches!(producer.send(wrong.clone()).await, Err(SendError::Schema(_))));
        assert!(matches!(producer.send_with_receipt(None, wrong).await, Err(SendError::Schema(_))));
    }
    let (status, answer) = http(&node, "POST /api/topics/orders/records", r#"{"records": [{"value": "1"}]}"#).await;
    assert!(status == 400 && answer.contains("orders-value"), "{answer}");
    let receipt = producer.send_with_receipt(None, order(1, 5)).await.unwrap();
    assert_eq!(receipt.wait().await.unwrap().offset.get(), 0);
    topics.publish("orders", Record::default().with_key("tombstone")).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_and_routes_show_and_filter_records_as_json() {
    let (node, _dir) = start().await;
    let topics = node.handle().topics();
    register(&node, "orders-value", ORDER).await;
    for topic in ["orders", "big", "totals"] {
        topics.create(topic, 1).await.unwrap();
    }
    let route =
        |to: &str| json!({ "name": to, "from": { "topic": "orders" }, "to": { "topic": to }, "filter": "total > 9" });
    let mut totals = route("totals");
    totals["transform"] = "total".into();
    for route in [route("big"), totals] {
        assert_eq!(http(&node, "POST /api/routes", &route.to_string()).await.0, 200);
    }
    for record in [order(1, 5), order(9, 60), order(1, 70), Record::new(r#"{"total":80}"#)] {
        topics.publish("orders", record).await.unwrap();
    }
    let values = async |query: &str| {
        let page: Value = serde_json::from_str(&http(&node, &format!("GET /api/topics/{query}"), "").await.1).unwrap();
        page["records"].as_array().unwrap().iter().map(|record| record["value"].clone()).collect::<Vec<_>>()
    };
    let raw = values("orders/records").await;
    let decoded = values("orders/records?decode=true").await;
    assert_eq!(
        decoded[..3],
        [json!(r#"{"item":"pear","total":5}"#), raw[1].clone(), json!(r#"{"item":"pear","total":70}"#)]
    );
    assert_ne!(decoded[0], raw[0]);
    assert_eq!(values("orders/records?filter=total%3E9").await, decoded[2..]);
    assert_eq!(http(&node, "GET /api/topics/orders/records?filter=total%3E", "").await.0, 400);
    let page = http(&node, "GET /topic?name=orders&filter=total%3D70", "").await.1;
    assert!(page.contains("pear") && page.matches("one=yes").count() == 1, "{page}");
    let routed = async {
        while values("big/records").await != raw[2..] || values("totals/records").await != ["70", "80"] {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_mins(1), routed).await.unwrap();
    assert_eq!(values("big/records?decode=true").await, decoded[2..]);

    topics.create("foreign", 1).await.unwrap();
    topics.publish("foreign", order(1, 5)).await.unwrap();
    assert_eq!(values("foreign/records?decode=true").await, raw[..1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_ends_early_if_the_json_of_its_records_is_long() {
    let (node, _dir) = start().await;
    let text = format!(
        r#"syntax = "proto3"; message A {{ repeated B b = 1; }} message B {{ bool {} = 1; }}"#,
        "a".repeat(10_000)
    );
    register(&node, "wide-value", &text).await;
    let topics = node.handle().topics();
    topics.create("wide", 1).await.unwrap();
    // 2 kB that are 10 MB of JSON.
    let record = Record::new([vec![0, 0, 0, 0, 1, 0], [0x0a, 0].repeat(1_000)].concat());
    topics.publish_all("wide", vec![(None, record); 50]).await.unwrap();
    let mut page = topics.read("wide", &Cursor([(0, Offset::ZERO)].into()), &ReadOptions::default()).await.unwrap();
    assert_eq!(page.records.len(), 50);
    tiebeam_topic_host::decode_records(topics, "wide", &mut page).await.unwrap();
    assert_eq!((page.records.len(), page.next.to_string()), (4, "0:4".to_owned()));
    node.stop().await;
}
