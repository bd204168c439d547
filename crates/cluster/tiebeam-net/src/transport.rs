//! The QUIC settings for nodes with short network paths, and the UDP socket.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use quinn_proto::{
    AckFrequencyConfig, EndpointConfig, IdleTimeout, MtuDiscoveryConfig, RandomConnectionIdGenerator, TransportConfig,
    VarInt,
};
use socket2::{Domain, Protocol, Socket, Type};

use crate::datagrams::SimulatedSocket;
use crate::{Config, quic};

/// The maximum number of concurrent Raft requests of one peer.
pub(crate) const RAFT_STREAMS_MAX: u32 = 64;
/// The maximum number of concurrent requests of one peer for all other services. The limits are separate, so that
/// requests that wait for a leader can't prevent its election.
pub(crate) const REQUEST_STREAMS_MAX: u32 = 192;
/// The maximum number of bidirectional streams of a peer: its requests and the handshake. quinn allocates about 1 kB
/// for each permitted stream of each connection (quinn issue 2600): 128 MiB with 500 peers, 1 MiB with 4.
const BIDI_STREAMS_MAX: u32 = RAFT_STREAMS_MAX + REQUEST_STREAMS_MAX + 2;
/// The maximum number of unidirectional streams of a peer: sixteen lanes for actors, nine for registries, four for
/// short requests, two for gossip, two for relayed datagrams, and one for the tunnels of the gateway.
pub(crate) const UNI_STREAMS_MAX: u32 = 34;

/// The flow control window of a stream in bytes. A 16 MiB body takes a few round trips.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The flow control window of a connection in bytes, for each direction.
const CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// The maximum datagram size that MTU discovery tries: the payload of a 9,000-byte jumbo frame with IPv6 and UDP
/// headers. Most of the cost of a datagram doesn't depend on its size: with 1,452 bytes, the throughput of large
/// bodies was a third lower.
const DATAGRAM_BYTES_MAX: u16 = 8952;

pub(crate) fn config(config: &Config) -> Arc<TransportConfig> {
    let idle = IdleTimeout::try_from(config.idle_timeout).unwrap_or_else(|_| VarInt::MAX.into());
    let mut ack = AckFrequencyConfig::default();
    // A lost last packet is repaired after a few round trips plus this delay. The default of peers is 25 ms.
    ack.max_ack_delay(Some(Duration::from_millis(4)));

    let mut discovery = MtuDiscoveryConfig::default();
    discovery.upper_bound(DATAGRAM_BYTES_MAX);

    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(Some(idle))
        .keep_alive_interval(Some(config.keep_alive_interval))
        .max_concurrent_bidi_streams(BIDI_STREAMS_MAX.into())
        .max_concurrent_uni_streams(UNI_STREAMS_MAX.into())
        .stream_receive_window(STREAM_WINDOW_BYTES.into())
        .receive_window(CONNECTION_WINDOW_BYTES.into())
        .send_window(u64::from(CONNECTION_WINDOW_BYTES))
        // The first lost packet is repeated after three times this value. The default of 333 ms is intended for the
        // internet.
        .initial_rtt(Duration::from_millis(15))
        .mtu_discovery_config(Some(discovery))
        .ack_frequency_config(Some(ack))
        // Serve streams in turn. When they were served one after the other, a lane full of large bodies delayed a ping
        // on another lane by 200 ms; now by 17 ms, with the same throughput (`make bench-net`, ping in flood).
        .send_fairness(true)
        .congestion_controller_factory(Arc::new(quic::Congestion::default()))
        .datagram_receive_buffer_size(None);
    Arc::new(transport)
}

/// Returns the socket, or the adapter for [`Config::datagrams`].
pub(crate) fn socket(config: &Config) -> io::Result<Arc<dyn quic::Socket>> {
    Ok(match &config.datagrams {
        Some(datagrams) => Arc::new(SimulatedSocket::new(Arc::clone(datagrams))),
        None => Arc::new(quic::UdpSocket::new(bind(config.listen, config.socket_buffer_bytes)?)?),
    })
}

/// Binds the socket and requests large buffers. Logs a warning if the kernel grants smaller ones, which lose packets
/// under load.
pub(crate) fn bind(address: SocketAddr, buffer_bytes: usize) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        // Don't rely on the system's default (net.ipv6.bindv6only). This fails on systems without IPv4.
        let _ = socket.set_only_v6(false);
    }
    socket.bind(&address.into())?;

    // Some kernels return an error when they grant less, so only the resulting size matters.
    let _ = socket.set_recv_buffer_size(buffer_bytes);
    let _ = socket.set_send_buffer_size(buffer_bytes);
    let receive = socket.recv_buffer_size()?;
    let send = socket.send_buffer_size()?;
    if receive.min(send) < buffer_bytes {
        tracing::warn!(
            asked = buffer_bytes,
            receive,
            send,
            "udp buffers are smaller than asked; raise net.core.rmem_max and net.core.wmem_max"
        );
    }

    Ok(socket.into())
}

/// Creates the endpoint's configuration. The reset key is derived from the node's private key. So a restarted node can
/// tell peers at once that it doesn't know their connections, and they needn't wait for the idle timeout.
pub(crate) fn endpoint(config: &Config) -> EndpointConfig {
    let node_key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, config.credentials.key.secret_der());
    let seed = ring::hmac::sign(&node_key, b"tiebeam-stateless-reset-v1");
    let reset_key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, seed.as_ref());
    let mut endpoint = EndpointConfig::new(Arc::new(reset_key));
    endpoint.max_udp_payload_size(DATAGRAM_BYTES_MAX).expect("the size is at least 1,200 bytes");
    // quinn's default generator marks ids with a key that changes at each start, so packets for ids of the previous
    // start would be ignored.
    endpoint.cid_generator(|| Box::new(RandomConnectionIdGenerator::new(8)));
    endpoint
}
