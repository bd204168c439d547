//! Turns a TLS connection into a connection to a peer: checks certificate, hello and cookie, and selects one of
//! several connections.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use quinn_proto::crypto::rustls::HandshakeData;
use rustls_pki_types::CertificateDer;
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::Identity;
use crate::certificate::LeafCertificate;
use crate::certificate_watcher::CertificateWatcher;
use crate::hello::{Binding, ConnectionEnd, HELLO_BYTES_MAX, Hello};
use crate::local_node::{HandshakeConfig, LocalNode};
use crate::path::NetworkPath;
use crate::peer::Peer;
use crate::quic::{Connection, ReadError, ReadExactError, RecvStream, SendStream, WriteError};
use crate::refusal::{Reason, Refusal};
use crate::version::{AgreedProtocol, Features, HelloLayout};

/// With this byte, the node that doesn't decide offers the connection, which also means that it has no other one.
const OFFER: u8 = 1;
/// With this byte, the deciding node accepts the connection. Other streams are served from then on.
const KEEP: u8 = 2;
/// This bit of [`OFFER`] or [`KEEP`] says that the sender's first epoch follows. The hello can't carry that, because
/// the dialler sends it before it knows the peer's features.
const WITH_FIRST_EPOCH: u8 = 0x80;

/// An authenticated connection that may be one of several to the same node.
///
/// Two nodes that dial each other at the same time create two connections. So that both keep the same one, only one
/// node decides: the one with the higher id, or the member if the other is an administrator. The other node offers one
/// connection at a time, and only while it has none. So an offer also means that any connection that the deciding node
/// has with this peer is dead.
pub struct Candidate {
    local: Arc<LocalNode>,
    handshake_config: Arc<HandshakeConfig>,
    connection: Connection,
    send: SendStream,
    recv: RecvStream,
    end: ConnectionEnd,
    handshake: HandshakeResult,
    /// Known once the peer has offered or kept the connection.
    peer_first_epoch: Option<u64>,
}

/// The result of a successful handshake.
struct HandshakeResult {
    leaf: LeafCertificate,
    binding: Binding,
    hello: Hello,
    agreed: AgreedProtocol,
}

impl fmt::Debug for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { handshake, end, .. } = self;
        f.debug_struct("Candidate")
            .field("identity", &handshake.leaf.identity)
            .field("incarnation", &handshake.hello.incarnation)
            .field("agreed", &handshake.agreed)
            .field("end", end)
            .finish_non_exhaustive()
    }
}

impl Candidate {
    /// Checks the certificate, exchanges hellos and checks the peer's. `handshake_config` contains the credentials that
    /// TLS has sent to the peer.
    pub(crate) fn authenticate(
        local: Arc<LocalNode>,
        handshake_config: Arc<HandshakeConfig>,
        connection: Connection,
        end: ConnectionEnd,
        expected: Option<NodeId>,
    ) -> BoxFuture<'static, Result<Self, Refusal>> {
        Box::pin(async move {
            // Keep the streams until the refusal was sent: otherwise the peer could see the end of the stream before
            // the reason.
            let mut streams = None;
            let leaf = leaf_of(&connection).map_err(|refusal| refuse(&connection, refusal))?;
            tracing::debug!(peer = %leaf.identity, "TLS is established, checking the certificate and the hello");
            let result =
                Self::exchange(&local, &handshake_config, &connection, end, (&leaf, expected), &mut streams).await;
            let refuse_peer = |refusal| refuse(&connection, refusal).with_peer(Some(&leaf.identity));

            let (binding, hello, agreed) = result.map_err(refuse_peer)?;
            // Waiting for a killed core would delay elections.
            if leaf.identity.role != Role::Core {
                connection.tolerate_nat(hello.address);
            }

            let (send, recv) = streams.expect("the hello exchange opened the streams");
            Ok(Self {
                local,
                handshake_config,
                connection,
                send,
                recv,
                end,
                handshake: HandshakeResult { leaf, binding, hello, agreed },
                peer_first_epoch: None,
            })
        })
    }

    /// Checks the peer's certificate and exchanges the hellos: the acceptor sends its own only after it has read a
    /// valid one. The stream is left in `streams`, so that it outlives a refusal.
    async fn exchange(
        local: &LocalNode,
        handshake_config: &HandshakeConfig,
        connection: &Connection,
        end: ConnectionEnd,
        (leaf, expected): (&LeafCertificate, Option<NodeId>),
        streams: &mut Option<(SendStream, RecvStream)>,
    ) -> Result<(Binding, Hello, AgreedProtocol), Refusal> {
        check_certificate(local, leaf, expected)?;
        let layout = layout_of(connection)?;
        let binding = binding(local, connection, end, &leaf.identity)?;

        let opened = match end {
            ConnectionEnd::Dialler => connection.open_bi().await,
            ConnectionEnd::Acceptor => connection.accept_bi().await,
        };
        let (send, recv) = streams.insert(opened.map_err(|error| Refusal::from_quic(&error))?);

        let message = local.hello.encode((layout, local.support), &binding, end, handshake_config.cookies());
        let receive = async |recv: &mut RecvStream, from: ConnectionEnd| -> Result<(Hello, AgreedProtocol), Refusal> {
            let message = read_hello(recv).await?;
            Hello::decode(&message, (layout, local.support), &leaf.identity, &binding, from, handshake_config.cookies())
        };

        let (hello, agreed) = match end {
            ConnectionEnd::Dialler => {
                write(send, &message).await?;
                receive(recv, ConnectionEnd::Acceptor).await?
            }
            ConnectionEnd::Acceptor => {
                let received = receive(recv, ConnectionEnd::Dialler).await?;
                write(send, &message).await?;
                received
            }
        };

        local.config.tier.check_peer(&local.identity, &leaf.identity, agreed.features)?;
        local.check_partitions(&leaf.identity, agreed.features)?;
        Ok((binding, hello, agreed))
    }

    /// Returns the peer's identity, as its certificate proves.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.handshake.leaf.identity
    }

    /// Returns how far the cluster trusts the peer.
    #[must_use]
    pub const fn trust(&self) -> crate::Trust {
        self.handshake.leaf.trust
    }

    /// Returns the peer's incarnation.
    #[must_use]
    pub const fn incarnation(&self) -> Incarnation {
        self.handshake.hello.incarnation
    }

    /// Returns the address that the peer advertises, as [`Peer::address`] does.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.handshake.hello.address
    }

    /// Returns the path through the network, as [`Peer::direct_path`] does.
    #[must_use]
    pub fn direct_path(&self) -> NetworkPath {
        self.connection.direct_path().unwrap_or_else(|| NetworkPath::direct(self.handshake.hello.address))
    }

    /// Returns whether this node decides which connection is kept.
    #[must_use]
    pub fn decides(&self) -> bool {
        match (self.local.identity.role, self.identity().role) {
            (Role::Admin, _) => false,
            (_, Role::Admin) => true,
            _ => self.local.identity.node > self.identity().node,
        }
    }

    /// Offers the connection to the deciding peer and waits for its decision.
    ///
    /// # Errors
    /// [`Refusal`] if the peer keeps another connection, or this one was lost.
    pub async fn offer(mut self) -> Result<Peer, Refusal> {
        assert!(!self.decides(), "only the node that doesn't decide makes an offer");
        let offer = encode_choice(OFFER, self.first_epoch_to_tell());
        let choice = async {
            write(&mut self.send, &offer).await?;
            read_choice(&mut self.recv, KEEP).await
        };

        let result = with_handshake_timeout(&self.local, choice).await.map_err(|refusal| self.refuse(refusal));
        self.peer_first_epoch = result?;
        Ok(self.into_peer())
    }

    /// Waits for the peer's offer, without which the connection can't be kept.
    ///
    /// # Errors
    /// [`Refusal`] if the peer withdrew the connection, or it was lost.
    pub async fn wait_for_offer(&mut self) -> Result<(), Refusal> {
        assert!(self.decides(), "only the deciding node waits for an offer");
        let result = with_handshake_timeout(&self.local, read_choice(&mut self.recv, OFFER)).await;
        self.peer_first_epoch = result.map_err(|refusal| self.refuse(refusal))?;
        Ok(())
    }

    /// Keeps this connection to the peer. Requires [`Candidate::wait_for_offer`].
    ///
    /// # Errors
    /// [`Refusal`] if the connection was lost.
    pub async fn keep(mut self) -> Result<Peer, Refusal> {
        let keep = encode_choice(KEEP, self.first_epoch_to_tell());
        let result = with_handshake_timeout(&self.local, write(&mut self.send, &keep)).await;
        result.map_err(|refusal| self.refuse(refusal)).map(|()| self.into_peer())
    }

    /// Refuses or withdraws the connection.
    pub fn reject(self, reason: Reason, detail: &str) -> Refusal {
        self.refuse(Refusal::local(reason, detail))
    }

    /// Offers or keeps the connection, whichever is this node's part. For programs that have no other connection to
    /// the peer, such as those of administrators.
    ///
    /// # Errors
    /// As [`Candidate::offer`] and [`Candidate::keep`].
    pub async fn settle(mut self) -> Result<Peer, Refusal> {
        if self.decides() {
            self.wait_for_offer().await?;
            self.keep().await
        } else {
            self.offer().await
        }
    }

    fn first_epoch_to_tell(&self) -> Option<u64> {
        self.local.first_epoch().filter(|_| self.handshake.agreed.features.contains(Features::CLUSTER_VERSION_4))
    }

    fn refuse(&self, refusal: Refusal) -> Refusal {
        refuse(&self.connection, refusal).with_peer(Some(self.identity()))
    }

    fn into_peer(self) -> Peer {
        let Self {
            local,
            handshake_config,
            connection,
            send,
            recv,
            end,
            handshake: HandshakeResult { leaf, binding, hello, agreed },
            peer_first_epoch,
        } = self;
        local.accepted(&leaf.identity);

        let peer = Arc::new(Mutex::new(leaf));
        let certificate_watcher = CertificateWatcher {
            ended: Arc::default(),
            local: Arc::clone(&local),
            connection: connection.clone(),
            send,
            recv,
            binding,
            end,
            agreed,
            handshake_config,
            peer,
        };
        Peer::new(&local.config, connection, hello, peer_first_epoch, certificate_watcher)
    }
}

/// Sends the refusal to the peer. If the peer has refused first, returns its reason instead, which is more
/// informative.
fn refuse(connection: &Connection, refusal: Refusal) -> Refusal {
    match connection.close_reason() {
        Some(error) => Refusal::from_quic(&error),
        None => {
            connection.close(refusal.reason.code(), refusal.detail.as_bytes());
            refusal
        }
    }
}

async fn with_handshake_timeout<T>(
    local: &LocalNode,
    step: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    tiebeam_world::timeout(local.config.handshake_timeout, step)
        .await
        .unwrap_or_else(|_| Err(Refusal::local(Reason::TooSlow, "peer didn't choose a connection in time")))
}

fn leaf_of(connection: &Connection) -> Result<LeafCertificate, Refusal> {
    let nameless = |detail: String| Refusal::local(Reason::NamelessCertificate, detail);
    let chain = connection.peer_identity().and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    let leaf = chain.and_then(|chain| chain.into_iter().next());
    let leaf = leaf.ok_or_else(|| nameless("peer presented no certificate".to_owned()))?;
    LeafCertificate::parse(&leaf).map_err(|error| nameless(error.to_string()))
}

fn layout_of(connection: &Connection) -> Result<HelloLayout, Refusal> {
    let data = connection.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
    let layout = data.and_then(|data| HelloLayout::from_alpn(&data.protocol?));
    layout.ok_or_else(|| Refusal::local(Reason::VersionMismatch, "no application protocol was agreed on"))
}

fn check_certificate(local: &LocalNode, leaf: &LeafCertificate, expected: Option<NodeId>) -> Result<(), Refusal> {
    let peer = &leaf.identity;
    if peer.cluster != local.identity.cluster {
        let detail = format!("{peer} does not belong to cluster {:?}", local.identity.cluster);
        return Err(Refusal::local(Reason::WrongCluster, detail));
    }

    if let Some(refusal) = local.denied.borrow().denies(leaf, local.first_epoch()) {
        return Err(refusal);
    }

    if let Some(expected) = expected.filter(|expected| *expected != peer.node) {
        let detail = format!("dialled {expected}, the certificate names {}", peer.node);
        return Err(Refusal::local(Reason::NodeIdMismatch, detail));
    }
    if peer.node == local.identity.node {
        return Err(Refusal::local(Reason::DialledItself, format!("{peer} dialled itself")));
    }
    if peer.role == Role::Admin && local.identity.role == Role::Admin {
        return Err(Refusal::local(Reason::RoleForbids, "administrators can't connect to each other"));
    }
    Ok(())
}

fn binding(
    local: &LocalNode,
    connection: &Connection,
    end: ConnectionEnd,
    peer: &Identity,
) -> Result<Binding, Refusal> {
    let mut exporter = [0; 32];
    if !connection.export_keying_material(&mut exporter, b"EXPORTER-Channel-Binding", b"") {
        return Err(Refusal::local(Reason::Protocol, "no keying material to bind to"));
    }

    let (dialler, acceptor) = match end {
        ConnectionEnd::Dialler => (local.identity.node, peer.node),
        ConnectionEnd::Acceptor => (peer.node, local.identity.node),
    };
    Ok(Binding { dialler, acceptor, exporter })
}

async fn read_hello(recv: &mut RecvStream) -> Result<Vec<u8>, Refusal> {
    let mut length = [0; 2];
    recv.read_exact(&mut length).await.map_err(|error| read_refusal(&error))?;
    let length = usize::from(u16::from_be_bytes(length));
    if length > HELLO_BYTES_MAX {
        let detail = format!("hello has {length} bytes, more than {HELLO_BYTES_MAX}");
        return Err(Refusal::local(Reason::Protocol, detail));
    }

    let mut message = vec![0; length];
    recv.read_exact(&mut message).await.map_err(|error| read_refusal(&error))?;
    Ok(message)
}

/// Encodes [`OFFER`] or [`KEEP`].
fn encode_choice(choice: u8, first_epoch: Option<u64>) -> Vec<u8> {
    match first_epoch {
        Some(first) => std::iter::once(choice | WITH_FIRST_EPOCH).chain(first.to_be_bytes()).collect(),
        None => vec![choice],
    }
}

/// Reads [`OFFER`] or [`KEEP`], and returns the first epoch that comes with it.
async fn read_choice(recv: &mut RecvStream, expected: u8) -> Result<Option<u64>, Refusal> {
    let mut byte = [0];
    recv.read_exact(&mut byte).await.map_err(|error| read_refusal(&error))?;
    if byte[0] == expected {
        Ok(None)
    } else if byte[0] == (expected | WITH_FIRST_EPOCH) {
        let mut first = [0; 8];
        recv.read_exact(&mut first).await.map_err(|error| read_refusal(&error))?;
        Ok(Some(u64::from_be_bytes(first)))
    } else {
        Err(Refusal::local(Reason::Protocol, format!("handshake has byte {} instead of {expected}", byte[0])))
    }
}

async fn write(send: &mut SendStream, bytes: &[u8]) -> Result<(), Refusal> {
    send.write_all(bytes).await.map_err(|error| match error {
        WriteError::ConnectionLost(error) => Refusal::from_quic(&error),
        error => Refusal::local(Reason::Protocol, format!("handshake stream: {error}")),
    })
}

fn read_refusal(error: &ReadExactError) -> Refusal {
    match error {
        ReadExactError::ReadError(ReadError::ConnectionLost(error)) => Refusal::from_quic(error),
        error => Refusal::local(Reason::Protocol, format!("handshake stream: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_offer_and_keep_are_golden() {
        assert_eq!(encode_choice(OFFER, None), [1]);
        assert_eq!(encode_choice(KEEP, None), [2]);
        assert_eq!(encode_choice(OFFER, Some(258)), [0x81, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(encode_choice(KEEP, Some(258)), [0x82, 0, 0, 0, 0, 0, 0, 1, 2]);
    }
}
