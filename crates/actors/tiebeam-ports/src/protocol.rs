//! The formats on a program's standard streams. `docs/guides/ports.md` describes them for the authors of programs.

mod decoder;
mod line;
#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes};
use serde_json::value::RawValue;

pub(crate) use self::decoder::{Decoder, FrameError};
use crate::error::PortError;

/// A frame begins with the length of its body (4 bytes), its kind (1 byte) and the id of its call (8 bytes).
const HEADER_BYTES: usize = 13;

// The kinds of frames.
const MESSAGE: u8 = 0;
const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const ERROR: u8 = 3;

/// Where a logged line is cut.
const OUTPUT_LINE_BYTES_MAX: usize = 4096;

/// Selects how calls and messages are written to a program's standard input and output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// No calls or messages. The program's input is empty, and its output is logged.
    #[default]
    None,
    /// The program reads `request 7 TEXT`, and answers with `reply 7 TEXT` or `error 7 TEXT`. Any other line is a
    /// message.
    Lines,
    /// The program reads `{"id":7,"request":VALUE}`, and answers with `{"id":7,"reply":VALUE}` or
    /// `{"id":7,"error":"TEXT"}`. A message is `{"message":VALUE}`. Any other line is logged.
    JsonLines,
    /// Binary frames: the length of the body in 4 bytes, the kind in 1 byte (0 message, 1 request, 2 reply, 3 error),
    /// the call's id in 8 bytes, and the body. Numbers are big-endian. Any other output ends the port.
    Frames,
}

/// One item of a program's output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Item {
    Answer {
        id: u64,
        result: Result<Bytes, PortError>,
    },
    Message(Bytes),
    /// A line for the log.
    Text(String),
}

impl Protocol {
    /// Appends the request with the id `call`, or a message if there is none.
    pub(crate) fn encode(self, call: Option<u64>, body: &[u8], out: &mut Vec<u8>) -> Result<(), PortError> {
        let refuse = |why: &str| Err(PortError::InvalidRequest(why.to_owned()));
        match self {
            Self::None => return refuse("the port has no protocol"),
            Self::Lines if body.iter().any(is_line_break) => return refuse("a line must not contain a line break"),
            Self::Lines if call.is_none() && line::id_and_text(body, b"request ").is_some() => {
                return refuse("a message must not begin with `request` and a number");
            }
            Self::Lines => {
                if let Some(id) = call {
                    out.put_slice(format!("request {id} ").as_bytes());
                }
                out.put_slice(body);
                out.push(b'\n');
            }
            Self::JsonLines => {
                // The body may be a file that an editor has saved with a byte-order mark.
                let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
                if let Err(error) = serde_json::from_slice::<&RawValue>(body) {
                    return refuse(&format!("the body is not JSON: {error}"));
                }

                match call {
                    Some(id) => out.put_slice(format!(r#"{{"id":{id},"request":"#).as_bytes()),
                    None => out.put_slice(br#"{"message":"#),
                }
                // In valid JSON a line break is only white space.
                out.extend(body.iter().map(|byte| if is_line_break(byte) { b' ' } else { *byte }));
                out.put_slice(b"}\n");
            }
            Self::Frames => {
                let Ok(length) = u32::try_from(body.len()) else { return refuse("the body exceeds 4 GiB") };
                out.put_u32(length);
                out.put_u8(if call.is_some() { REQUEST } else { MESSAGE });
                out.put_u64(call.unwrap_or(0));
                out.put_slice(body);
            }
        }
        Ok(())
    }
}

const fn is_line_break(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Converts a program's bytes to text for the log.
pub(crate) fn log_text(bytes: &[u8]) -> String {
    match bytes.split_at_checked(OUTPUT_LINE_BYTES_MAX) {
        Some((head, [_, ..])) => format!("{} [cut]", String::from_utf8_lossy(head)),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}
