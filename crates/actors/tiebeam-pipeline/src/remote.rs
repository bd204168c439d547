//! Connects pipelines on different nodes.
//!
//! ```no_run
//! # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
//! use tiebeam::pipeline::{BoxError, Flow, Pipeline, Subscription, remote, source};
//! # use tiebeam_actor::System;
//! # use tiebeam_wire::NodeId;
//!
//! // On node 2.
//! async fn receive(system: &System) -> Result<(), BoxError> {
//!     let numbers = remote::receive::<u64>(system, "numbers").await?;
//!     Flow::from_stage("print", numbers).for_each(|number| println!("{number}")).start(system).await?;
//!     Ok(())
//! }
//!
//! // On any other one.
//! async fn send(system: &System) -> Result<(), BoxError> {
//!     let mut pipeline = Pipeline::new("count");
//!     let numbers = pipeline.add(source::iter("numbers", 0..100_u64));
//!     let forward = remote::send_to(system, NodeId(2), "numbers");
//!     pipeline.add(forward.subscribe(&numbers, Subscription::default()));
//!     pipeline.start(system).await?.wait().await?;
//!     Ok(())
//! }
//! ```
//!
//! Events count as handled at the sender once the receiving pipeline has fully handled them. While the other node
//! can't be reached, they wait. If a connection is lost before the answer, they are sent again, so each event arrives
//! at least once. An event that exceeds the limit of 16 MiB between nodes makes its batch fail.
//!
//! If the receiving pipeline gives an event up, the sending stage gives it up with the same error, so that its source
//! can keep a dead letter.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, CallError, Ctx, Deferred, ExitReason, MessageTable, NamedAddr, ReplyTo, System};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::mpsc;

use crate::{Ack, AckOutcome, BatchConsumer, Batching, BoxError, Output, Producer, RejectedEvents, Stage};

/// The most events that are sent together.
const EVENTS_MAX: usize = 500;
/// How long the first event of a batch waits for others.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// How many batches may wait at the receiver.
const BATCHES_MAX: usize = 16;

/// The most bytes of an error that the sender learns. A reply that is too large would repeat its batch for ever.
const ERROR_BYTES_MAX: usize = 4096;

/// How long the other pipeline may take for a batch. A lost connection is noticed at once.
const HANDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a sender waits before it tries to reach the other node again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// An event that can be sent between nodes. Implemented for all types that have the traits.
pub trait Event: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Event for T {}

/// Creates a stage that emits what [`send_to`] stages of other nodes send under `name`.
///
/// # Errors
/// The name is taken on this node.
pub async fn receive<T: Event>(system: &System, name: &str) -> Result<Stage<Infallible, T>, ExitReason> {
    let (sender, receiver) = mpsc::channel(BATCHES_MAX);
    let actor = system.starter().named(process_name(name)).spawn::<Receiver<T>>(sender).await?;
    let endpoint = Arc::new(Endpoint { system: system.clone(), actor, receiver: Mutex::new(Some(receiver)) });
    Ok(Stage::producer(name, move || {
        let receiver = lock(&endpoint.receiver).take();
        Emit { receiver, pending: VecDeque::new(), is_drained: false, endpoint: Arc::clone(&endpoint) }
    }))
}

/// Creates a stage that sends events to the stage that was made with [`receive`] on `node` under the same name.
///
/// Each worker sends one batch after the other, and waits until it is handled.
pub fn send_to<T: Event + Clone>(system: &System, node: NodeId, name: &str) -> Stage<T, Infallible> {
    let target = system.named::<Receiver<T>>(node, process_name(name));
    let stage = format!("{name}@{node}");
    Stage::batch_consumer(stage, Batching::new(EVENTS_MAX, WAIT_MAX), move || Forward { target: target.clone() })
}

fn process_name(name: &str) -> String {
    format!("pipeline.receive/{name}")
}

/// Events for a pipeline on another node. Answered when they are handled.
#[derive(Serialize, Deserialize)]
#[serde(bound = "T: Serialize + DeserializeOwned")]
struct Deliver<T>(Vec<T>);

/// As [`Deliver`], but answered with the [`Failures`]. Older nodes refuse its tag.
#[derive(Serialize, Deserialize)]
#[serde(bound = "T: Serialize + DeserializeOwned")]
struct DeliverAndReport<T>(Vec<T>);

/// The errors of the events that were given up, by their indexes in the message.
type Failures = BTreeMap<u32, String>;

/// The events of one message. Each has an acknowledgement of its own, so that it fails alone.
type Received<T> = VecDeque<(T, Ack)>;

/// Calls `reply` when each of `events` is handled or given up.
fn track<T>(events: Vec<T>, reply: impl FnOnce(Failures) + Send + Sync + 'static) -> Received<T> {
    let failures = Arc::new(Mutex::new(Failures::new()));
    let collected = Arc::clone(&failures);
    let whole = Ack::new(move |all_handled| {
        // Without a reply the sender keeps the events, and sends them again.
        if all_handled {
            let failures = std::mem::take(&mut *lock(&collected));
            reply(failures);
        }
    });

    let mut received = VecDeque::with_capacity(events.len());
    for (index, event) in (0_u32..).zip(events) {
        let part = whole.clone();
        let failures = Arc::clone(&failures);
        let ack = Ack::with_outcome(move |outcome| match outcome {
            AckOutcome::Handled => part.done(),
            AckOutcome::Failed(mut error) => {
                error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
                lock(&failures).insert(index, error);
                part.done();
            }
            AckOutcome::Dropped => {}
        });
        received.push_back((event, ack));
    }

    whole.done();
    received
}

/// Takes events from other nodes, and waits while the pipeline is busy.
struct Receiver<T>(mpsc::Sender<Received<T>>);

impl<T: Event> Actor for Receiver<T> {
    type Args = mpsc::Sender<Received<T>>;

    async fn init(sender: mpsc::Sender<Received<T>>, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(sender))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Deliver<T>>(1).call_deferred::<DeliverAndReport<T>>(2)
    }
}

impl<T: Event> Deferred<Deliver<T>> for Receiver<T> {
    type Reply = ();

    async fn handle_call(&mut self, Deliver(events): Deliver<T>, reply_to: ReplyTo<()>, _: &mut Ctx<Self>) {
        // Without a pipeline the reply is dropped, and the sender tries again.
        let _ = self.0.send(track(events, move |_| reply_to.send(()))).await;
    }
}

impl<T: Event> Deferred<DeliverAndReport<T>> for Receiver<T> {
    type Reply = Failures;

    async fn handle_call(&mut self, message: DeliverAndReport<T>, reply_to: ReplyTo<Failures>, _: &mut Ctx<Self>) {
        let _ = self.0.send(track(message.0, move |failures| reply_to.send(failures))).await;
    }
}

/// The receiving actor, and the events that it has taken. Ends with the pipeline.
struct Endpoint<T: Event> {
    system: System,
    actor: Addr<Receiver<T>>,
    receiver: Mutex<Option<mpsc::Receiver<Received<T>>>>,
}

impl<T: Event> Endpoint<T> {
    fn close(&self) {
        self.system.exit(self.actor.pid(), ExitReason::Shutdown);
    }
}

impl<T: Event> Drop for Endpoint<T> {
    fn drop(&mut self) {
        self.close();
    }
}

struct Emit<T: Event> {
    receiver: Option<mpsc::Receiver<Received<T>>>,
    /// The rest of the message that is being emitted.
    pending: Received<T>,
    is_drained: bool,
    endpoint: Arc<Endpoint<T>>,
}

impl<T: Event> Producer for Emit<T> {
    type Event = T;

    async fn produce(&mut self, _: usize, output: &mut Output<T>) -> Result<(), BoxError> {
        let Some(receiver) = &mut self.receiver else { return Ok(()) };
        while self.pending.is_empty() && !self.is_drained {
            let Some(received) = receiver.recv().await else { break };
            self.pending = received;
        }
        if let Some((event, ack)) = self.pending.pop_front() {
            output.emit(event);
            output.acknowledge_to(ack);
        }
        Ok(())
    }

    async fn drain(&mut self, output: &mut Output<T>) -> Result<(), BoxError> {
        // The batches that wait here weren't acknowledged, so the sender still has them.
        self.endpoint.close();
        self.is_drained = true;
        if !self.pending.is_empty() {
            // Otherwise the sender would repeat the part of this message that is handled already.
            output.keep_producing();
        }
        Ok(())
    }
}

impl<T: Event> Drop for Emit<T> {
    fn drop(&mut self) {
        *lock(&self.endpoint.receiver) = self.receiver.take();
    }
}

struct Forward<T: Event> {
    target: NamedAddr<Receiver<T>>,
}

impl<T: Event + Clone> Forward<T> {
    async fn deliver(&self, events: &[T]) -> Result<Failures, CallError> {
        match self.target.call(DeliverAndReport(events.to_vec())).timeout(HANDLE_TIMEOUT).await {
            // An older node has handled nothing. That isn't remembered, since it may be upgraded before the next batch.
            Err(CallError::Incompatible) => {
                self.target.call(Deliver(events.to_vec())).timeout(HANDLE_TIMEOUT).await?;
                Ok(Failures::new())
            }
            result => result,
        }
    }
}

impl<T: Event + Clone> BatchConsumer for Forward<T> {
    type Event = T;

    async fn handle(&mut self, events: &[T]) -> Result<(), BoxError> {
        let mut rest = events;
        let mut count_max = events.len();
        let mut rejected = RejectedEvents::default();

        while !rest.is_empty() {
            let (sent, later) = rest.split_at(count_max.min(rest.len()));
            match self.deliver(sent).await {
                Ok(failures) => {
                    let first = events.len() - rest.len();
                    for (index, error) in failures {
                        rejected.add(first.saturating_add(index as usize), error);
                    }
                    rest = later;
                }
                Err(CallError::TooLarge) if sent.len() > 1 => {
                    count_max = sent.len() / 2;
                    tracing::debug!(to = ?self.target, count_max, "events exceed one message, sending fewer");
                }
                Err(error @ (CallError::Incompatible | CallError::TooLarge)) => return Err(error.into()),
                Err(error) => {
                    tracing::debug!(%error, to = ?self.target, "events aren't handled on the other node, trying again");
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                }
            }
        }
        rejected.into_result()
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    #[test]
    fn messages_and_failures_have_golden_bytes() {
        assert_eq!(codec::encode(1, &Deliver(vec![7_u8])), [1, 1, 7]);
        assert_eq!(codec::encode(1, &DeliverAndReport(vec![7_u8])), [1, 1, 7]);
        assert_eq!(codec::encode(1, &Failures::from([(3, "no".to_owned())])), [1, 1, 3, 2, b'n', b'o']);
    }

    #[test]
    fn long_error_is_cut_between_characters() {
        let (sender, replies) = std::sync::mpsc::channel();
        for (_, ack) in track(vec![7], move |failures| sender.send(failures).unwrap()) {
            ack.fail(&"€".repeat(ERROR_BYTES_MAX));
            ack.done();
        }
        assert_eq!(replies.try_recv().unwrap(), Failures::from([(0, "€".repeat(ERROR_BYTES_MAX / 3))]));
    }

    #[test]
    fn message_with_a_dropped_event_gets_no_reply() {
        let mut received = track(vec![7, 8], |_| panic!("sender must keep the events"));
        received.pop_front().unwrap().1.done();
    }
}
