//! Encodes signals into frames.
//!
//! All signals have the encoding of `tiebeam_wire::codec`. There are millions of calls and casts per second, so their
//! encoding is written by hand: it produces the same bytes but doesn't copy the body. Everything else is left to the
//! codec.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tiebeam_wire::codec::{self, DecodeError, VALUE_BYTES_MAX};
use tiebeam_wire::varint::{Head, Reader};
use tiebeam_wire::{Incarnation, NodeId};

use super::{CODEC_VERSION, Dest, RemoteSignal};
use crate::{Pid, Ref};

impl RemoteSignal {
    /// Appends the signal to `buffer`. It takes at most 127 bytes in addition to [`RemoteSignal::body_bytes`] and to
    /// the text of a name or an exit reason.
    pub fn write(&self, buffer: &mut BytesMut) {
        match self {
            Self::Message { from, to: Dest::Pid(to), tag, body, reply, deadline_ms } => {
                let mut head = Head::new();
                head.byte(CODEC_VERSION);
                head.number(MESSAGE);
                put(&mut head, *from);
                head.number(TO_PID);
                put(&mut head, *to);
                head.number(u64::from(*tag));
                head.number(body.len() as u64);
                buffer.put_slice(head.as_bytes());
                buffer.put_slice(body);
                write_end(*reply, *deadline_ms, buffer);
            }
            _ => codec::encode_into(CODEC_VERSION, self, &mut buffer.writer()),
        }
    }

    /// Decodes a signal that [`RemoteSignal::write`] encoded. The body may share memory with `frame`.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a valid signal.
    pub fn read(frame: Bytes) -> Result<Self, DecodeError> {
        let Some(message) = Message::read(&frame) else { return codec::decode(CODEC_VERSION, &frame) };
        let Message { from, to, tag, body_at, body_bytes, reply, deadline_ms } = message;
        let mut body = frame;
        body.advance(body_at);
        body.truncate(body_bytes);
        Ok(Self::Message { from, to: Dest::Pid(to), tag, body, reply, deadline_ms })
    }
}

/// A [`RemoteSignal::Message`] that is addressed to a pid, with the position of its body in the frame.
struct Message {
    from: Pid,
    to: Pid,
    tag: u32,
    body_at: usize,
    body_bytes: usize,
    reply: Option<Ref>,
    deadline_ms: u32,
}

impl Message {
    #[inline]
    fn read(frame: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(frame);
        if frame.len() > VALUE_BYTES_MAX || reader.byte()? != CODEC_VERSION || reader.number()? != MESSAGE {
            return None;
        }

        let from = pid(&mut reader)?;
        if reader.number()? != TO_PID {
            return None;
        }
        let to = pid(&mut reader)?;

        let tag = u32::try_from(reader.number()?).ok()?;
        let body_bytes = usize::try_from(reader.number()?).ok()?;
        let body_at = frame.len() - reader.left();
        reader.bytes(body_bytes)?;

        let reply = match reader.byte()? {
            0 => None,
            1 => Some(reference(&mut reader)?),
            _ => return None,
        };
        let deadline_ms = u32::try_from(reader.number()?).ok()?;
        (reader.left() == 0).then_some(Self { from, to, tag, body_at, body_bytes, reply, deadline_ms })
    }
}

#[inline]
fn write_end(reply: Option<Ref>, deadline_ms: u32, buffer: &mut BytesMut) {
    let mut end = Head::new();
    end.byte(u8::from(reply.is_some()));
    if let Some(Ref { node, incarnation, serial }) = reply {
        put(&mut end, Pid { node, incarnation, serial });
    }
    end.number(u64::from(deadline_ms));
    buffer.put_slice(end.as_bytes());
}

fn put(head: &mut Head, pid: Pid) {
    head.number(pid.node.0);
    head.number(pid.incarnation.0);
    head.number(pid.serial);
}

fn pid(reader: &mut Reader<'_>) -> Option<Pid> {
    let node = NodeId(reader.number()?);
    let incarnation = Incarnation(reader.number()?);
    Some(Pid { node, incarnation, serial: reader.number()? })
}

fn reference(reader: &mut Reader<'_>) -> Option<Ref> {
    let Pid { node, incarnation, serial } = pid(reader)?;
    Some(Ref { node, incarnation, serial })
}

/// The index of the variant [`RemoteSignal::Message`].
const MESSAGE: u64 = 0;
/// The index of the variant [`Dest::Pid`].
const TO_PID: u64 = 0;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{CallError, ExitKind, ExitReason};

    fn pids() -> impl Strategy<Value = Pid> {
        let number = || prop_oneof![0..300_u64, 0..100_000_u64, any::<u64>()];
        (number(), number(), number()).prop_map(|(node, incarnation, serial)| Pid {
            node: NodeId(node),
            incarnation: Incarnation(incarnation),
            serial,
        })
    }

    fn refs() -> impl Strategy<Value = Ref> {
        pids().prop_map(|Pid { node, incarnation, serial }| Ref { node, incarnation, serial })
    }

    fn bodies() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(any::<u8>(), 0..700).prop_map(Bytes::from)
    }

    fn signals() -> impl Strategy<Value = RemoteSignal> {
        let dest = prop_oneof![8 => pids().prop_map(Dest::Pid), 1 => ".*".prop_map(Dest::Name)];
        let message = (pids(), dest, any::<u32>(), bodies(), prop::option::of(refs()), any::<u32>()).prop_map(
            |(from, to, tag, body, reply, deadline_ms)| RemoteSignal::Message {
                from,
                to,
                tag,
                body,
                reply,
                deadline_ms,
            },
        );
        let result = prop_oneof![bodies().prop_map(Ok), Just(Err(CallError::NoProc))];
        let reply = (pids(), pids(), refs(), result).prop_map(|(from, to, call, result)| RemoteSignal::Reply {
            from,
            to,
            call,
            result,
        });
        let exit = (pids(), pids()).prop_map(|(from, to)| RemoteSignal::Exit {
            from,
            to,
            reason: ExitReason::Shutdown,
            kind: ExitKind::Link,
        });
        prop_oneof![6 => message, 1 => reply, 1 => exit]
    }

    proptest! {
        /// Fails if the hand-written encoding differs from the codec's, which other nodes expect.
        #[test]
        fn signals_are_encoded_as_by_the_codec(signal in signals()) {
            let mut buffer = BytesMut::new();
            signal.write(&mut buffer);
            prop_assert_eq!(&buffer[..], codec::encode(CODEC_VERSION, &signal));
            prop_assert_eq!(RemoteSignal::read(buffer.freeze()).unwrap(), signal);
        }

        /// Fails if, after a byte is changed, inserted or lost, the hand-written decoder accepts what the codec
        /// refuses, or decodes it differently.
        #[test]
        fn frames_are_decoded_as_by_the_codec(
            signal in signals(),
            at: prop::sample::Index,
            byte in prop_oneof![any::<u8>(), 250..=255_u8],
            change in 0..3,
        ) {
            let mut bytes = codec::encode(CODEC_VERSION, &signal);
            let at = at.index(bytes.len());
            match change {
                0 => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                _ => bytes.truncate(at),
            }
            let by_codec = codec::decode::<RemoteSignal>(CODEC_VERSION, &bytes);
            prop_assert_eq!(RemoteSignal::read(bytes.into()).ok(), by_codec.ok());
        }
    }
}
