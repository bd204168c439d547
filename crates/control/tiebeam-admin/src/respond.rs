//! Writes what handlers return in the format that their operation declares.

use std::convert::Infallible;

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::sse::Event;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde::Serialize;
use tiebeam_api::operation::format::{Events, Export, Json, JsonText, NoContent, Probe, PrometheusText, Updates};

use crate::event_stream;
use crate::problem::Problem;

/// A format of answers that the server can write.
pub trait Respond {
    /// What a handler returns.
    type Value;

    /// Makes the answer.
    fn respond(value: Self::Value) -> Response;
}

/// What the handler of a health check returns.
#[derive(Debug)]
pub struct ProbeResult<T> {
    /// Whether the check passes.
    pub passes: bool,
    /// The body of the answer in both cases.
    pub details: T,
}

/// An item of a stream of events.
#[derive(Debug)]
pub enum StreamItem<T> {
    /// An event.
    Event(T),
    /// The end of the stream, with the number of events that were lost.
    Over(u64),
    /// The reason why the stream can't continue.
    Error(String),
}

impl Respond for NoContent {
    type Value = ();

    fn respond((): ()) -> Response {
        StatusCode::NO_CONTENT.into_response()
    }
}

impl<T: Serialize> Respond for Json<T> {
    type Value = T;

    fn respond(value: T) -> Response {
        // `axum::Json` writes through an adapter, which costs two calls for each token.
        json_response(serde_json::to_string(&value))
    }
}

fn json_response(json: serde_json::Result<String>) -> Response {
    match json {
        Ok(json) => JsonText::respond(json),
        Err(error) => Problem::internal(error).into_response(),
    }
}

impl<T: Serialize> Respond for Probe<T> {
    type Value = ProbeResult<T>;

    fn respond(ProbeResult { passes, details }: ProbeResult<T>) -> Response {
        (if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, axum::Json(details)).into_response()
    }
}

impl Respond for JsonText {
    type Value = String;

    fn respond(json: String) -> Response {
        ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], json).into_response()
    }
}

impl Respond for PrometheusText {
    type Value = String;

    fn respond(text: String) -> Response {
        ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
    }
}

impl<T: Serialize + 'static> Respond for Events<T> {
    type Value = BoxStream<'static, StreamItem<T>>;

    fn respond(items: Self::Value) -> Response {
        let error = |reason: String| Event::default().event("error").data(reason);
        event_stream::answer(items.map(move |item| {
            Ok::<_, Infallible>(match item {
                StreamItem::Event(data) => {
                    Event::default().json_data(data).unwrap_or_else(|why| error(why.to_string()))
                }
                StreamItem::Over(lost) => Event::default().event("over").data(lost.to_string()),
                StreamItem::Error(reason) => error(reason),
            })
        }))
    }
}

/// The handler writes the events, since the ingress sends the same ones.
impl Respond for Updates {
    type Value = Response;

    fn respond(events: Response) -> Response {
        events
    }
}

/// The handler chooses the file's format and name.
impl<T> Respond for Export<T> {
    type Value = Response;

    fn respond(file: Response) -> Response {
        file
    }
}
