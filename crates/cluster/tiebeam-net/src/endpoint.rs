mod handshake_limiter;
mod metrics;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_wire::NodeId;
use tiebeam_world::shards::TaskGroup;
use tracing::Instrument as _;

use self::handshake_limiter::{Admission, HandshakeLimiter, HandshakeSlot};
use crate::handshake::Candidate;
use crate::hello::{ConnectionEnd, Hello};
use crate::local_node::{HandshakeConfig, LocalNode};
use crate::partition_count::OtherPartitions;
use crate::path::NetworkPath;
use crate::probe::{PathProbe, PathProbes};
use crate::refusal::{Reason, Refusal};
use crate::relay::{RelayedDatagrams, SocketWithRelay};
use crate::version::ProtocolSupport;
use crate::{
    Config, Cookie, Credentials, DenyList, DenyListEntry, DenyListFull, Identity, Polled, Serial, quic, transport,
};

/// Describes why an endpoint could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindError {
    /// The address is in use, or doesn't belong to this machine.
    #[error("udp address {address} can't be bound")]
    Socket {
        /// The configured address to listen on.
        address: SocketAddr,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// Peers can't dial the address, because it names no interface.
    #[error("address {0} can't be dialled by peers; set the address to advertise")]
    Advertise(SocketAddr),
    /// The certificate, the key and the authority don't belong together.
    #[error("credentials can't be used")]
    Credentials(#[source] rustls::Error),
}

/// Describes why a new certificate was not adopted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RotateError {
    /// The new certificate would confine the node, or end its confinement.
    #[error("only one of the two certificates is confined; hint: restart the node to use the new one")]
    Trust,
    /// The new certificate has another identity, which a running node can't change.
    #[error("new certificate is for {new}, this node is {node}")]
    Identity {
        /// The identity in the new certificate.
        new: Box<Identity>,
        /// The identity of this node.
        node: Box<Identity>,
    },
    /// The new certificate isn't valid now, so peers would refuse it.
    #[error("new certificate {serial} has expired or isn't valid yet")]
    Expired {
        /// The serial number of the refused certificate.
        serial: Serial,
    },
    /// The certificate, the key and the authority don't belong together.
    #[error("credentials can't be used")]
    Credentials(#[source] rustls::Error),
}

/// A node's UDP socket, which dials and accepts connections. Cloning is cheap.
#[derive(Clone)]
pub struct Endpoint {
    quic: quic::Endpoint,
    transport: Arc<quinn_proto::TransportConfig>,
    relayed: Arc<RelayedDatagrams>,
    local: Arc<LocalNode>,
    handshake_limiter: Arc<HandshakeLimiter>,
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint")
            .field("identity", &self.local.identity)
            .field("address", &self.local.hello.address)
            .finish()
    }
}

impl Endpoint {
    /// Binds the socket and listens. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`BindError`]; then nothing is left running.
    pub fn bind(config: Config) -> Result<Self, BindError> {
        let mut features = config.tier.hello_features();
        features.0 |= config.workflow_partitions.hello_features().0;
        if config.is_temporary {
            features.0 |= crate::Features::TEMPORARY.0;
        }

        let support = ProtocolSupport { features, ..ProtocolSupport::OURS };
        Self::bind_as(config, support, |_| {})
    }

    /// Binds an endpoint with other protocol versions and a modified hello. Tests use it to simulate older, newer and
    /// dishonest nodes.
    pub(crate) fn bind_as(
        config: Config,
        support: ProtocolSupport,
        modify_hello: impl FnOnce(&mut Hello),
    ) -> Result<Self, BindError> {
        let transport = transport::config(&config);
        let cookies = (config.cookie.clone(), config.cookie_previous.clone());
        let handshake_config = HandshakeConfig::new(&config, config.credentials.clone(), cookies, support, &transport);
        let handshake_config = handshake_config.map_err(BindError::Credentials)?;

        let socket_error = |source| BindError::Socket { address: config.listen, source };
        let tasks = TaskGroup::pinned();
        let socket = tasks.register(|| transport::socket(&config)).map_err(socket_error)?;
        let bound = socket.local_addr().map_err(socket_error)?;
        let mut address = config.advertise.unwrap_or(bound);
        if address.port() == 0 {
            address.set_port(bound.port());
        }
        if address.ip().is_unspecified() {
            return Err(BindError::Advertise(address));
        }

        let relayed = RelayedDatagrams::new();
        let socket = Arc::new(SocketWithRelay::new(socket, Arc::clone(&relayed)));
        let settings = transport::endpoint(&config);
        let silence = quic::SilenceLimits {
            suspect_after: config.keep_alive_interval.saturating_add(config.keep_alive_interval / 3),
            lost_after: config.idle_timeout.saturating_add(config.keep_alive_interval),
        };
        let probes = PathProbes::new(config.credentials.identity().node);
        let quic = quic::Endpoint::new(settings, Arc::clone(&handshake_config.server), socket, tasks, silence, probes);

        let handshake_limiter = Arc::new(HandshakeLimiter::new(config.handshakes_max));
        let mut local = LocalNode::new(config, address, handshake_config, support);
        modify_hello(&mut local.hello);
        Ok(Self { quic, transport, relayed, local: Arc::new(local), handshake_limiter })
    }

    /// Replaces the node's credentials without a restart.
    ///
    /// New handshakes use them at once. Existing connections survive: a peer that supports
    /// [`Features::RENEWAL`](crate::Features::RENEWAL) receives the new certificate over its connection. Connections
    /// to other peers are replaced shortly before the old certificate expires.
    ///
    /// # Errors
    /// [`RotateError`]; then nothing has changed.
    pub fn rotate(&self, credentials: Credentials) -> Result<(), RotateError> {
        let local = &*self.local;
        if *credentials.identity() != local.identity {
            let new = Box::new(credentials.identity().clone());
            let node = Box::new(local.identity.clone());
            return Err(RotateError::Identity { new, node });
        }
        if credentials.trust() != self.trust() {
            return Err(RotateError::Trust);
        }
        if !credentials.validity().contains(tiebeam_world::wall_clock_ms()) {
            return Err(RotateError::Expired { serial: credentials.serial().clone() });
        }
        if credentials.is_same(&local.handshake_config().credentials) {
            return Ok(());
        }

        let serial = credentials.serial().clone();
        self.update(|old| (credentials, (old.cookie.clone(), old.cookie_previous.clone())))?;
        tracing::info!(node = %local.identity.node, %serial, "using a new certificate");
        Ok(())
    }

    /// Replaces the cookies: new handshakes prove both, and accept either from the peer. Connections survive.
    ///
    /// # Errors
    /// Only errors of the credentials in use, which were valid before.
    pub fn set_cookies(&self, current: Cookie, previous: Option<Cookie>) -> Result<(), RotateError> {
        self.update(|old| (old.credentials.clone(), (current, previous)))
    }

    fn update(
        &self,
        change: impl FnOnce(&HandshakeConfig) -> (Credentials, (Cookie, Option<Cookie>)),
    ) -> Result<(), RotateError> {
        let local = &*self.local;
        let mut result = Ok(());
        // Compute the new value under the lock, so that concurrent changes don't overwrite each other.
        local.current.send_if_modified(|current| {
            let (credentials, cookies) = change(current);
            match HandshakeConfig::new(&local.config, credentials, cookies, local.support, &self.transport) {
                Ok(handshake_config) => *current = Arc::new(handshake_config),
                Err(error) => result = Err(RotateError::Credentials(error)),
            }
            result.is_ok()
        });
        result
    }

    /// Adds a node or a certificate to the deny list. Its connections are closed with [`Reason::Revoked`], and new
    /// ones are refused in both directions.
    ///
    /// # Errors
    /// [`DenyListFull`]; then nothing has changed.
    pub fn revoke(&self, denied: DenyListEntry) -> Result<(), DenyListFull> {
        self.extend_deny_list(|list| list.insert(denied))
    }

    /// Denies a node as [`Endpoint::revoke`] does, but with [`Reason::Removed`].
    ///
    /// # Errors
    /// [`DenyListFull`]; then nothing has changed.
    pub fn deny_removed(&self, node: NodeId) -> Result<(), DenyListFull> {
        self.extend_deny_list(|list| list.insert_removed(node))
    }

    fn extend_deny_list(
        &self,
        insert: impl FnOnce(&mut DenyList) -> Result<(), DenyListFull>,
    ) -> Result<(), DenyListFull> {
        let mut result = Ok(());
        // Insert under the lock, so that concurrent revocations don't overwrite each other.
        self.local.denied.send_if_modified(|list| {
            result = insert(Arc::make_mut(list));
            result.is_ok()
        });
        result
    }

    /// Returns whether the deny list has this entry.
    #[must_use]
    pub fn is_revoked(&self, denied: &DenyListEntry) -> bool {
        self.local.denied.borrow().contains(denied)
    }

    /// Replaces the deny list.
    pub fn deny(&self, list: DenyList) {
        self.local.denied.send_replace(Arc::new(list));
    }

    /// Sets the first epoch of the cluster whose data this node has. Later handshakes tell it to the peer.
    #[doc(hidden)]
    pub fn set_first_epoch(&self, first: u64) {
        self.local.set_first_epoch(first);
    }

    /// Returns the nodes that were refused in their latest handshake, for another number of partitions of workflows.
    #[doc(hidden)]
    #[must_use]
    pub fn nodes_with_other_partitions(&self) -> Vec<OtherPartitions> {
        self.local.nodes_with_other_partitions()
    }

    /// Returns the value of [`Endpoint::set_first_epoch`].
    #[doc(hidden)]
    #[must_use]
    pub fn first_epoch(&self) -> Option<u64> {
        self.local.first_epoch()
    }

    /// Dials `address` and authenticates the node that answers. If `expected` is given, it must be that node.
    ///
    /// # Errors
    /// [`Refusal`] tells which side refused and why. It was logged already.
    pub async fn dial(&self, address: SocketAddr, expected: Option<NodeId>) -> Result<Candidate, Refusal> {
        let attempt = async {
            let handshake_config = self.local.handshake_config();
            // TLS doesn't check this name: see `tls`.
            let connection = self
                .quic
                .connect(handshake_config.client.clone(), address, "node.tiebeam")
                .map_err(|error| Refusal::local(Reason::Lost, format!("{address} can't be dialled: {error}")))?;
            connection.established().await.map_err(|error| Refusal::from_quic(&error))?;

            Candidate::authenticate(
                Arc::clone(&self.local),
                handshake_config,
                connection,
                ConnectionEnd::Dialler,
                expected,
            )
            .await
        };

        let span = tracing::debug_span!("connection", %address);
        let result = with_handshake_timeout(&self.local, attempt).instrument(span).await;
        result.inspect_err(|refusal| self.local.log(refusal, address, true))
    }

    /// Dials `node` through a relay that carries the datagrams of [`Endpoint::next_relayed`].
    ///
    /// # Errors
    /// As [`Endpoint::dial`].
    pub async fn dial_relayed(&self, node: NodeId) -> Result<Candidate, Refusal> {
        self.dial(NetworkPath::relayed(node).address, Some(node)).await
    }

    /// Returns the next datagram for a relay, and its destination. As with UDP, the datagram may be lost, duplicated
    /// or delayed. At most 1,024 datagrams wait. Only one task may call this. Cancel safe.
    pub async fn next_relayed(&self) -> (NodeId, Bytes) {
        self.relayed.next().await
    }

    /// Receives a datagram of `from` through a relay, which need not be trusted.
    pub fn receive_relayed(&self, from: NodeId, datagram: Bytes) {
        self.relayed.put(from, datagram);
    }

    /// Returns the probes of this node. The endpoint handles those that arrive at its socket.
    #[must_use]
    pub fn probes(&self) -> &Arc<PathProbes> {
        self.quic.probes()
    }

    /// Sends a probe once, without waiting.
    pub fn send_probe(&self, probe: &PathProbe, path: NetworkPath) {
        self.quic.send_probe(probe.datagram(), path);
    }

    /// Waits for an incoming connection; returns `None` after the endpoint was closed. Cancel safe.
    ///
    /// Also waits while [`Config::handshakes_max`] incoming handshakes are running.
    pub async fn accept(&self) -> Option<Incoming> {
        loop {
            let slot = self.handshake_limiter.acquire().await?;
            let incoming = self.quic.accept().await?;
            let address = incoming.remote_address();
            match self.handshake_limiter.admit(slot, address.ip(), incoming.remote_address_validated()) {
                Admission::Accept(slot) => return Some(Incoming { local: Arc::clone(&self.local), incoming, slot }),
                Admission::ValidateAddress => {
                    tracing::debug!(%address, "handshake must prove its address first: too many are running");
                    incoming.retry();
                }
                // A legitimate client repeats its packet.
                Admission::Ignore => {
                    tracing::debug!(%address, "handshake ignored: too many from this address are running");
                    incoming.ignore();
                }
            }
        }
    }

    /// Describes the certificates in use: the node's own, and all authorities.
    #[must_use]
    pub fn certificates(&self) -> Vec<crate::ChainCertificate> {
        let config = self.local.handshake_config();
        crate::ChainCertificate::list(&config.credentials.chain(), &config.credentials.authorities)
    }

    /// Returns this node's identity.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.local.identity
    }

    /// Returns how far the cluster trusts this node.
    #[must_use]
    pub fn trust(&self) -> crate::Trust {
        self.local.config.credentials.trust()
    }

    /// Returns the address that peers dial.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.local.hello.address
    }

    /// Returns the address to which the socket is bound.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.quic.local_addr()
    }

    pub(crate) fn local(&self) -> Arc<LocalNode> {
        Arc::clone(&self.local)
    }

    /// Returns the number of connections, including those in their handshakes.
    #[must_use]
    pub fn connection_count(&self) -> usize {
        self.quic.open_connections()
    }

    /// Sends the frames that [`LaneSender::queue`](crate::LaneSender::queue) has queued. Costs little if there are
    /// none.
    #[inline]
    pub fn flush(&self) {
        self.quic.flush();
    }

    /// Processes received datagrams on this thread without waiting, for threads that run for a long time. Call
    /// [`Endpoint::flush`] soon afterwards to send the responses.
    pub fn look(&self) {
        self.quic.look();
    }

    /// Processes received datagrams on this thread without waiting, if some are expected, for threads that would
    /// otherwise be idle. Call [`Endpoint::flush`] afterwards, as for [`Endpoint::look`].
    #[must_use]
    pub fn poll(&self) -> Polled {
        self.quic.poll()
    }

    /// Closes all connections with [`Reason::Shutdown`] and accepts no more.
    pub fn close(&self) {
        self.quic.close(Reason::Shutdown.code(), b"");
    }

    /// Waits until the peers of closed connections have been notified, or can't be reached.
    pub async fn idle(&self) {
        self.quic.wait_idle().await;
    }

    /// Closes the socket at once, although clones of this endpoint and its peers may still exist. Call
    /// [`Endpoint::close`] and [`Endpoint::idle`] first, or peers aren't notified.
    pub fn release_port(&self) {
        self.quic.release_port();
    }
}

/// An incoming connection that isn't authenticated yet.
pub struct Incoming {
    local: Arc<LocalNode>,
    incoming: quic::Incoming,
    slot: HandshakeSlot,
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("address", &self.incoming.remote_address()).finish_non_exhaustive()
    }
}

impl Incoming {
    /// Authenticates the peer.
    ///
    /// # Errors
    /// [`Refusal`] says which side refused and why; it was logged already.
    pub async fn authenticate(self) -> Result<Candidate, Refusal> {
        let Self { local, incoming, slot } = self;
        let address = incoming.remote_address();
        let handshake_config = local.handshake_config();

        let attempt = async {
            let connection = incoming.accept(&handshake_config.server).map_err(|error| Refusal::from_quic(&error))?;
            connection.established().await.map_err(|error| Refusal::from_quic(&error))?;
            Candidate::authenticate(
                Arc::clone(&local),
                Arc::clone(&handshake_config),
                connection,
                ConnectionEnd::Acceptor,
                None,
            )
            .await
        };

        let span = tracing::debug_span!("connection", %address);
        let result = with_handshake_timeout(&local, attempt).instrument(span).await;
        drop(slot);
        result.inspect_err(|refusal| local.log(refusal, address, false))
    }
}

/// Limits the time of a handshake.
async fn with_handshake_timeout(
    local: &LocalNode,
    attempt: impl Future<Output = Result<Candidate, Refusal>>,
) -> Result<Candidate, Refusal> {
    tiebeam_world::timeout(local.config.handshake_timeout, attempt).await.unwrap_or_else(|_| {
        let detail = format!("handshake took longer than {:?}", local.config.handshake_timeout);
        Err(Refusal::local(Reason::TooSlow, detail))
    })
}

#[cfg(test)]
mod tests;
