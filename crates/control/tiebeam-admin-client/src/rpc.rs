//! Requests over the cluster's own connections, with an administrator's certificate. Needs the feature `rpc`.

#[doc(hidden)]
pub mod messages;

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use http::{HeaderValue, Request, Response, StatusCode, header};
use serde::de::DeserializeOwned;
use tiebeam_api::operations::{AddCore, GetCluster, GetHealth, RemoveNode, StepDown};
use tiebeam_api::{ClusterView, CoreChange, Health, Operation};
use tiebeam_net::{AdminConnector, Peer, Refusal, RequestError, Service};
use tiebeam_wire::codec;

use self::messages::{AnswerHead, ClientMessage, Piece, VERSION, header_pairs};
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::transport::{Body, Transport};

/// Sends an administrator's requests to a node from any machine. Cheap to clone.
///
/// It takes every request that the node's HTTP address takes from programs on the node's machine, and sends it over the
/// port that nodes have for each other, with an administrator's certificate. Keys, settings and workflows have typed
/// clients of their own in `tiebeam_node::Client`.
///
/// A change is sent at most once. If the connection is lost before the answer arrives, it may have been made or not.
/// When a node says that it can't serve, the client turns to its next address, and repeats a read there.
#[derive(Clone, Debug)]
pub struct AdminClient {
    connector: Arc<AdminConnector>,
}

/// Why a node did not answer an administrator, or refused a request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProxyError {
    /// There is no connection.
    #[error("node doesn't let this administrator in: {0}")]
    Refused(Refusal),
    /// The request was not answered.
    #[error("node doesn't answer")]
    Request(#[from] RequestError),
    /// The answer can't be decoded.
    #[error("node's answer can't be read")]
    Answer(#[from] codec::DecodeError),
    /// The answer isn't the JSON that was expected; the node may be of another version.
    #[error("node's answer can't be read")]
    Json(#[from] serde_json::Error),
    /// The node refused the request.
    #[error("node answered {status}: {reason}")]
    Failed {
        /// The status, as in HTTP.
        status: StatusCode,
        /// The reason that the node gave.
        reason: String,
    },
}

impl AdminClient {
    /// Makes a client of the first node behind `connector` that accepts the connection. The credentials are an
    /// administrator's.
    #[must_use]
    pub fn new(connector: AdminConnector) -> Self {
        Self { connector: Arc::new(connector) }
    }

    /// Returns the typed client of all operations, over this connection. Its errors call the node `node`.
    #[must_use]
    pub fn typed(&self, node: &str) -> Client {
        Client::with_transport(node, self.clone())
    }

    /// Returns the connection; connects if there is none.
    ///
    /// # Errors
    /// [`ProxyError::Refused`].
    pub async fn connect(&self) -> Result<Peer, ProxyError> {
        self.connector.peer().await.map_err(ProxyError::Refused)
    }

    /// Sends a request with a path of the node's HTTP interface, `/api/cluster` for instance; only the path and the
    /// query of its address are used. Returns when the answer begins.
    ///
    /// # Errors
    /// [`ProxyError`] if there is no answer. An answer with an error status is an answer.
    pub fn request(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<AnswerBody>, ProxyError>> {
        Box::pin(async move {
            let method = request.method().clone();
            let message = message_of(request);

            let mut peer = self.connect().await?;
            let mut left = Vec::new();
            loop {
                let answer = begin_answer(&peer, &message, Some(self.clone())).await?;
                if !sends_away(&answer) {
                    return Ok(answer);
                }

                tracing::debug!(peer = %peer.node(), %method, "node can't serve, leaving it");
                self.connector.leave(&peer).await;
                left.push(peer.node());
                if !method.is_safe() {
                    return Ok(answer);
                }
                match self.connect().await {
                    Ok(next) if !left.contains(&next.node()) => peer = next,
                    _ => return Ok(answer),
                }
            }
        })
    }

    /// Returns the cluster as the node sees it: members, groups, leaders.
    ///
    /// # Errors
    /// [`ProxyError`].
    pub async fn cluster(&self) -> Result<ClusterView, ProxyError> {
        Ok(serde_json::from_slice(&self.fetch(GetCluster::new()).await?)?)
    }

    /// Returns whether the node is ready for requests, and why not.
    ///
    /// # Errors
    /// [`ProxyError`]. A node that isn't ready is not an error.
    pub async fn health(&self) -> Result<Health, ProxyError> {
        Ok(serde_json::from_slice(&self.fetch(GetHealth::new()).await?)?)
    }

    /// Changes which core nodes vote. Returns when the change is stored; replicas move afterwards, as
    /// [`AdminClient::cluster`] shows.
    ///
    /// # Errors
    /// [`ProxyError::Failed`] with the reason if the change would cost the keys their majority; nothing was changed
    /// then.
    pub async fn change_cores(&self, change: CoreChange) -> Result<(), ProxyError> {
        let done = match change {
            CoreChange::Add(node) => self.fetch(AddCore::new(node)).await,
            CoreChange::Remove(node) => self.fetch(RemoveNode::new(node)).await,
            CoreChange::Replace { old, new } => self.fetch(AddCore::new(new).of(old)).await,
        };
        done.map(drop)
    }

    /// Transfers the leadership of the node's groups to other nodes, for example before maintenance.
    ///
    /// # Errors
    /// [`ProxyError`].
    pub async fn step_down(&self) -> Result<(), ProxyError> {
        self.fetch(StepDown::new()).await.map(drop)
    }

    /// Returns the body of a successful answer.
    async fn fetch<O: Operation>(&self, operation: O) -> Result<Vec<u8>, ProxyError> {
        let answer = self.request(operation.to_request().expect("its parameters are numbers")).await?;
        let status = answer.status();
        let mut body = answer.into_body();
        let mut whole = Vec::new();
        while let Some(bytes) = body.next().await? {
            whole.extend_from_slice(&bytes);
        }
        let is_failed_probe = O::DECLARATION.is_probe && status == StatusCode::SERVICE_UNAVAILABLE;
        if status.is_success() || is_failed_probe { Ok(whole) } else { Err(failed(status, &whole)) }
    }
}

/// Sends a request to a node over a connection that the caller keeps open, and waits for the head of the answer.
///
/// # Errors
/// [`ProxyError`]; the request may have been handled.
#[doc(hidden)]
pub async fn request_over(peer: &Peer, request: Request<Bytes>) -> Result<Response<AnswerBody>, ProxyError> {
    begin_answer(peer, &message_of(request), None).await
}

fn message_of(request: Request<Bytes>) -> ClientMessage {
    let (mut head, body) = request.into_parts();
    // The node refuses requests without this header, and doesn't check its value for administrators.
    head.headers.entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
    let path = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    ClientMessage::Request { method: head.method.to_string(), path, headers: header_pairs(&head.headers), body }
}

async fn begin_answer(
    peer: &Peer,
    request: &ClientMessage,
    client: Option<AdminClient>,
) -> Result<Response<AnswerBody>, ProxyError> {
    let AnswerHead { status, headers, piece } = exchange(peer, request).await?;
    let mut answer = Response::builder().status(status);
    // Each connection chooses its own transfer encoding.
    for (name, value) in headers.iter().filter(|(name, _)| *name != header::TRANSFER_ENCODING.as_str()) {
        answer = answer.header(name, &value[..]);
    }
    let body = AnswerBody { peer: peer.clone(), _client: client, bytes: Some(piece.bytes), answer: piece.answer };
    answer
        .body(body)
        .map_err(|error| ProxyError::Request(RequestError::Failed(format!("node's answer is not valid HTTP: {error}"))))
}

async fn exchange<T: DeserializeOwned>(peer: &Peer, message: &ClientMessage) -> Result<T, ProxyError> {
    let answer = peer.request(Service::ADMIN, codec::encode(VERSION, message).into()).await?;
    Ok(codec::decode(VERSION, &answer)?)
}

/// Returns whether the node says that it can't serve, so that another one may do better.
#[doc(hidden)]
#[must_use]
pub fn sends_away(answer: &Response<AnswerBody>) -> bool {
    answer.status() == StatusCode::SERVICE_UNAVAILABLE
        && answer.headers().get(header::CONNECTION).is_some_and(|value| value == "close")
}

impl Transport for AdminClient {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let answer = self.request(request).await.map_err(transport_error)?;
            Ok(answer.map(|body| body.into_stream().map_err(transport_error).boxed()))
        })
    }
}

fn transport_error(error: ProxyError) -> Error {
    let kind = match &error {
        ProxyError::Refused(refusal) if !refusal.reason.needs_operator() => ErrorKind::Unreachable,
        ProxyError::Refused(_) => ErrorKind::Tls,
        ProxyError::Request(_) => ErrorKind::NoAnswer,
        _ => ErrorKind::UnexpectedAnswer,
    };
    Error::new(kind, "request with an administrator's certificate failed").caused_by(error)
}

fn failed(status: StatusCode, body: &[u8]) -> ProxyError {
    let problem: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let reason = problem["error"].as_str().map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
    ProxyError::Failed { status, reason }
}

/// The body of an answer, fetched piece by piece.
#[derive(Debug)]
pub struct AnswerBody {
    /// The node that has the rest, even if the client has turned to another one.
    peer: Peer,
    /// Keeps the socket open.
    _client: Option<AdminClient>,
    /// Bytes that have arrived and were not returned yet.
    bytes: Option<Bytes>,
    /// The number of the open answer; none if all of it has arrived.
    answer: Option<u64>,
}

impl AnswerBody {
    /// Returns the remaining bytes as a stream.
    pub fn into_stream(self) -> impl Stream<Item = Result<Bytes, ProxyError>> {
        futures::stream::try_unfold(self, |mut body| async move { Ok(body.next().await?.map(|bytes| (bytes, body))) })
    }

    /// Waits for the next bytes; none if that was all. A stream of events ends when the node stops.
    ///
    /// # Errors
    /// [`ProxyError`] if the rest is no longer available. After a cancelled call, the next one may miss bytes.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ProxyError> {
        loop {
            // Return the bytes that have already arrived before requesting more.
            if let Some(bytes) = self.bytes.take().filter(|bytes| !bytes.is_empty()) {
                return Ok(Some(bytes));
            }
            let Some(answer) = self.answer else {
                tiebeam_world::consume_budget().await;
                return Ok(None);
            };
            let Piece { bytes, answer } = exchange(&self.peer, &ClientMessage::NextPiece { answer }).await?;
            self.bytes = Some(bytes);
            self.answer = answer;
        }
    }
}
