//! A client of the broker that `testbed/suites/bridges/rabbitmq_server.py` runs.

use std::time::Duration;

use futures::StreamExt;
use futures::future::try_join_all;
use lapin::message::Delivery;
use lapin::options::{BasicConsumeOptions, BasicPublishOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ExchangeKind};
use serde_json::{Value, json};
use tiebeam_rabbitmq::Broker;

pub(crate) const USER: &str = "shop";
pub(crate) const PASSWORD: &str = "a-secret-of-the-shop";

pub(crate) struct Rabbit {
    pub(crate) channel: Channel,
}

pub(crate) fn variable(name: &str) -> String {
    std::env::var(name).expect("the test runs under testbed/suites/bridges/rabbitmq_server.py")
}

pub(crate) fn address() -> String {
    format!("127.0.0.1:{}", variable("RABBITMQ_PORT"))
}

pub(crate) fn broker() -> Broker {
    Broker::new(&format!("amqp://{}", address())).unwrap().with_login(USER, PASSWORD)
}

/// Adds the address and the login to the settings of a bridge.
pub(crate) fn settings(mut own: Value) -> Value {
    let common = json!({"url": format!("amqp://{}", address()), "user": USER, "password": "password"});
    own.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    own
}

pub(crate) fn table<const N: usize>(entries: [(&str, AMQPValue); N]) -> FieldTable {
    let entries = entries.into_iter().map(|(name, value)| (name.into(), value));
    entries.collect::<std::collections::BTreeMap<_, _>>().into()
}

pub(crate) fn string(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

pub(crate) fn with_id(id: impl ToString) -> BasicProperties {
    BasicProperties::default().with_message_id(id.to_string().into())
}

pub(crate) async fn within_a_minute<T>(future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(Duration::from_secs(60), future).await.expect("it happens within a minute")
}

pub(crate) async fn control(arguments: &[&str]) {
    let mut command = tokio::process::Command::new("rabbitmqctl");
    let output = command.env("HOME", variable("RABBITMQ_CERTIFICATES")).args(arguments).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

impl Rabbit {
    pub(crate) async fn connect() -> Self {
        let url = format!("amqp://{USER}:{PASSWORD}@{}", address());
        let connection = Connection::connect(&url, Default::default()).await.unwrap();
        let channel = connection.create_channel().await.unwrap();
        channel.confirm_select(Default::default()).await.unwrap();
        Self { channel }
    }

    /// Creates an empty queue, and a topic exchange of the same name that sends it the routing keys below `to`.
    pub(crate) async fn declare(&self, name: &str, arguments: FieldTable) {
        let Self { channel } = self;
        channel.queue_delete(name.into(), Default::default()).await.unwrap();
        channel.queue_declare(name.into(), QueueDeclareOptions::durable(), arguments).await.unwrap();
        channel.exchange_declare(name.into(), ExchangeKind::Topic, Default::default(), table([])).await.unwrap();
        channel.queue_bind(name.into(), name.into(), "to.#".into(), Default::default(), table([])).await.unwrap();
    }

    pub(crate) async fn publish(&self, exchange: &str, routing_key: &str, properties: BasicProperties, body: &[u8]) {
        self.publish_all(exchange, [(routing_key.to_owned(), properties, body.to_vec())]).await;
    }

    pub(crate) async fn publish_all(
        &self,
        exchange: &str,
        messages: impl IntoIterator<Item = (String, BasicProperties, Vec<u8>)>,
    ) {
        let mut confirms = Vec::new();
        for (key, properties, body) in messages {
            let options = BasicPublishOptions::default();
            let sent = self.channel.basic_publish(exchange.into(), key.into(), options, &body, properties);
            confirms.push(sent.await.unwrap());
        }
        assert!(try_join_all(confirms).await.unwrap().iter().all(lapin::Confirmation::is_ack));
    }

    /// Returns how many messages are ready.
    pub(crate) async fn depth(&self, queue: &str) -> usize {
        let options = QueueDeclareOptions { passive: true, ..Default::default() };
        self.channel.queue_declare(queue.into(), options, table([])).await.unwrap().message_count() as usize
    }

    /// Removes and returns all messages that are ready.
    pub(crate) async fn take_all(&self, queue: &str) -> Vec<Delivery> {
        let count = self.depth(queue).await;
        let options = BasicConsumeOptions { no_ack: true, ..Default::default() };
        let mut consumer = self.channel.basic_consume(queue.into(), "".into(), options, table([])).await.unwrap();
        let taken = within_a_minute(consumer.by_ref().take(count).map(Result::unwrap).collect()).await;
        self.channel.basic_cancel(consumer.tag(), Default::default()).await.unwrap();
        taken
    }

    pub(crate) async fn take_bodies(&self, queue: &str) -> Vec<String> {
        self.take_all(queue).await.into_iter().map(|message| String::from_utf8(message.data).unwrap()).collect()
    }
}
