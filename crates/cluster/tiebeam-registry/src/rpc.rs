//! Calls functions on other nodes by name, if those nodes offer them.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_actor::System;
use tiebeam_net::Service;
use tiebeam_wire::message::{Encoding, Format};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::{read_lock, undo, write_lock};
use tokio::sync::Semaphore;

use crate::context::{NodeContext, spawn};
use crate::counterpart::Counterpart;
use crate::request::{PeerIdentity, RequestError};

/// The maximum number of calls and casts that run on a node concurrently. Further calls fail as overloaded.
pub const RUNNING_MAX: usize = 1024;
/// The version byte of all messages.
pub(crate) const VERSION: u8 = 1;

/// Identifies a function that takes a `Q` and returns an `R`. Usually a constant that caller and callee share.
///
/// Give a function a new name when its types change. Otherwise calls fail with [`RpcError::Incompatible`];
/// [`Function::checked`] says what the nodes compare.
pub struct Function<Q, R> {
    name: &'static str,
    pub(crate) argument: Encoding<Q>,
    pub(crate) result: Encoding<R>,
}

/// Calls functions of other nodes, and offers functions of this one.
#[derive(Clone)]
pub struct Rpc {
    node: Arc<dyn RpcContext>,
}

/// Describes why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RpcError {
    /// There is no connection to the node, or it was lost. `noconnection` in `erpc`.
    #[error("no connection to node {0}")]
    NoConnection(NodeId),
    /// The timeout expired. `timeout` in `erpc`.
    #[error("node {0} didn't answer in time")]
    Timeout(NodeId),
    /// The node offers no such function. `undef` in `erpc`.
    #[error("node {node} offers no function {function:?}")]
    NoFunction {
        /// The node that was called.
        node: NodeId,
        /// The name under which the function was called.
        function: String,
    },
    /// The function panicked. `exception` in `erpc`.
    #[error("function panicked: {0}")]
    Panicked(String),
    /// One side can't decode what the other sent, because they use different types for the name.
    #[error("argument or answer of function {0:?} can't be decoded")]
    Incompatible(String),
    /// The node runs, or this node queues, the maximum number of calls.
    #[error("too many calls to node {0} are running or waiting")]
    Overloaded(NodeId),
    /// This node's role isn't permitted to call functions.
    #[error("node {0} refuses calls from nodes of this role")]
    Forbidden(NodeId),
    /// The argument or the response exceeds the maximum frame size.
    #[error("body has {size} bytes, more than the limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

impl RpcError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::NoConnection(_) | Self::Timeout(_) | Self::Overloaded(_))
    }

    /// Returns whether the function may have run, completely or in part, so that a retry could repeat its work.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::NoFunction { .. } | Self::Overloaded(_) | Self::Forbidden(_) => false,
            Self::NoConnection(_) | Self::Timeout(_) | Self::Panicked(_) => true,
            // The response may be what can't be decoded or sent.
            Self::Incompatible(_) | Self::TooLarge { .. } => true,
        }
    }

    fn from_request(error: RequestError, node: NodeId, function: &str) -> Self {
        match error {
            RequestError::Timeout(node) => Self::Timeout(node),
            RequestError::NoService { .. } => Self::NoFunction { node, function: function.to_owned() },
            RequestError::Forbidden { .. } => Self::Forbidden(node),
            RequestError::Failed(text) => Self::Panicked(text),
            RequestError::TooLarge { size, limit } => Self::TooLarge { size, limit },
            RequestError::Overloaded(node) => Self::Overloaded(node),
            RequestError::Unreachable(node) => Self::NoConnection(node),
        }
    }

    fn from_refusal(refusal: Refusal, node: NodeId, function: &str) -> Self {
        match refusal {
            Refusal::NoFunction => Self::NoFunction { node, function: function.to_owned() },
            Refusal::Incompatible => Self::Incompatible(function.to_owned()),
            Refusal::Overloaded => Self::Overloaded(node),
            Refusal::Panicked(text) => Self::Panicked(text),
        }
    }
}

impl<Q, R> Function<Q, R> {
    /// Identifies a function whose argument and result travel with the names of their fields. The receiver refuses a
    /// field that it lacks or has in another place, and a value that doesn't fit. It can't see unknown fields within
    /// tagged and untagged enums and `flatten`, so prefer [`Function::checked`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.5", note = "use `checked`, which refuses any difference between the types of two nodes")]
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, argument: Encoding::DESCRIBED, result: Encoding::DESCRIBED }
    }

    /// Identifies a function whose argument and result are encoded and compared like
    /// [messages to actors](tiebeam_actor::MessageTable).
    #[must_use]
    pub const fn checked(name: &'static str) -> Self
    where
        Q: Serialize + DeserializeOwned,
        R: Serialize + DeserializeOwned,
    {
        Self { name, argument: Encoding::checked(), result: Encoding::checked() }
    }

    /// Returns the name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl Rpc {
    /// Gives access to the functions that a node offers and calls.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn RpcContext>) -> Self {
        Self { node }
    }

    /// Offers a function to all connected nodes, and replaces an earlier one of the same name. `run` receives the
    /// caller's identity.
    pub fn offer<Q, R, F>(&self, function: &Function<Q, R>, run: impl Fn(PeerIdentity, Q) -> F + Send + Sync + 'static)
    where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        let run = Arc::new(run);
        let function = *function;
        let entry: Entry = Arc::new(move |system, caller, body| {
            let run = Arc::clone(&run);
            let counterpart = Counterpart::new(system, caller.node, function.name);
            async move {
                let argument = counterpart.decode(function.argument, &body).ok_or(Refusal::Incompatible)?;
                let answer = run(caller, argument).await;
                counterpart.encode(function.result, Format::of(&body), &answer).ok_or(Refusal::Incompatible)
            }
            .boxed()
        });
        self.insert(function.name, entry);
    }

    fn insert(&self, name: &'static str, entry: Entry) {
        let replaced = write_lock(&self.functions().by_name).insert(name, entry);

        undo::record("function", || {
            let node = Arc::clone(&self.node);
            async move {
                let mut by_name = write_lock(&node.functions().by_name);
                match replaced {
                    Some(replaced) => by_name.insert(name, replaced),
                    None => by_name.remove(name),
                };
            }
        });
    }

    /// Stops offering a function. Running calls continue. Returns whether the function was offered.
    pub fn withdraw<Q, R>(&self, function: &Function<Q, R>) -> bool {
        let by_name = &self.functions().by_name;
        write_lock(by_name).remove(function.name).is_some()
    }

    /// Calls a function on a node, possibly this one, and waits for its response, for at most `timeout`. Dropping the
    /// future cancels the call.
    ///
    /// # Errors
    /// [`RpcError`]; see [`RpcError::may_have_been_done`].
    pub async fn call<Q, R>(
        &self,
        node: NodeId,
        function: &Function<Q, R>,
        argument: &Q,
        timeout: Duration,
    ) -> Result<R, RpcError>
    where
        Q: Serialize,
        R: DeserializeOwned,
    {
        let request = encode_request(function, &self.counterpart(node, function), argument, Mode::Call);
        self.send_and_decode(node, function, request, timeout).await
    }

    /// Calls a function on several nodes concurrently with one deadline for all, and returns their responses in the
    /// order of `nodes`. A failure on one node doesn't affect the others.
    pub async fn multicall<Q, R>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        function: &Function<Q, R>,
        argument: &Q,
        timeout: Duration,
    ) -> Vec<(NodeId, Result<R, RpcError>)>
    where
        Q: Serialize,
        R: DeserializeOwned,
    {
        tiebeam_world::consume_budget().await;
        let calls = nodes.into_iter().map(|node| {
            let request = encode_request(function, &self.counterpart(node, function), argument, Mode::Call);
            async move { (node, self.send_and_decode(node, function, request, timeout).await) }
        });
        join_all(calls).await
    }

    /// Starts a function on a node and waits only until it has started, for at most `timeout`. Its response is
    /// discarded, and a panic is only logged there.
    ///
    /// # Errors
    /// As [`Rpc::call`], except for errors after the start.
    pub async fn cast<Q, R>(
        &self,
        node: NodeId,
        function: &Function<Q, R>,
        argument: &Q,
        timeout: Duration,
    ) -> Result<(), RpcError>
    where
        Q: Serialize,
    {
        let request = encode_request(function, &self.counterpart(node, function), argument, Mode::Cast);
        self.send(node, function, request, timeout).await.map(drop)
    }

    fn counterpart<Q, R>(&self, node: NodeId, function: &Function<Q, R>) -> Counterpart {
        Counterpart::new(self.node.system(), node, function.name)
    }

    async fn send_and_decode<Q, R: DeserializeOwned>(
        &self,
        node: NodeId,
        function: &Function<Q, R>,
        request: Result<Bytes, RpcError>,
        timeout: Duration,
    ) -> Result<R, RpcError> {
        let answer = self.send(node, function, request, timeout).await?;
        let result = self.counterpart(node, function).decode(function.result, &answer);
        result.ok_or_else(|| RpcError::Incompatible(function.name.to_owned()))
    }

    async fn send<Q, R>(
        &self,
        node: NodeId,
        function: &Function<Q, R>,
        request: Result<Bytes, RpcError>,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let request = tiebeam_world::consume_budget_on_error(request).await?;
        let answer = Arc::clone(&self.node).request(node, Service::RPC, request, timeout).await;
        let answer = answer.map_err(|error| RpcError::from_request(error, node, function.name))?;
        let answer = codec::decode::<Result<Bytes, Refusal>>(VERSION, &answer);
        let answer = answer.map_err(|_| RpcError::Incompatible(function.name.to_owned()))?;
        answer.map_err(|refusal| RpcError::from_refusal(refusal, node, function.name))
    }

    fn functions(&self) -> &Functions {
        self.node.functions()
    }
}

impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rpc").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl<Q, R> Clone for Function<Q, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, R> Copy for Function<Q, R> {}

impl<Q, R> fmt::Debug for Function<Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Function({:?})", self.name)
    }
}

/// Decodes the argument, runs a function and encodes the response.
type Entry = Arc<dyn Fn(&System, PeerIdentity, Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> + Send + Sync>;

/// A node that offers functions.
pub trait RpcContext: NodeContext {
    /// Returns the functions that this node offers.
    fn functions(&self) -> &Functions;
}

/// The functions that this node offers. Their names are constants of the program, which bounds their number.
pub struct Functions {
    by_name: RwLock<BTreeMap<&'static str, Entry>>,
    running: Arc<Semaphore>,
}

impl fmt::Debug for Functions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Functions").field("running_max", &RUNNING_MAX).finish_non_exhaustive()
    }
}

impl Default for Functions {
    fn default() -> Self {
        Self { by_name: RwLock::default(), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

/// A request to run a function. The order of fields is part of the wire format.
#[derive(Serialize, Deserialize)]
struct Request {
    function: String,
    mode: Mode,
    body: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Mode {
    Call,
    Cast,
}

/// Describes why a function has no response. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    NoFunction,
    Incompatible,
    Overloaded,
    Panicked(String),
}

fn encode_request<Q: Serialize, R>(
    function: &Function<Q, R>,
    to: &Counterpart,
    argument: &Q,
    mode: Mode,
) -> Result<Bytes, RpcError> {
    let body = to.encode(function.argument, to.format(), argument);
    let body = body.ok_or_else(|| RpcError::Incompatible(function.name.to_owned()))?;
    Ok(codec::encode(VERSION, &Request { function: function.name.to_owned(), mode, body }).into())
}

/// Serves calls of other nodes from now on.
pub fn start(node: &Arc<dyn RpcContext>) {
    let weak = Arc::downgrade(node);
    let serve = move |caller: PeerIdentity, body: Bytes| {
        let node = Weak::clone(&weak);
        async move {
            let node = node.upgrade().ok_or_else(|| "node has stopped".to_owned())?;
            let request = codec::decode::<Request>(VERSION, &body).map_err(|error| error.to_string())?;
            let answer = run(&node, caller, request).await;
            Ok(Bytes::from(codec::encode(VERSION, &answer)))
        }
        .boxed()
    };
    node.serve(Service::RPC, Arc::new(serve));
}

/// Runs the requested function and returns its result. A cast is only started, and returns no bytes.
async fn run(node: &Arc<dyn RpcContext>, caller: PeerIdentity, request: Request) -> Result<Bytes, Refusal> {
    let functions = node.functions();
    let entry = read_lock(&functions.by_name).get(&*request.function).cloned();
    let Some(entry) = entry else {
        tracing::debug!(
            function = request.function,
            caller = %caller.node,
            "call refused: no such function is offered"
        );
        return Err(Refusal::NoFunction);
    };
    let Ok(permit) = Arc::clone(&functions.running).try_acquire_owned() else {
        tracing::debug!(function = request.function, caller = %caller.node, "call refused: too many are running");
        return Err(Refusal::Overloaded);
    };

    let name = request.function;
    let system = node.system().clone();
    let work = async move {
        // `entry` runs the user's code before its first await, so it must be inside as well.
        let result = AssertUnwindSafe(async { entry(&system, caller, request.body).await }).catch_unwind().await;
        drop(permit);
        result.unwrap_or_else(|panic| {
            let panic = tiebeam_world::panic_message(&*panic);
            tracing::error!(function = name, panic, "function called by another node panicked");
            Err(Refusal::Panicked(panic))
        })
    };

    match request.mode {
        Mode::Call => work.await,
        Mode::Cast => {
            drop(spawn(node.runtime(), "cluster.cast", work));
            Ok(Bytes::new())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn requests_and_answers_are_golden() {
        let request = |mode| Request { function: "f".into(), mode, body: Bytes::from_static(b"x") };
        assert_eq!(codec::encode(VERSION, &request(Mode::Call)), [1, 1, b'f', 0, 1, b'x']);
        assert_eq!(codec::encode(VERSION, &request(Mode::Cast)), [1, 1, b'f', 1, 1, b'x']);
        let answer = |answer: Result<Bytes, Refusal>| codec::encode(VERSION, &answer);
        assert_eq!(answer(Ok(Bytes::from_static(b"x"))), [1, 0, 1, b'x']);
        assert_eq!(answer(Err(Refusal::NoFunction)), [1, 1, 0]);
        assert_eq!(answer(Err(Refusal::Incompatible)), [1, 1, 1]);
        assert_eq!(answer(Err(Refusal::Overloaded)), [1, 1, 2]);
        assert_eq!(answer(Err(Refusal::Panicked("p".into()))), [1, 1, 3, 1, b'p']);
    }
}
