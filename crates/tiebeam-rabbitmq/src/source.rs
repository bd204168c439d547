//! A pipeline stage that reads a queue.

use std::convert::Infallible;
use std::num::NonZeroU16;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use lapin::options::{BasicAckOptions, BasicNackOptions};
use lapin::{Channel, Consumer};
use tiebeam_bridge::BridgeError;
use tiebeam_pipeline::{Ack, BoxError, Output, Producer, Stage};
use tiebeam_topics::batch::Record;
use tokio::sync::{mpsc, oneshot};

use crate::broker::Broker;
use crate::connection::Connection;
use crate::message::{ROUTING_KEY, to_record};

/// The pause before a worker reports an error. It keeps an outage below the restart intensity of the pipeline.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How long the batches of a worker may still be acknowledged after it was stopped or has failed.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates a stage that emits the messages of `queue` as records, each at least once. Each worker is one consumer, and
/// holds at most `prefetch` messages that are not handled.
///
/// A message is acknowledged when all stages have handled it or have given it up. It returns to the queue if the
/// pipeline stops before that. A worker that loses its connection is restarted after a second.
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
    /// Dropping it without a message gives up the batches that are not handled.
    drained: oneshot::Sender<()>,
}

/// The last delivery tag of a batch, and whether the batch was handled.
type Emitted = (u64, oneshot::Receiver<bool>);

impl Producer for Source {
    type Event = Record;

    async fn produce(&mut self, demand: usize, output: &mut Output<Record>) -> Result<(), BoxError> {
        let Err(error) = Box::pin(self.emit(demand, output)).await else { return Ok(()) };
        tiebeam_world::sleep(RETRY_PAUSE).await;
        Err(error.into())
    }

    async fn drain(&mut self, _: &mut Output<Record>) -> Result<(), BoxError> {
        // An error means that the connection is closed already.
        let _ = self.open.take().map(|open| open.drained.send(()));
        Ok(())
    }
}

impl Source {
    async fn emit(&mut self, demand: usize, output: &mut Output<Record>) -> Result<(), BridgeError> {
        let Subscription { connection, consumer, emitted, .. } = match &mut self.open {
            Some(open) => open,
            closed @ None => closed.insert(subscribe(&self.broker, &self.queue, self.prefetch).await?),
        };
        let mut delivery = connection.receive(consumer).await?;
        let (last, received) = loop {
            let tag = delivery.delivery_tag;
            output.emit(to_record(delivery, ROUTING_KEY));
            match (output.len() < demand).then(|| connection.receive(consumer).now_or_never()).flatten() {
                Some(Ok(next)) => delivery = next,
                Some(Err(error)) => break (tag, Err(error)),
                None => break (tag, Ok(())),
            }
        };
        let (notify, is_handled) = oneshot::channel();
        output.acknowledge_to(Ack::new(move |all_handled| _ = notify.send(all_handled)));
        let lost = |_| BridgeError(format!("broker {} takes no acknowledgements", self.broker));
        let sent = emitted.send((last, is_handled)).map_err(lost);
        received.and(sent)
    }
}

async fn subscribe(broker: &Broker, queue: &str, prefetch: NonZeroU16) -> Result<Subscription, BridgeError> {
    let connection = Arc::new(Connection::open(broker, "tiebeam source").await?);
    let (channel, consumer) = connection.consume(queue, prefetch.get()).await?;
    let ((emitted, batches), (drained, is_drained)) = (mpsc::unbounded_channel(), oneshot::channel());
    let of_task = Arc::clone(&connection);
    // It outlives the worker, which a drain ends before its last events are handled.
    tiebeam_world::spawn("rabbitmq.source.acks", async move {
        let mut settle = pin!(settle_all(&of_task, &channel, batches));
        tokio::select! {
            _ = &mut settle => {}
            Err(_) = is_drained => drop(tiebeam_world::timeout(SETTLE_TIMEOUT, settle).await),
        }
        // The broker puts the remaining messages back.
        of_task.close().await;
    });
    Ok(Subscription { connection, consumer, emitted, drained })
}

/// Settles the batches in their order, since each answer covers all earlier messages. It ends at an error, of which the
/// worker learns from its consumer.
async fn settle_all(
    connection: &Connection,
    channel: &Channel,
    mut batches: mpsc::UnboundedReceiver<Emitted>,
) -> Result<(), BridgeError> {
    while let Some((last, is_handled)) = batches.recv().await {
        let all_handled = is_handled.await.unwrap_or(false);
        let answer = async {
            match all_handled {
                true => channel.basic_ack(last, BasicAckOptions { multiple: true }).await,
                false => channel.basic_nack(last, BasicNackOptions { multiple: true, requeue: true }).await,
            }
        };
        connection.call("can't acknowledge", answer).await?;
    }
    Ok(())
}
