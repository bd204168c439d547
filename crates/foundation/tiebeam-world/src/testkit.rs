//! Helps tests that run side by side, in threads or in processes of their own.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::Mutex;

use crate::lock;

/// A listener on this port marks an address as taken. No node uses the port.
const CLAIM_PORT: u16 = 4399;

/// Returns a loopback address that no other caller on this machine gets while this process lives, so that a node can
/// use its default ports there.
///
/// # Panics
/// Panics if the machine has no loopback addresses beside 127.0.0.1.
#[must_use]
pub fn claim_loopback_address() -> Ipv4Addr {
    static CLAIMS: Mutex<Vec<TcpListener>> = Mutex::new(Vec::new());

    // Processes begin at different subnets, because the nodes of a test can outlive its claims for a moment.
    let subnet_first = std::process::id() % (254 * 256);
    for subnet in (subnet_first..254 * 256).chain(0..subnet_first) {
        // Local clusters choose among the addresses that end in 1.
        for host in 2..255 {
            let address = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 0).to_bits() + subnet * 256 + host);
            match TcpListener::bind((address, CLAIM_PORT)) {
                Ok(claim) => {
                    lock(&CLAIMS).push(claim);
                    return address;
                }
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
                Err(error) => panic!("can't listen on {address}:{CLAIM_PORT}: {error}"),
            }
        }
    }

    panic!("port {CLAIM_PORT} is in use on all loopback addresses");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claimed_address_is_given_to_nobody_else() {
        let first = claim_loopback_address();
        assert!(first.is_loopback());
        assert_ne!(claim_loopback_address(), first);
        // Another process would find it taken in this way.
        assert!(TcpListener::bind((first, CLAIM_PORT)).is_err());
    }
}
