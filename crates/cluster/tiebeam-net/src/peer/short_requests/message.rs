//! The messages on the lanes of [`Service::REQUEST`]; `protocol.md` has the format. Does no IO.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::Service;
use crate::lane::SendError;
use crate::peer::LaneSender;
use crate::peer::response::ResponseStatus;

/// A short message. The sender of a request chooses its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Request {
        id: u64,
        service: Service,
        body: Bytes,
    },
    Response {
        head: ResponseHead,
        body: Bytes,
    },
    /// The sender of the request has stopped waiting.
    Cancel {
        id: u64,
    },
}

/// The beginning of a response, also of one on a stream of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseHead {
    pub(super) id: u64,
    pub(super) status: ResponseStatus,
}

/// Reports that a peer has violated the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProtocolViolation(pub(in crate::peer) &'static str);

impl Message {
    pub(crate) fn read(mut frame: Bytes) -> Result<Self, ProtocolViolation> {
        if frame.len() < HEAD_BYTES {
            return Err(ProtocolViolation("short message has no header"));
        }

        let message = match frame.get_u8() {
            REQUEST => {
                let id = frame.get_u64();
                if frame.len() < 2 {
                    return Err(ProtocolViolation("short request has no service"));
                }
                Self::Request { id, service: Service(frame.get_u16()), body: frame }
            }
            RESPONSE => Self::Response { head: ResponseHead::take(&mut frame)?, body: frame },
            CANCEL => return Ok(Self::Cancel { id: frame.get_u64() }),
            _ => return Err(ProtocolViolation("short message has an unknown kind")),
        };

        match &message {
            Self::Request { body, .. } | Self::Response { body, .. } if body.len() > SHORT_BYTES_MAX => {
                Err(ProtocolViolation("short message is too long"))
            }
            _ => Ok(message),
        }
    }

    pub(super) fn queue(self, lane: &LaneSender) -> Result<usize, SendError> {
        match self {
            Self::Request { id, service, body } => lane.queue(HEAD_BYTES + 2 + body.len(), |buffer| {
                buffer.put_u8(REQUEST);
                buffer.put_u64(id);
                buffer.put_u16(service.0);
                buffer.put_slice(&body);
            }),
            Self::Response { head, body } => lane.queue(HEAD_BYTES + 1 + body.len(), |buffer| {
                buffer.put_u8(RESPONSE);
                head.put(buffer);
                buffer.put_slice(&body);
            }),
            Self::Cancel { id } => lane.queue(HEAD_BYTES, |buffer| {
                buffer.put_u8(CANCEL);
                buffer.put_u64(id);
            }),
        }
    }
}

impl ResponseHead {
    pub(super) fn to_bytes(self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(RESPONSE_HEAD_BYTES);
        self.put(&mut bytes);
        bytes.freeze()
    }

    fn put(self, buffer: &mut BytesMut) {
        buffer.put_u64(self.id);
        buffer.put_u8(self.status as u8);
    }

    /// Removes the head from the beginning of a response.
    pub(super) fn take(bytes: &mut Bytes) -> Result<Self, ProtocolViolation> {
        if bytes.len() < RESPONSE_HEAD_BYTES {
            return Err(ProtocolViolation("response has no header"));
        }
        let id = bytes.get_u64();
        let status =
            ResponseStatus::from_byte(bytes.get_u8()).ok_or(ProtocolViolation("response has an unknown status"))?;
        Ok(Self { id, status })
    }
}

/// The maximum size of a short message's body in bytes. A longer one would delay the others.
pub(super) const SHORT_BYTES_MAX: usize = 32 * 1024;
const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
const CANCEL: u8 = 2;
/// The size of the head of each message: its type and an id.
const HEAD_BYTES: usize = 9;
/// The size of the head of a response: the id of the request and the status.
pub(in crate::peer) const RESPONSE_HEAD_BYTES: usize = 9;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Message, ProtocolViolation> {
        Message::read(Bytes::copy_from_slice(bytes))
    }

    /// These bytes are in the documentation, and nodes of different versions rely on them.
    #[test]
    fn messages_are_golden() {
        let request = Message::Request { id: 258, service: Service::GROUP, body: Bytes::from_static(b"hi") };
        assert_eq!(read(b"\0\0\0\0\0\0\0\x01\x02\0\x03hi"), Ok(request));
        let head = ResponseHead { id: 1, status: ResponseStatus::Failed };
        assert_eq!(
            read(b"\x01\0\0\0\0\0\0\0\x01\x01no"),
            Ok(Message::Response { head, body: Bytes::from_static(b"no") })
        );
        assert_eq!(head.to_bytes()[..], *b"\0\0\0\0\0\0\0\x01\x01");
        assert_eq!(read(b"\x02\0\0\0\0\0\0\0\x07"), Ok(Message::Cancel { id: 7 }));
    }

    #[test]
    fn invalid_messages_are_refused() {
        for bytes in
            [&b""[..], b"\0\0\0", b"\0\0\0\0\0\0\0\0\x01\0", b"\x01\0\0\0\0\0\0\0\x01", b"\x01\0\0\0\0\0\0\0\x01\x09"]
        {
            assert!(read(bytes).is_err(), "{bytes:?}");
        }
        assert!(read(b"\x03\0\0\0\0\0\0\0\x01").is_err(), "an unknown kind");
        let mut long = b"\0\0\0\0\0\0\0\x01\x02\0\x03".to_vec();
        long.resize(long.len() + SHORT_BYTES_MAX, 0);
        assert!(read(&long).is_ok());
        long.push(0);
        assert!(read(&long).is_err(), "one byte too many");
    }
}
