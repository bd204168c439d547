use bytes::{Buf, Bytes};

use super::{ERROR, HEADER_BYTES, Item, MESSAGE, OUTPUT_LINE_BYTES_MAX, Protocol, REPLY, line, log_text};
use crate::error::PortError;

/// The least room for one read.
const READ_BYTES: usize = 16 * 1024;

/// How much longer than its body a line may be, for the id and the names of fields.
const ENVELOPE_BYTES_MAX: usize = 256;

/// Splits one stream of a program into items. Buffers at most one item of the largest size, and one read.
pub(crate) struct Decoder {
    protocol: Protocol,
    body_bytes_max: usize,
    buffer: Vec<u8>,
    /// Where the next item begins in the buffer.
    start: usize,
    /// How many bytes of the next line contain no ending.
    searched: usize,
    /// Set while the rest of a line that was too long is discarded.
    is_skipping: bool,
}

/// A program has written something that is no frame. The frames after it can't be found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error(
        "wrote a frame of {length} bytes, but the limit is {limit}; it begins with \"{beginning}\". \
         Text must go to standard error"
    )]
    TooLarge { length: usize, limit: usize, beginning: String },
    #[error("wrote a frame of kind {kind}, but may only write 0 (message), 2 (reply) and 3 (error)")]
    UnknownKind { kind: u8 },
}

impl Decoder {
    pub(crate) const fn new(protocol: Protocol, body_bytes_max: usize) -> Self {
        Self { protocol, body_bytes_max, buffer: Vec::new(), start: 0, searched: 0, is_skipping: false }
    }

    /// Returns the buffer to which the caller appends what it reads.
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        if self.buffer.is_empty() {
            self.buffer.shrink_to(4 * READ_BYTES);
        }
        self.buffer.reserve(READ_BYTES);
        &mut self.buffer
    }

    /// Returns the next item, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// The program's protocol error, if no further item can be found.
    pub(crate) fn next(&mut self) -> Result<Option<Item>, FrameError> {
        if self.protocol == Protocol::Frames { self.next_frame() } else { Ok(self.next_line()) }
    }

    /// Returns what is left at the end of the stream. It is only logged, because the program may have died within it.
    pub(crate) fn finish(self) -> Option<Item> {
        let rest = &self.buffer[self.start..];
        (!rest.is_empty() && !self.is_skipping).then(|| Item::Text(log_text(rest)))
    }

    fn next_line(&mut self) -> Option<Item> {
        let is_log = self.protocol == Protocol::None;
        let line_bytes_max = if is_log { OUTPUT_LINE_BYTES_MAX } else { self.body_bytes_max + ENVELOPE_BYTES_MAX };

        loop {
            let rest = &self.buffer[self.start..];
            // Progress bars end their lines with a carriage return alone.
            let ending = rest[self.searched..].iter().position(|&byte| byte == b'\n' || (is_log && byte == b'\r'));
            let length = ending.map_or(rest.len(), |ending| self.searched + ending);
            if ending.is_none() && length <= line_bytes_max && !self.is_skipping {
                self.searched = length;
                return None;
            }

            let is_skipped = std::mem::replace(&mut self.is_skipping, ending.is_none());
            let item = if is_skipped { None } else { self.parse(&rest[..length], line_bytes_max) };
            self.start += length + usize::from(ending.is_some());
            self.searched = 0;

            if item.is_some() || ending.is_none() {
                return item;
            }
        }
    }

    fn parse(&self, raw: &[u8], line_bytes_max: usize) -> Option<Item> {
        let text = raw.strip_prefix("\u{feff}".as_bytes()).unwrap_or(raw);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        let is_too_long = raw.len() > line_bytes_max;

        let item = match self.protocol {
            Protocol::Lines => line::parse_plain(text),
            _ if text.is_empty() => return None,
            Protocol::JsonLines if is_too_long => match line::json_answer_id(text) {
                Some(id) => self.too_large(id),
                None => Item::Text(log_text(text)),
            },
            Protocol::JsonLines => line::parse_json(text),
            Protocol::None | Protocol::Frames => Item::Text(log_text(text)),
        };

        Some(match item {
            Item::Answer { id, result: Ok(body) } if body.len() > self.body_bytes_max => self.too_large(id),
            Item::Answer { id, .. } if is_too_long => self.too_large(id),
            Item::Message(body) if body.len() > self.body_bytes_max => Item::Text(log_text(text)),
            item => item,
        })
    }

    fn too_large(&self, id: u64) -> Item {
        let why = format!("it is larger than the limit of {} bytes", self.body_bytes_max);
        Item::Answer { id, result: Err(PortError::InvalidReply(why)) }
    }

    /// Takes the next frame from the buffer. Returns `None`, and consumes nothing, until all of it has arrived.
    fn next_frame(&mut self) -> Result<Option<Item>, FrameError> {
        let rest = &self.buffer[self.start..];
        let mut fields = rest;
        // Each field is checked as soon as it has arrived: printed text may be shorter than a header.
        let Ok(length) = fields.try_get_u32().map(|length| length as usize) else { return Ok(None) };
        if length > self.body_bytes_max {
            let beginning = rest[..rest.len().min(32)].escape_ascii().to_string();
            return Err(FrameError::TooLarge { length, limit: self.body_bytes_max, beginning });
        }

        let Ok(kind) = fields.try_get_u8() else { return Ok(None) };
        if ![MESSAGE, REPLY, ERROR].contains(&kind) {
            return Err(FrameError::UnknownKind { kind });
        }

        let Ok(id) = fields.try_get_u64() else { return Ok(None) };
        let Some(body) = fields.get(..length) else { return Ok(None) };

        let item = match kind {
            MESSAGE => Item::Message(Bytes::copy_from_slice(body)),
            REPLY => Item::Answer { id, result: Ok(Bytes::copy_from_slice(body)) },
            _ => Item::Answer { id, result: Err(PortError::Program(String::from_utf8_lossy(body).into_owned())) },
        };
        self.start += HEADER_BYTES + length;
        Ok(Some(item))
    }
}
