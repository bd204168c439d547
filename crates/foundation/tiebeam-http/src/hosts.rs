//! Decides which hosts tasks may call.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use hyper::Uri;

/// The address of the metadata service of AWS for IPv6, which serves the same credentials as its link-local one.
const AWS_METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

/// The hosts that tasks may call. Cheap to clone.
///
/// The default allows all hosts except link-local addresses, where clouds serve the credentials of the machine. A name
/// never leads to such an address, even if it is listed: only the address itself in the list allows it.
#[derive(Clone, Debug, Default)]
pub struct AllowedHosts(Arc<[Entry]>);

/// An entry of [`AllowedHosts`] can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{entry:?} is not a host; expected a name, *.DOMAIN or an address, each with an optional :PORT")]
#[non_exhaustive]
pub struct InvalidHost {
    /// The text of the first invalid entry, as it is in the list.
    pub entry: String,
}

/// The reason why [`AllowedHosts`] don't allow a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HostRefused {
    /// There is a list, and it lacks the host.
    #[error("it isn't in tasks.hosts of the node's configuration")]
    NotListed,
    /// The host is a link-local address, which only a list can allow.
    #[error("the address is link-local; hint: tasks.hosts of the node's configuration can allow it")]
    LinkLocal,
}

#[derive(Debug)]
struct Entry {
    host: Host,
    port: Option<u16>,
}

#[derive(Debug, PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    /// In lower case, without a final dot.
    Name(String),
    /// All names that end with this text, which begins with a dot.
    Below(String),
}

impl AllowedHosts {
    /// Reads a list such as `["api.example.com", "*.example.org:443", "10.0.0.7", "[::1]:8080"]`. An empty list is the
    /// default.
    ///
    /// # Errors
    /// Returns [`InvalidHost`] for the first entry that can't be read.
    pub fn new(entries: &[String]) -> Result<Self, InvalidHost> {
        let parse = |entry: &String| Entry::parse(entry).ok_or_else(|| InvalidHost { entry: entry.clone() });
        entries.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether an entry of the list allows `url`. An empty list has none.
    fn lists(&self, url: &Uri) -> bool {
        self.entries_for(url).next().is_some()
    }

    /// Returns whether an entry of the list allows credentials to be sent to `url`. Without TLS, the entry must name
    /// the port, and that mustn't be the one of HTTPS.
    #[must_use]
    pub fn lists_for_credentials(&self, url: &Uri) -> bool {
        let is_https = url.scheme_str() == Some("https");
        self.entries_for(url).any(|entry| is_https || entry.port.is_some_and(|port| port != 443))
    }

    fn entries_for(&self, url: &Uri) -> impl Iterator<Item = &Entry> {
        let host = Host::parse(url.host().unwrap_or_default());
        let port = url.port_u16().unwrap_or_else(|| if url.scheme_str() == Some("https") { 443 } else { 80 });
        self.0.iter().filter(move |entry| entry.allows(&host, port))
    }

    /// Returns why tasks may not call `url`. The addresses of a name are checked when it is resolved.
    pub(crate) fn check(&self, url: &Uri) -> Result<(), HostRefused> {
        match Host::parse(url.host().unwrap_or_default()) {
            _ if self.lists(url) => Ok(()),
            _ if !self.0.is_empty() => Err(HostRefused::NotListed),
            Host::Address(address) if is_link_local(address) => Err(HostRefused::LinkLocal),
            _ => Ok(()),
        }
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port.parse().ok()?)),
            _ => (text, None),
        };
        let is_name = |name: &str| {
            let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            name.split('.').all(|label| !label.is_empty() && label.bytes().all(is_valid))
        };
        let host = match Host::parse(host) {
            Host::Name(name) => match name.strip_prefix("*.") {
                Some(domain) => is_name(domain).then(|| Host::Below(format!(".{domain}")))?,
                None => is_name(&name).then_some(Host::Name(name))?,
            },
            address => address,
        };
        Some(Self { host, port })
    }

    fn allows(&self, host: &Host, port: u16) -> bool {
        let is_host = match (&self.host, host) {
            (Host::Below(domain), Host::Name(name)) => name.ends_with(domain),
            (own, other) => own == other,
        };
        is_host && self.port.is_none_or(|own| own == port)
    }
}

impl Host {
    fn parse(text: &str) -> Self {
        // An IPv6 address is in brackets, and may name its interface after a percent sign.
        let address = text.trim_matches(['[', ']']).split('%').next().unwrap_or_default();
        match address.parse::<IpAddr>() {
            Ok(address) => Self::Address(address.to_canonical()),
            Err(_) => Self::Name(text.trim_end_matches('.').to_ascii_lowercase()),
        }
    }
}

/// Returns whether an address is link-local, or another way to write or to reach one.
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => {
            let [.., a, b, c, d] = address.octets();
            // Mapped and compatible addresses, and those of NAT64 (RFC 6052), end with an IPv4 address.
            let has_ipv4 = address.to_ipv4().is_some() || address.segments().starts_with(&[0x64, 0xff9b]);
            address.is_unicast_link_local()
                || address == AWS_METADATA
                || has_ipv4 && Ipv4Addr::new(a, b, c, d).is_link_local()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(entries: &[&str]) -> Result<AllowedHosts, InvalidHost> {
        AllowedHosts::new(&entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>())
    }

    fn allows(hosts: &AllowedHosts, url: &str) -> bool {
        hosts.check(&url.parse().unwrap()).is_ok()
    }

    #[test]
    fn without_a_list_all_but_link_local_addresses_are_allowed() {
        let all = AllowedHosts::default();
        for host in ["shop.example", "127.0.0.1:9", "10.0.0.1", "169.253.0.1", "[::1]", "[fd00::1]"] {
            assert!(allows(&all, &format!("http://{host}/")), "{host}");
        }
        for host in [
            "169.254.0.1",
            "ada@169.254.255.255:8080",
            "[fe80::1]",
            "[febf::1%25eth0]",
            "[::ffff:169.254.0.1]",
            "[::a9fe:1]",
            "[64:ff9b::a9fe:1]",
            "[fd00:ec2::254]",
        ] {
            assert!(!allows(&all, &format!("http://{host}/")), "{host}");
        }
    }

    #[test]
    fn a_list_allows_its_hosts_alone() {
        let listed = hosts(&["Shop.example", "*.api.example:443", "169.254.0.7", "[::1]:8080", "fd00::1"]).unwrap();
        for url in [
            "http://shop.EXAMPLE.:81/",
            "https://eu.api.example/",
            "http://169.254.0.7/",
            "http://[::1]:8080/",
            "http://[fd00:0::1]/",
        ] {
            assert!(allows(&listed, url), "{url}");
        }
        for url in [
            "http://eu.shop.example/",
            "http://shop.example@other.example/",
            "http://eu.api.example/",
            "https://api.example/",
            "https://otherapi.example/",
            "http://169.254.0.8/",
            "http://[::1]/",
        ] {
            assert!(!allows(&listed, url), "{url}");
        }
    }

    #[test]
    fn entries_that_would_never_match_are_refused() {
        for entry in ["", "*", "https://shop.example", "shop.example/pay", "shop.example:port", "10.0.0.0/8", "a.*.b"] {
            assert_eq!(hosts(&[entry]).unwrap_err().entry, entry);
        }
    }

    #[test]
    fn credentials_travel_without_tls_only_to_a_port_that_is_listed_for_it() {
        let listed = hosts(&["a.example", "b.example:443", "c.example:80"]).unwrap();
        let lists = |url: &str| listed.lists_for_credentials(&url.parse().unwrap());
        assert_eq!(["https://a.example/", "https://b.example/", "http://c.example/"].map(lists), [true; 3]);
        assert_eq!(["http://a.example/", "http://b.example:443/", "https://d.example/"].map(lists), [false; 3]);
    }
}
