use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lapin::BasicProperties;
use tiebeam_actor::System;
use tiebeam_pipeline::{BoxError, Consumer, Pipeline, RunningPipeline, Stage, Subscription};
use tiebeam_rabbitmq::{Broker, source};
use tiebeam_topics::batch::Record;
use tiebeam_wire::{Incarnation, NodeId};

use crate::connections::{pem, with_tls};
use crate::node::WAIT;
use crate::rabbit::{Rabbit, broker, string, table, within_a_minute};

/// Counts records. It fails for the value `bad`, and never finishes one whose value is `stuck`.
struct Count(Arc<AtomicUsize>);

impl Consumer for Count {
    type Event = Record;

    async fn handle(&mut self, record: &Record) -> Result<(), BoxError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        match record.value.as_deref() {
            Some(b"stuck") => std::future::pending().await,
            Some(b"bad") => Err("it is bad".into()),
            _ => Ok(()),
        }
    }
}

async fn start(system: &System, broker: Broker, queue: &str) -> (RunningPipeline, impl Fn() -> usize + use<>) {
    let mut pipeline = Pipeline::new(queue);
    let count = Arc::new(AtomicUsize::new(0));
    let messages = pipeline.add(source("messages", broker, queue, NonZeroU16::new(10).unwrap()));
    let of_stage = Arc::clone(&count);
    let consumer = Stage::consumer("count", move || Count(Arc::clone(&of_stage)));
    pipeline.add(consumer.subscribe(&messages, Subscription::demand(4)));
    (pipeline.start(system).await.unwrap(), move || count.load(Ordering::Relaxed))
}

#[tokio::test]
async fn source_acknowledges_what_is_handled_and_returns_the_rest() {
    skip_without_broker!();
    let system = System::new(NodeId(1), Incarnation(1));
    let rabbit = Rabbit::connect().await;
    rabbit.declare("stage", table([])).await;
    let (pipeline, count) = start(&system, broker(), "stage").await;
    rabbit.publish_all("stage", vec![("to.a".to_owned(), BasicProperties::default(), b"a".to_vec()); 100]).await;
    WAIT.until_true("100 events arrive", || count() == 100).await;
    rabbit.publish("stage", "to.a", BasicProperties::default(), b"stuck").await;
    WAIT.until_true("one more event arrives", || count() == 101).await;
    // The stopped pipeline still exists, and keeps its events.
    pipeline.stop().await;
    let returned = async {
        while rabbit.depth("stage").await == 0 {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    within_a_minute(returned).await;
    assert_eq!(rabbit.take_bodies("stage").await, ["stuck"]);
}

#[tokio::test]
async fn source_consumes_again_after_the_broker_has_cancelled_it() {
    skip_without_broker!();
    let system = System::new(NodeId(1), Incarnation(1));
    let rabbit = Rabbit::connect().await;
    let (pipeline, count) = start(&system, broker(), "again").await;
    for round in 1..=2 {
        rabbit.declare("again", table([])).await;
        rabbit.publish("again", "to.a", BasicProperties::default(), b"a").await;
        WAIT.until_true("the event of this round arrives", || count() == round).await;
    }
    within_a_minute(pipeline.drain()).await.unwrap();
}

#[tokio::test]
async fn source_over_tls_rejects_only_the_message_that_a_stage_gives_up() {
    skip_without_broker!();
    let rabbit = Rabbit::connect().await;
    rabbit.declare("given-up", table([])).await;
    rabbit.declare("failing", table([("x-dead-letter-exchange", string("given-up"))])).await;
    for body in ["a".repeat(500_000).as_str(), "bad", "b"] {
        rabbit.publish("failing", "to.a", BasicProperties::default(), body.as_bytes()).await;
    }
    let broker = with_tls("localhost").with_ca(pem("ca.pem")).with_certificate(pem("shop.pem"), pem("shop.key"));
    let system = System::local();
    let (pipeline, _) = start(&system, broker, "failing").await;
    let rejected = async {
        while rabbit.depth("given-up").await == 0 {
            tiebeam_world::sleep(Duration::from_millis(10)).await;
        }
    };
    within_a_minute(rejected).await;
    within_a_minute(pipeline.drain()).await.unwrap();
    assert_eq!(rabbit.take_bodies("given-up").await, ["bad"]);
}
