//! A pipeline stage that reads a queue.

use std::convert::Infallible;
use std::num::NonZeroU16;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use lapin::options::{BasicAckOptions, BasicNackOptions};
use lapin::{Channel, Consumer};
use tiebeam_bridge::BridgeError;
use tiebeam_pipeline::{Ack, AckOutcome, BoxError, Output, Producer, Stage};
use tiebeam_topics::batch::Record;
use tokio::sync::{mpsc, oneshot};

use crate::broker::Broker;
use crate::connection::Connection;
use crate::message::ROUTING_KEY;

/// The pause before a worker reports an error. It keeps an outage below the restart intensity of the pipeline.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How long the messages of a worker may still be acknowledged after it was stopped or has failed.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The most messages of one answer.
const SETTLE_MESSAGES_MAX: usize = 256;

/// Creates a stage that emits the messages of `queue` as records, each at least once. Each worker is one consumer, and
/// holds at most `prefetch` messages that are not handled.
///
/// A message is acknowledged when all stages have handled it. It returns to the queue if the pipeline stops before that.
/// If a stage gives it up, it is rejected, and the broker passes it to the queue's dead-letter exchange, if there is one.
/// A worker that loses its connection is restarted after a second.
pub fn source(
    name: impl Into<String>,
    broker: Broker,
    queue: impl Into<String>,
    prefetch: NonZeroU16,
) -> Stage<Infallible, Record> {
    let queue = queue.into();
    Stage::producer(name, move || Source { broker: broker.clone(), queue: queue.clone(), prefetch, open: None })
}

struct Source {
    broker: Broker,
    queue: String,
    prefetch: NonZeroU16,
    open: Option<Subscription>,
}

struct Subscription {
    connection: Arc<Connection>,
    consumer: Consumer,
    /// The prefetch limits its length.
    emitted: mpsc::UnboundedSender<Emitted>,
    /// Dropping it without a message gives up the messages that are not handled.
    drained: oneshot::Sender<()>,
}

/// The delivery tag of a message, and what becomes of it.
type Emitted = (u64, oneshot::Receiver<AckOutcome>);

impl Producer for Source {
    type Event = Record;

    async fn produce(&mut self, _: usize, output: &mut Output<Record>) -> Result<(), BoxError> {
        let Err(error) = Box::pin(self.emit(output)).await else { return Ok(()) };
        tracing::debug!(
            broker = %self.broker,
            queue = self.queue,
            %error,
            "source has failed, reporting it after a pause"
        );
        tiebeam_world::sleep(RETRY_PAUSE).await;
        Err(error.into())
    }

    async fn drain(&mut self, _: &mut Output<Record>) -> Result<(), BoxError> {
        if let Some(open) = self.open.take() {
            // An error means that the connection is closed already.
            let _ = open.drained.send(());
        }
        Ok(())
    }
}

impl Source {
    /// Emits a single message, so that it fails alone.
    async fn emit(&mut self, output: &mut Output<Record>) -> Result<(), BridgeError> {
        let Subscription { connection, consumer, emitted, .. } = match &mut self.open {
            Some(open) => open,
            closed @ None => closed.insert(subscribe(&self.broker, &self.queue, self.prefetch).await?),
        };
        let (tag, record) = connection.receive(consumer, ROUTING_KEY).await?;
        output.emit(record);

        let (notify, outcome) = oneshot::channel();
        output.acknowledge_to(Ack::with_outcome(move |outcome| drop(notify.send(outcome))));
        emitted
            .send((tag, outcome))
            .map_err(|_| BridgeError(format!("broker {} takes no acknowledgements", self.broker)))
    }
}

async fn subscribe(broker: &Broker, queue: &str, prefetch: NonZeroU16) -> Result<Subscription, BridgeError> {
    let connection = Arc::new(Connection::open_to_consume(broker, "tiebeam source").await?);
    let (channel, consumer) = connection.consume(queue, prefetch.get()).await?;

    let (emitted, messages) = mpsc::unbounded_channel();
    let (drained, is_drained) = oneshot::channel();
    let task_connection = Arc::clone(&connection);
    // It outlives the worker, which a drain ends before its last events are handled.
    tiebeam_world::spawn("rabbitmq.source.acks", async move {
        let mut settle = pin!(settle_all(&task_connection, &channel, messages));
        tokio::select! {
            settled = &mut settle => {
                if let Err(error) = settled {
                    tracing::debug!(%error, "messages can't be acknowledged, so they return to the queue");
                }
            }
            Err(_) = is_drained => drop(tiebeam_world::timeout(SETTLE_TIMEOUT, settle).await),
        }
        // The broker puts the remaining messages back.
        task_connection.close().await;
    });
    Ok(Subscription { connection, consumer, emitted, drained })
}

/// Settles the messages in their order, since each answer covers all earlier messages. It ends at an error, of which the
/// worker learns from its consumer.
async fn settle_all(
    connection: &Connection,
    channel: &Channel,
    mut messages: mpsc::UnboundedReceiver<Emitted>,
) -> Result<(), BridgeError> {
    let outcomes = stream::poll_fn(|context| messages.poll_recv(context))
        .then(|(tag, outcome)| async move { (tag, outcome.await.unwrap_or(AckOutcome::Dropped)) });
    let mut outcomes = pin!(outcomes.ready_chunks(SETTLE_MESSAGES_MAX));

    while let Some(ready) = outcomes.next().await {
        for (index, (tag, outcome)) in ready.iter().enumerate() {
            if ready.get(index + 1).is_some_and(|(_, next)| next == outcome) {
                continue;
            }

            let reject = |requeue| channel.basic_nack(*tag, BasicNackOptions { multiple: true, requeue });
            let answer = async {
                match outcome {
                    AckOutcome::Handled => channel.basic_ack(*tag, BasicAckOptions { multiple: true }).await,
                    AckOutcome::Failed(_) => reject(false).await,
                    _ => reject(true).await,
                }
            };
            connection.call("can't acknowledge", answer).await?;
        }
    }
    Ok(())
}
