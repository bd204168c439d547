//! The node's HTTP interface for administrators on other machines.
//!
//! Administrators use the port that nodes have for each other, and authenticate with a certificate. The client fetches
//! an answer in pieces, so that event streams and large answers get through.
//!
//! [`Remote`] is the node's side. [`AdminClient`] is the administrator's, and [`Proxy`] serves it as HTTP on the
//! administrator's machine.

pub(crate) mod forwarder;
mod proxy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::extract::ConnectInfo;
use axum::http::{Request, header};
use futures::StreamExt;
use futures::future::BoxFuture;
use tiebeam_admin_client::rpc::messages::{AnswerHead, ClientMessage, Piece, VERSION, header_pairs};
pub use tiebeam_admin_client::rpc::{AdminClient, AnswerBody, ProxyError};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::lock;
use tokio::sync::{mpsc, oneshot};
use tower::ServiceExt;

pub use self::proxy::Proxy;
use crate::access::{Admin, CertifiedUser, ThroughEdge};
use crate::drain::Drain;

/// The maximum number of bytes of one piece.
const PIECE_BYTES_MAX: usize = 1024 * 1024;

/// How long an answer stays open while the client doesn't request the next piece.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of answers that are open at once, for all certificates together and for each confined edge.
/// Further requests fail if their answer has several pieces.
const OPEN_ANSWERS_MAX: usize = 256;

/// Receives the next piece of an answer, and whether it is the last one.
type PieceSender = oneshot::Sender<Result<(Bytes, bool), RemoteError>>;

/// Why a client's message gets no HTTP answer, or no further piece of one.
#[derive(Debug, thiserror::Error)]
enum RemoteError {
    #[error("request can't be read: {0}")]
    Unreadable(codec::DecodeError),
    #[error(transparent)]
    InvalidHttp(#[from] axum::http::Error),
    #[error(transparent)]
    Body(#[from] axum::Error),
    #[error("answer {number} is no longer open: it was read to its end, or it timed out")]
    Closed { number: u64 },
    #[error("the limit of {max} open answers is reached", max = OPEN_ANSWERS_MAX)]
    TooManyOpen,
}

/// Handles requests of administrators like HTTP requests from the node's own machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Remote {
    router: Router,
    open: Arc<Mutex<OpenAnswers>>,
    drain: Drain,
}

#[derive(Debug, Default)]
struct OpenAnswers {
    /// The number of the newest one.
    last: u64,
    by_number: BTreeMap<u64, (Bearer, mpsc::Sender<PieceSender>)>,
}

/// The holder of a connection's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Bearer {
    Administrator(Arc<str>),
    User(Arc<str>),
    /// A confined edge at this address, which passes on the requests of others.
    Edge(NodeId, SocketAddr),
}

impl Bearer {
    const fn edge(&self) -> Option<NodeId> {
        match self {
            Self::Edge(edge, _) => Some(*edge),
            Self::Administrator(_) | Self::User(_) => None,
        }
    }
}

impl Remote {
    pub(crate) fn new(router: Router, drain: Drain) -> Self {
        Self { router, open: Arc::default(), drain }
    }

    /// Answers a message of an [`AdminClient`]. `administrator` is the name in the certificate; the caller has checked
    /// the role.
    ///
    /// The audit log has every request that may change something with that name, also if it fails.
    ///
    /// # Errors
    /// A text for the client: the message can't be read, or the answer is no longer open.
    pub fn answer<'a>(&'a self, administrator: &'a str, message: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        self.answer_bearer(Bearer::Administrator(administrator.into()), message)
    }

    /// As [`Remote::answer`], for the bearer of a user's certificate, who has the role and the ACLs of `user`.
    ///
    /// # Errors
    /// As for [`Remote::answer`].
    pub fn answer_user<'a>(&'a self, user: &'a str, message: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        self.answer_bearer(Bearer::User(user.into()), message)
    }

    /// As [`Remote::answer`], for a request that the confined edge at `address` passes on. It has only the rights of
    /// the token in it.
    ///
    /// # Errors
    /// As for [`Remote::answer`].
    #[doc(hidden)]
    pub async fn answer_edge(
        &self,
        edge: NodeId,
        address: SocketAddr,
        message: &[u8],
    ) -> Result<Bytes, impl std::error::Error + use<>> {
        self.respond_tracked(Bearer::Edge(edge, address), message).await
    }

    fn answer_bearer<'a>(&'a self, bearer: Bearer, message: &'a [u8]) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { self.respond_tracked(bearer, message).await.map_err(|error| error.to_string()) })
    }

    async fn respond_tracked(&self, bearer: Bearer, message: &[u8]) -> Result<Bytes, RemoteError> {
        let _tracked = self.drain.track();
        let answer = self.respond(&bearer, message).await;
        answer.inspect_err(|error| tracing::debug!(?bearer, %error, "message from another machine gets no answer"))
    }

    async fn respond(&self, bearer: &Bearer, message: &[u8]) -> Result<Bytes, RemoteError> {
        match codec::decode(VERSION, message).map_err(RemoteError::Unreadable)? {
            ClientMessage::Request { method, path, headers, body } => {
                let request = Request::builder().method(&*method).uri(path);
                let mut request = match bearer.clone() {
                    Bearer::Administrator(name) => request.extension(Admin(name)),
                    Bearer::User(name) => request.extension(CertifiedUser(name)),
                    // Without this header, an edge on the core's own machine would have the rights of that machine.
                    Bearer::Edge(edge, address) => request
                        .extension(ThroughEdge)
                        .extension(ConnectInfo(address))
                        .header(header::VIA, format!("1.1 edge-{}", edge.0)),
                };
                for (name, value) in &headers {
                    request = request.header(name, &value[..]);
                }
                let request = request.body(Body::from(body))?;

                let Ok(answer) = self.router.clone().oneshot(request).await;
                let (head, body) = answer.into_parts();
                let reader = AnswerReader { read: Bytes::new(), body: body.into_data_stream() };
                let piece = self.first_piece(bearer.clone(), reader).await?;

                let status = head.status.as_u16();
                let headers = header_pairs(&head.headers);
                Ok(codec::encode(VERSION, &AnswerHead { status, headers, piece }).into())
            }
            ClientMessage::NextPiece { answer } => {
                Ok(codec::encode(VERSION, &self.next_piece(bearer, answer).await?).into())
            }
        }
    }

    async fn first_piece(&self, bearer: Bearer, mut reader: AnswerReader) -> Result<Piece, RemoteError> {
        // The first event of a stream may take long, and the client must learn before it that the stream has begun.
        let (bytes, is_last) = match reader.body.size_hint().exact() {
            Some(_) => reader.next().await?,
            None => (Bytes::new(), false),
        };
        let answer = if is_last { None } else { Some(self.keep_open(bearer, reader)?) };
        Ok(Piece { bytes, answer })
    }

    async fn next_piece(&self, bearer: &Bearer, number: u64) -> Result<Piece, RemoteError> {
        let closed_error = || RemoteError::Closed { number };
        // Numbers can be guessed.
        let answer = self.open().by_number.get(&number).filter(|(asker, _)| asker == bearer).cloned();
        let (_, answer) = answer.ok_or_else(closed_error)?;
        let (sender, piece) = oneshot::channel();
        answer.send(sender).await.map_err(|_| closed_error())?;
        let (bytes, is_last) = piece.await.map_err(|_| closed_error())??;
        Ok(Piece { bytes, answer: (!is_last).then_some(number) })
    }

    /// Keeps an answer open for requests of its next pieces. Returns its number.
    fn keep_open(&self, bearer: Bearer, reader: AnswerReader) -> Result<u64, RemoteError> {
        let (sender, requests) = mpsc::channel(1);
        let mut open = self.open();
        let sharing = open.by_number.values().filter(|(other, _)| other.edge() == bearer.edge());
        if sharing.count() >= OPEN_ANSWERS_MAX {
            return Err(RemoteError::TooManyOpen);
        }
        open.last += 1;
        let number = open.last;
        open.by_number.insert(number, (bearer, sender));
        drop(open);

        let remote = self.clone();
        let tracked = self.drain.track();
        drop(tiebeam_world::spawn("admin.rest", async move {
            let _tracked = tracked;
            reader.serve(requests).await;
            remote.open().by_number.remove(&number);
        }));
        Ok(number)
    }

    fn open(&self) -> MutexGuard<'_, OpenAnswers> {
        lock(&self.open)
    }
}

/// Cuts the body of an answer into pieces.
struct AnswerReader {
    /// Bytes that were read from the body and not sent yet.
    read: Bytes,
    body: BodyDataStream,
}

impl AnswerReader {
    /// Waits for the next piece. Returns it, and whether it is the last one.
    async fn next(&mut self) -> Result<(Bytes, bool), RemoteError> {
        if self.read.is_empty() {
            self.read = self.body.next().await.transpose()?.unwrap_or_default();
            if self.read.is_empty() {
                return Ok((Bytes::new(), true));
            }
        }
        let piece = self.read.split_to(self.read.len().min(PIECE_BYTES_MAX));
        Ok((piece, self.read.is_empty() && self.body.is_end_stream()))
    }

    /// Sends a piece for each request, until the answer ends or the client requests nothing for [`IDLE_TIMEOUT`].
    async fn serve(mut self, mut requests: mpsc::Receiver<PieceSender>) {
        while let Ok(Some(mut sender)) = tiebeam_world::timeout(IDLE_TIMEOUT, requests.recv()).await {
            let next = tokio::select! {
                next = self.next() => next,
                () = sender.closed() => return,
            };
            let is_over = !matches!(next, Ok((_, false)));
            if sender.send(next).is_err() || is_over {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use axum::routing::{get, post};

    use super::*;

    async fn ask(remote: &Remote, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let body = Bytes::copy_from_slice(body);
        let ask =
            ClientMessage::Request { method: method.to_owned(), path: path.to_owned(), headers: Vec::new(), body };
        let head = remote.answer("ada", &codec::encode(VERSION, &ask)).await.expect("it is answered");
        let AnswerHead { status, mut piece, .. } = codec::decode(VERSION, &head).expect("it is a head");
        let mut whole = piece.bytes.to_vec();
        while let Some(answer) = piece.answer {
            let more = remote
                .answer("ada", &codec::encode(VERSION, &ClientMessage::NextPiece { answer }))
                .await
                .expect("there is more");
            piece = codec::decode(VERSION, &more).expect("it is a piece");
            assert!(piece.bytes.len() <= PIECE_BYTES_MAX);
            whole.extend_from_slice(&piece.bytes);
        }
        (status, whole)
    }

    /// Fails if a piece is lost, doubled or out of order, or if something is kept of an answer that was read.
    #[tokio::test]
    async fn answers_of_any_length_arrive_complete() {
        let large: Bytes = (0..3 * PIECE_BYTES_MAX + 7).map(|at| (at / 1000) as u8).collect();
        let stream = || {
            let pieces = (0..5_u8).map(|piece| Ok::<_, std::convert::Infallible>(Bytes::from(vec![piece; 2])));
            Body::from_stream(futures::stream::iter(pieces)).into_response()
        };
        let page = large.clone();
        let router = Router::new()
            .route("/large", get(async move || page))
            .route("/stream", get(async move || stream()))
            .route("/echo", post(async |body: Bytes| body));
        let remote = Remote::new(router, Drain::default());
        assert_eq!(ask(&remote, "GET", "/large", b"").await, (200, large.to_vec()));
        assert_eq!(ask(&remote, "GET", "/stream", b"").await, (200, vec![0, 0, 1, 1, 2, 2, 3, 3, 4, 4]));
        assert_eq!(ask(&remote, "POST", "/echo", b"text").await, (200, b"text".to_vec()));
        assert_eq!(ask(&remote, "GET", "/nothing", b"").await.0, 404);
        while !remote.open().by_number.is_empty() {
            tokio::task::yield_now().await;
        }
    }

    /// Fails if an answer that nobody reads stays for ever.
    #[tokio::test(start_paused = true)]
    async fn unread_answer_is_closed_after_the_idle_timeout() {
        let remote = Remote::new(Router::new(), Drain::default());
        let endless = Body::from_stream(futures::stream::pending::<Result<Bytes, std::convert::Infallible>>());
        let reader = AnswerReader { read: Bytes::new(), body: endless.into_data_stream() };
        let ada = Bearer::Administrator("ada".into());
        let number = remote.keep_open(ada.clone(), reader).expect("there is room");
        let of_other = remote.next_piece(&Bearer::User("ada".into()), number).await;
        assert!(of_other.is_err(), "somebody else reads the answer");
        tiebeam_world::sleep(IDLE_TIMEOUT * 2).await;
        let late = remote.next_piece(&ada, number).await;
        assert!(late.is_err_and(|error| error.to_string().contains("is no longer open")));
    }

    #[tokio::test]
    async fn malformed_requests_are_refused() {
        let remote = Remote::new(Router::new(), Drain::default());
        assert!(remote.answer("ada", &[1, 9]).await.is_err_and(|error| error.contains("can't be read")));
        let bad =
            ClientMessage::Request { method: "G T".into(), path: "/".into(), headers: Vec::new(), body: Bytes::new() };
        assert!(remote.answer("ada", &codec::encode(VERSION, &bad)).await.is_err());
    }
}
