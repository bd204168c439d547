//! Reads server-sent events.

use std::marker::PhantomData;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use tiebeam_api::operation::format::Events;

use crate::answer::{Answer, AnswerReader};
use crate::error::{Error, ErrorKind};

/// The events of a watch or a trace. Dropping it ends the stream.
#[derive(Debug)]
pub struct EventStream<T> {
    body: AnswerReader,
    /// Bytes that have arrived and are not yet returned.
    buffer: BytesMut,
    /// How many of them are known to contain no line end.
    searched: usize,
    /// The name of the event that is being read; empty for an ordinary one.
    name: Bytes,
    events: PhantomData<fn() -> T>,
}

impl<T> Answer for Events<T> {
    type Value = EventStream<T>;

    async fn read(body: AnswerReader) -> Result<EventStream<T>, Error> {
        Ok(EventStream { body, buffer: BytesMut::new(), searched: 0, name: Bytes::new(), events: PhantomData })
    }
}

impl<T: DeserializeOwned> EventStream<T> {
    /// Waits for the next event; none if the stream is complete. A watch is never complete. Cancel safe.
    ///
    /// # Errors
    /// Returns [`ErrorKind::Interrupted`] if events were lost, [`ErrorKind::Unavailable`] if the node can't serve any
    /// more, and [`ErrorKind::NoAnswer`] if the connection ends.
    pub async fn next(&mut self) -> Result<Option<T>, Error> {
        loop {
            let line = self.next_line().await?;
            if let Some(name) = line.strip_prefix(b"event:") {
                self.name = line.slice_ref(name.trim_ascii());
            }

            let Some(data) = line.strip_prefix(b"data:").map(<[u8]>::trim_ascii) else { continue };
            let text = || String::from_utf8_lossy(data);
            let reason = match &*std::mem::take(&mut self.name) {
                b"" => return self.body.decode(data).map(Some),
                b"over" if data == b"0" => return Ok(None),
                b"over" => format!("{} events were lost: they came faster than they could be sent", text()),
                b"error" => text().into_owned(),
                b"unavailable" => return Err(Error::new(ErrorKind::Unavailable, text())),
                // Later versions may send other events.
                _ => continue,
            };
            return Err(Error::new(ErrorKind::Interrupted, reason));
        }
    }

    async fn next_line(&mut self) -> Result<Bytes, Error> {
        loop {
            if let Some(at) = self.buffer[self.searched..].iter().position(|byte| *byte == b'\n') {
                let end = std::mem::take(&mut self.searched) + at;
                return Ok(self.buffer.split_to(end + 1).freeze());
            }
            self.searched = self.buffer.len();
            let bytes = self.body.next().await?.ok_or_else(|| self.body.ended("ended the stream"))?;
            self.buffer.extend_from_slice(&bytes);
        }
    }
}
