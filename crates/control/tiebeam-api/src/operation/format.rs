//! The formats of the bodies of requests and answers.

use std::marker::PhantomData;

use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A media type with the schema of its data.
#[derive(Debug)]
pub struct Content {
    /// The value of the header `Content-Type`, such as `application/json`.
    pub media_type: &'static str,
    /// Returns the JSON Schema; for a stream of events, that of one event's data.
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

impl Content {
    /// The media type of server-sent events.
    pub const EVENT_STREAM: &'static str = "text/event-stream";

    const fn json<T: JsonSchema>() -> Self {
        Self { media_type: "application/json", schema: SchemaGenerator::subschema_for::<T> }
    }

    const fn text(media_type: &'static str) -> Self {
        Self { media_type, schema: SchemaGenerator::subschema_for::<String> }
    }
}

/// The format of a successful answer.
pub trait AnswerFormat {
    /// The contents that the answer may have; empty if it has no body.
    #[doc(hidden)]
    const CONTENTS: &'static [Content];
    /// Whether an answer with status 503 may have the same content.
    #[doc(hidden)]
    const IS_PROBE: bool = false;
}

/// The format of a request's body, which holds a `T`.
pub trait BodyFormat<T> {
    /// Its media type and schema.
    const CONTENT: Content;

    /// Encodes a body.
    fn encode(value: &T) -> Bytes;

    /// Decodes a body.
    ///
    /// # Errors
    /// Returns what is wrong with it.
    fn decode(body: &Bytes) -> Result<T, String>;
}

/// An answer with status 204 and without a body.
#[derive(Debug)]
pub struct NoContent;

impl AnswerFormat for NoContent {
    const CONTENTS: &'static [Content] = &[];
}

/// A `T` in JSON, in a request or an answer.
#[derive(Debug)]
pub struct Json<T>(PhantomData<T>);

impl<T: JsonSchema> AnswerFormat for Json<T> {
    const CONTENTS: &'static [Content] = &[Content::json::<T>()];
}

impl<T: JsonSchema + Serialize + DeserializeOwned> BodyFormat<T> for Json<T> {
    const CONTENT: Content = Content::json::<T>();

    fn encode(value: &T) -> Bytes {
        serde_json::to_vec(value).expect("the keys of all maps in bodies are text").into()
    }

    fn decode(body: &Bytes) -> Result<T, String> {
        serde_json::from_slice(body).map_err(|error| describe_json_error(body, &error))
    }
}

fn describe_json_error(body: &[u8], error: &serde_json::Error) -> String {
    let text = std::str::from_utf8(body).unwrap_or_default();
    format!("{error}{}", tiebeam_units::syntax::json_hint(text, error.line()))
}

/// A request's `T` in JSON, where an empty body selects the defaults of all fields.
#[derive(Debug)]
pub struct JsonOrEmpty<T>(PhantomData<T>);

impl<T: JsonSchema + Serialize + DeserializeOwned> BodyFormat<T> for JsonOrEmpty<T> {
    const CONTENT: Content = Content::json::<T>();

    fn encode(value: &T) -> Bytes {
        Json::encode(value)
    }

    fn decode(body: &Bytes) -> Result<T, String> {
        if body.is_empty() { Json::decode(&Bytes::from_static(b"{}")) } else { Json::decode(body) }
    }
}

/// A request's body of any bytes.
#[derive(Debug)]
pub struct Binary<T>(PhantomData<T>);

impl BodyFormat<Bytes> for Binary<Bytes> {
    const CONTENT: Content = Content {
        media_type: "application/octet-stream",
        schema: |_| json_schema!({ "type": "string", "format": "binary" }),
    };

    fn encode(value: &Bytes) -> Bytes {
        value.clone()
    }

    fn decode(body: &Bytes) -> Result<Bytes, String> {
        Ok(body.clone())
    }
}

/// The answer of a health check: a `T` in JSON, with status 200 if the check passes and 503 if it doesn't.
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

impl<T: JsonSchema> AnswerFormat for Probe<T> {
    const CONTENTS: &'static [Content] = &[Content::json::<T>()];
    const IS_PROBE: bool = true;
}

/// An answer of server-sent events, each with a `T` in JSON.
///
/// The node ends the stream with an event `error` that has the reason, or with an event `over` that has the number of
/// events that were lost.
#[derive(Debug)]
pub struct Events<T>(PhantomData<T>);

impl<T: JsonSchema> AnswerFormat for Events<T> {
    const CONTENTS: &'static [Content] = &[Content { media_type: Content::EVENT_STREAM, ..Content::json::<T>() }];
}

/// An answer of server-sent events with what a durable actor or a workflow emits.
///
/// An unnamed event has the JSON of an emitted event, and its position as the id. The others are `notice`, `reset` and
/// `end`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Updates;

impl AnswerFormat for Updates {
    const CONTENTS: &'static [Content] = Events::<serde_json::Value>::CONTENTS;
}

/// An answer with any JSON, which the node passes on as text so that no number is rounded.
#[derive(Debug)]
#[non_exhaustive]
pub struct JsonText;

impl AnswerFormat for JsonText {
    const CONTENTS: &'static [Content] = &[Content::json::<serde_json::Value>()];
}

/// An answer in the text format of Prometheus.
#[derive(Debug)]
pub struct PrometheusText;

impl AnswerFormat for PrometheusText {
    const CONTENTS: &'static [Content] = &[Content::text("text/plain")];
}

/// An answer that is a file with many `T`: an array in JSON, or rows in CSV.
#[derive(Debug)]
pub struct Export<T>(PhantomData<T>);

impl<T: JsonSchema> AnswerFormat for Export<T> {
    const CONTENTS: &'static [Content] = &[Content::json::<Vec<T>>(), Content::text("text/csv")];
}
