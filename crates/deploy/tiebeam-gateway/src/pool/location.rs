//! Repairs the redirects that name the port of an instance, which no client can reach.

use http::header::LOCATION;
use http::{HeaderMap, HeaderValue};

/// Turns a redirect to one of the instance's own `authorities` into one to a path.
pub(super) fn remove_origin(headers: &mut HeaderMap, authorities: &[String]) {
    let Some(url) = headers.get(LOCATION).and_then(|url| url.as_bytes().strip_prefix(b"http://")) else { return };
    let end = url.iter().position(|byte| b"/?#".contains(byte)).unwrap_or(url.len());
    let (authority, rest) = url.split_at(end);
    if !authorities.iter().any(|own| own.as_bytes().eq_ignore_ascii_case(authority)) {
        return;
    }

    let path = if rest.starts_with(b"/") { rest.to_vec() } else { [b"/", rest].concat() };
    // Clients would take what follows two slashes for a host.
    if !matches!(path.get(1), Some(b'/' | b'\\'))
        && let Ok(path) = HeaderValue::try_from(path)
    {
        headers.insert(LOCATION, path);
    }
}
