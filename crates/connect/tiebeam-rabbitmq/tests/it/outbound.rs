use std::time::Duration;

use lapin::types::AMQPValue;
use serde_json::json;
use tiebeam_bridge::Direction::Outbound;
use tiebeam_bridge::Sink;
use tiebeam_rabbitmq::Destination;
use tiebeam_topics::batch::Record;
use tiebeam_wire::ClusterVersion;

use crate::node::{Node, TOPIC, text};
use crate::rabbit::{Rabbit, address, broker, control, settings, string, table, within_a_minute};

/// Returns the index and the reason of each rejection.
pub(crate) async fn write(sink: &impl Sink, records: Vec<Record>) -> Result<Vec<(usize, String)>, String> {
    let records: Vec<_> = records.into_iter().map(Into::into).collect();
    let rejections = sink.write(&records).await.map_err(|error| error.to_string())?;
    Ok(rejections.into_iter().map(|rejection| (rejection.index, rejection.reason)).collect())
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn record_becomes_a_persistent_message_with_a_stable_id() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("native", table([])).await;
    let record = Record::new("a").with_key("k").with_header("tag", "x").with_header("tag", "y");
    node.publish([record.with_header("amqp-user-id", "ada"), Record::new("b")]).await;
    for _ in 0..2 {
        let mut run = node.run(Outbound, settings(json!({"queue": "native"}))).await;
        assert_eq!(run.handled(2).await, [2, 0, 0]);
        run.stop().await;
        node.rewind("out").await;
    }
    let properties: Vec<_> = rabbit.take_all("native").await.into_iter().map(|message| message.properties).collect();
    assert_eq!(properties[..2], properties[2..]);
    assert_ne!(properties[0].message_id(), properties[1].message_id());
    assert_eq!((properties[0].delivery_mode(), properties[0].user_id()), (&Some(2), &None));
    let headers = properties[0].headers().as_ref().unwrap().inner();
    assert_eq!(headers["tag"], AMQPValue::FieldArray(vec![string("x"), string("y")].into()));
    assert_eq!((&headers["tiebeam-key"], &headers["tiebeam-user-id"]), (&string("k"), &string("ada")));
}

#[tokio::test]
async fn message_ids_name_items_from_cluster_version_5_on_and_earlier_ones_stay() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("upgraded", table([])).await;

    node.set_cluster_version(ClusterVersion::V4);
    node.publish([Record::new("before")]).await;
    for version in [ClusterVersion::V4, ClusterVersion::V5] {
        node.set_cluster_version(version);
        let mut run = node.run(Outbound, settings(json!({"queue": "upgraded"}))).await;
        run.handled(1).await;
        if version == ClusterVersion::V5 {
            node.publish([Record::new("after")]).await;
            run.handled(2).await;
        }
        run.stop().await;
        node.rewind("out").await;
    }

    let messages = rabbit.take_all("upgraded").await;
    let ids: Vec<_> = messages.iter().map(|message| message.properties.message_id().clone().unwrap()).collect();
    let [before, repeated, after] = &ids[..] else { panic!("{ids:?}") };
    assert_eq!(repeated, before);
    let item = node.topics.idempotency_key(TOPIC, 0, &node.read(TOPIC).await[1]).await.unwrap();
    assert_eq!(after.as_str().split_once('-').unwrap().1, item);
}

#[tokio::test]
async fn headers_add_routes_only_where_the_record_chooses_its_route() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("named", table([])).await;
    rabbit.declare("copied", table([])).await;
    for name in ["CC", "BCC"] {
        let record = Record::new("a").with_key("named").with_header(name, "copied").with_header(name, "nowhere");
        let sink = Destination::queue(broker(), "named").open().await.unwrap();
        assert_eq!(write(&sink, vec![record.clone()]).await, Ok(Vec::new()));
        let [message] = &rabbit.take_all("named").await[..] else { panic!() };
        let headers = message.properties.headers().as_ref().unwrap().inner();
        assert!(headers.contains_key(&*format!("tiebeam-{}", name.to_lowercase())), "{headers:?}");
        assert_eq!(rabbit.depth("copied").await, 0);

        let sink = Destination::exchange(broker(), "").open().await.unwrap();
        assert_eq!(write(&sink, vec![record]).await, Ok(Vec::new()));
        assert_eq!([rabbit.take_all("named").await.len(), rabbit.take_all("copied").await.len()], [1, 1]);
    }
}

/// Fails if a return is attributed to the wrong message, which is then lost.
#[tokio::test]
async fn returned_messages_and_no_others_become_dead_letters() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("returns", table([("x-queue-type", string("quorum"))])).await;
    let (lost, routed): (Vec<_>, Vec<_>) = numbers(3_000).into_iter().partition(|number| number.ends_with("77"));
    let key = |number: &String| if lost.contains(number) { "nowhere" } else { "to.a" };
    node.publish(numbers(3_000).iter().map(|number| Record::new(number.clone()).with_key(key(number)))).await;
    let mut run = node.run(Outbound, settings(json!({"exchange": "returns"}))).await;
    assert_eq!(run.handled(3_000).await, [2_970, 0, 30]);
    let letters = node.read("bridge.out.dead-letter").await;
    assert_eq!(letters.iter().map(|letter| text(letter.value.as_ref())).collect::<Vec<_>>(), lost);
    let reason = r#"exchange "returns" has no queue for routing key "nowhere": NO_ROUTE"#;
    assert_eq!(text(letters[0].header("tiebeam-error")), reason);
    assert_eq!(rabbit.take_bodies("returns").await, routed);
}

#[tokio::test]
async fn record_that_amqp_or_the_broker_cannot_carry_is_rejected_alone() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("odd", table([])).await;
    let sink = Destination::exchange(broker(), "odd").impersonating().open().await.unwrap();
    let odd = || Record::new("odd").with_key("to.a");
    let deep = format!("{}{}", "[".repeat(70), "]".repeat(70));
    let cases = [
        (odd().with_key(vec![255]), "routing key must be UTF-8 text without NUL"),
        (odd().with_header("h".repeat(256), ""), "name of a header has 256 bytes, but AMQP allows 255"),
        (odd().with_header("h", vec![0; 131_043]), "headers take 131077 bytes, but the broker's frame_max is 131072"),
        (odd().with_header("amqp-priority", "256"), "header amqp-priority must be a number that fits u8"),
        (odd().with_header("amqp-types", "[]"), "header amqp-types is not a JSON object"),
        (odd().with_header("h", "x").with_header("amqp-types", r#"{"h":"i8"}"#), "header h doesn't have the type"),
        (odd().with_header("h", "NaN").with_header("amqp-types", r#"{"h":"f64"}"#), "header h doesn't have the type"),
        (odd().with_header("h", deep.clone()).with_header("amqp-types", format!(r#"{{"h":{deep}}}"#)), "too deeply"),
        (odd().with_header("amqp-expiration", "soon"), "invalid expiration 'soon'"),
        (odd().with_header("amqp-user-id", "ada"), "user_id property set to 'ada'"),
        (odd().with_header("CC", "other"), "unacceptable_type_in_header"),
        (Record::new(vec![0; (16 << 20) + 1]).with_key("to.a"), "larger than configured max size"),
    ];
    for (record, expected) in cases {
        let records = vec![Record::new("before").with_key("to.a"), record, Record::new("after").with_key("to.a")];
        let rejections = write(&sink, records).await.unwrap();
        assert!(matches!(&rejections[..], [(1, reason)] if reason.contains(expected)), "{expected}: {rejections:?}");
        let mut bodies = rabbit.take_bodies("odd").await;
        bodies.dedup();
        assert_eq!(bodies, ["before", "after"], "{expected}");
    }
}

#[tokio::test]
async fn unusual_records_do_not_break_the_connection() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    for kind in ["classic", "quorum"] {
        rabbit.declare("unusual", table([("x-queue-type", string(kind))])).await;
        let sink = Destination::queue(broker(), "unusual").open().await.unwrap();
        let records = [
            Record::default(),
            Record::new("").with_header("h", vec![0; 131_038]),
            Record::new("").with_header("", ""),
            Record::new("").with_header("amqp-delivery-mode", "7"),
            Record::new("").with_header("amqp-timestamp", u64::MAX.to_string()),
            Record::new("").with_header("x-death", "text").with_header("x-delivery-count", "text"),
            Record::new("").with_header("x-death", "[1]").with_header("amqp-types", r#"{"x-death":["i8"]}"#),
            Record::new("").with_header("amqp-priority", "255").with_header("amqp-expiration", "0"),
        ];
        for (number, record) in records.into_iter().enumerate() {
            assert_eq!(write(&sink, vec![record]).await, Ok(Vec::new()), "record {number} to a {kind} queue");
        }
    }
}

#[tokio::test]
async fn full_queue_slows_the_sink_down_and_gets_each_message_once() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    let limits = table([("x-max-length", AMQPValue::LongInt(20)), ("x-overflow", string("reject-publish"))]);
    rabbit.declare("full", limits).await;
    let broker = broker().with_timeout(Duration::from_secs(3));
    let sink = Destination::queue(broker, "full").open().await.unwrap();
    let records = || numbers(100).into_iter().map(Record::new).collect();
    let read = async {
        let mut bodies = Vec::new();
        while bodies.len() < 100 {
            let message = rabbit.channel.basic_get("full".into(), lapin::options::BasicGetOptions { no_ack: true });
            bodies.extend(message.await.unwrap().map(|message| String::from_utf8(message.delivery.data).unwrap()));
        }
        bodies.sort_by_key(|body| body.parse::<u32>().unwrap());
        bodies
    };
    assert_eq!(tokio::join!(write(&sink, records()), read), (Ok(Vec::new()), numbers(100)));
    assert_eq!(rabbit.depth("full").await, 0);
    assert!(write(&sink, records()).await.unwrap_err().contains("has refused messages for 3s; hint: it is full"));
}

#[tokio::test]
async fn full_queue_behind_an_exchange_gives_its_neighbour_few_copies() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    let limits = table([("x-max-length", AMQPValue::LongInt(5)), ("x-overflow", string("reject-publish"))]);
    rabbit.declare("audit", limits).await;
    rabbit.declare("shipping", table([])).await;
    rabbit
        .channel
        .queue_bind("audit".into(), "shipping".into(), "#".into(), Default::default(), table([]))
        .await
        .unwrap();
    let destination = Destination::exchange(broker().with_timeout(Duration::from_secs(3)), "shipping");
    let sink = destination.with_routing_key("to.a").open().await.unwrap();
    let rejections = write(&sink, numbers(20).into_iter().map(Record::new).collect()).await.unwrap();
    assert!(rejections.iter().map(|(index, _)| *index).eq(5..20), "{rejections:?}");
    assert_eq!(rabbit.take_bodies("shipping").await, [numbers(20), vec!["5".to_owned(); 7]].concat());
}

#[tokio::test]
async fn full_queue_gets_too_few_attempts_to_flood_its_dead_letter_exchange() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("overflow", table([])).await;
    let limits = table([
        ("x-max-length", AMQPValue::LongInt(1)),
        ("x-overflow", string("reject-publish-dlx")),
        ("x-dead-letter-exchange", string("")),
        ("x-dead-letter-routing-key", string("overflow")),
    ]);
    rabbit.declare("short", limits).await;
    let destination = Destination::queue(broker().with_timeout(Duration::from_secs(3)), "short");
    let send = async |body: &'static str| write(&destination.open().await.unwrap(), vec![Record::new(body)]).await;
    assert_eq!(send("a").await, Ok(Vec::new()));
    for _ in 0..2 {
        assert!(send("b").await.unwrap_err().contains("it is full"));
    }
    assert_eq!(rabbit.take_bodies("short").await, ["a"]);
    assert_eq!(send("b").await, Ok(Vec::new()));
    assert!((1..=8).contains(&rabbit.depth("overflow").await));
}

#[tokio::test]
async fn missing_destination_is_an_error_and_makes_no_dead_letters() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("missing", table([])).await;
    let destinations = [Destination::exchange(broker(), "missing"), Destination::queue(broker(), "missing")];
    let sinks = [destinations[0].open().await.unwrap(), destinations[1].open().await.unwrap()];
    rabbit.channel.queue_delete("missing".into(), Default::default()).await.unwrap();
    rabbit.channel.exchange_delete("missing".into(), Default::default()).await.unwrap();
    for ((destination, sink), kind) in destinations.iter().zip(&sinks).zip(["exchange", "queue"]) {
        let expected = format!("NOT_FOUND - no {kind} 'missing' in vhost '/'");
        let errors = [write(sink, vec![Record::new("a")]).await.unwrap_err(), destination.open().await.unwrap_err().0];
        assert!(errors.iter().all(|error| error.ends_with(&expected)), "{errors:?}");
    }
}

#[tokio::test]
async fn blocked_connection_is_reported_and_no_second_one_is_opened() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("blocked", table([])).await;
    let destination = Destination::queue(broker().with_timeout(Duration::from_secs(3)), "blocked");
    control(&["set_vm_memory_high_watermark", "0"]).await;
    let written = write(&destination.open().await.unwrap(), vec![Record::new("a")]).await;
    let opened = destination.open().await.map(drop).map_err(|error| error.0);
    control(&["set_vm_memory_high_watermark", "0.6"]).await;
    let alarm = format!("broker {} blocks publishers; hint: it is low on memory or disk space", address());
    assert_eq!((written, opened), (Err(alarm.clone()), Err(alarm)));
    let reopen = async {
        loop {
            match destination.open().await {
                Ok(sink) => return sink,
                Err(_) => tiebeam_world::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    assert_eq!(write(&within_a_minute(reopen).await, vec![Record::new("b")]).await, Ok(Vec::new()));
}
