//! A request in OpenAI's format, of which a caller's node reads only what it needs to pass it on.

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_api::model::{ModelSpec, ModelTask};

use crate::error::{ModelError, ModelErrorKind::Invalid};

/// The size of a request.
pub const REQUEST_BYTES_MAX: usize = 8 * 1024 * 1024;

/// An operation of OpenAI's API, or vLLM's for classifiers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Endpoint {
    /// Vectors of texts.
    Embeddings,
    /// Labels of texts.
    Classify,
    /// The answer to messages.
    Chat,
    /// The continuation of a prompt.
    Completions,
    /// The answer to an input, in OpenAI's newer format. Needs cluster version 4.
    Responses,
}

/// A request with a JSON object as its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// What it asks for.
    pub endpoint: Endpoint,
    /// Whether its answer is a stream of events.
    pub is_stream: bool,
    /// The JSON object in the format of OpenAI's API.
    pub body: Bytes,
}

#[derive(Deserialize)]
struct Head {
    model: Option<String>,
    stream: Option<bool>,
    prompt: Option<IgnoredAny>,
    input: Option<IgnoredAny>,
    messages: Option<IgnoredAny>,
}

impl Endpoint {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Embeddings, Self::Classify, Self::Chat, Self::Completions, Self::Responses];

    /// Returns its path over HTTP.
    #[must_use]
    pub const fn path(self) -> &'static str {
        match self {
            Self::Embeddings => "/v1/embeddings",
            Self::Classify => "/v1/classify",
            Self::Chat => "/v1/chat/completions",
            Self::Completions => "/v1/completions",
            Self::Responses => "/v1/responses",
        }
    }

    pub(crate) fn check(self, task: ModelTask) -> Result<(), ModelError> {
        let expected = Self::of(task);
        if self == expected || matches!((self, expected), (Self::Completions | Self::Responses, Self::Chat)) {
            return Ok(());
        }
        Err(Invalid.because(format!("its task is {task}, so it answers {} and not {}", expected.path(), self.path())))
    }

    const fn of(task: ModelTask) -> Self {
        match task {
            ModelTask::Embedding => Self::Embeddings,
            ModelTask::Classification => Self::Classify,
            _ => Self::Chat,
        }
    }
}

impl Request {
    /// Reads a request to `endpoint`, and returns it with the name of its model.
    ///
    /// # Errors
    /// If it isn't an object that names a model.
    pub fn for_endpoint(endpoint: Endpoint, body: Bytes) -> Result<(Self, String), ModelError> {
        let body = without_byte_order_mark(body);
        let head = Head::read(&body)?;
        let model = head.model.ok_or_else(|| Invalid.because("the request has no member `model`"))?;
        Ok((Self { endpoint, is_stream: head.stream == Some(true), body }, model))
    }

    /// Reads a request to a known model: an object, a text in JSON, a list of those, or a plain text.
    pub(crate) fn for_model(spec: &ModelSpec, body: Bytes) -> Result<Self, ModelError> {
        let endpoint = Endpoint::of(spec.task);
        let mut body = without_byte_order_mark(body);
        if !body.trim_ascii_start().starts_with(b"{") {
            let text = str::from_utf8(&body).map_err(|_| Invalid.because("the request is neither JSON nor UTF-8"))?;
            let is_input = |json: &Value| json.is_string() || json.is_array();
            let input = serde_json::from_str(text).ok().filter(is_input).unwrap_or_else(|| text.into());
            let request = match (endpoint, input) {
                (Endpoint::Chat, Value::Array(messages)) => json!({ "messages": messages }),
                (Endpoint::Chat, text) => json!({ "messages": [{ "role": "user", "content": text }] }),
                (_, input) => json!({ "input": input }),
            };
            body = request.to_string().into();
        }

        let head = Head::read(&body)?;
        if let Some(other) = head.model.filter(|model| *model != spec.name) {
            return Err(Invalid.because(format!("the request names another model, {other:?}")));
        }
        if head.stream == Some(true) {
            return Err(Invalid.because("only the routes below /v1/ can stream an answer"));
        }

        let endpoint = match endpoint {
            Endpoint::Chat if head.input.is_some() && head.messages.is_none() => Endpoint::Responses,
            Endpoint::Chat if head.prompt.is_some() => Endpoint::Completions,
            other => other,
        };
        Ok(Self { endpoint, is_stream: false, body })
    }
}

impl Head {
    fn read(body: &[u8]) -> Result<Self, ModelError> {
        if body.len() > REQUEST_BYTES_MAX {
            return Err(
                Invalid.because(format!("the request has {} bytes, the limit is {REQUEST_BYTES_MAX}", body.len()))
            );
        }
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(Invalid.because("the request is not a JSON object in UTF-8"));
        }
        serde_json::from_slice(body).map_err(|error| Invalid.because(format!("the request is not valid: {error}")))
    }
}

fn without_byte_order_mark(body: Bytes) -> Bytes {
    if body.starts_with("\u{feff}".as_bytes()) { body.slice(3..) } else { body }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(task: &str, body: &'static str) -> Result<(Endpoint, Value), String> {
        let spec = json!({ "name": "m", "task": task, "memory": "1GiB", "server": { "command": ["${PORT}"] } });
        let request = Request::for_model(&ModelSpec::from_json(&spec).unwrap(), body.into());
        request.map(|of| (of.endpoint, serde_json::from_slice(&of.body).unwrap())).map_err(|error| error.to_string())
    }

    #[test]
    fn texts_become_requests_of_the_models_task() {
        for (body, input) in [("42", json!("42")), ("[1] a", json!("[1] a")), ("\u{feff}[\"a\"]", json!(["a"]))] {
            assert_eq!(read("embedding", body), Ok((Endpoint::Embeddings, json!({ "input": input }))));
        }
        let messages = json!({ "messages": [{ "role": "user", "content": "{a" }] });
        assert_eq!(read("chat", r#""{a""#), Ok((Endpoint::Chat, messages)));
        assert_eq!(read("chat", r#"{"prompt":"a"}"#), Ok((Endpoint::Completions, json!({ "prompt": "a" }))));
        assert_eq!(read("chat", r#"{"input":"a"}"#), Ok((Endpoint::Responses, json!({ "input": "a" }))));
    }

    #[test]
    fn broken_object_is_not_taken_for_a_text_and_no_member_is_overruled() {
        assert!(read("embedding", r#"{"input": "a""#).unwrap_err().contains("EOF"));
        assert!(read("chat", r#"{"model":"n"}"#).unwrap_err().contains("another model"));
        assert!(read("chat", r#"{"stream":true}"#).unwrap_err().contains("can stream"));
    }
}
