use lapin::BasicProperties;
use lapin::types::{AMQPValue, DecimalValue, FieldTable};
use serde_json::json;
use tiebeam_bridge::Direction::{Inbound, Outbound};
use tiebeam_topics::batch::Record;

use crate::node::{Node, TOPIC, text};
use crate::rabbit::{Rabbit, USER, settings, string, table};

fn headers_of_all_types() -> FieldTable {
    let nested = table([
        ("count", AMQPValue::LongLongInt(i64::MAX)),
        ("keys", AMQPValue::FieldArray(vec![string("7"), AMQPValue::Void, AMQPValue::Float(0.1)].into())),
        ("raw", AMQPValue::ByteArray(vec![0, 255].into())),
        ("text", AMQPValue::LongString(vec![255].into())),
    ]);
    table([
        ("amqp-type", AMQPValue::ShortShortInt(-8)),
        ("b", AMQPValue::Boolean(true)),
        ("bytes", AMQPValue::ByteArray(b"raw".to_vec().into())),
        ("customer", string("Zoë")),
        ("f64", AMQPValue::Double(1e300)),
        ("i16", AMQPValue::ShortInt(-16)),
        ("i32", AMQPValue::LongInt(-32)),
        ("nested", AMQPValue::FieldTable(nested)),
        ("price", AMQPValue::DecimalValue(DecimalValue { scale: 3, value: 50 })),
        ("time", AMQPValue::Timestamp(1_700_000_001)),
        ("u16", AMQPValue::ShortUInt(16)),
        ("u32", AMQPValue::LongUInt(32)),
        ("u8", AMQPValue::ShortShortUInt(8)),
        ("void", AMQPValue::Void),
    ])
}

fn all_properties() -> BasicProperties {
    BasicProperties::default()
        .with_message_id("m".into())
        .with_correlation_id("c".into())
        .with_content_type("text/plain".into())
        .with_content_encoding("identity".into())
        .with_type("order".into())
        .with_reply_to("replies".into())
        .with_expiration("600000".into())
        .with_user_id(USER.into())
        .with_app_id("till".into())
        .with_cluster_id("east".into())
        .with_delivery_mode(1)
        .with_priority(5)
        .with_timestamp(1_700_000_000)
        .with_headers(headers_of_all_types())
}

/// Records outlive releases, so this is a stored format.
const HEADERS: &str = r#"amqp-exchange=all-in
amqp-routing-key=to.eu
amqp-message-id=m
amqp-correlation-id=c
amqp-content-type=text/plain
amqp-content-encoding=identity
amqp-type=order
amqp-reply-to=replies
amqp-expiration=600000
amqp-user-id=shop
amqp-app-id=till
amqp-cluster-id=east
amqp-delivery-mode=1
amqp-priority=5
amqp-timestamp=1700000000
amqp-header-amqp-type=-8
b=true
bytes=raw
customer=Zoë
f64=1e+300
i16=-16
i32=-32
nested={"count":9223372036854775807,"keys":["7",null,0.1],"raw":"AP8=","text":"/w=="}
price=0.050
time=1700000001
u16=16
u32=32
u8=8
void
amqp-bridge=in"#;

#[tokio::test]
async fn properties_and_typed_headers_are_readable_in_the_topic_and_return_unchanged() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("all-in", table([])).await;
    rabbit.declare("all-out", table([])).await;
    rabbit.publish("all-in", "to.eu", all_properties(), b"body").await;
    let _inbound = node.run(Inbound, settings(json!({"queue": "all-in"}))).await;
    let mut outbound = node.run(Outbound, settings(json!({"exchange": "all-out"}))).await;
    assert_eq!(outbound.handled(1).await, [1, 0, 0]);

    let [record] = &node.read(TOPIC).await[..] else { panic!() };
    assert_eq!((text(record.key.as_ref()), text(record.value.as_ref())), ("to.eu", "body"));
    let lines =
        record.headers.iter().filter(|of| !["amqp-types", "tiebeam-via", "tiebeam-item"].contains(&&*of.key)).map(
            |of| of.value.as_ref().map_or_else(|| of.key.clone(), |value| format!("{}={}", of.key, text(Some(value)))),
        );
    assert_eq!(lines.collect::<Vec<_>>().join("\n"), HEADERS);
    let types = json!({
        "amqp-header-amqp-type": "i8", "b": "bool", "bytes": "bytes", "f64": "f64", "i16": "i16", "i32": "i32",
        "nested": {"count": "i64", "keys": ["string", "void", "f32"], "raw": "bytes", "text": "binary-string"},
        "price": "decimal", "time": "timestamp", "u16": "u16", "u32": "u32", "u8": "u8",
    });
    assert_eq!(text(record.header("amqp-types")), types.to_string());

    let [message] = &rabbit.take_all("all-out").await[..] else { panic!() };
    assert_eq!((message.routing_key.as_str(), &message.data[..]), ("to.eu", &b"body"[..]));
    let mut headers = message.properties.headers().clone().unwrap().inner().clone();
    assert!(headers.remove("tiebeam-via").is_some());
    assert!(headers.remove("tiebeam-item").is_some());
    assert_eq!(message.properties.clone().with_headers(headers.into()), all_properties());
}

#[tokio::test]
async fn messages_do_not_circle_between_a_topic_and_an_exchange() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("circle", table([])).await;
    rabbit.declare("circle-audit", table([])).await;
    let audit = "circle-audit".into();
    let exchange = "circle".into();
    rabbit.channel.queue_bind(audit, exchange, "#".into(), Default::default(), table([])).await.unwrap();
    let mut inbound = node.run(Inbound, settings(json!({"queue": "circle"}))).await;
    rabbit.publish("circle", "to.a", BasicProperties::default(), b"message").await;
    inbound.handled(1).await;
    node.publish([Record::new("record").with_key("to.a")]).await;
    let outbound = node.run(Outbound, settings(json!({"exchange": "circle"}))).await;
    assert_eq!(inbound.handled(2).await, [1, 1, 0]);
    assert_eq!(outbound.counts().skipped, 1);
    outbound.stop().await;
    let seen = rabbit.take_all("circle-audit").await;
    assert_eq!(seen.iter().map(|message| &message.data[..]).collect::<Vec<_>>(), [&b"message"[..], b"record"]);

    // A program answers with the headers of the request.
    rabbit.publish("circle", "to.a", seen[1].properties.clone(), b"answer").await;
    assert_eq!(inbound.handled(3).await, [2, 1, 0]);
    // Another one passes the request on under a new id.
    rabbit.publish("circle", "to.a", seen[1].properties.clone().with_message_id("retry".into()), b"record").await;
    assert_eq!(inbound.handled(4).await, [3, 1, 0]);
    let values: Vec<_> = node.read(TOPIC).await.into_iter().filter_map(|record| record.value).collect();
    assert_eq!(values, ["message", "record", "answer", "record"]);
}

#[tokio::test]
async fn message_that_returns_through_a_dead_letter_exchange_is_a_dead_letter() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("expired", table([])).await;
    let expiry = [("x-message-ttl", AMQPValue::LongInt(0)), ("x-dead-letter-exchange", string("expired"))];
    rabbit.declare("work", table(expiry)).await;
    let mut inbound = node.run(Inbound, settings(json!({"queue": "expired"}))).await;
    let _outbound = node.run(Outbound, settings(json!({"exchange": "work"}))).await;
    node.publish([Record::new("job").with_key("to.a")]).await;
    assert_eq!(inbound.handled(1).await, [0, 0, 1]);
}

#[tokio::test]
async fn another_cluster_with_the_same_names_is_not_taken_for_a_loop() {
    skip_without_broker!();
    let first = Node::start(1).await;
    let second = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("there", table([])).await;
    rabbit.declare("back", table([])).await;
    let _there = first.run(Outbound, settings(json!({"queue": "there"}))).await;
    let _back = second.run(Outbound, settings(json!({"queue": "back"}))).await;
    let mut arrived = second.run(Inbound, settings(json!({"queue": "there"}))).await;
    let mut returned = first.run(Inbound, settings(json!({"queue": "back"}))).await;
    first.publish([Record::new("record")]).await;
    assert_eq!(arrived.handled(1).await, [1, 0, 0]);
    assert_eq!(returned.handled(1).await, [0, 1, 0]);
}
