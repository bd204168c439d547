use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// The default address of a node.
const DEFAULT: &str = "127.0.0.1:4000";

/// A node's HTTP address, as people write it: `10.0.0.1:4000`, `core-1:4000` or `https://ops.example/tiebeam`.
///
/// An empty text is the default address, `127.0.0.1:4000`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    is_https: bool,
    /// A name or an address, an IPv6 address without its brackets.
    host: String,
    /// None means that of the scheme, as in every URL.
    port: Option<u16>,
    /// The path below which a reverse proxy serves the node. Empty, or begins with a slash and ends without one.
    path: String,
}

/// A text isn't a [`NodeAddress`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseAddressError(String);

impl NodeAddress {
    /// Returns whether connections use TLS.
    #[must_use]
    pub const fn is_https(&self) -> bool {
        self.is_https
    }

    /// Returns the name or the IP address.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(if self.is_https { 443 } else { 80 })
    }

    /// Returns whether the host is `localhost` or a loopback address. No name is looked up.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse().is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
    }

    /// Returns this address with `port` if it is only a host, without TLS, a port or a path.
    #[must_use]
    pub fn bare_host_with_port(&self, port: u16) -> Option<Self> {
        let is_bare = !self.is_https && self.port.is_none() && self.path.is_empty();
        is_bare.then(|| Self { port: Some(port), ..self.clone() })
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{self}{path}", if self.is_https { "" } else { "http://" })
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> Self {
        Self { is_https: false, host: address.ip().to_string(), port: Some(address.port()), path: String::new() }
    }
}

impl FromStr for NodeAddress {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        let text = text.trim();
        // An empty environment variable counts as missing.
        let text = if text.is_empty() { DEFAULT } else { text };

        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let is_https = scheme.eq_ignore_ascii_case("https");
        if !is_https && !scheme.eq_ignore_ascii_case("http") {
            return Err(ParseAddressError(format!("{scheme}:// is unknown, expected http:// or https://")));
        }

        let (authority, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        let (host, port) = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or("?"))),
            None => authority.split_once(':').map_or((authority, None), |(host, port)| (host, Some(port))),
        };

        let is_plain = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        let is_host =
            if authority.starts_with('[') { host.parse::<std::net::Ipv6Addr>().is_ok() } else { is_plain(host) };
        if host.is_empty() || !is_host || path.contains(['?', '#', ' ']) {
            let expected = "expected ADDRESS:PORT, [ADDRESS]:PORT for IPv6, NAME:PORT or a URL of these";
            return Err(ParseAddressError(expected.to_owned()));
        }

        let number = |port: &str| {
            let port = port.parse().ok().filter(|port| *port > 0);
            port.ok_or_else(|| ParseAddressError("its port is not a number from 1 to 65535".to_owned()))
        };
        let port = port.map(number).transpose()?;
        Ok(Self { is_https, host: host.to_owned(), port, path: path.trim_end_matches('/').to_owned() })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_https, host, port, path } = self;
        if *is_https {
            f.write_str("https://")?;
        }
        if host.contains(':') { write!(f, "[{host}]") } else { f.write_str(host) }?;
        if let Some(port) = port {
            write!(f, ":{port}")?;
        }
        f.write_str(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_names_and_urls_are_read() {
        for (text, read) in [
            ("10.0.0.1:4000", "10.0.0.1:4000"),
            ("core-1", "core-1"),
            ("[::1]:4000", "[::1]:4000"),
            ("http://127.0.0.1:4000/", "127.0.0.1:4000"),
            (" HTTP://core_1.example:4000/tiebeam/ ", "core_1.example:4000/tiebeam"),
            ("HTTPS://core-1/", "https://core-1"),
            ("", DEFAULT),
        ] {
            assert_eq!(text.parse::<NodeAddress>().map(|address| address.to_string()).as_deref(), Ok(read));
        }
    }

    /// Fails if a typing error is only reported as an unreachable node.
    #[test]
    fn typing_errors_are_reported() {
        for (text, reason) in [
            ("htp://127.0.0.1:4000", "htp:// is unknown"),
            ("127.0.0.1:40000000", "its port"),
            ("127.0.0.1:", "its port"),
            ("127.0.0.1:4000:1", "its port"),
            ("[::1]4000", "its port"),
            ("::1", "expected ADDRESS:PORT"),
            ("http:/127.0.0.1:4000", "its port"),
            ("me@core-1:4000", "expected ADDRESS:PORT"),
            ("core 1:4000", "expected ADDRESS:PORT"),
            ("127.0.0.1:4000/?a", "expected ADDRESS:PORT"),
        ] {
            let error = text.parse::<NodeAddress>().expect_err(text);
            assert!(error.to_string().contains(reason), "{text}: {error}");
        }
    }
}
