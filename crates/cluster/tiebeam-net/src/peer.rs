//! An authenticated connection, which carries requests and lanes in both directions.

mod inbound;
mod lane_sender;
mod patience;
mod request;
mod response;
mod short_requests;
mod slow_transfers;

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;
use quinn_proto::ConnectionError;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;
use tiebeam_world::shards::TaskGroup;
use tokio::sync::Semaphore;

pub use lane_sender::LaneSender;
pub use patience::Patience;
pub use response::RequestError;

use self::short_requests::ShortRequests;
use self::slow_transfers::SlowTransfers;
use crate::certificate::LeafCertificate;
use crate::certificate_watcher::CertificateWatcher;
use crate::close::close;
use crate::hello::{ConnectionEnd, Hello};
use crate::lane::{LANES, Lane};
use crate::path::NetworkPath;
use crate::quic::Connection;
use crate::refusal::{Reason, Refusal};
use crate::transport::{RAFT_STREAMS_MAX, REQUEST_STREAMS_MAX};
use crate::version::AgreedProtocol;
use crate::{Config, Identity, Serial, Service, Trust};

/// The maximum size in bytes of one peer's requests that wait for their handlers. Further streams are read later, and
/// flow control stops the peer.
pub(crate) const INBOUND_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Handles what a peer sends. There is one for each connection, so that it knows the peer.
pub trait Handler: Send + Sync + 'static {
    /// Handles a request. Calls run concurrently. The future is dropped if the peer stops waiting or is lost.
    fn request(&self, service: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>>;

    /// Returns the group whose shard handles a request and sends its response. Default: none, so the workers do.
    fn task_group(&self, _service: Service, _body: &[u8]) -> Option<TaskGroup> {
        None
    }

    /// Handles a frame, without waiting. Frames of one lane arrive one after the other, in the order in which they
    /// were sent.
    fn frame(&self, lane: Lane, frame: Bytes);
}

/// Describes why a handler didn't respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Declined {
    /// This node doesn't serve the service.
    NoService,
    /// The handler failed with this message.
    Failed(String),
}

/// An authenticated connection to another node. Cloning is cheap. It ends by [`Peer::close`], by the peer or by a
/// loss.
#[derive(Clone)]
pub struct Peer {
    inner: Arc<Inner>,
}

struct Inner {
    connection: Connection,
    identity: Identity,
    trust: Trust,
    hello: Hello,
    first_epoch: Option<u64>,
    end: ConnectionEnd,
    agreed: AgreedProtocol,
    /// The certificate that the peer last sent, which the certificate watcher updates.
    certificate: Arc<Mutex<LeafCertificate>>,
    /// Why this node closed the connection, if it did. QUIC doesn't store the reason.
    ended: Arc<OnceLock<Refusal>>,
    /// Starts to run when the peer is served.
    certificate_watcher: Mutex<Option<CertificateWatcher>>,
    lane_bytes_max: usize,
    /// The number of requests that are running or waiting.
    requests: AtomicUsize,
    requests_max: usize,
    raft_streams: Semaphore,
    request_streams: Semaphore,
    short_requests: Arc<ShortRequests>,
    slow_transfers: Mutex<SlowTransfers>,
    is_served: AtomicBool,
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("identity", &self.inner.identity)
            .field("incarnation", &self.inner.hello.incarnation)
            .finish_non_exhaustive()
    }
}

impl Peer {
    pub(crate) fn new(
        config: &Config,
        connection: Connection,
        hello: Hello,
        first_epoch: Option<u64>,
        certificate_watcher: CertificateWatcher,
    ) -> Self {
        let certificate = Arc::clone(&certificate_watcher.peer);
        let identity = lock(&certificate).identity.clone();
        let trust = lock(&certificate).trust;

        Self {
            inner: Arc::new(Inner {
                connection,
                identity,
                trust,
                hello,
                first_epoch,
                end: certificate_watcher.end,
                agreed: certificate_watcher.agreed,
                certificate,
                ended: Arc::clone(&certificate_watcher.ended),
                certificate_watcher: Mutex::new(Some(certificate_watcher)),
                lane_bytes_max: config.lane_bytes_max,
                requests: AtomicUsize::new(0),
                requests_max: config.requests_max,
                raft_streams: Semaphore::new(RAFT_STREAMS_MAX as usize),
                request_streams: Semaphore::new(REQUEST_STREAMS_MAX as usize),
                short_requests: Arc::default(),
                slow_transfers: Mutex::default(),
                is_served: AtomicBool::new(false),
            }),
        }
    }

    /// Starts to handle the peer's streams, which wait until then. Only the first call has an effect.
    pub fn serve(&self, handler: Arc<dyn Handler>) {
        if !self.inner.is_served.swap(true, Ordering::Relaxed) {
            inbound::start(self, handler);
        }
        let certificate_watcher = lock(&self.inner.certificate_watcher).take();
        if let Some(certificate_watcher) = certificate_watcher {
            drop(tiebeam_world::spawn("net.certificate_watcher", certificate_watcher.run()));
        }
    }

    /// Sends a request to `service` of the peer and waits for the response, without a timeout.
    ///
    /// A request is delivered at most once, and requests may overtake each other. Dropping the future cancels the
    /// request: the peer stops working on it.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn request(&self, service: Service, body: Bytes) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(request::request(&self.inner, service, body, None))
    }

    /// As [`Peer::request`]. If `body` has at most 32 KiB, `patience` learns when a large response begins to arrive.
    ///
    /// # Errors
    /// [`RequestError`].
    #[doc(hidden)]
    pub fn request_with(
        &self,
        service: Service,
        body: Bytes,
        patience: Option<Patience>,
    ) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(request::request(&self.inner, service, body, patience))
    }

    /// Returns the sender for `lane`, which is the same lane for each call.
    ///
    /// # Panics
    /// If the index isn't below [`LANES`].
    #[must_use]
    pub fn lane(&self, lane: Lane) -> LaneSender {
        assert!(lane.index < LANES, "lane {} of {LANES}", lane.index);
        let connection = &self.inner.connection;
        let ended = Arc::clone(&self.inner.ended);
        let sender = LaneSender::new(connection.link(), connection.lane(lane, self.inner.lane_bytes_max), ended);
        if self.inner.trust.may_receive(lane.service) { sender } else { sender.closed() }
    }

    /// Closes the connection and sends the reason to the peer.
    pub fn close(&self, reason: Reason, detail: &str) {
        close(&self.inner.connection, &self.inner.ended, reason, detail);
    }

    /// Waits until the connection has ended, and returns the reason. Cancel safe.
    pub async fn closed(&self) -> Refusal {
        let error = self.inner.connection.closed().await;
        self.inner.refusal_for(&error)
    }

    /// Waits until the connection has ended and its handler gets no more frames.
    pub async fn drained(&self) {
        let _ = self.closed().await;
        self.inner.connection.drain();
    }

    #[cfg(test)]
    pub(crate) fn connection(&self) -> &Connection {
        &self.inner.connection
    }

    /// Returns why the connection has ended, or `None` while it is open.
    #[must_use]
    pub fn close_reason(&self) -> Option<Refusal> {
        self.inner.connection.close_reason().map(|error| self.inner.refusal_for(&error))
    }

    /// Returns the peer's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.inner.identity
    }

    /// Returns how far the cluster trusts the peer.
    #[must_use]
    pub fn trust(&self) -> Trust {
        self.inner.trust
    }

    /// Returns whether the peer's role and trust let it use `service`.
    #[must_use]
    pub fn may_use(&self, service: Service) -> bool {
        self.inner.may_use(service)
    }

    /// Returns the peer's node id.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.identity.node
    }

    /// Returns the peer's incarnation.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.inner.hello.incarnation
    }

    /// Returns the first epoch that the peer has named in the handshake.
    #[doc(hidden)]
    #[must_use]
    pub fn first_epoch(&self) -> Option<u64> {
        self.inner.first_epoch
    }

    /// Returns the address at which the peer accepts connections, according to its hello.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.inner.hello.address
    }

    /// Returns the protocol version and features that both nodes support.
    #[must_use]
    pub fn agreed(&self) -> AgreedProtocol {
        self.inner.agreed
    }

    /// Returns the tier of the peer's program.
    #[must_use]
    pub fn tier(&self) -> crate::Tier {
        crate::Tier::of_peer(self.inner.agreed.features)
    }

    /// Returns the serial number of the peer's latest certificate, which changes when the peer renews it.
    #[must_use]
    pub fn certificate(&self) -> Serial {
        lock(&self.inner.certificate).serial.clone()
    }

    /// Returns the number of datagrams received from the peer. While it doesn't grow, the peer is silent. Reading it
    /// occasionally costs nothing extra, because QUIC counts datagrams anyway.
    #[must_use]
    pub fn datagrams_received(&self) -> u64 {
        self.inner.connection.datagrams_received()
    }

    /// Returns how many bytes the connection may have in flight now. That is about what its path carries in a round
    /// trip.
    #[doc(hidden)]
    #[must_use]
    pub fn congestion_window(&self) -> u64 {
        self.inner.connection.congestion_window()
    }

    /// Returns whether large requests or responses keep taking more than 5 s to reach the peer.
    #[must_use]
    pub fn is_link_too_slow(&self) -> bool {
        lock(&self.inner.slow_transfers).are_lasting(tiebeam_world::now())
    }

    /// Returns the path on which this node sends. It receives on both.
    #[must_use]
    pub fn path(&self) -> NetworkPath {
        self.inner.connection.path()
    }

    /// Returns the path through the network, whether it works or not.
    #[must_use]
    pub fn direct_path(&self) -> NetworkPath {
        self.inner.connection.direct_path().unwrap_or_else(|| NetworkPath::direct(self.address()))
    }

    /// Sends on another path from now on. The connection goes on, and repeats what the former path has lost. The peer
    /// must support [`Features::PATHS`](crate::Features::PATHS).
    pub fn set_path(&self, path: NetworkPath) {
        self.inner.connection.set_path(path);
    }

    /// Sends a packet at once that the peer must acknowledge.
    pub fn ping(&self) {
        self.inner.connection.ping();
    }

    /// Waits until packets were lost, a keep-alive is overdue, or [`Peer::suspect_path`] was called. Only one task may
    /// wait. Cancel safe.
    pub async fn path_suspected(&self) {
        self.inner.connection.path_suspected().notified().await;
    }

    /// Ends the current or the next wait of [`Peer::path_suspected`].
    pub fn suspect_path(&self) {
        self.inner.connection.path_suspected().notify_one();
    }

    /// Returns a number that no other connection of this process has while this one, or a clone of it, exists.
    #[doc(hidden)]
    #[must_use]
    pub fn connection_id(&self) -> usize {
        Arc::as_ptr(&self.inner).addr()
    }

    /// Returns whether this node has dialled.
    #[must_use]
    pub fn dialled(&self) -> bool {
        self.inner.end == ConnectionEnd::Dialler
    }
}

impl Inner {
    fn may_use(&self, service: Service) -> bool {
        self.identity.may_use(service) && self.trust.may_use(service)
    }

    fn refusal_for(&self, error: &ConnectionError) -> Refusal {
        let ended = self.ended.get().filter(|_| *error == ConnectionError::LocallyClosed).cloned();
        ended.unwrap_or_else(|| Refusal::from_quic(error)).with_peer(Some(&self.identity))
    }
}

/// Decodes chunks as frames until one is invalid.
#[cfg(feature = "testkit")]
pub(crate) fn read_frames<'a>(chunks: impl Iterator<Item = &'a [u8]>) {
    let mut frames = crate::frames::FrameDecoder::default();
    for chunk in chunks {
        frames.push(Bytes::copy_from_slice(chunk));
        loop {
            match frames.next_frame() {
                // Any frame may be a short message, whatever its lane.
                Ok(Some(frame)) => drop(short_requests::Message::read(frame)),
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
}
