//! The parts of OTLP that spans and metrics share: the description of the node, the request and its answer.

use std::time::Duration;

use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::Request;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, USER_AGENT};
use serde_json::{Value, json};
use tiebeam_world::error_chain;

use super::collector::Collector;
use crate::client::HttpClient;
use crate::retry_after::retry_after;

/// How long the collector may take to answer. Then the export fails.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The largest body of an answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 16 * 1024;

/// The reason why a collector hasn't accepted a request.
#[derive(Debug)]
pub(super) struct PostError {
    pub(super) reason: String,
    /// The shortest pause before the request is sent again; none if the specification forbids that.
    pub(super) retry_after: Option<Duration>,
}

impl PostError {
    const fn no_response(reason: String) -> Self {
        Self { reason, retry_after: Some(Duration::ZERO) }
    }
}

pub(super) fn resource(cluster: &str, node: &str) -> Value {
    let pairs = [
        ("service.name", "tiebeam"),
        ("service.namespace", cluster),
        ("service.instance.id", node),
        ("service.version", env!("CARGO_PKG_VERSION")),
    ];
    json!({ "attributes": attributes(pairs.into_iter()) })
}

pub(super) fn attributes<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Value> {
    pairs.map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

/// Sends a request, and returns the body of a successful answer. That is empty if it can't be read.
pub(super) async fn post(client: &HttpClient, collector: &Collector, body: Bytes) -> Result<Bytes, PostError> {
    let request = Request::post(&collector.endpoint).header(CONTENT_TYPE, "application/json");
    let request = request.header(USER_AGENT, concat!("tiebeam/", env!("CARGO_PKG_VERSION"))).body(Full::new(body));
    let mut request = request.map_err(|error| PostError { reason: error.to_string(), retry_after: None })?;
    request.headers_mut().extend(collector.headers.clone());

    let exchange = async {
        let response = client.request(request).await.map_err(|error| PostError::no_response(error_chain(&error)))?;
        let status = response.status();
        if !status.is_success() {
            let is_retryable = matches!(status.as_u16(), 429 | 502..=504);
            let retry_after = is_retryable.then(|| retry_after(&response).unwrap_or_default());
            return Err(PostError { reason: format!("collector answered {status}"), retry_after });
        }

        let answer = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok(answer.map(Collected::to_bytes).unwrap_or_default())
    };

    let answer = tiebeam_world::timeout(TIMEOUT, exchange).await;
    answer.map_err(|_| PostError::no_response("no response in time".to_owned()))?
}

/// Returns the number in `field` of an answer that reports a partial success, and a message about the rejected items.
pub(super) fn rejected(answer: &[u8], field: &str) -> Option<(u64, String)> {
    let answer: Value = serde_json::from_slice(answer).ok()?;
    let count = &answer["partialSuccess"][field];
    let reason = &answer["partialSuccess"]["errorMessage"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok()).filter(|count| *count > 0)?;
    Some((count, format!("collector rejected {count} items: {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_success_is_recognized() {
        for accepted in ["", "{}", r#"{"partialSuccess":{}}"#, r#"{"partialSuccess":{"rejectedDataPoints":"0"}}"#] {
            assert_eq!(rejected(accepted.as_bytes(), "rejectedDataPoints"), None);
        }
        let answer = br#"{"partialSuccess":{"rejectedSpans":"3","errorMessage":"too old"}}"#;
        assert_eq!(rejected(answer, "rejectedSpans"), Some((3, r#"collector rejected 3 items: "too old""#.to_owned())));
    }
}
