//! The messages of a tunnel. The order of variants and fields is the format.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use crate::message::Failure;

/// The version byte of a frame, which is followed by the number of its tunnel and a [`Message`].
pub(super) const VERSION: u8 = 1;

/// The maximum size of one piece of data. Tunnels take turns after each piece.
pub(crate) const DATA_BYTES_MAX: usize = 32 * 1024;

/// What a message takes of the window beside its content, so that the window also bounds the memory of tiny messages.
const OVERHEAD_BYTES: usize = 64;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Begins a tunnel.
    Open(Box<Open>),
    /// The instance is connected, so the client's data may follow.
    Continue,
    /// The head of the answer.
    Head {
        status: u16,
        headers: HeaderBlock,
        has_body: bool,
    },
    Data(Bytes),
    Trailers(HeaderBlock),
    /// The regular end of one direction. Data without it was cut.
    End,
    Failed(Failure),
    /// Permits the other node to send so many more bytes.
    Credit(u32),
    /// Ends the tunnel in both directions. Earlier messages can still be read.
    Close,
    /// Reports that so many more bytes of all tunnels have arrived. It belongs to no tunnel, and goes only to programs
    /// that support cluster version 5.
    Arrived(u32),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) service: String,
    pub(crate) instance: String,
    /// `None` asks for a TCP connection.
    pub(crate) request: Option<RequestHead>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RequestHead {
    pub(crate) method: String,
    pub(crate) target: String,
    pub(crate) headers: HeaderBlock,
    /// The whole body, or `None` if it follows [`Message::Continue`].
    pub(crate) body: Option<Bytes>,
}

/// Headers as lines of `name:value`, so that all values share one allocation.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeaderBlock(Bytes);

impl Message {
    /// Returns the number of a frame's tunnel and its message, if the frame is valid.
    pub(crate) fn decode(frame: &[u8]) -> Option<(u64, Self)> {
        codec::decode(VERSION, frame).ok()
    }

    /// Returns how much of the tunnel's window the message takes.
    pub(super) fn window_bytes(&self) -> usize {
        match self {
            Self::Open(_) | Self::Credit(_) | Self::Close | Self::Arrived(_) => 0,
            Self::Continue | Self::End | Self::Failed(_) => OVERHEAD_BYTES,
            Self::Head { headers, .. } | Self::Trailers(headers) => OVERHEAD_BYTES + headers.0.len(),
            Self::Data(data) => OVERHEAD_BYTES + data.len(),
        }
    }

    /// Returns the failure that this message means to a receiver that waits for another one.
    pub(crate) fn into_failure(self) -> Failure {
        match self {
            Self::Failed(failure) => failure,
            _ => Failure::Lost("the other node sent a message out of order".to_owned()),
        }
    }
}

impl HeaderBlock {
    pub(crate) fn new(headers: &HeaderMap) -> Self {
        let size = headers.iter().map(|(name, value)| name.as_str().len() + value.len() + 2).sum();
        let mut block = Vec::with_capacity(size);
        for (name, value) in headers {
            block.extend_from_slice(name.as_str().as_bytes());
            block.push(b':');
            block.extend_from_slice(value.as_bytes());
            block.push(b'\n');
        }
        Self(block.into())
    }

    pub(crate) fn parse(&self) -> Result<HeaderMap, Failure> {
        let mut headers = HeaderMap::new();
        for line in self.0.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let added = self.parse_line(line).and_then(|(name, value)| headers.try_append(name, value).ok());
            if added.is_none() {
                return Err(Failure::Lost("the other node sent invalid headers".to_owned()));
            }
        }
        Ok(headers)
    }

    fn parse_line(&self, line: &[u8]) -> Option<(HeaderName, HeaderValue)> {
        let colon = line.iter().position(|byte| *byte == b':')?;
        let name = HeaderName::from_bytes(&line[..colon]).ok()?;
        let value = HeaderValue::from_maybe_shared(self.0.slice_ref(&line[colon + 1..])).ok()?;
        Some((name, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_golden() {
        let headers = || HeaderBlock("h:v\n".into());
        let open = |request| Message::Open(Box::new(Open { service: "s".into(), instance: "i".into(), request }));
        let head = RequestHead { method: "M".into(), target: "/".into(), headers: headers(), body: Some("b".into()) };
        for (message, bytes) in [
            (open(None), &b"\x00\x01s\x01i\x00"[..]),
            (open(Some(head)), b"\x00\x01s\x01i\x01\x01M\x01/\x04h:v\n\x01\x01b"),
            (Message::Continue, b"\x01"),
            (Message::Head { status: 200, headers: headers(), has_body: true }, b"\x02\xc8\x04h:v\n\x01"),
            (Message::Data("x".into()), b"\x03\x01x"),
            (Message::Trailers(headers()), b"\x04\x04h:v\n"),
            (Message::End, b"\x05"),
            (Message::Failed(Failure::Timeout), b"\x06\x03"),
            (Message::Credit(9), b"\x07\x09"),
            (Message::Close, b"\x08"),
            (Message::Arrived(9), b"\x09\x09"),
        ] {
            let frame = [&[1, 7][..], bytes].concat();
            assert_eq!(codec::encode(VERSION, &(7_u64, &message)), frame);
            assert_eq!(Message::decode(&frame), Some((7, message)));
        }
    }

    #[test]
    fn headers_keep_repetitions_and_any_valid_value() {
        let block = HeaderBlock(Bytes::from_static(b"a:1\na:\nb:x:\xff\n"));
        assert_eq!(HeaderBlock::new(&block.parse().unwrap()), block);
        for invalid in ["a\n", ":1\n", "a b:1\n", "a:1\r\n"] {
            assert!(HeaderBlock(invalid.into()).parse().is_err(), "{invalid:?}");
        }
    }
}
