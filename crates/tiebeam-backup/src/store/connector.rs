//! Lets `object_store` send its requests with the node's HTTP client, which follows no redirects.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt as _, Full};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use super::OBJECT_BYTES_MAX;

/// How long a server may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The slowest upload that doesn't time out.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 64 * 1024;

#[derive(Clone, Debug)]
pub(super) struct Connector(tiebeam_http::HttpClient);

impl Connector {
    pub(super) fn new() -> Self {
        Self(tiebeam_http::client())
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connector {
    /// Reads the whole answer, so that one that breaks off is retried like any other failure.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let timed_out = |error| HttpError::new(HttpErrorKind::Timeout, error);
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let timeout = SILENCE_MAX + Duration::from_secs(body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let sent = self.0.request(http::Request::from_parts(head, Full::new(body)));
        // A repository sends only requests that may be repeated.
        let answer = tiebeam_world::timeout(timeout, sent).await.map_err(timed_out)?;
        let (head, mut body) = answer.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?.into_parts();
        let mut bytes = Vec::new();
        while let Some(frame) = tiebeam_world::timeout(SILENCE_MAX, body.frame()).await.map_err(timed_out)? {
            let frame = frame.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
            let Some(data) = frame.data_ref() else { continue };
            if bytes.len() + data.len() > OBJECT_BYTES_MAX {
                let error = io::Error::other(format!("answer has more than {OBJECT_BYTES_MAX} bytes"));
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
            bytes.extend_from_slice(data);
        }
        let bytes = if head.status.is_success() { bytes } else { error_code(&bytes).into_bytes() };
        Ok(HttpResponse::from_parts(head, bytes.into()))
    }
}

/// Returns the code of an error of S3. The rest of it may repeat credentials, and must not reach logs.
fn error_code(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    let rest = text.split_once("<Code>").map_or("", |(_, rest)| rest);
    rest.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}
