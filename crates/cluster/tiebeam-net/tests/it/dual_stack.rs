//! Tests a node whose socket serves both IP versions.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tiebeam_net::{Config, Endpoint};
use tiebeam_wire::Role;

use crate::pair::{authority, config, connect};

/// Binds an endpoint whose timeouts are longer than the test.
fn bind(mut config: Config, listen: IpAddr, advertise: IpAddr) -> Endpoint {
    config.listen = SocketAddr::new(listen, 0);
    config.advertise = Some(SocketAddr::new(advertise, 0));
    config.idle_timeout = Duration::from_secs(600);
    config.keep_alive_interval = Duration::from_secs(150);
    Endpoint::bind(config).unwrap()
}

#[allow(clippy::print_stdout, reason = "a skipped test says so")]
async fn assert_killed_peer_is_noticed(ip: IpAddr) {
    if UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        println!("not tested: this machine has no IPv6");
        return;
    }

    for has_dialled in [true, false] {
        let authority = authority();
        let ours = bind(config(&authority, 1, Role::Core), Ipv6Addr::UNSPECIFIED.into(), ip);
        let theirs = bind(config(&authority, 2, Role::Edge), ip, ip);
        let (dialler, acceptor) = if has_dialled { (&ours, &theirs) } else { (&theirs, &ours) };
        let (dialled, accepted) = connect(dialler, acceptor, None).await;
        let peer = if has_dialled { &dialled } else { &accepted }.as_ref().unwrap();

        theirs.release_port();
        // A ping may meet a datagram that the peer has sent before its end.
        for _ in 0..100 {
            peer.ping();
            if tiebeam_world::timeout(Duration::from_millis(100), peer.closed()).await.is_ok() {
                break;
            }
        }
        assert!(peer.close_reason().is_some(), "has_dialled: {has_dialled}");
    }
}

/// Also fails if the mapped address of the edge is taken for that of a NAT.
#[tokio::test]
async fn killed_ipv4_peer_is_noticed_before_any_timeout() {
    assert_killed_peer_is_noticed(Ipv4Addr::LOCALHOST.into()).await;
}

#[tokio::test]
async fn killed_ipv6_peer_is_noticed_before_any_timeout() {
    assert_killed_peer_is_noticed(Ipv6Addr::LOCALHOST.into()).await;
}
