use std::fmt;
use std::str::FromStr;

/// The default address of a node.
pub(super) const DEFAULT: &str = "127.0.0.1:4000";

/// A node's HTTP address, as people write it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    /// A name or an address, an IPv6 address without its brackets.
    pub(super) host: String,
    /// None means 80, as in every URL.
    pub(super) port: Option<u16>,
    /// The path below which a reverse proxy serves the node. Empty, or begins with a slash and ends without one.
    path: String,
}

impl FromStr for NodeAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        // An empty environment variable counts as missing.
        let text = if text.is_empty() { DEFAULT } else { text };
        let rest = match text.split_once("://") {
            None => text,
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => {
                return Err("nodes speak HTTP without TLS; hint: from another machine use tiebeam proxy".to_owned());
            }
            Some((scheme, _)) => return Err(format!("{scheme}:// is unknown, expected http://")),
        };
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
            return Err("expected ADDRESS:PORT, [ADDRESS]:PORT for IPv6, NAME:PORT or a URL of these".to_owned());
        }
        let number = |port: &str| {
            let port = port.parse().ok().filter(|port| *port > 0);
            port.ok_or_else(|| "its port is not a number from 1 to 65535".to_owned())
        };
        let port = port.map(number).transpose()?;
        Ok(Self { host: host.to_owned(), port, path: path.trim_end_matches('/').to_owned() })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, path } = self;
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
            ("", DEFAULT),
        ] {
            assert_eq!(text.parse::<NodeAddress>().map(|address| address.to_string()).as_deref(), Ok(read));
        }
    }

    /// Fails if a typing error is only reported as an unreachable node.
    #[test]
    fn typing_errors_are_reported() {
        for (text, reason) in [
            ("https://127.0.0.1:4000", "without TLS"),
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
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
