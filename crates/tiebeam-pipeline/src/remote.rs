//! Connects pipelines on different nodes.
//!
//! ```no_run
//! use tiebeam_pipeline::{BoxError, Flow, Pipeline, Subscription, remote, source};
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

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, CallError, Ctx, Deferred, ExitReason, MessageTable, NamedAddr, ReplyTo, System};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::mpsc;

use crate::{Ack, BatchConsumer, Batching, BoxError, Output, Producer, Stage};

/// The most events that are sent together.
const EVENTS_MAX: usize = 500;
/// How long the first event of a batch waits for others.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// How many batches may wait at the receiver.
const BATCHES_MAX: usize = 16;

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
        Emit { receiver, endpoint: Arc::clone(&endpoint) }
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

type Received<T> = (Vec<T>, ReplyTo<()>);

/// Takes events from other nodes, and waits while the pipeline is busy.
struct Receiver<T>(mpsc::Sender<Received<T>>);

impl<T: Event> Actor for Receiver<T> {
    type Args = mpsc::Sender<Received<T>>;

    async fn init(sender: mpsc::Sender<Received<T>>, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(sender))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Deliver<T>>(1)
    }
}

impl<T: Event> Deferred<Deliver<T>> for Receiver<T> {
    type Reply = ();

    async fn handle_call(&mut self, Deliver(events): Deliver<T>, reply_to: ReplyTo<()>, _: &mut Ctx<Self>) {
        // Without a pipeline the reply is dropped, and the sender tries again.
        let _ = self.0.send((events, reply_to)).await;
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
    endpoint: Arc<Endpoint<T>>,
}

fn emit<T>((events, reply_to): Received<T>, output: &mut Output<T>) {
    output.extend(events);
    output.acknowledge_to(Ack::new(move |all_handled| {
        // Without a reply the sender keeps the events, and sends them again.
        if all_handled {
            reply_to.send(());
        }
    }));
}

impl<T: Event> Producer for Emit<T> {
    type Event = T;

    async fn produce(&mut self, _: usize, output: &mut Output<T>) -> Result<(), BoxError> {
        let Some(receiver) = &mut self.receiver else { return Ok(()) };
        if let Some(received) = receiver.recv().await {
            emit(received, output);
        }
        Ok(())
    }

    async fn drain(&mut self, _: &mut Output<T>) -> Result<(), BoxError> {
        // The batches that wait here weren't acknowledged, so the sender still has them.
        self.endpoint.close();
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

impl<T: Event + Clone> BatchConsumer for Forward<T> {
    type Event = T;

    async fn handle(&mut self, events: &[T]) -> Result<(), BoxError> {
        let (mut rest, mut count_max) = (events, events.len());
        while !rest.is_empty() {
            let (sent, later) = rest.split_at(count_max.min(rest.len()));
            match self.target.call(Deliver(sent.to_vec())).timeout(HANDLE_TIMEOUT).await {
                Ok(()) => rest = later,
                Err(CallError::TooLarge) if sent.len() > 1 => count_max = sent.len() / 2,
                Err(error @ (CallError::Incompatible | CallError::TooLarge)) => return Err(error.into()),
                Err(error) => {
                    tracing::debug!(%error, to = ?self.target, "events aren't handled on the other node, trying again");
                    tiebeam_world::sleep(RETRY_PAUSE).await;
                }
            }
        }
        Ok(())
    }
}
