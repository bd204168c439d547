//! Copies a queue to a topic.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use lapin::options::BasicAckOptions;
use lapin::{Channel, Consumer};
use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_topics::batch::{LARGE_BATCH_BYTES_MAX, Record};
use tiebeam_topics::item::ItemId;
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{Producer, ProducerConfig, Receipt, SendError};
use tiebeam_world::error_chain;
use tokio::sync::mpsc;

use crate::broker::Broker;
use crate::connection::Connection;
use crate::letters;
use crate::loops::{self, ExchangePlaces, Exporters};
use crate::message::{BRIDGE, EXCHANGE, MESSAGE_ID, ROUTING_KEY};
use crate::window::{self, Window};

/// How often the queue's depth and the topic's partitions are looked up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long the partitions may take to fence earlier runs.
const FENCE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a partition waits after a batch for more messages. Each batch costs the cores an entry of the log.
const LINGER: Duration = Duration::from_millis(50);

/// The most messages of one acknowledgement.
const ACK_MESSAGES_MAX: usize = 256;

/// The settings of an inbound bridge.
pub(crate) struct Import {
    pub(crate) queue: String,
    pub(crate) topic: String,
    /// The header whose value is the key of a record.
    pub(crate) key: String,
    pub(crate) prefetch: u16,
    pub(crate) window: usize,
}

/// The time of one connection and one producer.
struct Run<'a> {
    import: &'a Import,
    context: &'a BridgeContext,
    connection: Connection,
    producer: Producer,
    /// The messages that were received and not yet acknowledged.
    in_flight: AtomicU64,
}

/// The delivery tag of a message, and the receipt of its record if one was sent.
type Pending = (u64, Option<Receipt>);

impl Import {
    /// Copies until the bridge is stopped.
    pub(crate) async fn run(&self, context: &BridgeContext, broker: &Broker) -> Result<(), BridgeError> {
        // A producer has a fixed number of partitions, so the bridge begins again when the topic grows.
        while context.stopped().now_or_never().is_none() {
            let connection = Connection::open_to_consume(broker, &format!("tiebeam bridge {}", context.name)).await?;

            // The topic's limit is the only one.
            let config = ProducerConfig { batch_bytes_max: LARGE_BATCH_BYTES_MAX, ..ProducerConfig::default() };
            let producer =
                context.topics.named_producer(&self.topic, &format!("bridge/{}", context.name), config).await;
            let producer = producer.map_err(|error| BridgeError::new("topic can't be written", &error))?;
            let producer = producer.with_linger(LINGER);

            let run = Run { import: self, context, connection, producer, in_flight: AtomicU64::new(0) };
            let channel = run.connection.channel().await?;
            run.connection.find_queue(&channel, &self.queue).await?;
            tokio::select! {
                copied = run.copy(&channel) => copied?,
                Err(error) = run.report_lag(&channel) => return Err(error),
            }
            run.connection.close().await;
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Consumes only when the topic is ready, and then waits for it as long as it takes. A quorum queue drops the
    /// messages that a failing consumer has received too often.
    async fn copy(&self, status: &Channel) -> Result<(), BridgeError> {
        let window = tokio::select! {
            window = self.take_over(status) => window?,
            () = self.context.stopped() => return Ok(()),
        };

        let Import { queue, prefetch, .. } = self.import;
        let (channel, consumer) = self.connection.consume(queue, *prefetch).await?;
        self.context.progress.connected();

        // The producer is flushed after each half of the prefetch, so lingering never stalls the broker.
        let wave = usize::from(prefetch / 2).max(1);
        // The prefetch limits its length.
        let (sender, pending) = mpsc::unbounded_channel();
        let receive = async move {
            tokio::select! {
                received = self.receive(wave, consumer, window, &sender) => received,
                () = sender.closed() => Ok(()),
                () = self.context.stopped() => Ok(()),
                () = self.topic_has_grown() => {
                    tracing::debug!(bridge = self.context.name, "topic has new partitions, so the import begins again");
                    Ok(())
                }
            }
        };

        let (received, acknowledged) = tokio::join!(receive, self.acknowledge_all(&channel, wave, pending));
        received.and(acknowledged)
    }

    /// Fences earlier runs, and returns what they have stored.
    async fn take_over(&self, status: &Channel) -> Result<Window, BridgeError> {
        let Import { queue, topic, window, .. } = self.import;
        let fences = try_join_all((0..self.producer.partitions()).map(|partition| self.producer.appended(partition)));
        let fenced = tiebeam_world::timeout(FENCE_TIMEOUT, fences).await;
        let fenced = fenced.map_err(|_| BridgeError(format!("topic {topic} has a partition that doesn't answer")))?;
        let appended = fenced.map_err(|error| self.refused(&error))?;

        // The consumer of a lost node holds its messages until the broker misses its heartbeats. Later messages would
        // overtake them. A consumer that stays for longer belongs to somebody else.
        let deadline = tiebeam_world::now() + self.connection.broker.timeout;
        while appended.iter().any(|records| *records > 0)
            && tiebeam_world::now() < deadline
            && self.connection.find_queue(status, queue).await?.consumer_count() > 0
        {
            tracing::debug!(
                bridge = self.context.name,
                queue,
                "queue has a consumer that may be an earlier run, waiting"
            );
            tiebeam_world::sleep(POLL_INTERVAL / 4).await;
        }

        Window::recover(self.context, self.producer.topic(), &appended, *window).await
    }

    /// Receives messages, and sends their records. Flushes the producer after each `wave` of them.
    async fn receive(
        &self,
        wave: usize,
        mut consumer: Consumer,
        mut window: Window,
        pending: &mpsc::UnboundedSender<Pending>,
    ) -> Result<(), BridgeError> {
        let mut places = ExchangePlaces::new(self.connection.broker.to_string());
        let mut exporters = Exporters::new(self.context, &self.import.topic);
        for number in 1..=u64::MAX {
            let (tag, mut record) = self.connection.receive(&mut consumer, &self.import.key).await?;
            self.in_flight.fetch_add(1, Ordering::Relaxed);

            let header = |name| record.header(name).map(|value| &value[..]).unwrap_or_default();
            let place = places.get(header(EXCHANGE), header(ROUTING_KEY));
            let identity = window::identity(&record);

            let mut receipt = None;
            let is_duplicate = identity.is_some_and(|identity| window.contains(identity));
            let has_returned = !is_duplicate && exporters.have_sent(&record).await?;
            if has_returned && record.header("x-death").is_some() {
                let reason = "it came from this topic, and a consumer has rejected it or it has expired";
                self.context.dead_letter(&self.import.topic, 0, record, reason).await;
            } else if is_duplicate || has_returned {
                if is_duplicate {
                    tracing::debug!(bridge = self.context.name, tag, "skipping a message that the topic has already");
                }
                self.context.progress.skipped(1);
            } else {
                loops::add_place(&mut record, place);
                self.identify(&window, &mut record).await?;
                receipt = self.send(record.with_header(BRIDGE, self.context.name.clone())).await?;
            }

            // A dead letter isn't remembered, so that it can be published again when the topic takes it.
            if let (Some(identity), Some(_)) = (identity, &receipt) {
                window.insert(identity);
            }
            if number.is_multiple_of(wave as u64) {
                self.producer.send_now();
            }
            // An error means that the run is ending.
            let _ = pending.send((tag, receipt));
        }
        Ok(())
    }

    /// Writes the id of its item into the record of a message that has an identity, unless it has brought one along.
    async fn identify(&self, window: &Window, record: &mut Record) -> Result<(), BridgeError> {
        let Some(item) = window.item_id(self.context.id, record) else { return Ok(()) };
        let has_item_ids = self.context.topics.has_item_ids().await;
        let has_item_ids = has_item_ids.map_err(|error| BridgeError::new("cluster's version is unknown", &error))?;
        if has_item_ids && ItemId::carried_by(record).is_none() {
            item.attach(record);
        }
        Ok(())
    }

    /// Returns `None` if the record has become a dead letter.
    async fn send(&self, mut record: Record) -> Result<Option<Receipt>, BridgeError> {
        let now_ms = self.context.topics.timestamp_ms().await;
        record.timestamp_ms = now_ms.map_err(|error| BridgeError::new("time of the cluster is unknown", &error))?;

        // Runs that overlap must choose the same partition for a message, where only one of them isn't fenced.
        let key = record.key.as_ref().or_else(|| record.header(MESSAGE_ID));
        let partition = key.map(|key| partition_of(key, self.producer.partitions()));
        let reason = match self.producer.send_with_receipt(partition, record.clone()).await {
            Ok(receipt) => return Ok(Some(receipt)),
            Err(SendError::Stopped(error)) => return Err(self.refused(&error)),
            Err(error) if error.is_retryable() => return Err(BridgeError::new("record can't be checked", &error)),
            Err(refusal) => error_chain(&refusal),
        };

        for letter in letters::split(record) {
            self.context.dead_letter(&self.import.topic, partition.unwrap_or(0), letter, &reason).await;
        }
        Ok(None)
    }

    /// Acknowledges in the order of delivery, so a duplicate is acknowledged only when its original is committed.
    async fn acknowledge_all(
        &self,
        channel: &Channel,
        wave: usize,
        mut pending: mpsc::UnboundedReceiver<Pending>,
    ) -> Result<(), BridgeError> {
        let mut messages = Vec::new();
        let mut in_wave = 0;
        loop {
            // The messages of one wave don't wait for those of the next, which may linger.
            let count_max = ACK_MESSAGES_MAX.min(wave - in_wave);
            let count = pending.recv_many(&mut messages, count_max).await;
            let Some(&(last, _)) = messages.last() else { return Ok(()) };

            for receipt in messages.drain(..).filter_map(|(_, receipt)| receipt) {
                receipt.wait().await.map_err(|error| self.refused(&error))?;
                self.context.progress.copied(1);
            }

            let ack = channel.basic_ack(last, BasicAckOptions { multiple: true });
            self.connection.call("can't acknowledge", ack).await?;
            self.in_flight.fetch_sub(count as u64, Ordering::Relaxed);
            in_wave = (in_wave + count) % wave;
        }
    }

    async fn report_lag(&self, status: &Channel) -> Result<Infallible, BridgeError> {
        loop {
            let ready = self.connection.find_queue(status, &self.import.queue).await?.message_count();
            let lag = u64::from(ready) + self.in_flight.load(Ordering::Relaxed);
            self.context.progress.set_lag(&self.import.queue, Some(lag));
            tokio::select! {
                error = self.connection.broken() => return Err(error),
                () = tiebeam_world::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn topic_has_grown(&self) {
        let topics = &self.context.topics;
        let partitions = self.producer.topic().partitions.len();
        while !topics.find(&self.import.topic).await.is_ok_and(|topic| topic.partitions.len() > partitions) {
            tiebeam_world::sleep(POLL_INTERVAL).await;
        }
    }

    fn refused(&self, error: &(dyn std::error::Error + 'static)) -> BridgeError {
        BridgeError::new(format!("topic {} can't be written", self.import.topic), error)
    }
}
