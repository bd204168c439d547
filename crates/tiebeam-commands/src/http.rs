//! Sends requests to a node, over HTTP or over the node-to-node port.

mod address;
mod events;
mod forward_proxy;

use std::io;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use ureq::http::{Request, Response, header};
use ureq::middleware::MiddlewareNext;
use ureq::{Agent, Body, SendBody, Timeout};

pub(crate) use self::address::NodeAddress;
pub(crate) use self::events::{Event, events};

use crate::exit::print_error;

/// Exit status if the node can't be reached.
const NOT_REACHABLE: u8 = 3;

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a node may take until its answer begins. Nodes have shorter timeouts and answer with an error.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The node that `tiebeam --to` names, for every request of this process. The option precedes the command, so commands
/// don't have to handle it.
static REMOTE: OnceLock<Box<dyn RemoteNode>> = OnceLock::new();

/// A node that is asked over the node-to-node port.
pub trait RemoteNode: Send + Sync {
    /// Returns the node's address, for messages.
    fn name(&self) -> &str;

    /// Sends a request and returns the answer.
    ///
    /// # Errors
    /// Returns the same errors as a request over HTTP.
    fn request(&self, request: Request<SendBody<'_>>) -> Result<Response<Body>, ureq::Error>;
}

/// Sends the requests of all commands to `node`. Called at most once, before the command runs.
pub fn use_remote_node(node: Box<dyn RemoteNode>) {
    REMOTE.get_or_init(|| node);
}

#[derive(Debug, Args)]
pub(crate) struct Address {
    /// HTTP address of a node: ADDRESS:PORT, NAME:PORT, or a URL.
    #[arg(long, global = true, env = "TIEBEAM_NODE", default_value = address::DEFAULT)]
    node: NodeAddress,
}

impl Address {
    pub(crate) fn node(self) -> Node {
        if let Some(remote) = REMOTE.get() {
            let config = Agent::config_builder().http_status_as_error(false).middleware(
                // Answers the request itself, so that nothing is sent over TCP.
                |request: Request<SendBody<'_>>, _: MiddlewareNext<'_>| remote.request(request),
            );
            return Node { agent: config.build().into(), node: remote.name().to_owned(), proxy: None };
        }
        let proxy = forward_proxy::of_environment(&self.node);
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_recv_response(Some(ANSWER_TIMEOUT))
            .proxy(proxy.clone());
        let proxy = proxy.map(|proxy| format!("{}:{}", proxy.host(), proxy.port()));
        Node { agent: config.build().into(), node: self.node.to_string(), proxy }
    }
}

pub(crate) struct Node {
    pub(crate) agent: Agent,
    /// Its host and port, with the path below which a reverse proxy serves it.
    pub(crate) node: String,
    /// Host and port of the proxy in the environment, if it applies to this node.
    proxy: Option<String>,
}

impl Node {
    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.node)
    }

    /// Sends a GET request and decodes the answer.
    pub(crate) fn get_json<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        read(&mut self.check_response(self.agent.get(self.url(path)).call())?)
    }

    /// Returns a successful answer, and makes an error of any other.
    pub(crate) fn check_response(&self, answer: Result<Response<Body>, ureq::Error>) -> Result<Response<Body>> {
        let mut answer = answer.map_err(|error| {
            let context = self.explain(&error);
            anyhow!(error).context(context)
        })?;
        let (status, kind) = (answer.status(), answer.headers().get(header::CONTENT_TYPE));
        let kind = kind.map_or("", |kind| kind.to_str().unwrap_or("?")).to_owned();
        // Nodes answer with JSON, events or nothing.
        if status.is_success() && (kind.is_empty() || is_one_of(&kind, ["application/json", "text/event-stream"])) {
            return Ok(answer);
        }
        let text = answer.body_mut().read_to_string().unwrap_or_default();
        let body: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
        match body["error"].as_str() {
            Some(reason) => bail!("{reason}"),
            None if !status.is_success() && (kind.is_empty() || is_one_of(&kind, ["text/plain"])) => {
                bail!("node {} answered {status} {}", self.node, first_line(&text))
            }
            None => bail!(
                "the server at {} is not a Tiebeam node: it answered {status} with {kind}; \
                 hint: name the node's HTTP address with --node",
                self.node
            ),
        }
    }

    /// Describes a failure before there was an answer, with a hint.
    fn explain(&self, error: &ureq::Error) -> String {
        let (node, connect, answer) = (&self.node, CONNECT_TIMEOUT.as_secs(), ANSWER_TIMEOUT.as_secs());
        if let Some(proxy) = &self.proxy {
            return format!(
                "node {node} can't be reached through the proxy {proxy}, which the environment names (http_proxy); \
                 hint: add the node's host to no_proxy"
            );
        }
        match error {
            ureq::Error::Timeout(Timeout::Connect) => {
                format!(
                    "node {node} can't be reached within {connect} s; hint: check that it is up, and check firewalls"
                )
            }
            ureq::Error::Timeout(_) => format!(
                "node {node} accepted the request and didn't answer within {answer} s, so a change may have been made; \
                 hint: ask its /api/health, or another node"
            ),
            ureq::Error::HostNotFound => {
                format!("node {node} can't be reached; hint: its name is unknown, name another with --node")
            }
            ureq::Error::Io(error) if error.kind() != io::ErrorKind::ConnectionRefused => {
                format!("node {node} can't be reached, or it closed the connection; hint: check that it is up")
            }
            ureq::Error::Other(_) if REMOTE.get().is_some() => {
                format!("node {node} can't be asked with --to; hint: check that it is up, and check --identity")
            }
            ureq::Error::Protocol(_) => {
                format!("the server at {node} doesn't speak HTTP; hint: name the node's HTTP address with --node")
            }
            _ => format!("node {node} can't be reached; hint: name another with --node, or run tiebeam dev"),
        }
    }
}

/// Returns whether the kind of an answer, which may have parameters, is one of these.
fn is_one_of<const N: usize>(kind: &str, kinds: [&str; N]) -> bool {
    kinds.iter().any(|known| kind.starts_with(known))
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(200).collect()
}

pub(crate) fn read<T: DeserializeOwned>(answer: &mut Response<Body>) -> Result<T> {
    serde_json::from_reader(answer.body_mut().as_reader())
        .context("answer can't be read: it isn't from a Tiebeam node of this version; hint: check --node")
}

/// Returns the exit status of a command that sent requests to a node.
pub fn exit_code(result: Result<()>) -> Result<ExitCode> {
    match result {
        Err(error) if error.downcast_ref::<ureq::Error>().is_some() => {
            print_error(&error, None);
            Ok(ExitCode::from(NOT_REACHABLE))
        }
        result => result.map(|()| ExitCode::SUCCESS),
    }
}

/// Percent-encodes text for a URL (RFC 3986, 2.1).
pub(crate) fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Percent-encodes text for one segment of a path, or for a value in a query. Names and ids may contain slashes.
pub(crate) fn encode_segment(text: &str) -> String {
    percent_encode(text).replace('/', "%2F")
}
