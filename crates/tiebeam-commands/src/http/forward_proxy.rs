//! Finds the proxy for a node in the variables `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, as curl does.

use std::net::{IpAddr, ToSocketAddrs};

use tiebeam_admin_client::NodeAddress;

/// Returns the URL of the proxy for requests to a node; none for a node on this machine.
pub(super) fn of_environment(node: &NodeAddress) -> Option<String> {
    let variable =
        |names: [&str; 2]| names.into_iter().find_map(|name| std::env::var(name).ok().filter(|text| !text.is_empty()));
    let names = if node.is_https() { ["https_proxy", "HTTPS_PROXY"] } else { ["http_proxy", "HTTP_PROXY"] };
    let proxy = variable(names).or_else(|| variable(["all_proxy", "ALL_PROXY"]))?;
    let exceptions = variable(["no_proxy", "NO_PROXY"]).unwrap_or_default();
    if is_excepted(node.host(), &exceptions) || is_local(node) {
        return None;
    }
    // Other kinds of proxies aren't supported. The node may be reachable without one.
    (proxy.starts_with("http://") || !proxy.contains("://")).then_some(proxy)
}

/// Returns whether the node's host is this machine, by its name or because all its addresses are loopback ones.
fn is_local(node: &NodeAddress) -> bool {
    let host = node.host().to_ascii_lowercase();
    if host == "localhost" || host.ends_with(".localhost") {
        return true;
    }
    let addresses = (&*host, node.port()).to_socket_addrs();
    addresses.is_ok_and(|mut found| found.len() > 0 && found.all(|at| at.ip().to_canonical().is_loopback()))
}

/// Returns whether one of `exceptions` is the host: `*`, a name with all names below it, an address, or a network as
/// 10.0.0.0/8.
fn is_excepted(host: &str, exceptions: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    exceptions.split([',', ' ']).filter(|exception| !exception.is_empty()).any(|exception| {
        let exception = exception.trim_start_matches("*.").trim_matches('.').to_ascii_lowercase();
        let exception = exception.trim_start_matches('[').trim_end_matches(']');
        match host.parse::<IpAddr>() {
            _ if exception == "*" => true,
            Ok(address) => is_in_network(address, exception),
            Err(_) => host.strip_suffix(exception).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
        }
    })
}

fn is_in_network(address: IpAddr, network: &str) -> bool {
    let (base, length) = network.split_once('/').map_or((network, None), |(base, length)| (base, length.parse().ok()));
    let (address, base, bits): (_, _, u32) = match (address, base.parse()) {
        (IpAddr::V4(address), Ok(IpAddr::V4(base))) => (address.to_bits().into(), base.to_bits().into(), 32),
        (IpAddr::V6(address), Ok(IpAddr::V6(base))) => (address.to_bits(), base.to_bits(), 128),
        _ => return false,
    };
    let free = if network.contains('/') { length.and_then(|length| bits.checked_sub(length)) } else { Some(0) };
    let differ: u128 = address ^ base;
    free.is_some_and(|free| differ.checked_shr(free).unwrap_or(0) == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_names_addresses_and_networks() {
        let excepted = |host, exceptions| is_excepted(host, exceptions);
        for (host, exceptions) in [
            ("core-1.example", "other, example"),
            ("core-1.example", ".example"),
            ("Core-1.Example", "*.example"),
            ("example", "example"),
            ("10.0.0.7", "localhost,10.0.0.7"),
            ("10.0.0.7", "10.0.0.0/8"),
            ("fd00::7", "[fd00::7]"),
            ("fd00::7", "fd00::/8"),
            ("10.0.0.7", "0.0.0.0/0"),
            ("anything", "*"),
        ] {
            assert!(excepted(host, exceptions), "{host} in {exceptions}");
        }
        for (host, exceptions) in [
            ("core-1.example", "1.example"),
            ("core-1.example", ""),
            ("10.0.0.7", "10.0.0.70,0.7"),
            ("11.0.0.7", "10.0.0.0/8"),
            ("10.0.0.7", "10.0.0.0/x"),
            ("10.0.0.7", "fd00::/8"),
        ] {
            assert!(!excepted(host, exceptions), "{host} in {exceptions}");
        }
    }

    #[test]
    fn nodes_on_this_machine_are_recognized() {
        let here = |text: &str| is_local(&text.parse().expect("it is an address"));
        assert!(["127.0.0.1:4000", "127.8.9.1:1", "[::1]:4000", "localhost:4000"].map(here) == [true; 4]);
        assert!(!here("10.0.0.1:4000"));
    }
}
