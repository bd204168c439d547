//! Determines the address at which other nodes reach this node.
//!
//! The question arises when the node listens on all interfaces and the configuration names none. The answer is the
//! source address that the operating system would use to send to another node: a connected UDP socket reports it
//! without sending anything. The node's own host name isn't used, because a name server may still know an address from
//! before the node moved.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures::future::join_all;

use crate::cluster::StartError;
use crate::config::Config;
use crate::seed::{Seed, lookup};

/// How often a seed is looked up, and the delay between attempts. Nodes that start together may not have their DNS
/// names yet.
const LOOKUPS_MAX: u32 = 10;
const LOOKUP_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Addresses reserved for documentation (RFC 5737, RFC 3849). No host answers there, but the route to them leaves this
/// machine.
const OUTSIDE_ADDRESSES: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// Returns the address to advertise, or `None` if it is the one that the node binds.
pub(crate) async fn advertised_address(config: &Config) -> Result<Option<SocketAddr>, StartError> {
    let listen = config.net.listen;
    let me = config.net.credentials.identity().node;

    if let Some(seed) = &config.advertise {
        let found = retry(|| resolve_first(seed.clone())).await;
        return found.map(Some).ok_or_else(|| StartError::Advertise(format!("{seed} can't be resolved")));
    }

    if config.net.advertise.is_some() || !listen.ip().is_unspecified() {
        return Ok(config.net.advertise);
    }

    let (own, others): (Vec<_>, Vec<_>) = lookup::targets(config).partition(|target| target.expected == Some(me));
    let [mut own, others] =
        [own, others].map(|targets| targets.into_iter().map(|target| target.seed).collect::<Vec<_>>());
    if let Some(Seed::Address(address)) = own.first() {
        return Ok(Some(*address));
    }

    let mut ip = None;
    if !others.is_empty() {
        ip = retry(|| outgoing_ip(listen, others.clone())).await;
        if ip.is_none() {
            let hint = ipv6_hint(listen);
            tracing::warn!(
                "no seed or peer can be resolved and reached, assuming that they are on other machines{hint}"
            );
        }
    }

    if ip.is_none() {
        own.extend(OUTSIDE_ADDRESSES.map(|ip| Seed::Address(SocketAddr::new(ip, 1))));
        ip = outgoing_ip(listen, own).await;
    }

    let no_route = || format!("there is no network route from {listen} to another node{}", ipv6_hint(listen));
    let ip = ip.ok_or_else(|| StartError::Advertise(no_route()))?;
    Ok(Some(SocketAddr::new(ip, listen.port())))
}

/// Returns the end of a message about nodes that can't be reached: a hint if this node can't send over IPv6.
fn ipv6_hint(listen: SocketAddr) -> String {
    if listen.is_ipv6() {
        return String::new();
    }
    format!("; hint: if the nodes have only IPv6 addresses, set listen.quic to \"[::]:{}\"", listen.port())
}

async fn retry<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> Option<T> {
    for _ in 1..LOOKUPS_MAX {
        if let Some(answer) = attempt().await {
            return Some(answer);
        }
        tiebeam_world::sleep(LOOKUP_RETRY_DELAY).await;
    }
    attempt().await
}

async fn resolve_first(seed: Seed) -> Option<SocketAddr> {
    lookup::resolve_once(seed).await.into_iter().next()
}

/// Finds the local IP address from which any of `others` is reached.
async fn outgoing_ip(listen: SocketAddr, others: Vec<Seed>) -> Option<IpAddr> {
    let found = join_all(others.into_iter().map(lookup::resolve_once)).await;
    let ips: Vec<IpAddr> = found.into_iter().flatten().filter_map(|other| source_ip(listen, other)).collect();
    // One of the others may run on this machine, and the next one elsewhere.
    ips.iter().find(|ip| !ip.is_loopback()).or_else(|| ips.first()).copied()
}

/// Asks the operating system from which address it would send to `other`. An IPv6 socket reaches both address
/// families.
fn source_ip(listen: SocketAddr, other: SocketAddr) -> Option<IpAddr> {
    let from: IpAddr = match other {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) if listen.is_ipv4() => return None,
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((from, 0)).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An operator of machines with IPv6 alone must learn why a node doesn't start.
    #[test]
    fn missing_route_of_an_ipv4_node_names_the_setting_for_ipv6() {
        let hint = |listen: &str| ipv6_hint(listen.parse().unwrap());
        assert!(hint("0.0.0.0:4400").ends_with("only IPv6 addresses, set listen.quic to \"[::]:4400\""));
        assert_eq!(hint("[::]:4400"), "");
    }
}
