//! The way that datagrams take to a peer: through the network, or through a relay.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use tiebeam_wire::NodeId;

/// `fd` marks a private network (RFC 4193); the project's name follows.
const RELAY_PREFIX: [u8; 8] = *b"\xfdtiebeam";
const RELAY_PORT: u16 = 1;

/// Says where datagrams are sent. A node behind a relay has an address from a range that no network uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkPath {
    pub(crate) address: SocketAddr,
    /// The address that the peer has sent to. Its firewall may refuse this machine's other addresses.
    pub(crate) local_ip: Option<IpAddr>,
}

impl NetworkPath {
    /// Returns the path through the network to `address`.
    #[must_use]
    pub const fn direct(address: SocketAddr) -> Self {
        Self { address, local_ip: None }
    }

    /// Returns the path to `node` through a relay.
    #[must_use]
    pub fn relayed(node: NodeId) -> Self {
        let mut octets = [0; 16];
        octets[..8].copy_from_slice(&RELAY_PREFIX);
        octets[8..].copy_from_slice(&node.0.to_be_bytes());
        Self { address: SocketAddr::from((Ipv6Addr::from(octets), RELAY_PORT)), local_ip: None }
    }

    /// Returns whether the path leads through a relay.
    #[must_use]
    pub fn is_relayed(self) -> bool {
        relayed_node(self.address).is_some()
    }

    /// Returns the address at the other end.
    #[must_use]
    pub const fn address(self) -> SocketAddr {
        self.address
    }

    /// Returns whether the path leads to `address`, even if only one of the two is mapped to IPv6 or has a scope.
    pub(crate) fn leads_to(self, address: SocketAddr) -> bool {
        self.address.port() == address.port() && self.address.ip().to_canonical() == address.ip().to_canonical()
    }

    /// Returns whether `address` differs from the path's only in its port.
    pub(crate) fn differs_in_port(self, address: SocketAddr) -> bool {
        self.address.port() != address.port() && self.address.ip() == address.ip()
    }
}

/// Returns the node behind a relay for which an address stands, or `None` for any other address.
pub(crate) fn relayed_node(address: SocketAddr) -> Option<NodeId> {
    let SocketAddr::V6(address) = address else { return None };
    let octets = address.ip().octets();
    let (prefix, node) = octets.split_first_chunk::<8>()?;
    (*prefix == RELAY_PREFIX).then(|| NodeId(u64::from_be_bytes(node.try_into().unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_relay_addresses_map_to_nodes() {
        for node in [1, 7, u64::MAX].map(NodeId) {
            assert_eq!(relayed_node(NetworkPath::relayed(node).address), Some(node));
        }
        assert_eq!(NetworkPath::relayed(NodeId(7)).address.to_string(), "[fd74:6965:6265:616d::7]:1");
        for other in ["127.0.0.1:1", "[::1]:1", "[fd74:6965:6265:616c::7]:1"] {
            assert_eq!(relayed_node(other.parse().unwrap()), None, "{other}");
        }
    }

    #[test]
    fn path_leads_to_each_form_of_its_address() {
        let leads = |path: &str, to: &str| NetworkPath::direct(path.parse().unwrap()).leads_to(to.parse().unwrap());
        assert!(leads("[::ffff:10.0.0.1]:1", "10.0.0.1:1"));
        assert!(leads("[fe80::1%2]:1", "[fe80::1]:1"));
        assert!(!leads("10.0.0.1:1", "10.0.0.1:2"));
        assert!(!leads("10.0.0.1:1", "10.0.0.2:1"));
    }

    #[test]
    fn another_ip_address_is_not_a_new_port() {
        let path = NetworkPath::direct("10.0.0.1:1".parse().unwrap());
        let differs = ["10.0.0.1:2", "10.0.0.1:1", "10.0.0.2:2"].map(|to| path.differs_in_port(to.parse().unwrap()));
        assert_eq!(differs, [true, false, false]);
    }
}
