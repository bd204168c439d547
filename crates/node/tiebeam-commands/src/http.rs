//! Sends operations to a node, over HTTP or over the node-to-node port, and explains their errors.

mod connection;
mod deprecated;
mod follow;
mod forward_proxy;
mod node_filter;

use std::fmt;
use std::pin::{Pin, pin};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::Args;
use serde::de::DeserializeOwned;
use tiebeam_admin_client::{Answer, Client, Error, ErrorKind, EventStream, NodeAddress};
use tiebeam_api::Operation;
use tokio::runtime::Runtime;

use self::connection::CONNECTION;
pub use self::connection::{Connection, HttpOptions, use_addresses, use_connection};
#[allow(deprecated, reason = "programs may still use these names")]
pub use self::deprecated::{RemoteNode, use_remote_node};
pub(crate) use self::node_filter::{NodeFilter, bare_name};
use crate::exit::print_error;

/// Exit status if the node can't be reached.
const NOT_REACHABLE: u8 = 3;

/// How long a node may take until its answer begins. Nodes have shorter timeouts and answer with an error.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Marks the error of a command that got no answer from its node.
#[derive(Debug)]
pub struct NotReachable(pub String);

impl fmt::Display for NotReachable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotReachable {}

/// Returns the runtime that drives the connections of commands, also while a command does something else.
pub fn runtime() -> Result<&'static Runtime> {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    Ok(RUNTIME.get_or_init(|| runtime))
}

#[derive(Debug, Args)]
#[expect(missing_docs, reason = "clap would print it as the help of each command")]
pub struct Address {
    /// HTTP address of a node: HOST, HOST:PORT, or a URL with http:// or https://. A context replaces the default.
    #[arg(long, global = true, env = "TIEBEAM_NODE", default_value = "127.0.0.1:4000")]
    node: NodeAddress,
}

impl Address {
    pub(crate) const fn new(node: NodeAddress) -> Self {
        Self { node }
    }

    /// Returns a client of the node that the option `--node` names.
    pub fn node(self) -> Result<Node> {
        let (client, route) = match CONNECTION.get_or_init(|| Connection::Http(HttpOptions::default())) {
            Connection::Remote(client) => (client.clone(), Route::Remote),
            Connection::Http(options) => match options.client(self.node)? {
                (client, true) => (client, Route::Proxy),
                (client, false) => (client, Route::Direct),
            },
        };
        Ok(Node { client: client.timeout(ANSWER_TIMEOUT), route, runtime: runtime()? })
    }
}

/// How requests get to the node. The hints of errors depend on it.
#[derive(Clone, Copy, Debug)]
enum Route {
    Direct,
    Proxy,
    Remote,
}

/// A client whose errors have hints for users of the command line.
#[derive(Clone, Debug)]
pub struct Node {
    client: Client,
    route: Route,
    runtime: &'static Runtime,
}

impl Node {
    pub(crate) fn name(&self) -> &str {
        self.client.node()
    }

    pub(crate) fn timeout(self, timeout: Duration) -> Self {
        Self { client: self.client.timeout(timeout), ..self }
    }

    /// Sends an operation, and waits for its answer.
    pub fn send<O: Operation<Answer: Answer>>(&self, operation: O) -> Result<<O::Answer as Answer>::Value> {
        self.block_on(self.ask(operation))
    }

    /// As [`Node::send`], and prints the warning of the answer, such as what a list lacks.
    pub(crate) fn send_and_warn<O: Operation<Answer: Answer>>(
        &self,
        operation: O,
    ) -> Result<<O::Answer as Answer>::Value> {
        let (value, warning) =
            self.block_on(self.client.send_with_warning(operation)).map_err(|error| self.explain(&error))?;
        if let Some(warning) = warning {
            crate::output::warn(&warning);
        }
        Ok(value)
    }

    /// As [`Node::send`], for a command that has several requests in flight.
    pub(crate) async fn ask<O: Operation<Answer: Answer>>(&self, operation: O) -> Result<<O::Answer as Answer>::Value> {
        self.client.send(operation).await.map_err(|error| self.explain(&error))
    }

    /// As [`Node::send`], for a caller that expects some kinds of errors.
    pub(crate) fn try_send<O: Operation<Answer: Answer>>(
        &self,
        operation: O,
    ) -> Result<<O::Answer as Answer>::Value, (ErrorKind, anyhow::Error)> {
        self.block_on(self.client.send(operation)).map_err(|error| (error.kind(), self.explain(&error)))
    }

    /// Waits for the next event of a stream; none if the stream is complete.
    pub(crate) fn next_event<T: DeserializeOwned>(&self, events: &mut EventStream<T>) -> Result<Option<T>, Error> {
        self.block_on(events.next())
    }

    /// Runs `future` to completion. Its type is erased, so that [`Runtime::block_on`] is compiled once, and not for
    /// each operation.
    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let mut output = None;
        self.runtime.block_on::<Pin<&mut dyn Future<Output = ()>>>(pin!(async { output = Some(future.await) }));
        output.expect("the future has ended")
    }

    /// Sends a request that isn't a declared operation, and returns its answer, whatever the status.
    pub(crate) fn request(&self, request: http::Request<bytes::Bytes>) -> Result<http::Response<Vec<u8>>> {
        let answer = async {
            let (head, mut body) = self.client.request(request).await?.into_parts();
            Ok(http::Response::from_parts(head, body.read_to_end().await?))
        };
        self.block_on(answer).map_err(|error| self.explain(&error))
    }

    fn explain(&self, error: &Error) -> anyhow::Error {
        use ErrorKind::{NoAnswer, NotHttp, Tls, Unauthenticated, UnexpectedAnswer, Unreachable};
        let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
        let cause = causes.last().map(|cause| format!(": {cause}")).unwrap_or_default();

        let hint = match (error.kind(), self.route) {
            (Unreachable | Tls | NoAnswer, Route::Remote) => {
                let node = self.name();
                let reason = tiebeam_world::error_chain(error);
                let hint = "check that it is up, and check --identity";
                return NotReachable(format!("node {node} can't be asked with --to; hint: {hint}: {reason}")).into();
            }
            (Unreachable, Route::Proxy) => "the environment names that proxy; add the node's host to no_proxy",
            (Unreachable, _) => "name another with --node, or run tiebeam dev",
            (Tls, _) => {
                "name the authority of its certificate with --ca, and another name in it with --tls-server-name"
            }
            (NoAnswer, _) => "ask its /api/health, or another node",
            (NotHttp, _) => "name the node's HTTP address with --node",
            (UnexpectedAnswer, _) => return anyhow!("{error}{cause}; hint: name the node's HTTP address with --node"),
            (Unauthenticated, _) => return anyhow!("{error}; commands take a token from --token or TIEBEAM_TOKEN"),
            _ => return anyhow!("{error}"),
        };
        NotReachable(format!("{error}; hint: {hint}{cause}")).into()
    }
}

/// Returns whether a command failed because its node gave no answer.
pub(crate) fn is_not_reachable(error: &anyhow::Error) -> bool {
    error.is::<NotReachable>() || error.is::<ureq::Error>()
}

/// Returns the exit status of a command that sent requests to a node.
pub fn exit_code(result: Result<()>) -> Result<ExitCode> {
    match result {
        Err(error) if is_not_reachable(&error) => {
            print_error(&error, None);
            Ok(ExitCode::from(NOT_REACHABLE))
        }
        result => result.map(|()| ExitCode::SUCCESS),
    }
}
