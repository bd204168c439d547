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
//!
//! # Versions of a type
//!
//! A receiver whose type has another fingerprint needs the sender's *shape*, which lists the parts of its type. Each
//! program knows the shapes of its own types. For a receiver that isn't known to have the type, the sender
//! [attaches](attach_shape) it: `3`, its length (4 bytes, little-endian), the shape, then the checked message.
//!
//! `plan.rs` compares the two shapes, and `translate.rs` turns the message into a value that the receiver can read.

mod encoding;
mod known_types;
mod outline;
mod plan;
mod probe;
mod shape;
mod translate;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{PoisonError, RwLock};

use bytes::{Buf, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use self::encoding::Encoding;
use self::known_types::Signature;
use self::outline::Outline;
use self::plan::Plan;
use self::translate::described_error;
use crate::codec::{self, DecodeError, VALUE_BYTES_MAX, Writer};
use crate::value::{self, Fields, Form};

/// The first byte of each format.
const PLAIN: u8 = 1;
const CHECKED: u8 = 2;
/// The first byte of a checked message with its shape. Needs cluster version 5.
const SHAPED: u8 = 3;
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
    has_untagged_enum: bool,
}

/// A message that describes itself, ready to be read as the receiver's type.
struct Described<'a> {
    value: Cow<'a, [u8]>,
    fields: Fields,
    form: Form,
    /// The sender's fields that the receiver is known to lack.
    dropped_fields: Vec<String>,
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
        if matches!(bytes, [CHECKED | SHAPED, ..]) { Self::Checked } else { Self::Plain }
    }
}

/// Turns a checked message into the plain one that it contains. Leaves all other messages as they are.
#[inline]
pub fn remove_fingerprint(message: &mut Bytes) {
    if matches!(**message, [CHECKED, _, _, _, _, PLAIN, ..]) {
        message.advance(HEADER_BYTES);
    }
}

/// Returns the fingerprint of a checked message whose type is compared, unless the message has its shape already.
#[inline]
#[must_use]
pub const fn fingerprint_without_shape(message: &[u8]) -> Option<u32> {
    match fingerprint(message) {
        0 => None,
        found => Some(found),
    }
}

/// Returns whether this program has the type with this fingerprint, so that messages to it need no shape.
#[must_use]
pub fn is_known(fingerprint: u32) -> bool {
    known_types::signature(fingerprint).is_some()
}

/// Lets a checked message carry the shape of its type, for a receiver that may have another version of that type.
/// Leaves a message as it is if the shape is unknown, or if it would no longer fit a frame.
pub fn attach_shape(message: &mut Bytes) {
    let Some(signature) = known_types::signature(fingerprint(message)) else { return };
    let shape = signature.encode();
    if let Ok(length) = u32::try_from(shape.len())
        && shape.len() + message.len() <= DESCRIBED_BYTES_MAX
    {
        *message = [&[SHAPED][..], &length.to_le_bytes(), &shape, message].concat().into();
    }
}

/// Undoes [`attach_shape`], for a receiver that may not read shapes.
pub fn remove_shape(message: &mut Bytes) {
    let (_, checked) = split_shape(message);
    message.advance(message.len() - checked.len());
}

/// Encodes like [`Schema::UNKNOWN`], and also names the fields that are skipped. The receiver then can't take an added
/// field for a skipped one that was renamed. Needs cluster version 5.
///
/// # Errors
/// [`EncodeError`] if `Serialize` fails.
pub fn encode_naming_skipped_fields<T: Serialize + ?Sized>(message: &T) -> Result<Vec<u8>, EncodeError> {
    let value = value::encode_naming_skipped_fields(message).map_err(serde::ser::Error::custom)?;
    Ok([&[CHECKED, 0, 0, 0, 0][..], &value].concat())
}

impl Schema {
    /// For a sender that can't examine the type, because it only knows its `Serialize`. That doesn't tell whether the
    /// positional encoding is readable, so checked messages describe themselves. The receiver refuses a field that its
    /// struct has under another name or in another place, and a value that doesn't fit.
    pub const UNKNOWN: Self = Self { fingerprint: 0, is_positional: false, has_untagged_enum: false };

    /// For a protocol whose golden bytes keep its types compatible, and whose enums may grow at their end.
    pub const STABLE: Self = Self { is_positional: true, ..Self::UNKNOWN };

    /// Returns the schema of `T`. The first call runs `T`'s `Deserialize` several times with sample data.
    ///
    /// The fingerprint covers the names and the order of fields and variants, and the types of scalars.
    #[must_use]
    pub fn of<T: DeserializeOwned>() -> Self {
        Self::cached(probe::find::<T>)
    }

    fn cached(find: probe::Find) -> Self {
        /// The types of the program bound its size.
        static KNOWN: RwLock<BTreeMap<usize, Schema>> = RwLock::new(BTreeMap::new());
        // A `TypeId` would require `'static`. Two functions share an address only if they do the same.
        let id = find as usize;
        let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner).get(&id).copied();
        known.unwrap_or_else(|| {
            let Outline { text, shape, is_positional, has_untagged_enum, .. } = Outline::new(find);
            let fingerprint = crc32c::crc32c(text.as_bytes()).max(1);
            known_types::add_type(fingerprint, shape);

            let schema = Self { fingerprint, is_positional, has_untagged_enum };
            KNOWN.write().unwrap_or_else(PoisonError::into_inner).insert(id, schema);
            schema
        })
    }

    /// Makes the type of the reply part of the fingerprint, so that a call whose reply could not be read is refused
    /// before it is handled.
    #[must_use]
    pub fn with_reply(self, reply: Self) -> Self {
        let both = [self.fingerprint.to_le_bytes(), reply.fingerprint.to_le_bytes()];
        let fingerprint = crc32c::crc32c(both.as_flattened()).max(1);
        known_types::add_call(fingerprint, self.fingerprint, reply.fingerprint);
        Self { fingerprint, ..self }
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
    /// [`DecodeError`] with the cause; [`DecodeError::OtherType`] if the sender's type is no version of this one.
    #[inline]
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        match self.readable_by_position(bytes) {
            Some(content) => codec::decode(PLAIN, content),
            None => self.described(bytes)?.read(),
        }
    }

    /// Decodes like [`Schema::decode`], and also refuses a message from which `T` drops a field that wasn't just added.
    ///
    /// serde hides the fields of tagged and untagged enums and of `flatten` from the fingerprint and from the reader.
    /// So a message that describes itself is encoded again and compared.
    ///
    /// # Errors
    /// As [`Schema::decode`].
    #[inline]
    pub fn decode_whole<T: Serialize + DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        match self.readable_by_position(bytes) {
            Some(content) => codec::decode(PLAIN, content),
            None => self.decode_compared(bytes),
        }
    }

    /// Returns the content of a message that has this type, and is encoded by position.
    #[inline]
    fn readable_by_position(self, bytes: &[u8]) -> Option<&[u8]> {
        let (_, message) = split_shape(bytes);
        let content = content(message);
        (self.accepts(fingerprint(message)) && !value::is_marked(content)).then_some(content)
    }

    #[inline]
    const fn accepts(self, fingerprint: u32) -> bool {
        fingerprint == self.fingerprint || fingerprint == 0 || self.fingerprint == 0
    }

    #[cold]
    fn decode_compared<T: Serialize + DeserializeOwned>(self, bytes: &[u8]) -> Result<T, DecodeError> {
        let described = self.described(bytes)?;
        let decoded = described.read()?;
        // A message that was sent by position has no hidden parts.
        if described.form == Form::HumanReadable {
            self.check_fields_kept(&described, value::encode(&decoded)).map_err(described_error)?;
        }
        Ok(decoded)
    }

    /// Checks that the fields which the decoded message, encoded again as `kept`, has lost can only be added ones.
    fn check_fields_kept(
        self,
        sent: &Described<'_>,
        kept: Result<Vec<u8>, value::EncodeError>,
    ) -> Result<(), value::DecodeError> {
        let kept = kept.map_err(serde::de::Error::custom)?;
        let mut lost = value::keys_missing_from(&sent.value, &kept)?;
        lost.retain(|key| !sent.dropped_fields.iter().any(|dropped| dropped == key));
        let Some(key) = lost.first() else { return Ok(()) };

        let may_be_renamed = !value::keys_missing_from(&kept, &sent.value)?.is_empty();
        if may_be_renamed || self.has_untagged_enum {
            return Err(value::DecodeError::Mismatch { reason: format!("field `{key}` would be lost") });
        }
        Ok(())
    }

    /// Prepares a message that isn't [readable by position](Self::readable_by_position).
    #[cold]
    fn described(self, bytes: &[u8]) -> Result<Described<'_>, DecodeError> {
        let (shape, message) = split_shape(bytes);
        let content = content(message);
        if content.len() > VALUE_BYTES_MAX {
            return Err(DecodeError::TooLarge { size: content.len() });
        }

        let found = fingerprint(message);
        if self.accepts(found) {
            let fields = if found == 0 { Fields::InOrder } else { Fields::Any };
            let value = Cow::Borrowed(content);
            return Ok(Described { value, fields, form: Form::HumanReadable, dropped_fields: Vec::new() });
        }

        let sender = match shape {
            Some(shape) => Signature::decode(shape)?,
            None => known_types::signature(found).ok_or(DecodeError::OtherType)?,
        };
        let receiver = known_types::signature(self.fingerprint).ok_or(DecodeError::OtherType)?;
        translate(&sender, &receiver, content)
    }
}

impl Described<'_> {
    #[cold]
    fn read<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        value::decode_with(&self.value, self.fields, self.form).map_err(described_error)
    }
}

/// Translates the content of a message, if the sender's types are versions of the receiver's.
fn translate(sender: &Signature, receiver: &Signature, content: &[u8]) -> Result<Described<'static>, DecodeError> {
    // A call whose reply could not be read is refused before it is handled.
    let is_reply_readable = match (&sender.reply, &receiver.reply) {
        (Some(expected), Some(reply)) => Plan::new(reply, expected).is_some(),
        (None, None) => true,
        _ => false,
    };
    let plan = Plan::new(&sender.message, &receiver.message).filter(|_| is_reply_readable);
    let plan = plan.ok_or(DecodeError::OtherType)?;

    let (value, form) = if value::is_marked(content) {
        (translate::described(&plan, content)?, Form::HumanReadable)
    } else {
        (translate::positional(&plan, content)?, Form::Compact)
    };
    let dropped_fields = plan.dropped_fields.into_iter().map(str::to_owned).collect();
    Ok(Described { value: Cow::Owned(value), fields: Fields::Any, form, dropped_fields })
}

/// Returns the shape that is attached to a message, if any, and the message without it.
#[inline]
fn split_shape(bytes: &[u8]) -> (Option<&[u8]>, &[u8]) {
    let [SHAPED, a, b, c, d, rest @ ..] = bytes else { return (None, bytes) };
    match rest.split_at_checked(u32::from_le_bytes([*a, *b, *c, *d]) as usize) {
        Some((shape, message)) => (Some(shape), message),
        None => (None, bytes),
    }
}

/// Returns the fingerprint in a message without a shape, or 0 if it has none.
#[inline]
const fn fingerprint(message: &[u8]) -> u32 {
    if let [CHECKED, a, b, c, d, ..] = *message { u32::from_le_bytes([a, b, c, d]) } else { 0 }
}

/// Returns what follows the header of a message without a shape.
#[inline]
const fn content(message: &[u8]) -> &[u8] {
    if let [CHECKED, _, _, _, _, content @ ..] = message { content } else { message }
}

/// Replaces the positional content in `writer` by a value that describes itself, unless only the former is within the
/// limits.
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
#[cfg(test)]
mod version_tests;
