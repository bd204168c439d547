//! The address of a collector, and the credentials for it.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue, MaxSizeReached};
use hyper::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;

/// The headers that describe the body, which only the exporter knows.
const RESERVED_HEADERS: [&str; 4] = ["content-type", "content-length", "content-encoding", "transfer-encoding"];

/// The kind of data that a collector receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The spans of traces.
    Traces,
    /// The values of metrics.
    Metrics,
}

/// A collector that accepts OTLP over HTTP. It has no `Display`, and its `Debug` shows no secret.
#[derive(Clone)]
pub struct Collector {
    pub(super) endpoint: Uri,
    pub(super) headers: HeaderMap,
}

/// The reason why a collector can't be used. It never repeats a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCollector {
    /// The URL isn't one of HTTP.
    #[error("expected a URL such as http://127.0.0.1:4318")]
    Url,
    /// A header can't be sent.
    #[error("{0}")]
    Headers(String),
}

/// The reason why a header can't be sent to a collector. It never holds the header's value.
#[derive(Debug, thiserror::Error)]
enum HeaderError {
    #[error("expected names of HTTP headers, such as Authorization")]
    Name,
    #[error("the node sets header {0} itself")]
    Reserved(HeaderName),
    #[error("header {0} has a control character")]
    Value(HeaderName),
    #[error("header {0} is set twice; a user in the URL sets authorization too")]
    Twice(HeaderName),
    #[error(transparent)]
    TooMany(MaxSizeReached),
}

impl From<HeaderError> for InvalidCollector {
    fn from(error: HeaderError) -> Self {
        Self::Headers(error.to_string())
    }
}

impl std::fmt::Debug for Collector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Collector").field(&hide_secret_url(&self.endpoint.to_string())).finish()
    }
}

impl Collector {
    /// Describes the collector at `url`, to which each request is sent with `headers`. A URL without a path gets the
    /// usual one for `signal`. Its user and password become basic authentication.
    ///
    /// # Errors
    /// Returns [`InvalidCollector`].
    pub fn new(signal: Signal, url: &str, headers: &BTreeMap<String, String>) -> Result<Self, InvalidCollector> {
        let (endpoint, user) = split_url(signal, url).ok_or(InvalidCollector::Url)?;
        let mut collector = Self { endpoint, headers: HeaderMap::new() };

        if let Some(user) = user {
            let basic = basic_authorization(&user);
            collector.add_header(AUTHORIZATION.as_str(), &basic)?;
        }
        for (name, value) in headers {
            collector.add_header(name, value)?;
        }
        Ok(collector)
    }

    fn add_header(&mut self, name: &str, value: &str) -> Result<(), HeaderError> {
        // A wrong name may be a whole line such as `Authorization: Bearer ...`, so it isn't repeated.
        let name = HeaderName::try_from(name).map_err(|_| HeaderError::Name)?;
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(HeaderError::Reserved(name));
        }

        let Ok(mut value) = HeaderValue::try_from(value) else { return Err(HeaderError::Value(name)) };
        value.set_sensitive(true);

        match self.headers.try_insert(&name, value).map_err(HeaderError::TooMany)? {
            Some(_) => Err(HeaderError::Twice(name)),
            None => Ok(()),
        }
    }
}

/// Returns the value of the header `Authorization` for the `USER` or `USER:PASSWORD` of a URL.
fn basic_authorization(user: &str) -> String {
    let mut bytes: Vec<u8> = percent_decode_str(user).collect();
    if !user.contains(':') {
        bytes.push(b':');
    }
    format!("Basic {}", STANDARD.encode(bytes))
}

/// Returns a URL as logs and errors may show it: hidden if it has a user or a query, since either may be a secret.
#[must_use]
pub fn hide_secret_url(url: &str) -> &str {
    if url.contains(['@', '?']) { "(secret)" } else { url }
}

/// Returns the address for requests, and the `USER:PASSWORD` that was in it.
fn split_url(signal: Signal, url: &str) -> Option<(Uri, Option<String>)> {
    let uri: Uri = url.trim().parse().ok()?;
    let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
    let authority = uri.authority().filter(|authority| !authority.host().is_empty())?.as_str();
    let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));

    // A password with a slash looks like a port and a path, and the request would go to a host named like the user.
    if uri.port().is_none() && Some(host) != uri.host() {
        return None;
    }

    let path = match (uri.path(), signal) {
        ("/", Signal::Traces) => "/v1/traces",
        ("/", Signal::Metrics) => "/v1/metrics",
        (path, _) => path,
    };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    Some((format!("{scheme}://{host}{path}{query}").parse().ok()?, user.map(str::to_owned)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collector(url: &str, headers: &[(&str, &str)]) -> Result<Collector, InvalidCollector> {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Collector::new(Signal::Traces, url, &headers)
    }

    #[test]
    fn collector_must_be_an_http_url() {
        for (url, endpoint) in [
            ("http://127.0.0.1:4318", "http://127.0.0.1:4318/v1/traces"),
            ("http://[::1]", "http://[::1]/v1/traces"),
            ("https://otel.example/", "https://otel.example/v1/traces"),
            ("https://otel.example?key=1", "https://otel.example/v1/traces?key=1"),
            ("http://otel:4318/own/path", "http://otel:4318/own/path"),
        ] {
            assert_eq!(collector(url, &[]).unwrap().endpoint.to_string(), endpoint);
        }
        for url in ["127.0.0.1:4318", "ftp://otel", "http://", "", "http://otel:99999", "http://ada:se/cret@otel"] {
            assert_eq!(collector(url, &[]).unwrap_err(), InvalidCollector::Url, "{url}");
        }
        let metrics = Collector::new(Signal::Metrics, "http://otel:4318", &BTreeMap::new()).unwrap();
        assert_eq!(metrics.endpoint, "http://otel:4318/v1/metrics");
    }

    #[test]
    fn user_in_the_url_becomes_basic_authentication() {
        let found = collector("https://Aladdin:open%20sesame@otel:4318", &[("X-Tenant", "shop")]).unwrap();
        // The example of RFC 7617.
        assert_eq!(found.headers["authorization"], "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert_eq!(found.headers["x-tenant"], "shop");
        assert_eq!(format!("{found:?}"), r#"Collector("https://otel:4318/v1/traces")"#);
        assert_eq!(collector("https://key@otel", &[]).unwrap().headers["authorization"], "Basic a2V5Og==");
    }

    #[test]
    fn unusable_headers_are_refused_without_their_values() {
        for (header, reason) in [
            (("Authorization: Bearer sesame", ""), "expected names of HTTP headers"),
            (("X-Key", "open\r\nsesame"), "header x-key has a control character"),
            (("Content-Type", "sesame"), "the node sets header content-type itself"),
            (("Authorization", "Bearer sesame"), "header authorization is set twice"),
        ] {
            let error = collector("http://ada:sesame@otel", &[header]).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("sesame"), "{error}");
        }
    }
}
