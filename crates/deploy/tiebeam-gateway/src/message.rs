//! The messages between the gateways of two nodes. The order of variants and fields is the format.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

/// The version byte of calls and replies.
pub(crate) const VERSION: u8 = 1;

/// The maximum size of the body of a request or a response. With its headers it fits into a message between nodes.
pub const BODY_BYTES_MAX: usize = 15 * 1024 * 1024;

/// The maximum size of the path and the headers of a request. Hyper reads less than that of a response's head. A larger
/// one is refused.
pub(crate) const HEAD_BYTES_MAX: usize = 512 * 1024;

type Headers = Vec<(String, Bytes)>;

/// Asks a node to pass a request to one of its instances.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) service: String,
    pub(crate) instance: String,
    pub(crate) timeout_ms: u64,
    pub(crate) request: Request,
}

/// The answer to a [`Call`].
pub(crate) type Reply = Result<Response, Failure>;

/// A request in the terms of HTTP. A plain call is `POST /`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The path and the query.
    pub(crate) target: String,
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
}

/// Describes why one instance gave no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Failure {
    /// The instance is stopping or full. It didn't see the call, so another one gets it.
    #[error("{0}")]
    Busy(String),
    /// The instance can't be reached. It didn't see the call, so another one gets it.
    #[error("{0}")]
    Unreachable(String),
    /// The instance or the connection ended during the call, which may have been handled.
    #[error("{0}")]
    Lost(String),
    /// The instance didn't answer in time. The call may have been handled.
    #[error("it didn't answer in time")]
    Timeout,
    /// The instance doesn't take such a request, and neither do the others.
    #[error("{0}")]
    Invalid(String),
    /// The instance handled the call, and answered with this error.
    #[error("{0}")]
    Worker(String),
}

/// The beginning of the reason of a [`Failure::Lost`] whose instance has answered. Nodes of earlier releases couldn't
/// decode a variant of its own.
const INVALID_ANSWER: &str = "its answer isn't valid HTTP";

impl Failure {
    pub(crate) fn invalid_answer(reason: &str) -> Self {
        Self::Lost(format!("{INVALID_ANSWER}: {reason}"))
    }

    /// Returns whether the call was lost in a way that a repetition may avoid.
    pub(crate) fn may_be_transient_loss(&self) -> bool {
        matches!(self, Self::Lost(reason) if !reason.starts_with(INVALID_ANSWER))
    }
}

impl Request {
    /// Makes a plain call. Its media type says JSON, which is what programs that speak HTTP expect.
    pub(crate) fn call(body: Bytes) -> Self {
        Self { method: "POST".to_owned(), target: "/".to_owned(), headers: media_type("application/json"), body }
    }

    pub(crate) fn head_bytes(&self) -> usize {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len() + 8).sum();
        self.method.len() + self.target.len() + headers
    }
}

impl From<http::Request<Bytes>> for Request {
    fn from(request: http::Request<Bytes>) -> Self {
        let (head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
        Self { method: head.method.to_string(), target, headers: end_to_end(&head.headers), body }
    }
}

impl Response {
    /// Makes the response to a plain call.
    pub(crate) fn answer(body: Bytes) -> Self {
        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(&body).is_ok();
        let headers = media_type(if is_json { "application/json" } else { "application/octet-stream" });
        Self { status: StatusCode::OK.as_u16(), headers, body }
    }
}

impl From<Response> for http::Response<Bytes> {
    fn from(Response { status, headers, body }: Response) -> Self {
        let mut response = Self::new(body);
        *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
        *response.headers_mut() = header_map(headers);
        response
    }
}

fn media_type(name: &'static str) -> Headers {
    vec![("content-type".to_owned(), Bytes::from_static(name.as_bytes()))]
}

/// Returns the headers without those that concern one connection (RFC 9110, section 7.6.1).
pub(crate) fn end_to_end(headers: &HeaderMap) -> Headers {
    const HOP_BY_HOP: [&str; 9] = [
        "connection",
        "expect",
        "host",
        "keep-alive",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    let listed = headers.get_all("connection").iter().filter_map(|names| names.to_str().ok());
    let listed: Vec<&str> = listed.flat_map(|names| names.split(',')).map(str::trim).chain(HOP_BY_HOP).collect();
    let kept = headers.iter().filter(|(name, _)| !listed.iter().any(|hop| hop.eq_ignore_ascii_case(name.as_str())));
    kept.map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes()))).collect()
}

/// Leaves out headers that aren't valid, and those beyond the capacity of the map.
pub(crate) fn header_map(headers: Headers) -> HeaderMap {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_maybe_shared(value)) {
            let _ = map.try_append(name, value);
        }
    }
    map
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    #[test]
    fn messages_are_golden() {
        let headers = || vec![("h".to_owned(), Bytes::from_static(b"v"))];
        let request = Request { method: "M".into(), target: "/".into(), headers: headers(), body: "b".into() };
        let call = Call { service: "s".into(), instance: "i".into(), timeout_ms: 7, request };
        let bytes = [1, 1, b's', 1, b'i', 7, 1, b'M', 1, b'/', 1, 1, b'h', 1, b'v', 1, b'b'];
        assert_eq!(codec::encode(VERSION, &call), bytes);

        let reply: Reply = Ok(Response { status: 200, headers: headers(), body: "b".into() });
        assert_eq!(codec::encode(VERSION, &reply), [1, 0, 200, 1, 1, b'h', 1, b'v', 1, b'b']);
        let text = String::new;
        for (failure, bytes) in [
            (Failure::Busy(text()), &[1, 1, 0, 0][..]),
            (Failure::Unreachable(text()), &[1, 1, 1, 0]),
            (Failure::Lost(text()), &[1, 1, 2, 0]),
            (Failure::Timeout, &[1, 1, 3]),
            (Failure::Invalid(text()), &[1, 1, 4, 0]),
            (Failure::Worker(text()), &[1, 1, 5, 0]),
        ] {
            assert_eq!(codec::encode(VERSION, &Reply::Err(failure)), bytes);
        }
    }
}
