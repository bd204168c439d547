#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::ops::Range;

use lapin::BasicProperties;
use lapin::types::AMQPValue;
use serde_json::json;
use tiebeam_bridge::Direction::Inbound;
use tiebeam_topics::batch::Record;

use crate::node::{Node, TOPIC, WAIT, text};
use crate::rabbit::{PASSWORD, Rabbit, USER, address, settings, string, table, variable, with_id};

async fn publish_numbers(rabbit: &Rabbit, exchange: &str, numbers: Range<u64>) {
    let message = |number: u64| (format!("to.{}", number % 7), with_id(number), number.to_string().into_bytes());
    rabbit.publish_all(exchange, numbers.map(message)).await;
}

#[tokio::test]
async fn duplicate_has_the_same_id_and_routing_key_and_body() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("twice", table([])).await;
    for _ in 0..2 {
        rabbit.publish("twice", "to.a", with_id(1), b"first").await;
        rabbit.publish("twice", "to.a", with_id(1), b"other body").await;
        rabbit.publish("twice", "to.b", with_id(1), b"first").await;
        rabbit.publish("twice", "to.a", BasicProperties::default(), b"no id").await;
    }
    let mut run = node.run(Inbound, settings(json!({"queue": "twice"}))).await;
    assert_eq!(run.handled(8).await, [5, 3, 0]);
    run.stop().await;
    assert_eq!((node.read(TOPIC).await.len(), rabbit.depth("twice").await), (5, 0));
}

/// The deletion stands for a restore from a backup that lacks the records.
#[tokio::test]
async fn message_that_is_stored_again_keeps_its_key_if_it_has_an_id_and_a_timestamp() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("restored", table([])).await;

    let mut keys = Vec::new();
    for _ in 0..2 {
        rabbit.publish("restored", "to.a", with_id(1).with_timestamp(1_000), b"tea").await;
        rabbit.publish("restored", "to.a", with_id(2), b"tea").await;
        let mut run = node.run(Inbound, settings(json!({"queue": "restored"}))).await;
        assert_eq!(run.handled(2).await, [2, 0, 0]);
        run.stop().await;

        for record in node.read(TOPIC).await {
            keys.push(node.topics.idempotency_key(TOPIC, 0, &record).await.unwrap());
        }
        node.topics.delete(TOPIC).await.unwrap();
        node.topics.create(TOPIC, 1).await.unwrap();
    }
    assert_eq!([keys[0] == keys[2], keys[1] == keys[3]], [true, false]);
}

#[tokio::test]
async fn next_run_recovers_the_window_from_all_partitions_behind_the_records_of_others() {
    skip_without_broker!();
    let node = Node::start(3).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("window", table([("x-queue-type", string("quorum"))])).await;
    let settings = settings(json!({"queue": "window", "prefetch": 10, "duplicate_window": 300}));
    for numbers in [0..100, 100..400] {
        publish_numbers(&rabbit, "window", numbers.clone()).await;
        let mut run = node.run(Inbound, settings.clone()).await;
        run.handled(numbers.end - numbers.start).await;
        run.stop().await;
        node.publish((0..2_000).map(|_| Record::new("of another producer"))).await;
    }
    publish_numbers(&rabbit, "window", 0..400).await;
    let mut run = node.run(Inbound, settings).await;
    assert_eq!(run.handled(400).await, [100, 300, 0], "only the oldest hundred have left the window");
}

/// Would take 25 s if each full prefetch waited for the time for which partitions collect messages.
#[tokio::test]
async fn small_prefetch_does_not_wait_for_larger_batches() {
    skip_without_broker!();
    let node = Node::start(3).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("few", table([])).await;
    let message = |number: u64| ("to.same".to_owned(), with_id(number), Vec::new());
    rabbit.publish_all("few", (0..3_000).map(message)).await;
    let began = tiebeam_world::now();
    let mut run = node.run(Inbound, settings(json!({"queue": "few", "prefetch": 6}))).await;
    assert_eq!(run.handled(3_000).await, [3_000, 0, 0]);
    assert!(tiebeam_world::now().since(began).as_secs() < 20);
}

/// The former run knows nothing of what the new one stores, so without fencing it would store the message again.
#[tokio::test]
async fn former_run_that_still_consumes_stores_nothing() {
    skip_without_broker!();
    let node = Node::start(2).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("former", table([])).await;
    let settings = settings(json!({"queue": "former", "timeout": "3s"}));
    let former = node.run(Inbound, settings.clone()).await;
    let mut present = node.run(Inbound, settings).await;
    // The broker gives each of the two consumers one.
    publish_numbers(&rabbit, "former", 0..1).await;
    publish_numbers(&rabbit, "former", 0..1).await;
    assert!(former.error().await.contains("producer bridge/in was opened again by somebody else"));
    assert_eq!(present.handled(2).await, [1, 1, 0]);
    assert_eq!(node.read(TOPIC).await.len(), 1);
}

#[tokio::test]
async fn topic_that_does_not_answer_holds_back_the_queue_and_gets_no_acknowledgement() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("slow", table([])).await;
    let mut run = node.run(Inbound, settings(json!({"queue": "slow", "prefetch": 10}))).await;
    node.cut_off();
    publish_numbers(&rabbit, "slow", 0..100).await;
    WAIT.until_true("the lag is 100", || run.counts().lags.get("slow") == Some(&100)).await;
    assert_eq!((rabbit.depth("slow").await, run.counts().copied), (90, 0));
    node.heal();
    assert_eq!(run.handled(100).await, [100, 0, 0]);
    WAIT.until_true("the lag is 0", || run.counts().lags.get("slow") == Some(&0)).await;
}

#[tokio::test]
async fn message_that_is_too_large_becomes_dead_letters_with_its_whole_body() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("large", table([])).await;
    let largest: Vec<u8> = (0..=250).cycle().take(16 << 20).collect();
    for body in [&largest[..], b"small", b""] {
        rabbit.publish("large", "to.a", with_id(1), body).await;
    }
    let mut run = node.run(Inbound, settings(json!({"queue": "large"}))).await;
    assert_eq!(run.handled(4).await, [2, 0, 2]);
    let letters = node.read("bridge.in.dead-letter").await;
    assert_eq!(letters.iter().map(|letter| text(letter.header("amqp-part"))).collect::<Vec<_>>(), ["1/2", "2/2"]);
    assert!(text(letters[0].header("tiebeam-error")).ends_with("more than a batch of at most 1048576 has room for"));
    assert!(letters.into_iter().filter_map(|letter| letter.value).collect::<Vec<_>>().concat() == largest);
}

#[tokio::test]
async fn key_comes_from_the_named_header_and_new_partitions_are_used() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("keys", table([])).await;
    let mut run = node.run(Inbound, settings(json!({"queue": "keys", "key": "amqp-message-id"}))).await;
    let added = node.topics.add_partitions(TOPIC, 2).await.unwrap().partitions.remove(1);
    let mut sent = 0;
    while node.topics.watermarks(&added).await.unwrap().end.get() == 0 {
        publish_numbers(&rabbit, "keys", sent..sent + 1).await;
        sent += 1;
        run.handled(sent).await;
        assert!(sent < 5_000, "the new partition gets records");
    }
    assert!(node.read(TOPIC).await.iter().all(|record| record.key == record.value));
}

#[tokio::test]
async fn queue_that_is_missing_or_deleted_or_a_stream_ends_the_run() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    rabbit.declare("gone", table([])).await;
    let run = node.run(Inbound, settings(json!({"queue": "gone"}))).await;
    rabbit.channel.queue_delete("gone".into(), Default::default()).await.unwrap();
    let missing = format!("broker {}: can't find the queue: NOT_FOUND - no queue 'gone' in vhost '/'", address());
    let error = run.error().await;
    assert!(error.contains("has cancelled the consumer of queue gone") || error == missing, "{error}");
    assert_eq!(node.run(Inbound, settings(json!({"queue": "gone"}))).await.error().await, missing);

    rabbit.declare("stream", table([("x-queue-type", string("stream"))])).await;
    let error = node.run(Inbound, settings(json!({"queue": "stream"}))).await.error().await;
    assert!(error.contains("can't consume a classic or quorum queue"), "{error}");
}

#[tokio::test]
async fn message_that_the_client_cannot_decode_arrives_with_its_bytes_and_in_its_turn() {
    skip_without_broker!();
    let node = Node::start(1).await;
    let rabbit = Rabbit::connect().await;
    let limits = table([("x-queue-type", string("quorum")), ("x-delivery-limit", AMQPValue::LongInt(4))]);
    rabbit.declare("binary", limits).await;
    publish_numbers(&rabbit, "binary", 0..10).await;
    // This client can't send a routing key that isn't UTF-8 either.
    let client = format!("amqp_client.Client({}, '{USER}', '{PASSWORD}')", variable("RABBITMQ_PORT"));
    let script = format!(r"import amqp_client; {client}.publish('binary', [(b'to.\xff', bytes(2), b'binary')])");
    let mut python = tokio::process::Command::new("python3");
    assert!(
        python
            .current_dir(concat!(env!("CARGO_WORKSPACE_DIR"), "testbed/suites/bridges"))
            .args(["-c", &script])
            .status()
            .await
            .unwrap()
            .success()
    );
    publish_numbers(&rabbit, "binary", 10..100).await;

    let mut run = node.run(Inbound, settings(json!({"queue": "binary", "prefetch": 50}))).await;
    assert_eq!(run.handled(101).await, [101, 0, 0]);
    let mut records = node.read(TOPIC).await;
    let binary = records.remove(10);
    assert_eq!((binary.key.as_deref(), text(binary.value.as_ref())), (Some(&b"to.\xff"[..]), "binary"));
    let values: Vec<_> = records.into_iter().filter_map(|record| record.value).collect();
    assert_eq!(values, (0..100).map(|number| number.to_string()).collect::<Vec<_>>());
}
