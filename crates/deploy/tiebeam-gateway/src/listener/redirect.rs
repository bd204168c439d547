//! Sends the clients of plain HTTP to HTTPS.

use http::Uri;
use http::uri::Authority;

/// Returns the address with HTTPS for a request that has reached `http_port`.
///
/// A client that has named another port comes through a port mapping or a load balancer. It couldn't reach
/// `https_port` either, so it gets the default.
pub(super) fn https_url(host: &Authority, target: &Uri, http_port: u16, https_port: Option<u16>) -> String {
    let is_direct = host.port_u16().unwrap_or(80) == http_port;
    let port = https_port.filter(|port| is_direct && *port != 443).map(|port| format!(":{port}")).unwrap_or_default();
    let target = target.path_and_query().map(|target| target.as_str()).filter(|target| target.starts_with('/'));
    format!("https://{}{port}{}", host.host(), target.unwrap_or("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_for_https_is_named_only_to_a_client_that_came_directly() {
        for (host, http_port, https_port, expected) in [
            ("a.org", 80, Some(443), "https://a.org/b?c"),
            ("a.org", 80, Some(8443), "https://a.org:8443/b?c"),
            ("[::1]:8080", 8080, Some(8443), "https://[::1]:8443/b?c"),
            ("a.org", 8080, Some(8443), "https://a.org/b?c"),
            ("a.org:8080", 8080, None, "https://a.org/b?c"),
        ] {
            let url = https_url(&Authority::from_static(host), &Uri::from_static("/b?c"), http_port, https_port);
            assert_eq!(url, expected);
        }
    }
}
