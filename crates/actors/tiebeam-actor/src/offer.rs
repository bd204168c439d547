//! Actors that a node starts at the request of other nodes.

mod spawn;

use std::fmt;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_wire::NodeId;
use tiebeam_wire::message::Encoding;

use crate::message_types::note_mismatch;
use crate::relations::RemoteSpawner;
use crate::remote::runtime_calls::SpawnRefusal;
use crate::system::Offered;
use crate::{
    Actor, CallError, ChildError, CodeChange, DynamicSupervisor, ExitReason, ExportedState, Pid, Starter, System,
};

/// Identifies a kind of actor that a node starts at the request of other nodes. `Q` is the type of the arguments that
/// the request carries. Usually a constant that both nodes share.
///
/// A node starts only the actors that it [offered](crate::System::offer).
///
/// ```
/// # mod tiebeam { pub use {tiebeam_actor as actors, tiebeam_actor::*, tiebeam_wire::NodeId}; }
/// use tiebeam::actors::{Offer, SpawnError};
/// use tiebeam::{Actor, Ctx, ExitReason, NodeId, System};
///
/// struct Cart(u32);
///
/// impl Actor for Cart {
///     type Args = u32;
///     async fn init(items: u32, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
///         Ok(Self(items))
///     }
/// }
///
/// const CART: Offer<Cart, u32> = Offer::checked("cart");
///
/// // On the node that is to run carts.
/// fn offer_carts(system: &System) {
///     system.offer(&CART, |items| items);
/// }
///
/// // On any node.
/// async fn shop(system: &System) -> Result<(), SpawnError> {
///     let cart = system.spawn_on(NodeId(2), &CART, 7).await?;
///     assert_eq!(cart.pid().node, NodeId(2));
///     Ok(())
/// }
/// ```
///
/// If `Q` changes, change the name too. A node that has another type under the name refuses the request with
/// [`SpawnError::Incompatible`]; [`Offer::checked`] says what it compares.
pub struct Offer<A, Q> {
    name: &'static str,
    args: Encoding<Q>,
    actor: PhantomData<fn() -> A>,
}

/// Explains why no actor was started on another node. After an error no such actor runs, or it is about to end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpawnError {
    /// The node does not offer this actor.
    #[error("node {node} offers no actor {offer:?}")]
    NotOffered {
        /// The node that was asked to start the actor.
        node: NodeId,
        /// The name of the offer.
        offer: &'static str,
    },
    /// The node can't decode the arguments, because it uses another type under this name.
    #[error("arguments of actor {offer:?} can't be decoded by node {node}")]
    Incompatible {
        /// The node that was asked to start the actor.
        node: NodeId,
        /// The name of the offer.
        offer: &'static str,
    },
    /// The arguments exceed the size limit of messages between nodes.
    #[error("arguments of actor {offer:?} have {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// The name of the offer.
        offer: &'static str,
        /// The size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The node can't be reached, or the connection was lost before it replied.
    #[error("no connection to node {0}")]
    NoConnection(NodeId),
    /// The node is short of memory or file handles, or is starting too many actors for other nodes, or too many calls
    /// are pending on this node.
    #[error("node {0} is overloaded, or has reached its limit of concurrent actor starts for other nodes")]
    Overloaded(NodeId),
    /// The node runs a version that can't start actors for other nodes.
    #[error("node {0} runs a version that can't start actors for other nodes")]
    Unsupported(NodeId),
    /// The actor's `init` failed or returned [`ExitReason::Ignore`].
    #[error("actor did not start on node {node}: {reason}")]
    Start {
        /// The node on which `init` ran.
        node: NodeId,
        /// The error or the panic of `init`, or [`ExitReason::Ignore`].
        reason: ExitReason,
    },
}

impl SpawnError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::NoConnection(_) | Self::Overloaded(_))
    }
}

impl<A, Q> Offer<A, Q> {
    /// Creates an offer whose arguments travel with the names of their fields. The receiver refuses a field that it
    /// lacks or has in another place, and a value that doesn't fit. It can't see unknown fields within tagged and
    /// untagged enums and `flatten`, so prefer [`Offer::checked`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `checked`, which compares the types of two nodes")]
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, args: Encoding::DESCRIBED, actor: PhantomData }
    }

    /// Creates an offer whose arguments are encoded and compared like [messages](crate::MessageTable).
    #[must_use]
    pub const fn checked(name: &'static str) -> Self
    where
        Q: Serialize + DeserializeOwned,
    {
        Self { name, args: Encoding::checked(), actor: PhantomData }
    }

    /// Returns the name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl System {
    /// Lets other nodes start actors of type `A`. `args` creates the actor's arguments from the request. Replaces an
    /// earlier offer with the same name.
    ///
    /// Such an actor runs until it ends or is stopped, like any actor without a parent. At most 1,024 actors are being
    /// started for other nodes at once; further requests are refused.
    pub fn offer<A: Actor, Q: DeserializeOwned + Send + 'static>(
        &self,
        offer: &Offer<A, Q>,
        args: impl Fn(Q) -> A::Args + Send + Sync + 'static,
    ) {
        self.insert_offer(offer.name(), offered(offer, Arc::new(args)));
    }

    /// Offers actors as [`System::offer`] does, whose deployed instances keep their state when they move or are updated.
    /// Such an instance stops before its successor starts, which then [imports](CodeChange::import) the state.
    pub fn offer_with_handover<A: CodeChange, Q: DeserializeOwned + Send + 'static>(
        &self,
        offer: &Offer<A, Q>,
        args: impl Fn(Q) -> A::Args + Send + Sync + 'static,
    ) {
        let args = Arc::new(args);
        let offered = offered(offer, Arc::clone(&args));
        let import = move |starter: Starter, json, state| -> BoxFuture<'static, _> {
            let args = Arc::clone(&args);
            catching(async move { Ok(starter.import::<A>(state, from_json(&*args, json)?).await?.pid()) })
        };
        let export = |system: &Self, pid| -> BoxFuture<'static, _> {
            let actor = system.addr::<A>(pid);
            Box::pin(async move { actor.export_and_stop().await })
        };
        let handover = Arc::new(Handover { import: Box::new(import), export });
        self.insert_offer(offer.name(), Offered { handover: Some(handover), ..offered });
    }

    /// Returns how the actors of an offer hand over their state, if they do.
    #[must_use]
    #[doc(hidden)]
    pub fn handover_of(&self, offer: &str) -> Option<Arc<Handover>> {
        self.offered(offer)?.handover?.downcast().ok()
    }

    /// Lets other nodes start actors as [`System::offer`] does, but as children of the supervisor that has the name
    /// `supervisor` at the time of the request. The supervisor may restart the child; the process that requested it is
    /// not attached to the new one.
    pub fn offer_under<A: Actor, Q: DeserializeOwned + Send + 'static>(
        &self,
        offer: &Offer<A, Q>,
        supervisor: impl Into<String>,
        args: impl Fn(Q) -> A::Args + Send + Sync + 'static,
    ) where
        A::Args: Clone + Sync,
    {
        let args = Arc::new(args);
        let encoding = offer.args;
        let name = Arc::<str>::from(supervisor.into());
        let from_json = start_from_json::<A, Q, _>(Arc::clone(&args));

        let start = move |system: Self, spawner: Box<RemoteSpawner>, body: Bytes| -> BoxFuture<'static, _> {
            let args = Arc::clone(&args);
            let name = Arc::clone(&name);
            Box::pin(async move {
                let args = args(decode(&system, spawner.pid.node, encoding, &body)?);
                let Some(supervisor) = system.whereis(&name) else {
                    return Err(SpawnRefusal::Start(ExitReason::Other(format!("no supervisor has the name {name:?}"))));
                };

                let supervisor = system.addr::<DynamicSupervisor<A>>(supervisor);
                supervisor.start_child_for(args, Some(spawner)).await.map(drop).map_err(|error| {
                    SpawnRefusal::Start(match error {
                        ChildError::Start { reason } => reason,
                        error => ExitReason::other(error),
                    })
                })
            })
        };

        self.insert_offer(offer.name(), Offered { start: Arc::new(start), from_json, handover: None });
    }

    /// Withdraws an offer. Actors that run already continue. Returns whether the offer existed.
    pub fn withdraw<A, Q>(&self, offer: &Offer<A, Q>) -> bool {
        self.remove_offer(offer.name())
    }
}

impl Starter {
    /// Starts an actor that this node [offers](System::offer), from arguments in JSON, as a deployment does. It is the
    /// child of this starter, also if it was offered [under a supervisor](System::offer_under).
    ///
    /// # Errors
    /// The reason why `init` failed, or that there is no such offer, or that the arguments don't fit.
    pub fn spawn_offered(self, offer: &str, args: Value) -> BoxFuture<'static, Result<Pid, ExitReason>> {
        let from_json = self.system().offered(offer).and_then(|offered| offered.from_json.downcast().ok());
        let missing = ExitReason::Other(format!("this node offers no actor {offer:?}"));
        catching(async move {
            let from_json: Arc<StartFromJson> = from_json.ok_or(missing)?;
            from_json(self, args).await
        })
    }
}

type Started = BoxFuture<'static, Result<Pid, ExitReason>>;

/// Ends an offered actor with its state, and starts one from such a state and from arguments in JSON.
pub struct Handover {
    /// Starts an actor as [`Starter::spawn_offered`] does.
    pub import: Box<dyn Fn(Starter, Value, ExportedState) -> Started + Send + Sync>,
    /// Calls [`Addr::export_and_stop`](crate::Addr::export_and_stop).
    pub export: fn(&System, Pid) -> BoxFuture<'static, Result<ExportedState, CallError>>,
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handover").finish_non_exhaustive()
    }
}

fn offered<A: Actor, Q: DeserializeOwned + Send + 'static, F>(offer: &Offer<A, Q>, args: Arc<F>) -> Offered
where
    F: Fn(Q) -> A::Args + Send + Sync + 'static,
{
    let encoding = offer.args;
    let from_json = start_from_json::<A, Q, _>(Arc::clone(&args));
    let start = move |system: System, spawner: Box<RemoteSpawner>, body: Bytes| -> BoxFuture<'static, _> {
        let args = Arc::clone(&args);
        Box::pin(async move {
            let args = args(decode(&system, spawner.pid.node, encoding, &body)?);
            let starter = system.starter().requested_by(Some(spawner));
            starter.spawn::<A>(args).await.map(drop).map_err(SpawnRefusal::Start)
        })
    };
    Offered { start: Arc::new(start), from_json, handover: None }
}

/// The closure that creates the arguments is user code and may panic.
fn catching(start: impl Future<Output = Result<Pid, ExitReason>> + Send + 'static) -> Started {
    let started = AssertUnwindSafe(start).catch_unwind();
    started.map(|started| started.unwrap_or_else(|panic| Err(ExitReason::panicked(panic)))).boxed()
}

fn from_json<Q: DeserializeOwned, Args>(args: impl Fn(Q) -> Args, json: Value) -> Result<Args, ExitReason> {
    let args = serde_json::from_value(json).map(args);
    args.map_err(|error| ExitReason::Other(format!("the arguments don't fit the actor: {error}")))
}

type StartFromJson = Box<dyn Fn(Starter, Value) -> Started + Send + Sync>;

fn start_from_json<A: Actor, Q: DeserializeOwned, F>(args: Arc<F>) -> Arc<StartFromJson>
where
    F: Fn(Q) -> A::Args + Send + Sync + 'static,
{
    Arc::new(Box::new(move |starter, json| {
        let args = from_json(&*args, json);
        Box::pin(async move { Ok(starter.spawn::<A>(args?).await?.pid()) })
    }))
}

fn decode<T: DeserializeOwned>(
    system: &System,
    from: NodeId,
    encoding: Encoding<T>,
    bytes: &[u8],
) -> Result<T, SpawnRefusal> {
    encoding.decode(bytes).map_err(|_| {
        note_mismatch(system, std::any::type_name::<T>(), from);
        SpawnRefusal::Incompatible
    })
}

impl<A, Q> Clone for Offer<A, Q> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A, Q> Copy for Offer<A, Q> {}

impl<A, Q> fmt::Debug for Offer<A, Q> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Offer({:?})", self.name)
    }
}
