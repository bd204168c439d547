//! Sends requests to a node's schema registry, which has Confluent's REST API instead of declared operations.

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Method, Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::http::Node;

/// The schema registry of a node.
pub(crate) struct Registry<'a>(pub(crate) &'a Node);

impl Registry<'_> {
    /// Sends a request for a path below `/schema-registry`, and returns a successful answer.
    pub(crate) fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let request = Request::builder().method(method).uri(format!("/schema-registry{path}"));
        let body = Bytes::from(body.map(Value::to_string).unwrap_or_default());
        let answer = self.0.request(request.header(CONTENT_TYPE, "application/json").body(body)?)?;

        let node = self.0.name();
        let status = answer.status();
        let json = serde_json::from_slice::<Value>(answer.body());
        if status.is_success() {
            return json.with_context(|| format!("the server at {node} doesn't answer as a schema registry"));
        }

        let error = json.unwrap_or_default();
        if status == StatusCode::NOT_FOUND && error["error_code"].is_null() {
            bail!("node {node} has no schema registry; hint: ask a node with the feature schemas");
        }
        // The registry writes a message, and the node's check of access a detail.
        match error["message"].as_str().or_else(|| error["detail"].as_str()) {
            Some(reason) => bail!("{reason}"),
            None => bail!("node {node} answered with status {status}"),
        }
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        Ok(serde_json::from_value(self.call(Method::GET, path, None)?)?)
    }
}

/// Escapes a subject for a path. The subjects of imported files contain slashes.
pub(crate) fn segment(subject: &str) -> String {
    utf8_percent_encode(subject, NON_ALPHANUMERIC).to_string()
}

pub(super) fn versions_path(subject: &str) -> String {
    format!("/subjects/{}/versions", segment(subject))
}

pub(super) fn version_path(subject: &str, version: Option<u32>) -> String {
    let version = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
    format!("{}/{version}", versions_path(subject))
}
