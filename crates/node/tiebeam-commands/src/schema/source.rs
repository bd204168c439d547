//! Reads the registry that `tiebeam schema import` copies.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_http::HttpClient;
use tiebeam_net::input;

use crate::http::{ANSWER_TIMEOUT, runtime};

/// The longest answer of the other registry, in bytes. A longer one fails the import.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A server with the REST API of Confluent's Schema Registry.
pub(super) struct Source {
    client: HttpClient,
    url: String,
    authorization: Option<String>,
}

impl Source {
    pub(super) fn new(url: &str, basic_auth: Option<&str>) -> Result<Self> {
        let url = input::value(url).trim_end_matches('/');
        ensure!(!url.contains('@'), "the URL of the registry has a user; hint: use --basic-auth USER:PASSWORD");
        let is_http = url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
        ensure!(is_http && !url.contains(['?', '#']), "expected the URL of a registry, such as http://schemas:8081");
        ensure!(basic_auth.is_none_or(|text| text.contains(':')), "--basic-auth has no colon, expected USER:PASSWORD");
        let authorization = basic_auth.map(|text| format!("Basic {}", STANDARD.encode(input::value(text))));
        Ok(Self { client: HttpClient::from_environment(), url: url.to_owned(), authorization })
    }

    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.find(path)?.with_context(|| format!("{}{path} can't be read: status 404 Not Found", self.url))
    }

    /// Returns none for status 404.
    pub(super) fn find<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        let url = format!("{}{path}", self.url);
        let answer = runtime()?.block_on(tiebeam_world::timeout(ANSWER_TIMEOUT, self.fetch(&url)));
        let answer = answer.map_err(|_| anyhow!("{url} gave no answer in {} s", ANSWER_TIMEOUT.as_secs()))?;
        let (status, body) = answer.with_context(|| format!("{url} can't be read"))?;
        match status {
            StatusCode::OK => serde_json::from_slice(&body)
                .map(Some)
                .with_context(|| format!("{url} doesn't answer as a schema registry")),
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::UNAUTHORIZED => bail!("{url} can't be read: status {status}; hint: check --basic-auth"),
            _ => {
                let error = serde_json::from_slice::<Value>(&body).unwrap_or_default();
                let reason = error["message"].as_str().map(|reason| format!(": {reason:?}")).unwrap_or_default();
                bail!("{url} can't be read: status {status}{reason}")
            }
        }
    }

    async fn fetch(&self, url: &str) -> Result<(StatusCode, Bytes)> {
        let mut request = Request::get(url);
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.as_str());
        }
        let answer = self.client.request(request.body(Full::new(Bytes::new()))?).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        Ok((status, body.map_err(|error| anyhow!("{error}"))?.to_bytes()))
    }
}
