//! Reads answers in the format that their operation declares.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderName, RETRY_AFTER};
use http::response::Parts;
use http::{Response, StatusCode};
use serde::de::DeserializeOwned;
use tiebeam_api::Declaration;
use tiebeam_api::durable::quote_large_integers;
use tiebeam_api::operation::format::{Export, Json, JsonText, NoContent, Probe, PrometheusText, Updates};

use crate::error::{Error, ErrorKind};
use crate::transport::Body;

/// How long a body may pause. Streams of events have a heartbeat every 10 seconds.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The number of bytes that are read of an error.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// The number of characters that are shown of an error that isn't JSON.
const TEXT_CHARS_MAX: usize = 200;

/// A format of answers that the client can read.
pub trait Answer {
    /// What [`Client::send`](crate::Client::send) returns.
    type Value;

    /// Reads the body of a successful answer.
    fn read(body: AnswerReader) -> impl Future<Output = Result<Self::Value, Error>> + Send;
}

impl Answer for NoContent {
    type Value = ();

    async fn read(_: AnswerReader) -> Result<(), Error> {
        Ok(())
    }
}

impl<T: DeserializeOwned> Answer for Json<T> {
    type Value = T;

    async fn read(mut body: AnswerReader) -> Result<T, Error> {
        let bytes = body.read_to_end().await?;
        body.decode(&bytes)
    }
}

impl<T: DeserializeOwned> Answer for Probe<T> {
    type Value = T;

    async fn read(body: AnswerReader) -> Result<T, Error> {
        Json::read(body).await
    }
}

/// Integers of more than 64 bits become strings.
impl Answer for JsonText {
    type Value = serde_json::Value;

    async fn read(mut body: AnswerReader) -> Result<serde_json::Value, Error> {
        let bytes = body.read_to_end().await?;
        body.decode(quote_large_integers(&String::from_utf8_lossy(&bytes)).as_bytes())
    }
}

impl Answer for PrometheusText {
    type Value = String;

    async fn read(mut body: AnswerReader) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(&body.read_to_end().await?).into_owned())
    }
}

impl Answer for Updates {
    type Value = AnswerReader;

    async fn read(body: AnswerReader) -> Result<AnswerReader, Error> {
        Ok(body)
    }
}

impl<T> Answer for Export<T> {
    type Value = AnswerReader;

    async fn read(body: AnswerReader) -> Result<AnswerReader, Error> {
        Ok(body)
    }
}

/// Reads the body of an answer.
pub struct AnswerReader {
    node: Arc<str>,
    body: Body,
}

impl fmt::Debug for AnswerReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnswerReader").field("node", &self.node).finish_non_exhaustive()
    }
}

impl AnswerReader {
    pub(crate) fn new(node: Arc<str>, body: Body) -> Self {
        Self { node, body }
    }

    /// Waits for the next bytes; none if that was all. Cancel safe.
    ///
    /// # Errors
    /// Returns [`ErrorKind::NoAnswer`] if the connection ends, or is silent for a minute.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        tiebeam_world::consume_budget().await;
        match tiebeam_world::timeout(PAUSE_MAX, self.body.next()).await {
            Ok(bytes) => bytes.transpose(),
            Err(_) => Err(self.ended(&format!("sent nothing for {PAUSE_MAX:?}"))),
        }
    }

    /// Returns all remaining bytes.
    ///
    /// # Errors
    /// As for [`AnswerReader::next`].
    pub fn read_to_end(&mut self) -> BoxFuture<'_, Result<Vec<u8>, Error>> {
        Box::pin(self.read_up_to(usize::MAX))
    }

    async fn read_up_to(&mut self, bytes_max: usize) -> Result<Vec<u8>, Error> {
        let mut whole = Vec::new();
        while whole.len() < bytes_max
            && let Some(bytes) = self.next().await?
        {
            whole.extend_from_slice(&bytes);
        }
        Ok(whole)
    }

    /// Returns the body of an answer that is as declared, and makes an error of any other.
    pub(crate) fn expect(answer: Response<Self>, operation: &Declaration) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let (head, body) = answer.into_parts();
            let media_type = header(&head, &CONTENT_TYPE);
            let is_declared = match operation.answer {
                [] => media_type.is_empty(),
                contents => contents.iter().any(|content| media_type.starts_with(content.media_type)),
            };
            let is_failed_probe = operation.is_probe && head.status == StatusCode::SERVICE_UNAVAILABLE;
            if is_declared && (head.status.is_success() || is_failed_probe) {
                return Ok(body);
            }
            let retry_after = header(&head, &RETRY_AFTER).parse().ok().map(Duration::from_secs);
            Err(body.into_error(head.status, media_type).await.with_retry_after(retry_after))
        })
    }

    async fn into_error(mut self, status: StatusCode, media_type: &str) -> Error {
        // The status says enough if the body is lost.
        let text = self.read_up_to(ERROR_BYTES_MAX).await.unwrap_or_default();
        let problem: serde_json::Value = serde_json::from_slice(&text).unwrap_or_default();

        let node = &self.node;
        let kind = ErrorKind::of(status);
        let is_text = media_type.is_empty() || media_type.starts_with("text/plain");
        // Earlier versions send only the field `error`.
        match problem["error"].as_str() {
            Some(reason) => Error::new(kind, reason),
            None if is_text && kind != ErrorKind::UnexpectedAnswer => {
                let text = String::from_utf8_lossy(&text);
                let line: String = text.lines().next().unwrap_or_default().chars().take(TEXT_CHARS_MAX).collect();
                Error::new(kind, format!("node {node} answered {status} {line}"))
            }
            // A reverse proxy answers with a page of its own while the node is down.
            None if kind == ErrorKind::Unavailable => {
                Error::new(kind, format!("the server at {node} answered {status}"))
            }
            None => Error::new(
                ErrorKind::UnexpectedAnswer,
                format!("the server at {node} is not a Tiebeam node: it answered {status} with {media_type}"),
            ),
        }
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, json: &[u8]) -> Result<T, Error> {
        serde_json::from_slice(json).map_err(|error| {
            let message =
                format!("answer of {} can't be read: it isn't from a Tiebeam node of this version", self.node);
            Error::new(ErrorKind::UnexpectedAnswer, message).caused_by(error)
        })
    }

    pub(crate) fn ended(&self, how: &str) -> Error {
        Error::new(ErrorKind::NoAnswer, format!("node {} {how}", self.node))
    }
}

fn header<'a>(head: &'a Parts, name: &HeaderName) -> &'a str {
    head.headers.get(name).map_or("", |value| value.to_str().unwrap_or("?"))
}
