//! Encodes and decodes users' messages and replies between nodes.
//!
//! | [`Format`] | Bytes |
//! |---|---|
//! | `Plain` | a value of the [`codec`] with version 1 |
//! | `Checked` | `2`, the fingerprint of the type (4 bytes, little-endian), then a plain message or a [`value`] |
//!
//! The fingerprint is the CRC-32C of an outline such as `struct(from:u32,to:u32,)`, or 0 if the type is not compared. A
//! message to an actor has the CRC-32C of two fingerprints: its own and that of its reply.
//!
//! A checked message contains a plain one if that is certain to be readable. Otherwise it contains a value that
//! describes itself, as `serde_json::Value`, tagged and untagged enums, `flatten` and `skip_serializing_if` require.

mod outline;
mod probe;

use std::any::TypeId;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{PoisonError, RwLock};

use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::outline::Outline;
use crate::codec::{self, DecodeError, VALUE_BYTES_MAX, Writer};
use crate::value;

/// The first byte of each format.
const PLAIN: u8 = 1;
const CHECKED: u8 = 2;
/// The size of what precedes the content of a checked message.
const HEADER_BYTES: usize = 5;
/// The initial buffer size in bytes, which is enough for most messages.
const SMALL_BYTES: usize = 128;
/// The size above which the shorter, positional encoding is preferred, so that the message still fits a frame.
const DESCRIBED_BYTES_MAX: usize = VALUE_BYTES_MAX - 4096;

/// Selects how a message is encoded. A reply has the format of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Positional, without information about the type. Every node reads it.
    Plain,
    /// With the fingerprint of the type, and self-describing where necessary. Only for nodes that support it.
    Checked,
}

/// What a node knows about the type of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The checksum of the type's structure; 0 if the type is not compared.
    fingerprint: u32,
    is_positional: bool,
}

/// Describes why a message could not be encoded. Retrying with the same value never helps.
#[derive(Debug, thiserror::Error)]
#[error("message can't be encoded: {reason}")]
pub struct EncodeError {
    reason: Box<str>,
}

impl serde::ser::Error for EncodeError {
    #[cold]
    fn custom<T: Display>(reason: T) -> Self {
        Self { reason: reason.to_string().into() }
    }
}

impl Format {
    /// Returns the format of an encoded message.
    #[inline]
    #[must_use]
    pub const fn of(bytes: &[u8]) -> Self {
        if matches!(bytes, [CHECKED, ..]) { Self::Checked } else { Self::Plain }
    }
}

/// Turns a checked message into the plain one that it contains. Leaves all other messages as they are.
#[inline]
pub fn remove_fingerprint(message: &mut Bytes) {
    if matches!(**message, [CHECKED, _, _, _, _, PLAIN, ..]) {
        message.advance(HEADER_BYTES);
    }
}

impl Schema {
    /// For a sender that can't examine the type, because it only knows its `Serialize`. Checked messages then describe
    /// themselves, so the receiver matches fields by name and refuses what doesn't fit.
    pub const UNKNOWN: Self = Self { fingerprint: 0, is_positional: false };

    /// For a protocol whose golden bytes keep its types compatible, and whose enums may grow at their end.
    pub const STABLE: Self = Self { fingerprint: 0, is_positional: true };

    /// Returns the schema of `T`. The first call runs `T`'s `Deserialize` several times with sample data.
    ///
    /// The fingerprint covers the names and the order of fields and variants, and the types of scalars.
    #[must_use]
    pub fn of<T: DeserializeOwned + 'static>() -> Self {
        Self::cached(TypeId::of::<T>(), probe::find::<T>)
    }

    fn cached(id: TypeId, find: probe::Find) -> Self {
        /// The types of the program bound its size.
        static KNOWN: RwLock<BTreeMap<TypeId, Schema>> = RwLock::new(BTreeMap::new());
        let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner).get(&id).copied();
        known.unwrap_or_else(|| {
            let Outline { text, is_positional, .. } = Outline::new(find);
            let schema = Self { fingerprint: crc32c::crc32c(text.as_bytes()).max(1), is_positional };
            KNOWN.write().unwrap_or_else(PoisonError::into_inner).insert(id, schema);
            schema
        })
    }

    /// Makes the type of the reply part of the fingerprint, so that a call whose reply could not be read is refused
    /// before it is handled.
    #[must_use]
    pub fn with_reply(self, reply: Self) -> Self {
        let both = [self.fingerprint.to_le_bytes(), reply.fingerprint.to_le_bytes()];
        Self { fingerprint: crc32c::crc32c(both.as_flattened()).max(1), ..self }
    }

    /// Returns whether [`remove_fingerprint`] works for every checked message that has a plain form at all.
    #[inline]
    #[must_use]
    pub const fn is_positional(self) -> bool {
        self.is_positional
    }

    /// Encodes a message. Its `Serialize` may run twice.
    ///
    /// # Errors
    /// [`EncodeError`] if `Serialize` fails, or if `format` can't represent the message.
    #[inline]
    pub fn encode<T: Serialize + ?Sized>(self, format: Format, message: &T) -> Result<Vec<u8>, EncodeError> {
        let mut writer = Writer::new(Vec::with_capacity(SMALL_BYTES));
        let [a, b, c, d] = self.fingerprint.to_le_bytes();
        match format {
            Format::Plain => writer.bytes.push(PLAIN),
            Format::Checked => writer.bytes.extend_from_slice(&[CHECKED, a, b, c, d, PLAIN]),
        }
        message.serialize(&mut writer)?;
        if !writer.has_gaps && (self.is_positional || format == Format::Plain) {
            return Ok(writer.bytes);
        }
        describe(writer, format, &|| value::encode(message))
    }

    /// Decodes a message of either format, up to [`VALUE_BYTES_MAX`].
    ///
    /// # Errors
    /// [`DecodeError`] with the cause; [`DecodeError::OtherType`] if the sender's type differs.
    #[inline]
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        let content = self.content(bytes)?;
        if value::is_marked(content) { decode_described(content) } else { codec::decode(PLAIN, content) }
    }

    /// Checks the header, if there is one, and returns the bytes after it.
    #[inline]
    fn content(self, bytes: &[u8]) -> Result<&[u8], DecodeError> {
        let [CHECKED, a, b, c, d, content @ ..] = bytes else { return Ok(bytes) };
        let found = u32::from_le_bytes([*a, *b, *c, *d]);
        if found != self.fingerprint && found != 0 && self.fingerprint != 0 {
            return Err(DecodeError::OtherType);
        }
        Ok(content)
    }
}

#[cold]
fn decode_described<T: DeserializeOwned>(content: &[u8]) -> Result<T, DecodeError> {
    if content.len() > VALUE_BYTES_MAX {
        return Err(DecodeError::TooLarge { size: content.len() });
    }
    value::decode(content).map_err(|error| DecodeError::Described(Box::new(error)))
}

/// Replaces the positional content in `writer` by a value that describes itself, unless that would change the message.
#[cold]
fn describe(
    writer: Writer,
    format: Format,
    encode: &dyn Fn() -> Result<Vec<u8>, value::EncodeError>,
) -> Result<Vec<u8>, EncodeError> {
    use serde::ser::Error;

    let described = match format {
        Format::Plain => {
            Err(EncodeError::custom("it skips or flattens fields, which the receiver's release can't read"))
        }
        Format::Checked if writer.has_empty_some => {
            Err(EncodeError::custom("it skips or flattens fields, and contains `Some(None)` or `Some(())`"))
        }
        Format::Checked => encode().map_err(EncodeError::custom),
    };
    match described {
        Ok(value) if writer.has_gaps || value.len() <= DESCRIBED_BYTES_MAX => {
            Ok([&writer.bytes[..HEADER_BYTES], &value].concat())
        }
        Err(error) if writer.has_gaps => Err(error),
        _ => Ok(writer.bytes),
    }
}

#[cfg(test)]
mod tests;
