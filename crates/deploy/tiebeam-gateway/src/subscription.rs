//! Recognises the calls that have no foreseeable end.

use http::header::{ACCEPT, CONTENT_TYPE, UPGRADE};
use http::{HeaderMap, Method};

/// Returns whether an answer is a stream of events without an end. Those that answer a POST, such as the words of a
/// model, have one.
pub(crate) fn is_subscription(method: &Method, answer: &HeaderMap) -> bool {
    *method == Method::GET
        && answer.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"))
}

/// Returns whether a request asks for an upgrade, for events or for gRPC. Such calls may be idle for hours, and would
/// keep the credit that they get in advance from other calls.
pub(crate) fn may_stay_open(request: &HeaderMap) -> bool {
    let begins_with = |name, prefix| request.get(name).is_some_and(|value| value.as_bytes().starts_with(prefix));
    request.contains_key(UPGRADE)
        || begins_with(ACCEPT, b"text/event-stream".as_slice())
        || begins_with(CONTENT_TYPE, b"application/grpc".as_slice())
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_upgrades_events_and_grpc_are_expected_to_stay_open() {
        for (name, value, expected) in [
            (UPGRADE, "websocket", true),
            (ACCEPT, "text/event-stream", true),
            (CONTENT_TYPE, "application/grpc+proto", true),
            (ACCEPT, "*/*", false),
            (CONTENT_TYPE, "application/json", false),
        ] {
            let request = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            assert_eq!(may_stay_open(&request), expected, "{value}");
        }
    }
}
