//! The rules of HTTP for the headers that a proxy passes on.

use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};

/// The most headers of a request or an answer in HTTP/1. A request with more gets status 431, and an answer 502.
pub(crate) const HEADERS_MAX: usize = 1000;

/// Names the client of a request that has come through a proxy.
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// The headers that concern one connection (RFC 9110, section 7.6.1). The node answers `Expect` itself.
static HOP_BY_HOP: [HeaderName; 7] = [
    CONNECTION,
    EXPECT,
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// Removes the headers that concern one connection. Keeps an upgrade and `TE: trailers`, which the proxy passes on.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let mut names: Vec<HeaderName> = headers.keys().filter(|name| HOP_BY_HOP.contains(name)).cloned().collect();
    if names.is_empty() {
        return;
    }

    // After an upgrade to HTTP/2, the client's requests would reach the instance without a check of their paths.
    let is_http = ["h2c", "h2", "HTTP/2.0"].iter().any(|protocol| has_token(headers, &UPGRADE, protocol));
    let is_upgrade = has_token(headers, &CONNECTION, "upgrade") && !is_http;
    let upgrade = if is_upgrade { headers.get(UPGRADE).cloned() } else { None };
    let takes_trailers = has_token(headers, &TE, "trailers");

    if names.contains(&TRANSFER_ENCODING) {
        // The encoding overrides a length (RFC 9112, section 6.3).
        names.push(CONTENT_LENGTH);
    }
    let listed = tokens(headers, &CONNECTION).filter(|name| headers.contains_key(*name));
    names.extend(listed.filter_map(|name| HeaderName::try_from(name).ok()));
    for name in names {
        headers.remove(name);
    }

    if let Some(upgrade) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, upgrade);
    }
    if takes_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
}

/// Removes the upgrade that [`remove_hop_by_hop`] has kept.
pub(crate) fn remove_upgrade(headers: &mut HeaderMap) {
    if headers.remove(UPGRADE).is_some() {
        headers.remove(CONNECTION);
    }
}

/// Joins the cookies that HTTP/2 sends as several headers (RFC 9113, section 8.2.3). Many servers read only one.
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::try_from(cookies.join(&b"; "[..])) {
        headers.insert(COOKIE, joined);
    }
}

pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> + use<'a> {
    let lists = headers.get_all(name).into_iter().filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

fn has_token(headers: &HeaderMap, name: &HeaderName, wanted: &str) -> bool {
    tokens(headers, name).any(|token| token.eq_ignore_ascii_case(wanted))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_upgrades_and_the_wish_for_trailers_pass_a_hop() {
        for (before, after) in [
            ("connection: close, A\na: 1\nb: 2\nkeep-alive: 5\nexpect: 100-continue", "b: 2"),
            ("connection: keep-alive, upgrade\nupgrade: websocket", "connection: Upgrade\nupgrade: websocket"),
            ("connection: Upgrade, HTTP2-Settings\nupgrade: h2c\nhttp2-settings: A", ""),
            ("upgrade: websocket", ""),
            ("connection: te\nte: gzip, trailers\ntrailer: sum", "te: trailers\ntrailer: sum"),
            ("transfer-encoding: chunked\ncontent-length: 3", ""),
        ] {
            let mut passed = headers(before);
            remove_hop_by_hop(&mut passed);
            assert_eq!(passed, headers(after), "{before}");
        }
    }
}
