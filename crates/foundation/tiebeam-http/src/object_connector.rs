//! Lets `object_store` send its requests with the node's HTTP client, which follows no redirects.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::legacy::{Error as RequestError, ResponseFuture};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tiebeam_world::error_chain;

use crate::hosts::HostRefused;
use crate::restricted_client::{RestrictedClient, WebhookError};

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest upload that doesn't time out.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 * 1024;

/// Sends the requests of `object_store`, and fails for an answer that is too large. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ObjectConnector {
    sender: Sender,
    bytes_max: usize,
}

#[derive(Clone, Debug)]
enum Sender {
    Node(crate::client::HttpClient),
    Task(RestrictedClient),
}

impl ObjectConnector {
    /// Makes a connector for the node's own requests, which takes answers of at most `bytes_max` bytes.
    #[must_use]
    pub const fn new(client: crate::client::HttpClient, bytes_max: usize) -> Self {
        Self { sender: Sender::Node(client), bytes_max }
    }

    fn send(&self, request: Request<Full<Bytes>>) -> Result<ResponseFuture, HostRefused> {
        match &self.sender {
            Sender::Node(client) => Ok(client.request(request)),
            Sender::Task(client) => client.request(request),
        }
    }
}

impl RestrictedClient {
    /// Returns a connector for the storage at `endpoint`, which takes answers of at most `bytes_max` bytes.
    ///
    /// # Errors
    /// Returns [`WebhookError`] if `endpoint` may not be called.
    pub fn object_connector(&self, endpoint: &Uri, bytes_max: usize) -> Result<ObjectConnector, WebhookError> {
        self.check_webhook(endpoint)?;
        Ok(ObjectConnector { sender: Sender::Task(self.clone()), bytes_max })
    }
}

impl HttpConnector for ObjectConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for ObjectConnector {
    /// Reads the whole answer, so that one that breaks off is retried like any other failure.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // Backups and tasks send only requests that may be repeated, and this kind repeats those of each method.
        let timed_out = |error| HttpError::new(HttpErrorKind::Request, error);

        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let timeout = SILENCE_MAX + Duration::from_secs(body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);

        let sent = self.send(Request::from_parts(head, Full::new(body)));
        let sent = sent.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let answer = tiebeam_world::timeout(timeout, sent).await.map_err(timed_out)?;

        let (mut head, mut body) = answer.map_err(no_answer)?.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = tiebeam_world::timeout(SILENCE_MAX, body.frame()).await.map_err(timed_out)? {
            let frame = frame.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
            let Some(data) = frame.data_ref() else { continue };
            if bytes.len() + data.len() > self.bytes_max {
                let error = io::Error::other(format!("answer has more than {} bytes", self.bytes_max));
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
            bytes.extend_from_slice(data);
        }

        let bytes = if head.status.is_success() { bytes } else { error_code(&bytes).into_bytes() };
        // S3 gives status 400 to an upload that has stalled, which would end the retries.
        if head.status == StatusCode::BAD_REQUEST && bytes == b"RequestTimeout" {
            head.status = StatusCode::REQUEST_TIMEOUT;
        }

        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

/// Returns whether a refused write may succeed with a checksum, which a bucket with Object Lock requires. Writes have
/// none at first, since not every server that speaks S3 accepts one.
#[must_use]
pub fn may_need_checksum(error: &object_store::Error) -> bool {
    let text = error_chain(error);
    text.contains("InvalidRequest") || text.contains("MissingContentMD5")
}

/// Lets a request be repeated, unless the server's certificate was refused.
fn no_answer(error: RequestError) -> HttpError {
    // The error of rustls is inside those of IO, which don't give it as their source.
    let text = error_chain(&error);
    if !text.contains("invalid peer certificate") {
        return HttpError::new(HttpErrorKind::Request, error);
    }
    let hint = "the node trusts the certificate authorities of its machine, or those in SSL_CERT_FILE";
    HttpError::new(HttpErrorKind::Unknown, io::Error::other(format!("{text}; hint: {hint}")))
}

/// Returns the code of an error of S3. The rest of it may repeat credentials, and must not reach logs.
fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let rest = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    rest.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}
