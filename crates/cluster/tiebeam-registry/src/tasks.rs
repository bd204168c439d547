//! Runs supervised tasks on other nodes.

mod host;

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::{CALL_TIMEOUT, CallError, ExitReason, Pid};
use tiebeam_wire::message::Format;
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::{lock, undo, write_lock};

use self::host::{Entry, Failure, Host, Run};
pub use self::host::{TaskHost, TasksContext};
use crate::counterpart::Counterpart;
use crate::groups::{self, Groups};
use crate::replicated::ClusterRegistryError;
use crate::rpc::Function;

/// The scope of the process groups that list the nodes that offer a task.
pub const SCOPE: &str = "tiebeam.tasks";
/// The maximum number of tasks that a node runs for others concurrently.
pub const TASKS_MAX: u32 = 10_000;
/// How much longer than its task a caller waits, so that it learns the result.
const GRACE: Duration = Duration::from_secs(1);

/// Runs tasks on other nodes, and offers functions that they can run here.
#[derive(Clone)]
pub struct RemoteTasks {
    node: Arc<dyn TasksContext>,
}

/// Selects where a task runs, among the connected nodes that offer it, including this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The node with this id.
    Node(NodeId),
    /// A random node, with this role if one is given.
    Any(Option<Role>),
    /// The node that runs the fewest tasks started by this one, with this role if one is given. Tasks that other nodes
    /// started aren't counted.
    LeastLoaded(Option<Role>),
}

/// Describes why a task has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoteTaskError {
    /// No connected node that matches the placement offers the function, as far as this node knows. Nothing ran.
    #[error("no eligible node offers function {0:?}")]
    NoNode(String),
    /// The connection to the node was lost. The task may have run in part, and may continue.
    #[error("no connection to node {0}")]
    NoConnection(NodeId),
    /// The timeout expired, and the task was ended.
    #[error("task on node {0} took too long")]
    Timeout(NodeId),
    /// The task ended before its work was done, because it panicked or was terminated.
    #[error("task ended: {0}")]
    Exit(ExitReason),
    /// The node is short of memory or file handles, or runs its maximum number of tasks, or too many calls are waiting.
    /// Nothing ran.
    #[error("too many tasks on node {0}, or the node is overloaded")]
    Overloaded(NodeId),
    /// Caller and function use different types for the name.
    #[error("argument or result of function {0:?} can't be decoded")]
    Incompatible(String),
    /// The argument exceeds the limit between nodes. Nothing ran.
    #[error("argument of function {0:?} is larger than the limit of 16 MiB between nodes")]
    TooLarge(String),
}

impl RemoteTaskError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::NoNode(_) | Self::NoConnection(_) | Self::Timeout(_) | Self::Overloaded(_))
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        !matches!(self, Self::NoNode(_) | Self::Overloaded(_) | Self::TooLarge(_))
    }
}

/// Describes why a function could not be offered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OfferError {
    /// The task supervisor did not start.
    #[error("supervisor of tasks did not start: {0}")]
    Start(ExitReason),
    /// The registry refused the entry.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl OfferError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            _ => false,
        }
    }
}

/// Configures a stream of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamConfig {
    /// The maximum number of concurrent tasks, on all nodes together. At least 1; default 16.
    pub concurrency_max: usize,
    /// Whether results have the order of the items. Otherwise they are returned as they arrive. Default yes.
    pub is_ordered: bool,
    /// The timeout of each task. Default 5 s.
    pub timeout: Duration,
}

/// Yields the result of one task for each item. Tasks start while this is polled. After this is dropped, running tasks
/// continue to their end or timeout.
#[must_use = "a stream does nothing until it is polled"]
pub struct RemoteTaskStream<R> {
    results: BoxStream<'static, Result<R, RemoteTaskError>>,
}

impl Default for StreamConfig {
    fn default() -> Self {
        Self { concurrency_max: 16, is_ordered: true, timeout: CALL_TIMEOUT }
    }
}

impl RemoteTasks {
    /// Gives access to the tasks that a node runs and starts.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn TasksContext>) -> Self {
        Self { node }
    }

    /// Offers a function that other nodes can run as a task, and replaces an earlier one of the same name.
    ///
    /// # Errors
    /// [`OfferError`] if the function can't be offered.
    pub async fn offer<Q, R, F>(
        &self,
        function: &Function<Q, R>,
        run: impl Fn(Q) -> F + Send + Sync + 'static,
    ) -> Result<(), OfferError>
    where
        Q: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        let node = &self.node;
        let host = TaskHost::start(node).await.map_err(OfferError::Start)?;

        let function = *function;
        let entry: Entry = Arc::new(move |system, caller, body| {
            let counterpart = Counterpart::new(system, caller, function.name());
            let argument = counterpart.decode(function.argument, &body)?;
            let work = run(argument);
            let format = Format::of(&body);
            Some(work.map(move |result| counterpart.encode(function.result, format, &result)).boxed())
        });

        let functions = &node.tasks().functions;
        let former = write_lock(functions).insert(function.name(), entry);
        if former.is_none() {
            Groups::new(Arc::<dyn TasksContext>::clone(node))
                .scope(SCOPE)
                .group::<Host>(function.name())
                .join(&host)?;
        }

        undo::record("task function", || {
            let node = Arc::clone(node);
            let name = function.name();
            async move {
                let mut functions = write_lock(&node.tasks().functions);
                match former {
                    Some(former) => functions.insert(name, former),
                    None => functions.remove(name),
                };
            }
        });
        Ok(())
    }

    /// Runs a function as a task on a node and waits for its result. The task may take up to `timeout`. Dropping the
    /// future abandons the result but not the task.
    ///
    /// # Errors
    /// [`RemoteTaskError`] if there is no result.
    pub async fn run<Q, R>(
        &self,
        on: Placement,
        function: &Function<Q, R>,
        argument: &Q,
        timeout: Duration,
    ) -> Result<R, RemoteTaskError>
    where
        Q: Serialize,
        R: DeserializeOwned,
    {
        tiebeam_world::consume_budget().await;
        let node = &self.node;
        let pid = self.choose(on, function.name())?;
        let _in_flight = node.tasks().track_task(pid.node);
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let counterpart = Counterpart::new(node.system(), pid.node, function.name());
        let body = counterpart.encode(function.argument, counterpart.format(), argument);
        let body = body.ok_or_else(|| RemoteTaskError::Incompatible(function.name().to_owned()))?;
        let host = node.system().addr::<Host>(pid);
        let run = Run { function: function.name().to_owned(), body, timeout_ms };
        let answer = host.call(run).timeout(timeout.saturating_add(GRACE)).await;
        let answer = answer.map_err(|error| from_call_error(error, pid.node, function.name()))?;
        let bytes = answer.map_err(|failure| from_failure(failure, pid.node, function.name()))?;
        counterpart
            .decode(function.result, &bytes)
            .ok_or_else(|| RemoteTaskError::Incompatible(function.name().to_owned()))
    }

    /// Runs one task for each item, several concurrently. `on` selects the node of each task when it starts.
    pub fn async_stream<Q, R, I>(
        &self,
        items: I,
        on: Placement,
        function: &Function<Q, R>,
        config: StreamConfig,
    ) -> RemoteTaskStream<R>
    where
        Q: Serialize + Send + Sync + 'static,
        R: DeserializeOwned + Send + 'static,
        I: IntoIterator<Item = Q, IntoIter: Send + 'static>,
    {
        let tasks = self.clone();
        let function = *function;
        let runs = stream::iter(items).map(move |item| {
            let tasks = tasks.clone();
            async move { tasks.run(on, &function, &item, config.timeout).await }
        });
        let concurrency = config.concurrency_max.max(1);
        let results = if config.is_ordered {
            runs.buffered(concurrency).boxed()
        } else {
            runs.buffer_unordered(concurrency).boxed()
        };
        RemoteTaskStream { results }
    }

    /// Returns the connected nodes that offer a function, in order.
    #[must_use]
    pub fn offered_by<Q, R>(&self, function: &Function<Q, R>) -> Vec<NodeId> {
        self.hosts(function.name()).into_keys().collect()
    }

    fn hosts(&self, function: &str) -> BTreeMap<NodeId, Pid> {
        let hosts = groups::members(&*self.node, &(SCOPE.to_owned(), function.to_owned()));
        hosts.into_iter().map(|(pid, _)| (pid.node, pid)).collect()
    }

    fn choose(&self, on: Placement, function: &str) -> Result<Pid, RemoteTaskError> {
        let node = &self.node;
        let mut hosts = self.hosts(function);
        if let Placement::Any(Some(role)) | Placement::LeastLoaded(Some(role)) = on {
            let of_role = node.nodes_of_role(role);
            hosts.retain(|node, _| of_role.contains(node));
        }

        let start = usize::try_from(tiebeam_world::random() % (hosts.len() as u64).max(1)).unwrap_or(0);
        // Begin at a random position, so that callers don't all select the same of several equal nodes.
        let mut rotated = hosts.iter().cycle().skip(start).take(hosts.len());
        let chosen = match on {
            Placement::Node(wanted) => hosts.get_key_value(&wanted),
            Placement::Any(_) => rotated.next(),
            Placement::LeastLoaded(_) => {
                let in_flight = lock(&node.tasks().in_flight).clone();
                rotated.min_by_key(|(node, _)| in_flight.get(node).copied().unwrap_or(0))
            }
        };

        chosen.map(|(_, pid)| *pid).ok_or_else(|| RemoteTaskError::NoNode(function.to_owned()))
    }
}

impl<R> RemoteTaskStream<R> {
    /// Waits for the next result, or returns `None` after the last one. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<R, RemoteTaskError>> {
        tiebeam_world::consume_budget().await;
        self.results.next().await
    }
}

impl<R> Stream for RemoteTaskStream<R> {
    type Item = Result<R, RemoteTaskError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.results.poll_next_unpin(cx)
    }
}

impl fmt::Debug for RemoteTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteTasks").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl<R> fmt::Debug for RemoteTaskStream<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteTaskStream").finish_non_exhaustive()
    }
}

/// Converts the error of the call to the host.
fn from_call_error(error: CallError, node: NodeId, function: &str) -> RemoteTaskError {
    match error {
        CallError::NoConnection => RemoteTaskError::NoConnection(node),
        CallError::Timeout => RemoteTaskError::Timeout(node),
        CallError::Overloaded => RemoteTaskError::Overloaded(node),
        CallError::Incompatible => RemoteTaskError::Incompatible(function.to_owned()),
        CallError::TooLarge => RemoteTaskError::TooLarge(function.to_owned()),
        CallError::NoProc => RemoteTaskError::NoNode(function.to_owned()),
        CallError::Exit(reason) => RemoteTaskError::Exit(reason),
        // The host ended and dropped the call.
        _ => RemoteTaskError::Exit(ExitReason::Killed),
    }
}

/// Converts the reason that the host returned.
fn from_failure(failure: Failure, node: NodeId, function: &str) -> RemoteTaskError {
    match failure {
        Failure::NoFunction => RemoteTaskError::NoNode(function.to_owned()),
        Failure::Incompatible => RemoteTaskError::Incompatible(function.to_owned()),
        Failure::Overloaded => RemoteTaskError::Overloaded(node),
        Failure::Timeout => RemoteTaskError::Timeout(node),
        Failure::Exit(reason) => RemoteTaskError::Exit(reason),
    }
}
