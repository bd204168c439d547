//! Where a request comes from: this machine, a reverse proxy, or a page of another site.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, Method, Version};

use crate::rate_limit;
use crate::tls::is_https;

/// Headers with which reverse proxies identify their clients. Headers that begin with `x-forwarded` count as well.
/// Nodes add `via` to the requests of tasks, which would otherwise give every operator the rights of the machine.
const FORWARDING_HEADERS: [&str; 11] = [
    "forwarded",
    "via",
    "x-real-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-original-host",
    "x-original-forwarded-for",
    "x-envoy-external-address",
    "true-client-ip",
    "cf-connecting-ip",
    "fastly-client-ip",
];

/// The names by which requests may address this machine, beside IP addresses and names without a dot. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostNames(Arc<[String]>);

impl HostNames {
    /// Combines the `configured` names with the machine's own name.
    pub(crate) fn new(mut configured: Vec<String>) -> Self {
        configured.extend(std::fs::read_to_string("/proc/sys/kernel/hostname").ok().map(|name| name.trim().to_owned()));
        Self(configured.into())
    }

    /// Returns whether a host, with or without a port, refers to this machine. Other sites can't own IP addresses or
    /// names without a dot.
    pub(super) fn contains(&self, host: &str) -> bool {
        let name = without_port(host).trim_end_matches('.');
        let address = name.trim_start_matches('[').trim_end_matches(']');
        address.parse::<IpAddr>().is_ok()
            || !name.contains('.')
            || name.to_ascii_lowercase().ends_with(".localhost")
            || self.0.iter().any(|known| known.eq_ignore_ascii_case(name))
    }
}

/// Why a request can't be trusted as one of a program on this machine.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotLocal {
    #[error("only programs on this machine may do this; hint: from other machines use tiebeam proxy")]
    OtherMachine,
    #[error(
        "only programs on this machine may do this, and header {header} shows that a reverse proxy or a task \
         sent this request; hint: send it to the node directly or with a token, or from other machines use \
         tiebeam proxy"
    )]
    Forwarded { header: String },
    #[error(
        "only programs on this machine may do this, and this request uses HTTP/1.0 as some reverse proxies do; \
         hint: use HTTP/1.1"
    )]
    OldHttp,
}

/// Checks that a program on this machine has sent a request directly.
pub(super) fn check_local(request: &Request) -> Result<(), NotLocal> {
    if !is_from_loopback(request) {
        return Err(NotLocal::OtherMachine);
    }
    if let Some(header) = forwarding_header(request.headers()) {
        return Err(NotLocal::Forwarded { header: header.to_owned() });
    }
    if request.version() < Version::HTTP_11 {
        return Err(NotLocal::OldHttp);
    }
    Ok(())
}

pub(super) fn is_from_loopback(request: &Request) -> bool {
    rate_limit::address(request).is_some_and(|from| from.is_loopback())
}

/// Returns whether somebody follows a link in a browser window. Frames and scripts of other sites send other
/// destinations.
pub(super) fn is_top_level_link(request: &Request) -> bool {
    let headers = request.headers();
    request.method() == Method::GET
        && header_text(headers, "sec-fetch-mode") == Some("navigate")
        && matches!(header_text(headers, "sec-fetch-dest"), None | Some("document"))
}

/// Returns whether a browser sent the request for a page of another site. Programs send neither header.
pub(super) fn is_cross_origin(request: &Request) -> bool {
    let headers = request.headers();
    match header_text(headers, "sec-fetch-site") {
        // The browser has compared the origins itself, and a reverse proxy may have changed the host since then.
        Some("same-origin") if headers.get("origin").is_none() => return false,
        None | Some("same-origin" | "none") => {}
        Some(_) => return true,
    }
    let Some(origin) = headers.get("origin") else { return false };
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    // Without encryption both schemes are accepted, since a reverse proxy may not say which one its client used.
    let origin = origin.filter(|(scheme, _)| *scheme == "https" || !is_https(request));
    let host = header_text(headers, "host");
    !matches!((origin, host), (Some(("http" | "https", origin)), Some(host)) if origin.eq_ignore_ascii_case(host))
}

pub(super) fn forwarding_header(headers: &HeaderMap) -> Option<&str> {
    headers
        .keys()
        .map(HeaderName::as_str)
        .find(|name| name.starts_with("x-forwarded") || FORWARDING_HEADERS.contains(name))
}

/// Returns the text of a header. A value that isn't text is replaced by one that never matches.
pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or("?."))
}

pub(super) fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_this_machine_are_distinguished_from_others() {
        let names = HostNames(Arc::new(["ops.example".to_owned()]));
        for host in ["127.0.0.1:4000", "127.0.0.1", "[::1]:4000", "[::1]", "localhost:4000", "core-1", "a.localhost:1"]
        {
            assert!(names.contains(host), "{host}");
        }
        assert!(names.contains("Ops.Example:4000"));
        for host in ["evil.example:4000", "127.0.0.1.evil.example", "ops.example.evil", "evil.example."] {
            assert!(!names.contains(host), "{host}");
        }
    }
}
