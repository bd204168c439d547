//! Virtual actors: each is addressed by key and runs on one node at a time.

mod activation;
mod activation_manager;
mod call;
mod gateway;
mod handover;
mod host;
mod received_states;
mod ring;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{Actor, CALL_TIMEOUT, CallError, CodeChange, Dispatch, ExitReason};
use tiebeam_registry::replicated::ClusterRegistryError;
use tiebeam_registry::watch::WatchError;
use tiebeam_wire::{NodeId, Role};

pub use self::activation::Activation;
use self::activation_manager::Rules;
pub(crate) use self::activation_manager::SINGLETON_KEY;
pub use self::call::{VirtualCall, VirtualCast};
pub use self::host::{VirtualActorHosts, VirtualActorsContext, close_all, stop_gateway};
pub use self::ring::SHARDS;

/// The scope of the process groups that list the hosts of each kind.
pub const SCOPE: &str = "tiebeam.virtual";

/// The minimum of [`HostingConfig::idle`].
const IDLE_MIN: Duration = Duration::from_millis(100);

/// Identifies virtual actors of one type. Usually a constant that all nodes share.
pub struct Kind<A> {
    name: &'static str,
    actor: PhantomData<fn() -> A>,
}

/// Configures how a node hosts a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostingConfig {
    /// Only nodes with this role host the kind; on others, hosting has no effect. Default `None`: all nodes host it.
    pub role: Option<Role>,
    /// The time without a message after which an actor is shut down. Every message counts, also a published value or one
    /// that it sends itself. Its timers don't. The host looks for idle actors four times during this time. At least
    /// 100 ms; default 5 minutes.
    pub idle: Duration,
    /// The maximum number of actors of this kind on this node; further ones are refused. Default 100,000.
    pub activations_max: usize,
    /// How many messages may wait for the lease of a shard, and for the start of each actor; further ones are refused.
    /// Default 1,024.
    pub waiting_max: usize,
}

/// Hosts virtual actors and returns references to them.
#[derive(Clone)]
pub struct VirtualActors {
    node: Arc<dyn VirtualActorsContext>,
}

/// Refers to a virtual actor, wherever it runs. Creating a reference doesn't start the actor.
pub struct VirtualRef<A: Actor> {
    node: Arc<dyn VirtualActorsContext>,
    kind: &'static str,
    key: String,
    actor: PhantomData<fn() -> A>,
}

/// Describes why a kind could not be hosted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// This node already hosts the kind.
    #[error("kind {0:?} is hosted on this node already")]
    Hosted(&'static str),
    /// The actor that receives messages from other nodes did not start.
    #[error("gateway of virtual actors did not start: {0}")]
    Start(ExitReason),
    /// The registry refused the entry.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
    /// The other hosts can't be watched.
    #[error(transparent)]
    Watch(#[from] WatchError),
}

impl HostError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            Self::Watch(error) => error.is_retryable(),
            _ => false,
        }
    }
}

/// Describes why a virtual actor gave no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VirtualError {
    /// No connected node hosts the kind, as far as this node knows.
    #[error("no connected node hosts {0:?}")]
    NoHost(&'static str),
    /// The cluster has no voters, so that no actor can be limited to one node.
    #[error("cluster has no voters")]
    NoVoters,
    /// The timeout expired before a host accepted the message, because no majority was connected or the shard was
    /// being moved.
    #[error("no host took the message in time")]
    NotTaken,
    /// The timeout expired before a response arrived. The actor may have handled the message.
    #[error("virtual actor didn't answer in time")]
    Timeout,
    /// The connection to the host was lost.
    #[error("no connection to node {0}")]
    NoConnection(NodeId),
    /// The actor ended before it responded.
    #[error("virtual actor ended: {0}")]
    Exit(ExitReason),
    /// The actor dropped the call, or its response is too large or can't be encoded or decoded.
    #[error("virtual actor dropped the call without an answer")]
    Unanswered,
    /// The actor doesn't start.
    #[error("virtual actor does not start: {0}")]
    Start(ExitReason),
    /// Too many messages wait at the host, or it runs its maximum number of actors, or it is short of memory or file
    /// handles.
    #[error("too many virtual actors or waiting messages, or their node is overloaded")]
    Overloaded,
    /// The actor's table doesn't contain the message, or the host has other types for it or its response. The message
    /// was not handled.
    #[error("message is unknown to the actor, or can't be decoded")]
    Incompatible,
    /// The message exceeds the limit between nodes. It was not sent.
    #[error("message is larger than the limit of 16 MiB between nodes")]
    TooLarge,
    /// The key is too long.
    #[error("key has {size} bytes, more than the limit of {limit}")]
    KeyTooLong {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

impl VirtualError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(
            self,
            Self::NoHost(_) | Self::NotTaken | Self::Timeout | Self::NoConnection(_) | Self::Exit(_) | Self::Overloaded
        )
    }

    /// Returns whether the message may have been handled, completely or in part, so that a retry could repeat its
    /// work.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Timeout | Self::NoConnection(_) | Self::Exit(_) | Self::Unanswered)
    }

    fn from_call(error: CallError, node: NodeId) -> Self {
        match error {
            CallError::Timeout => Self::Timeout,
            CallError::NoProc => Self::NotTaken,
            CallError::NoConnection => Self::NoConnection(node),
            CallError::Exit(reason) => Self::Exit(reason),
            CallError::Overloaded => Self::Overloaded,
            CallError::Incompatible => Self::Incompatible,
            CallError::TooLarge => Self::TooLarge,
            _ => Self::Unanswered,
        }
    }
}

impl<A> Kind<A> {
    /// Creates the identifier of a kind. Kinds and singletons share one namespace.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, actor: PhantomData }
    }

    /// Returns the name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl Default for HostingConfig {
    fn default() -> Self {
        Self { role: None, idle: Duration::from_secs(300), activations_max: 100_000, waiting_max: 1024 }
    }
}

impl HostingConfig {
    pub(crate) fn rules(self, is_singleton: bool) -> Rules {
        let Self { idle, activations_max, waiting_max, .. } = self;
        Rules { idle: idle.max(IDLE_MIN), activations_max, waiting_max, is_singleton, hands_over: false }
    }
}

impl VirtualActors {
    /// Gives access to the virtual actors that a node hosts and calls.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn VirtualActorsContext>) -> Self {
        Self { node }
    }

    /// Hosts a kind on this node, which then runs its share of the actors. `args` creates the start argument of an
    /// actor.
    ///
    /// # Errors
    /// [`HostError`] if this node can't host the kind.
    pub async fn host<A: Actor>(
        &self,
        kind: &Kind<A>,
        hosting: HostingConfig,
        args: impl Fn(Activation) -> A::Args + Send + Sync + 'static,
    ) -> Result<(), HostError> {
        self.open(kind.name, hosting, false, args, PhantomData::<A>).await
    }

    /// Hosts a kind as [`VirtualActors::host`] does, whose actors keep their state when they move to another node: when
    /// a host stops, or a new one takes its share. The next activation then [imports](CodeChange::import) the state.
    ///
    /// The state is lost if its node dies, if no other node hosts the kind, or if the actor stops because it is idle.
    /// If the import fails, the node logs an error and calls `init`. A failed handover is recorded as the event
    /// `actor.state-lost`.
    ///
    /// # Errors
    /// [`HostError`] if this node can't host the kind.
    pub async fn host_with_handover<A: CodeChange>(
        &self,
        kind: &Kind<A>,
        hosting: HostingConfig,
        args: impl Fn(Activation) -> A::Args + Send + Sync + 'static,
    ) -> Result<(), HostError> {
        let args = Arc::new(args);
        let handover = handover::Handover::of::<A>(Arc::clone(&args));
        self.open_with(kind.name, (hosting, false), start::<A>(move |activation| args(activation)), Some(handover))
            .await
    }

    pub(crate) async fn open<A: Actor>(
        &self,
        kind: &'static str,
        hosting: HostingConfig,
        is_singleton: bool,
        args: impl Fn(Activation) -> A::Args + Send + Sync + 'static,
        _: PhantomData<A>,
    ) -> Result<(), HostError> {
        self.open_with(kind, (hosting, is_singleton), start::<A>(args), None).await
    }

    async fn open_with(
        &self,
        kind: &'static str,
        (hosting, is_singleton): (HostingConfig, bool),
        start: host::Start,
        handover: Option<handover::Handover>,
    ) -> Result<(), HostError> {
        if hosting.role.is_some_and(|role| role != self.node.me().role) {
            return Ok(());
        }
        let rules = Rules { hands_over: handover.is_some(), ..hosting.rules(is_singleton) };
        host::open(&self.node, kind, rules, (start, handover)).await
    }

    /// Stops hosting a kind, and returns after its actors here have ended and their shards are released. Returns
    /// whether the kind was hosted. If the future is dropped, the shards are released anyway, but the kind can be
    /// hosted here again only after another call.
    pub async fn withdraw<A>(&self, kind: &Kind<A>) -> bool {
        host::close(&self.node, kind.name).await
    }

    /// Waits until the states that are moving to this node have their actors, and refuses further ones. Call it before
    /// the node leaves its process groups.
    #[doc(hidden)]
    pub fn prepare_to_leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(host::stop_receiving(&self.node))
    }

    /// Stops hosting all kinds and singletons, and waits a limited time until their actors have ended or moved.
    #[doc(hidden)]
    pub fn hand_over_all(&self) -> BoxFuture<'_, ()> {
        close_all(&self.node)
    }

    /// Calls `observer` with `KIND/KEY` and the reason whenever a handover fails. Only the first call has an effect.
    #[doc(hidden)]
    pub fn observe_lost_states(&self, observer: impl Fn(&str, &str) + Send + Sync + 'static) {
        self.node.virtual_actors().lost_state_observer.get_or_init(|| Box::new(observer));
    }

    /// Returns a reference to an actor of a kind. Nothing is started.
    #[must_use]
    pub fn actor_ref<A: Actor>(&self, kind: &Kind<A>, key: impl Into<String>) -> VirtualRef<A> {
        VirtualRef { node: Arc::clone(&self.node), kind: kind.name, key: key.into(), actor: PhantomData }
    }

    /// Returns the connected nodes that host a kind, in order.
    #[must_use]
    pub fn hosts<A>(&self, kind: &Kind<A>) -> Vec<NodeId> {
        self.node.virtual_actors().ring(&*self.node, kind.name).hosts().keys().copied().collect()
    }

    /// Returns how many actors of a kind run on this node.
    #[must_use]
    pub fn activations<A>(&self, kind: &Kind<A>) -> usize {
        self.node.virtual_actors().host(kind.name).map_or(0, |host| host.activations())
    }
}

fn start<A: Actor>(args: impl Fn(Activation) -> A::Args + Send + Sync + 'static) -> host::Start {
    Arc::new(move |activation, starter| {
        let args = args(activation);
        Box::pin(async move { starter.spawn::<A>(args).await.map(|addr| addr.pid()) })
    })
}

impl<A: Actor> VirtualRef<A> {
    /// Returns the key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Calls the actor. Await the returned [`VirtualCall`] for the response; its default timeout is 5 s. The message
    /// is encoded by the actor's [`MessageTable`](tiebeam_actor::MessageTable), even if the actor runs on this node.
    #[must_use = "a call does nothing until it is awaited"]
    pub fn call<M, Mode>(&self, message: M) -> VirtualCall<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        VirtualCall::new(self, message, CALL_TIMEOUT)
    }

    /// Sends a message without a response, and waits until it is in the actor's mailbox.
    #[must_use = "a cast does nothing until it is awaited"]
    pub fn cast<M, Mode>(&self, message: M) -> VirtualCast<'_, A, M, Mode>
    where
        A: Dispatch<M, Mode>,
        M: Send + 'static,
        Mode: 'static,
    {
        VirtualCast::new(self, message, CALL_TIMEOUT)
    }
}

/// Decodes a message as if it came from a peer, for fuzzing.
#[cfg(feature = "testkit")]
pub fn decode(bytes: &[u8]) {
    if let Ok(deliver) = tiebeam_wire::codec::decode::<gateway::Deliver>(1, bytes) {
        let _ = ring::shard_of(&deliver.key);
    }
}

impl<A> Clone for Kind<A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A> Copy for Kind<A> {}

impl<A: Actor> Clone for VirtualRef<A> {
    fn clone(&self) -> Self {
        Self { node: Arc::clone(&self.node), kind: self.kind, key: self.key.clone(), actor: PhantomData }
    }
}

impl<A> fmt::Debug for Kind<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kind({:?})", self.name)
    }
}

impl fmt::Debug for VirtualActors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VirtualActors").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl<A: Actor> fmt::Debug for VirtualRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VirtualRef({:?} of {:?})", self.key, self.kind)
    }
}
