//! Publish/subscribe on all connected nodes, without storage.

mod gaps;

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::message_types::{describe_for, note_mismatch};
use tiebeam_actor::{Addr, Handler, Pid, System};
use tiebeam_crdt::ReplicaId;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::message::Schema;
use tiebeam_wire::{Instant, NodeId, Role};
use tiebeam_world::{TaskGuard, lock, read_lock, undo, write_lock};
use tokio::runtime::Handle;
use tokio::sync::Notify;

pub use self::gaps::Missed;
use self::gaps::{ANNOUNCEMENT_TIME, GapReporter, Gaps};
use crate::context::{on_actor_exit, spawn};
use crate::groups::{self, GroupsContext, Membership};
use crate::multicast::Multicast;
use crate::replicated::{ClusterRegistryError, check_name};

/// The scope of the process groups that list the nodes with subscribers.
pub const SCOPE: &str = groups::PUBSUB_SCOPE;
/// The maximum number of subscriptions of a node.
pub const SUBSCRIPTIONS_MAX: usize = 524_288;

/// A type that can be published. Implemented for all types that meet the bounds.
pub trait Message: Clone + Send + Serialize + DeserializeOwned + 'static {}
impl<M: Clone + Send + Serialize + DeserializeOwned + 'static> Message for M {}

/// Gives access to the topics of all connected nodes.
#[derive(Clone)]
pub struct PubSub {
    node: Arc<dyn PubSubContext>,
}

/// Publishes and subscribes to messages of type `M` under a name. Dropping it doesn't change anything.
///
/// `M` may gain fields with a default while older nodes run. A subscriber drops a message whose type differs in any other
/// way, and reports it as [`Missed`].
pub struct Topic<M> {
    node: Arc<dyn PubSubContext>,
    name: String,
    message: PhantomData<fn(M) -> M>,
}

/// Counts the subscriptions and nodes to which a message was sent. It doesn't say whether they handled it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Published {
    /// Subscriptions on this node that accepted the message.
    pub here: usize,
    /// Subscriptions on this node that had no room for the message, or expect another type.
    pub missed_here: usize,
    /// Other nodes to which the message was sent, one frame each.
    pub nodes: usize,
    /// Other nodes to which the message could not be sent, because it is too large or the connection was just lost.
    pub missed_nodes: usize,
}

/// Describes why a subscription could not be created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubscribeError {
    /// The node has its maximum number of subscriptions.
    #[error("node already has {limit} subscriptions, the limit")]
    TooMany {
        /// [`SUBSCRIPTIONS_MAX`].
        limit: usize,
    },
    /// The registry refused the subscription.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl SubscribeError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            Self::TooMany { .. } => true,
        }
    }
}

/// Represents the subscription of an actor, which lasts until the actor ends. Dropping this doesn't end it.
#[must_use = "without it, only the actor's end ends the subscription"]
pub struct Subscription {
    node: Arc<dyn PubSubContext>,
    topic: String,
    id: u64,
    gaps: Gaps,
}

/// Receives the messages of a topic until it is dropped.
pub struct Subscriber<M> {
    subscription: Subscription,
    buffer: Arc<Buffer<M>>,
}

/// What a subscription did with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Offered {
    Accepted,
    /// A stream has dropped its oldest message to make room.
    AcceptedInsteadOfOldest,
    /// The mailbox is full, or the message has another type.
    Refused,
}

struct Buffer<M> {
    messages: Mutex<VecDeque<M>>,
    messages_max: usize,
    dropped: AtomicU64,
    wake: Notify,
}

impl PubSub {
    /// Gives access to the topics of a node.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn PubSubContext>) -> Self {
        Self { node }
    }

    /// Returns a topic. Topics need not be created.
    #[must_use]
    pub fn topic<M: Message>(&self, name: impl Into<String>) -> Topic<M> {
        Topic { node: Arc::clone(&self.node), name: name.into(), message: PhantomData }
    }
}

impl<M: Message> Topic<M> {
    /// Sends a message to all subscribers on all connected nodes. Never waits.
    pub fn publish(&self, message: &M) -> Published {
        let node = &self.node;
        let me = self.node.me().node;
        let subscribed = groups::members(&**node, &(SCOPE.to_owned(), self.name.clone()));
        let others = subscribed.iter().filter(|(pid, _)| pid.node != me);
        let others: BTreeSet<ReplicaId> = others.map(|(pid, _)| ReplicaId::new(pid.node, pid.incarnation)).collect();

        let mut published = Published::default();
        if !others.is_empty() {
            let from = node.system().sender();
            let topic = self.name.clone();
            let receivers: Vec<NodeId> = others.iter().map(|to| to.node).collect();
            match Schema::of::<M>().encode(node.system().format_for(receivers.iter().copied()), message) {
                Ok(body) => {
                    let mut body = Bytes::from(body);
                    describe_for(node.system(), &receivers, &mut body);
                    let publish = Multicast::Publish { from, topic, body };
                    published.nodes = node.multicast(others.iter().copied().collect(), from, &publish);
                }
                Err(error) => tracing::warn!(topic, %error, "could not publish a message to other nodes"),
            }
            published.missed_nodes = others.len() - published.nodes;
        }

        let (here, missed_here) = node.subscriptions().publish_here(&self.name, message);
        Published { here, missed_here, ..published }
    }

    /// Sends an actor of this node all messages from now on, as casts, until the actor ends. With
    /// [`Subscription::monitor`], it also learns when it has missed some.
    ///
    /// # Errors
    /// [`SubscribeError`]; then nothing was changed.
    pub fn subscribe<A: Handler<M, Reply = ()>>(&self, actor: &Addr<A>) -> Result<Subscription, SubscribeError> {
        let pid = actor.pid();
        if !self.node.system().is_alive(pid) {
            return Err(ClusterRegistryError::NoProc { pid }.into());
        }
        let actor = actor.clone();
        self.add(Some(pid), move |message: &M| match actor.try_cast(message.clone()) {
            Ok(()) => Offered::Accepted,
            Err(_) => Offered::Refused,
        })
    }

    /// Returns a stream of all messages from now on. Up to `buffer_max` messages, at least one, wait to be read.
    /// Beyond that the oldest is dropped and counted.
    ///
    /// # Errors
    /// [`SubscribeError`]; then nothing was changed.
    pub fn stream(&self, buffer_max: usize) -> Result<Subscriber<M>, SubscribeError> {
        let messages_max = buffer_max.max(1);
        let buffer =
            Buffer { messages: Mutex::default(), messages_max, dropped: AtomicU64::new(0), wake: Notify::new() };
        let buffer = Arc::new(buffer);
        let filled = Arc::clone(&buffer);
        let subscription = self.add(None, move |message: &M| filled.push(message.clone()))?;
        Ok(Subscriber { subscription, buffer })
    }

    fn add(
        &self,
        actor: Option<Pid>,
        offer: impl Fn(&M) -> Offered + Send + 'static,
    ) -> Result<Subscription, SubscribeError> {
        check_name("topic", &self.name)?;
        let offer = move |message: &dyn Any| message.downcast_ref::<M>().map_or(Offered::Refused, &offer);
        let decode = |body: &[u8]| Ok(Box::new(Schema::of::<M>().decode_whole::<M>(body)?) as Box<dyn Any>);
        let offer = Box::new(offer);
        let announced_at = tiebeam_world::now() + ANNOUNCEMENT_TIME;
        let sink = SubscriptionSink {
            message: TypeId::of::<M>(),
            type_name: std::any::type_name::<M>(),
            decode,
            offer,
            gaps: GapReporter::default(),
            announced_at,
            _end: None,
        };

        let subscriptions = self.node.subscriptions();
        let gaps = Gaps::new(&sink.gaps, &subscriptions.gaps);
        let id = subscriptions.subscribe(&self.node, &self.name, sink, actor)?;
        Ok(Subscription { node: Arc::clone(&self.node), topic: self.name.clone(), id, gaps })
    }
}

impl Subscription {
    /// Ends the subscription. Messages that already wait in the actor's mailbox remain.
    pub fn unsubscribe(self) {
        self.end();
    }

    /// Sends [`Missed`] to an actor of this node after each gap, until the subscription ends. If the actor's mailbox is
    /// full, the notice waits for room.
    pub fn monitor<A: Handler<Missed, Reply = ()>>(&self, watcher: &Addr<A>) {
        let mut gaps = self.gaps.clone();
        let missed = self.missed();
        let watcher = watcher.clone();
        drop(spawn(self.node.runtime(), "cluster.monitor", async move {
            while gaps.next().await.is_some() {
                watcher.cast(missed.clone()).await;
            }
        }));
    }

    fn missed(&self) -> Missed {
        Missed { topic: self.topic.clone() }
    }

    fn end(&self) {
        self.node.subscriptions().unsubscribe(&*self.node, &self.topic, self.id);
    }
}

impl<M> Subscriber<M> {
    /// Waits for the next message, or for the notice that some may be missing. Returns `None` after the cluster was shut
    /// down and all buffered messages were read. Cancel safe.
    pub async fn recv(&mut self) -> Option<Result<M, Missed>> {
        tokio::select! {
            biased;
            Some(()) = self.subscription.gaps.next() => Some(Err(self.subscription.missed())),
            message = self.buffer.pop(&*self.subscription.node) => message.map(Ok),
        }
    }

    /// Waits like [`Subscriber::recv`], for a reader that doesn't care about gaps.
    pub async fn next(&mut self) -> Option<M> {
        self.buffer.pop(&*self.subscription.node).await
    }

    /// Returns how many messages were dropped because the buffer was full.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.buffer.dropped.load(Ordering::Relaxed)
    }
}

impl<M> Drop for Subscriber<M> {
    fn drop(&mut self) {
        self.subscription.end();
    }
}

impl<M> Buffer<M> {
    fn push(&self, message: M) -> Offered {
        let mut messages = lock(&self.messages);
        let mut offered = Offered::Accepted;
        if messages.len() >= self.messages_max {
            messages.pop_front();
            self.dropped.fetch_add(1, Ordering::Relaxed);
            offered = Offered::AcceptedInsteadOfOldest;
        }
        messages.push_back(message);
        drop(messages);

        self.wake.notify_one();
        offered
    }

    /// Waits for a message. Returns `None` if there is none and the node has stopped. Cancel safe.
    async fn pop(&self, node: &dyn PubSubContext) -> Option<M> {
        let mut version = node.subscribe();
        loop {
            let stopped = version.borrow_and_update().stopped;
            let message = lock(&self.messages).pop_front();
            if message.is_some() {
                return message;
            }
            if stopped {
                tiebeam_world::consume_budget().await;
                return None;
            }
            tokio::select! {
                () = self.wake.notified() => {}
                changed = version.changed() => changed.ok()?,
            }
        }
    }
}

impl<M> Clone for Topic<M> {
    fn clone(&self) -> Self {
        Self { node: Arc::clone(&self.node), name: self.name.clone(), message: PhantomData }
    }
}

impl fmt::Debug for PubSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PubSub").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for Topic<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({:?})", self.name)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Subscription({} of {:?})", self.id, self.topic)
    }
}

impl<M> fmt::Debug for Subscriber<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let dropped = self.dropped();
        f.debug_struct("Subscriber").field("subscription", &self.subscription).field("dropped", &dropped).finish()
    }
}

/// A node with subscriptions.
pub trait PubSubContext: GroupsContext {
    /// Returns the subscriptions on this node.
    fn subscriptions(&self) -> &Subscriptions;
}

/// The subscriptions of a node, by topic.
#[derive(Default)]
pub struct Subscriptions {
    by_name: RwLock<BTreeMap<String, Arc<Mutex<Sinks>>>>,
    ids: AtomicU64,
    count: AtomicU64,
    gaps: GapReporter,
}

impl fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriptions").field("count", &self.count).finish_non_exhaustive()
    }
}

type Sinks = BTreeMap<u64, SubscriptionSink>;
/// A decoded message without its static type.
type Decoded = Result<Box<dyn Any>, DecodeError>;
type Offer = dyn Fn(&dyn Any) -> Offered + Send;

/// Delivers the messages of a topic to one subscription.
struct SubscriptionSink {
    message: TypeId,
    type_name: &'static str,
    decode: fn(&[u8]) -> Decoded,
    offer: Box<Offer>,
    gaps: GapReporter,
    /// From when on other nodes know that this one has subscribers of the topic.
    announced_at: Instant,
    /// Waits for the end of the actor.
    _end: Option<TaskGuard>,
}

impl SubscriptionSink {
    /// Returns whether the subscription has accepted the message.
    fn deliver(&self, message: &dyn Any) -> bool {
        let offered = (self.offer)(message);
        if offered != Offered::Accepted {
            self.gaps.report();
        }
        offered != Offered::Refused
    }
}

impl Subscriptions {
    /// Tells all subscribers that messages may have been lost with a connection or a node.
    pub fn node_lost(&self) {
        tracing::debug!("node is out of reach, reporting a gap to all subscribers");
        self.gaps.report();
    }

    /// Tells all subscribers that a node has appeared, which may have published while it was out of reach.
    pub fn node_gained(&self, runtime: &Handle) {
        tracing::debug!("node has appeared, reporting a gap once it knows the subscriptions");
        self.gaps.report_when_announced(runtime);
    }

    /// Adds a subscription, which ends with `actor` if one is given, and returns its id. The first one of a topic makes
    /// this node a member of the topic's group.
    fn subscribe(
        &self,
        node: &Arc<dyn PubSubContext>,
        topic: &str,
        mut sink: SubscriptionSink,
        actor: Option<Pid>,
    ) -> Result<u64, SubscribeError> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let has_other_nodes = has_other_nodes(&**node);

        // Hold the lock while the registry is changed. Otherwise the first subscription of a topic and the end of its
        // last one could be announced in the wrong order.
        let mut by_name = write_lock(&self.by_name);
        if self.count.load(Ordering::Relaxed) >= SUBSCRIPTIONS_MAX as u64 {
            return Err(SubscribeError::TooMany { limit: SUBSCRIPTIONS_MAX });
        }

        if !by_name.contains_key(topic) {
            let (root, key) = membership(&**node, topic);
            let groups: Arc<dyn GroupsContext> = Arc::<dyn PubSubContext>::clone(node);
            groups.groups().change(&groups, root, &key, |_| Ok::<_, ClusterRegistryError>(Some(1)))?;
        }

        if let Some(pid) = actor {
            let name = topic.to_owned();
            let ended = on_actor_exit(node, pid, move |node| node.subscriptions().unsubscribe(&**node, &name, id));
            sink._end = Some(ended.into_guard());

            undo::record("subscription", || {
                let node = Arc::clone(node);
                let name = topic.to_owned();
                async move { node.subscriptions().unsubscribe(&*node, &name, id) }
            });
        }

        let mut sinks = lock(by_name.entry(topic.to_owned()).or_default());
        if let Some(earlier) = sinks.values().next() {
            sink.announced_at = earlier.announced_at;
        }
        if tiebeam_world::now() < sink.announced_at && has_other_nodes {
            sink.gaps.report_when_announced(node.runtime());
        }

        sinks.insert(id, sink);
        self.count.fetch_add(1, Ordering::Relaxed);
        Ok(id)
    }

    fn unsubscribe(&self, node: &dyn PubSubContext, topic: &str, id: u64) {
        let mut by_name = write_lock(&self.by_name);
        let Some(sinks) = by_name.get(topic) else { return };
        let mut sinks = lock(sinks);
        let removed = sinks.remove(&id);
        let is_empty = sinks.is_empty();
        drop(sinks);
        if removed.is_some() {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
        if is_empty {
            by_name.remove(topic);
            let (_, key) = membership(node, topic);
            node.groups().withdraw(node, &key);
        }
    }

    /// Delivers a message to the subscriptions of this node. Returns how many accepted it and how many didn't.
    fn publish_here<M: 'static>(&self, topic: &str, message: &M) -> (usize, usize) {
        let Some(sinks) = self.sinks(topic) else { return (0, 0) };
        // Hold the lock for the whole delivery, so that each subscription receives messages in the order in which they
        // were published.
        let sinks = lock(&sinks);
        let accepted = sinks.values().filter(|sink| sink.deliver(message)).count();
        (accepted, sinks.len() - accepted)
    }

    /// Delivers a message of another node to the subscriptions of this one.
    pub fn deliver(&self, system: &System, from: NodeId, topic: &str, body: &[u8]) {
        // Decoding and cloning run the user's code, whose panic would end the task that reads the lane.
        let delivered = panic::catch_unwind(AssertUnwindSafe(|| self.offer(system, from, topic, body)));
        if let Err(panic) = delivered {
            let panic = tiebeam_world::panic_message(&*panic);
            tracing::error!(topic, panic, "decoding or delivering a published message panicked, message dropped");
            if let Some(sinks) = self.sinks(topic) {
                lock(&sinks).values().for_each(|sink| sink.gaps.report());
            }
        }
    }

    /// Offers a message to the subscriptions of this node, and decodes it once for each type.
    fn offer(&self, system: &System, from: NodeId, topic: &str, body: &[u8]) {
        let Some(sinks) = self.sinks(topic) else { return };
        let sinks = lock(&sinks);
        let mut decoded: Option<(TypeId, Decoded)> = None;
        for sink in sinks.values() {
            if decoded.as_ref().is_none_or(|(message, _)| *message != sink.message) {
                let message = (sink.decode)(body);
                if let Err(error) = &message {
                    tracing::warn!(topic, %from, %error, "published message has another type, dropped");
                    note_mismatch(system, sink.type_name, from);
                }
                decoded = Some((sink.message, message));
            }
            match &decoded {
                Some((_, Ok(message))) => drop(sink.deliver(&**message)),
                Some((_, Err(_))) => sink.gaps.report(),
                None => {}
            }
        }
    }

    fn sinks(&self, topic: &str) -> Option<Arc<Mutex<Sinks>>> {
        read_lock(&self.by_name).get(topic).cloned()
    }
}

fn has_other_nodes(node: &dyn PubSubContext) -> bool {
    let mut members = [Role::Core, Role::Edge].into_iter().flat_map(|role| node.nodes_of_role(role));
    members.any(|member| member != node.me().node)
}

/// Returns the group membership by which other nodes learn that this one has subscribers.
fn membership(node: &dyn PubSubContext, topic: &str) -> (Pid, Membership) {
    let member = Pid { node: node.me().node, incarnation: node.me().incarnation, serial: 0 };
    (member, Membership { scope: SCOPE.to_owned(), group: topic.to_owned(), member })
}
