//! Support for tests and fuzzing: the messages that an attacker would write, every decoder, and a slow link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tiebeam_wire::{Incarnation, NodeId, Role};
use tokio::net::UdpSocket;

use crate::hello::{Binding, ConnectionEnd, Hello};
use crate::version::{HelloLayout, ProtocolSupport, Versions};
use crate::{Cookie, Credentials, DenyList, DenyListEntry, Identity, tls};

/// Returns the client configuration of a node with `credentials`.
///
/// # Panics
/// If the credentials are invalid.
#[must_use]
pub fn client(credentials: &Credentials) -> quinn::ClientConfig {
    let config = tls::client(credentials, Versions::OURS).expect("the test's credentials can be used");
    quinn::ClientConfig::new(Arc::new(config))
}

/// Returns the server configuration of a node with `credentials`.
///
/// # Panics
/// If the credentials are invalid.
#[must_use]
pub fn server(credentials: &Credentials) -> quinn::ServerConfig {
    let config = tls::server(credentials, Versions::OURS).expect("the test's credentials can be used");
    quinn::ServerConfig::with_crypto(Arc::new(config))
}

/// Returns the hello of a node with `credentials` that has dialled `acceptor` through `connection`.
///
/// # Panics
/// If TLS provides no keying material.
#[must_use]
pub fn hello(connection: &quinn::Connection, credentials: &Credentials, cookie: &Cookie, acceptor: NodeId) -> Vec<u8> {
    let mut exporter = [0; 32];
    let exported = connection.export_keying_material(&mut exporter, b"EXPORTER-Channel-Binding", b"");
    exported.expect("the TLS handshake is complete");
    let identity = credentials.identity();
    let hello = Hello {
        node: identity.node,
        role: identity.role,
        incarnation: Incarnation(1),
        address: SocketAddr::from(([127, 0, 0, 1], 1)),
        cluster: identity.cluster.clone(),
    };
    let binding = Binding { dialler: identity.node, acceptor, exporter };
    hello.encode((HelloLayout::Range, ProtocolSupport::OURS), &binding, ConnectionEnd::Dialler, [cookie])
}

/// Returns a list that denies `nodes`.
///
/// # Panics
/// If there are too many.
#[must_use]
pub fn deny(nodes: impl IntoIterator<Item = NodeId>) -> DenyList {
    let mut list = DenyList::default();
    for node in nodes {
        list.insert(DenyListEntry::Node(node)).expect("the deny list has room");
    }
    list
}

/// Decodes `bytes` as a hello message after its length, in both layouts, and as a probe.
pub fn decode_hello(bytes: &[u8]) {
    let _ = crate::PathProbes::new(NodeId(1)).receive(bytes);
    let certificate = Identity { node: NodeId(2), name: "bob".into(), role: Role::Edge, cluster: "skies".into() };
    let cookie = Cookie::new(*b"sixteen bytes at least").expect("the cookie is long enough");
    for layout in [HelloLayout::One, HelloLayout::Range] {
        let _ = Hello::decode(
            bytes,
            (layout, ProtocolSupport::OURS),
            &certificate,
            &binding(),
            ConnectionEnd::Dialler,
            [&cookie],
        );
    }
}

/// Decodes `bytes` as frames, chunk by chunk. The first byte is the size of the chunks.
pub fn read_frames(bytes: &[u8]) {
    let Some((size, bytes)) = bytes.split_first() else { return };
    crate::peer::read_frames(bytes.chunks(usize::from(*size).max(1)));
}

/// Decodes `bytes` as messages on the handshake's stream, each as a renewal.
pub fn read_renewals(bytes: &[u8], credentials: &Credentials) {
    let mut bytes = bytes::BytesMut::from(bytes);
    while let Ok(Some(message)) = crate::certificate_watcher::take_message(&mut bytes) {
        let _ = crate::certificate_watcher::decode_renewal(
            &message,
            &credentials.authorities,
            &binding(),
            ConnectionEnd::Dialler,
        );
    }
}

/// Parses `bytes` as a node's certificate in DER.
pub fn parse_certificate(bytes: &[u8]) {
    let _ = crate::certificate::LeafCertificate::parse(bytes);
}

/// Decodes `bytes` as each message and file that joining uses.
pub fn decode_join(bytes: &[u8]) {
    crate::join::decode(bytes);
}

fn binding() -> Binding {
    Binding { dialler: NodeId(2), acceptor: NodeId(1), exporter: [7; 32] }
}

/// Forwards datagrams between a client and `to`, one each millisecond. Returns its address, and the number of bytes
/// that the client has sent.
///
/// # Panics
/// If loopback has no free port.
pub async fn slow_link(to: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let front = UdpSocket::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let back = UdpSocket::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let address = front.local_addr().expect("loopback has a free port");
    let sent = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&sent);

    tiebeam_world::spawn("test.link", async move {
        let mut client = None;
        let mut outbound = vec![0; 65_536];
        let mut inbound = vec![0; 65_536];
        loop {
            tokio::select! {
                Ok((bytes, from)) = front.recv_from(&mut outbound) => {
                    client = Some(from);
                    counted.fetch_add(bytes, Ordering::Relaxed);
                    let _ = back.send_to(&outbound[..bytes], to).await;
                    tiebeam_world::sleep(Duration::from_millis(1)).await;
                }
                Ok((bytes, _)) = back.recv_from(&mut inbound) => {
                    if let Some(client) = client {
                        let _ = front.send_to(&inbound[..bytes], client).await;
                    }
                }
            }
        }
    });

    (address, sent)
}
