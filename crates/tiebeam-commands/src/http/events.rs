//! Reads the server-sent events of a node's answer.

use std::io::{self, BufRead, BufReader};

use ureq::Body;
use ureq::http::Response;

/// An event of a watch.
pub(crate) enum Event {
    /// A change, as one line of JSON.
    Data(String),
    /// The reason why the node ends the stream.
    Error(String),
}

/// Returns the events as they arrive.
pub(crate) fn events(answer: Response<Body>) -> impl Iterator<Item = io::Result<Event>> {
    let mut is_error = false;
    BufReader::new(answer.into_body().into_reader()).lines().filter_map(move |line| {
        let line = match line {
            Ok(line) => line,
            Err(error) => return Some(Err(error)),
        };
        is_error |= line.strip_prefix("event:").is_some_and(|kind| kind.trim() == "error");
        let data = line.strip_prefix("data:")?.trim_start().to_owned();
        Some(Ok(if is_error { Event::Error(data) } else { Event::Data(data) }))
    })
}
