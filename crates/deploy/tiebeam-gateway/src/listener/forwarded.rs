//! Tells an instance where a request comes from, and keeps clients from lying about it.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName, HeaderValue};
use tiebeam_admin::Network;

use crate::headers::FORWARDED_FOR as FOR;

const PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(super) const PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
/// Names the owner of the token with which a service that isn't public was called.
pub(super) const USER: HeaderName = HeaderName::from_static("tiebeam-user");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Http,
    Https,
    /// The client sends plain HTTP to an address for HTTPS.
    HttpToHttps,
}

/// The other end of a connection.
pub(super) struct Peer {
    address: IpAddr,
    address_text: HeaderValue,
    pub(super) transport: Transport,
    is_trusted: bool,
}

impl Peer {
    pub(super) fn new(address: IpAddr, transport: Transport, proxies: &[Network]) -> Self {
        let address = address.to_canonical();
        Self { address, address_text: to_header(address), transport, is_trusted: is_among(address, proxies) }
    }

    /// Sets the forwarding headers of a request for `host`, and returns the address of its client.
    pub(super) fn describe(&self, headers: &mut HeaderMap, host: HeaderValue, proxies: &[Network]) -> IpAddr {
        let forged: Vec<HeaderName> = headers.keys().filter(|name| !self.may_send(name.as_str())).cloned().collect();
        for name in forged {
            headers.remove(name);
        }
        let client = self.client(headers, proxies);
        headers.insert(FOR, if client == self.address { self.address_text.clone() } else { to_header(client) });
        let scheme = if self.transport == Transport::Https { "https" } else { "http" };
        headers.entry(PROTO).or_insert_with(|| HeaderValue::from_static(scheme));
        headers.entry(HOST).or_insert(host);
        client
    }

    /// Returns the address of a request's client.
    pub(super) fn client(&self, headers: &HeaderMap, proxies: &[Network]) -> IpAddr {
        if self.is_trusted { self.client_behind(headers, proxies) } else { self.address }
    }

    /// Returns whether a request's client has used HTTPS, here or at a trusted proxy.
    pub(super) fn is_https(&self, headers: &HeaderMap) -> bool {
        match headers.get(PROTO).filter(|_| self.is_trusted) {
            Some(scheme) => scheme.as_bytes().get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"https")),
            None => self.transport == Transport::Https,
        }
    }

    fn may_send(&self, name: &str) -> bool {
        let is_forwarding = |name: &str| name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip");
        // CGI and WSGI give both spellings the same variable.
        if name.contains('_') {
            let name = name.replace('_', "-");
            return name != "tiebeam-user" && !is_forwarding(&name);
        }
        name != "tiebeam-user" && (self.is_trusted || !is_forwarding(name))
    }

    /// Returns the last address of `X-Forwarded-For` that is no trusted proxy. The client may have invented earlier
    /// ones.
    fn client_behind(&self, headers: &HeaderMap, proxies: &[Network]) -> IpAddr {
        let lines = headers.get_all(FOR).into_iter().rev();
        let hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut client = self.address;
        for hop in hops.map_while(parse_hop) {
            client = hop;
            if !is_among(hop, proxies) {
                break;
            }
        }
        client
    }
}

/// Reads an address, to which some load balancers add the port.
fn parse_hop(hop: &[u8]) -> Option<IpAddr> {
    let hop = str::from_utf8(hop).ok()?.trim();
    let address = hop.parse::<IpAddr>().or_else(|_| hop.parse::<SocketAddr>().map(|with_port| with_port.ip()));
    Some(address.ok()?.to_canonical())
}

fn is_among(address: IpAddr, networks: &[Network]) -> bool {
    networks.iter().any(|network| network.contains(address))
}

fn to_header(address: IpAddr) -> HeaderValue {
    HeaderValue::try_from(address.to_string()).expect("an address has only visible characters")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(from: &str) -> Vec<String> {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-forwarded-for", "192.0.2.1, 192.0.2.2:555"),
            ("x-forwarded-for", "10.0.0.2"),
            ("x-forwarded-proto", "https"),
            ("x_forwarded_for", "192.0.2.3"),
            ("tiebeam-user", "root"),
        ] {
            headers.append(name, HeaderValue::from_static(value));
        }
        let proxies: [Network; 1] = ["10.0.0.0/8".parse().unwrap()];
        let peer = Peer::new(from.parse().unwrap(), Transport::Http, &proxies);
        let client = peer.describe(&mut headers, HeaderValue::from_static("shop"), &proxies);
        assert_eq!(headers["x-forwarded-for"], client.to_string());
        let mut lines: Vec<_> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        lines.sort();
        lines
    }

    #[test]
    fn only_a_trusted_proxy_can_vouch_for_https() {
        let headers = HeaderMap::from_iter([(PROTO, HeaderValue::from_static("https"))]);
        let proxies: [Network; 1] = ["10.0.0.0/8".parse().unwrap()];
        let is_https = |from: &str| Peer::new(from.parse().unwrap(), Transport::Http, &proxies).is_https(&headers);
        assert_eq!(["10.0.0.1", "192.0.2.9"].map(is_https), [true, false]);
    }

    #[test]
    fn only_a_trusted_proxy_can_name_another_client() {
        assert_eq!(
            describe("192.0.2.9"),
            ["x-forwarded-for: 192.0.2.9", "x-forwarded-host: shop", "x-forwarded-proto: http"]
        );
        assert_eq!(
            describe("::ffff:10.0.0.1"),
            ["x-forwarded-for: 192.0.2.2", "x-forwarded-host: shop", "x-forwarded-proto: https"]
        );
    }
}
