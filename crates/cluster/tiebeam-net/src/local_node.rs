//! The identity, credentials and settings with which a node performs handshakes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::hello::Hello;
use crate::partition_count::{OtherPartitions, PartitionCount};
use crate::refusal::{LogLine, Refusal};
use crate::refusal_log::{RefusalLog, RefusalPeer};
use crate::version::{Features, ProtocolSupport};
use crate::{Config, Cookie, Credentials, DenyList, Identity, tls};

#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    pub(crate) hello: Hello,
    pub(crate) support: ProtocolSupport,
    /// Replaced as a whole. Each handshake uses the value from its start.
    pub(crate) current: watch::Sender<Arc<HandshakeConfig>>,
    pub(crate) denied: watch::Sender<Arc<DenyList>>,
    /// The first epoch of the cluster whose data this node has; 0 if it knows none.
    first_epoch: AtomicU64,
    refusals: Mutex<RefusalLog>,
    /// The nodes whose latest handshake had another number of partitions. The number of certificates limits them.
    with_other_partitions: Mutex<BTreeMap<NodeId, OtherPartitions>>,
}

/// The credentials and cookies that a node uses in handshakes.
#[derive(Debug)]
pub(crate) struct HandshakeConfig {
    pub(crate) credentials: Credentials,
    pub(crate) cookie: Cookie,
    pub(crate) cookie_previous: Option<Cookie>,
    pub(crate) server: Arc<quinn_proto::ServerConfig>,
    pub(crate) client: quinn_proto::ClientConfig,
}

impl HandshakeConfig {
    pub(crate) fn new(
        config: &Config,
        credentials: Credentials,
        cookies: (Cookie, Option<Cookie>),
        support: ProtocolSupport,
        transport: &Arc<quinn_proto::TransportConfig>,
    ) -> Result<Self, rustls::Error> {
        let mut server = quinn_proto::ServerConfig::with_crypto(Arc::new(tls::server(&credentials, support.versions)?));
        server.transport_config(Arc::clone(transport)).max_incoming(config.handshakes_max).migration(false);
        let mut client = quinn_proto::ClientConfig::new(Arc::new(tls::client(&credentials, support.versions)?));
        client.transport_config(Arc::clone(transport));
        let (cookie, cookie_previous) = cookies;
        Ok(Self { credentials, cookie, cookie_previous, server: Arc::new(server), client })
    }

    pub(crate) fn cookies(&self) -> impl Iterator<Item = &Cookie> {
        std::iter::once(&self.cookie).chain(&self.cookie_previous)
    }
}

impl LocalNode {
    pub(crate) fn new(
        config: Config,
        address: SocketAddr,
        handshake_config: HandshakeConfig,
        support: ProtocolSupport,
    ) -> Self {
        let identity = config.credentials.identity().clone();
        let hello = Hello {
            node: identity.node,
            role: identity.role,
            incarnation: config.incarnation,
            address,
            cluster: identity.cluster.clone(),
        };

        let denied = watch::Sender::new(Arc::new(config.denied.clone()));
        let current = watch::Sender::new(Arc::new(handshake_config));
        Self {
            config,
            identity,
            hello,
            support,
            current,
            denied,
            first_epoch: AtomicU64::new(0),
            refusals: Mutex::new(RefusalLog::new()),
            with_other_partitions: Mutex::default(),
        }
    }

    pub(crate) fn first_epoch(&self) -> Option<u64> {
        Some(self.first_epoch.load(Ordering::Acquire)).filter(|first| *first != 0)
    }

    pub(crate) fn set_first_epoch(&self, first: u64) {
        self.first_epoch.store(first, Ordering::Release);
    }

    /// Checks that an authenticated peer has this node's number of partitions, and remembers a node that hasn't.
    pub(crate) fn check_partitions(&self, peer: &Identity, agreed: Features) -> Result<(), Refusal> {
        let checked = self.config.workflow_partitions.check_peer(&self.identity, peer, agreed);
        if peer.role == Role::Admin {
            return checked;
        }

        let mut others = lock(&self.with_other_partitions);
        if checked.is_ok() {
            others.remove(&peer.node);
        } else {
            let count = PartitionCount::of_peer(agreed);
            others.insert(peer.node, OtherPartitions { peer: peer.clone(), count, refused_at: tiebeam_world::now() });
        }
        checked
    }

    pub(crate) fn nodes_with_other_partitions(&self) -> Vec<OtherPartitions> {
        lock(&self.with_other_partitions).values().cloned().collect()
    }

    pub(crate) fn handshake_config(&self) -> Arc<HandshakeConfig> {
        Arc::clone(&self.current.borrow())
    }

    /// Logs a refusal; only at debug level if it repeats one that was logged before.
    pub(crate) fn log(&self, refusal: &Refusal, address: SocketAddr, dialled: bool) {
        let peer = match &refusal.peer {
            Some(peer) => RefusalPeer::Node(peer.node),
            None if dialled => RefusalPeer::Dialled(address),
            None => RefusalPeer::Unauthenticated(SocketAddr::new(address.ip(), 0)),
        };

        // Refusals that are normal are logged at debug level without a limit.
        let line = if refusal.is_normal_end() {
            Some(LogLine { repeated: 0, unlogged: 0 })
        } else {
            self.refusals().record(tiebeam_world::now(), peer, refusal.reason)
        };

        if let Some(line) = line {
            refusal.log(self.identity.node, address, line);
        } else {
            tracing::debug!(
                %address,
                ?peer,
                dialled,
                %refusal,
                "handshake refused; its warning is suppressed as a repetition"
            );
        }
    }

    /// Records that a node was accepted, so that its next refusal is logged.
    pub(crate) fn accepted(&self, peer: &Identity) {
        self.refusals().accepted(peer.node);
    }

    pub(crate) fn refusals(&self) -> std::sync::MutexGuard<'_, RefusalLog> {
        lock(&self.refusals)
    }
}
