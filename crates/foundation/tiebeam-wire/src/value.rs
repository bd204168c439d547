//! Encodes and decodes users' values in a format that describes itself.
//!
//! Unlike [`codec`], this format stores the names of fields and the kinds of values. So it works for `serde_json::Value`,
//! tagged and untagged enums, `flatten` and `skip_serializing_if`, and a type that has changed either reads the same value
//! or fails.
//!
//! The format is CBOR (RFC 8949) after [`MARKER`], with the structure that JSON would have:
//!
//! - Types choose their human-readable form, so an `IpAddr` is text. Within tagged and untagged enums and `flatten`,
//!   serde can read no other form.
//! - `None` and `()` are null, and `Some(x)` is `x`. If `x` is null, each `Some` around it is written as the tag 29794,
//!   so that `Some(None)` differs from `None`.
//!
//! `ciborium` can do neither, so only its lower half is used, which reads and writes the headers of items.
//!
//! [`codec`]: crate::codec

mod reader;
mod writer;

use std::fmt::Display;

use ciborium_ll::{Encoder, Header};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use self::reader::Reader;
use self::writer::Writer;

/// The first bytes of every value: the tag for self-described CBOR (RFC 8949, section 3.4.6).
///
/// No format of [`codec`](crate::codec) may use the first of them, 217, as its version.
pub const MARKER: [u8; 3] = [0xd9, 0xd9, 0xf7];

/// How deep lists, maps, structs and variants may nest.
pub const DEPTH_MAX: usize = 128;

/// The tag of a `Some` whose content is null: "tb" in ASCII. It isn't registered with IANA.
const SOME_TAG: u64 = 0x7462;

/// The item null, without the marker.
pub(crate) const NULL: &[u8] = &[0xf6];

/// Selects which fields a struct accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fields {
    /// Those that its `Deserialize` accepts; usually it ignores unknown ones.
    Any,
    /// Its own in its own order, and further ones only if none of its own is missing.
    InOrder,
}

/// Says which form the types in a value have chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    HumanReadable,
    /// That of [`codec`](crate::codec), from which the value was translated.
    Compact,
}

/// Describes why a value could not be encoded. Retrying with the same value never helps.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The value is nested deeper than [`DEPTH_MAX`].
    #[error("value is nested deeper than the limit of {DEPTH_MAX} levels")]
    TooDeep,
    /// The value's own `Serialize` failed.
    #[error("value can't be encoded: {reason}")]
    Serialize {
        /// What `Serialize` reported.
        reason: String,
    },
    /// The value's own `Deserialize` refuses it.
    #[error("value can't be read back: {0}")]
    Unreadable(DecodeError),
}

/// Describes why bytes could not be decoded. Retrying with the same bytes never helps.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes don't begin with [`MARKER`].
    #[error("value lacks the marker of the self-describing format")]
    Unmarked,
    /// The bytes are not CBOR, or end too early.
    #[error("value is damaged or incomplete")]
    Malformed,
    /// The value is nested too deep; see [`DEPTH_MAX`].
    #[error("value is nested deeper than the limit of {DEPTH_MAX} levels")]
    TooDeep,
    /// The value decoded, but bytes were left over.
    #[error("value has {left} bytes after its end")]
    Trailing {
        /// How many bytes were left over.
        left: usize,
    },
    /// The value is not of the requested type.
    #[error("value doesn't fit the type: {reason}")]
    Mismatch {
        /// What differs, such as a missing field.
        reason: String,
    },
}

impl serde::ser::Error for EncodeError {
    #[cold]
    fn custom<T: Display>(reason: T) -> Self {
        Self::Serialize { reason: reason.to_string() }
    }
}

impl serde::de::Error for DecodeError {
    #[cold]
    fn custom<T: Display>(reason: T) -> Self {
        Self::Mismatch { reason: reason.to_string() }
    }
}

/// Tells whether `bytes` begin like a result of [`encode`], and so are not a result of [`codec::encode`](crate::codec::encode).
#[must_use]
pub fn is_marked(bytes: &[u8]) -> bool {
    bytes.starts_with(&MARKER)
}

/// Encodes `value` after [`MARKER`]. The caller limits the size.
///
/// # Errors
/// [`EncodeError`] with the cause.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut writer = writer();
    value.serialize(&mut writer)?;
    Ok(writer.bytes)
}

/// Encodes like [`encode`], but writes each skipped field with the value undefined. The reader passes over those.
pub(crate) fn encode_naming_skipped_fields<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut writer = writer();
    writer.names_skipped_fields = true;
    value.serialize(&mut writer)?;
    Ok(writer.bytes)
}

/// Encodes an array of items that are encoded already, without their markers.
pub(crate) fn join_array(items: &[&[u8]]) -> Vec<u8> {
    let mut bytes = MARKER.to_vec();
    Encoder::from(&mut bytes).push(Header::Array(Some(items.len()))).expect("writing to memory doesn't fail");
    bytes.extend(items.concat());
    bytes
}

/// Returns the items of an encoded array, without markers.
pub(crate) fn split_array(bytes: &[u8]) -> Result<Vec<&[u8]>, DecodeError> {
    let mut reader = reader(bytes, Fields::Any)?;
    let Header::Array(Some(length)) = reader.header()? else { return Err(DecodeError::Malformed) };

    let mut items = Vec::new();
    for _ in 0..length {
        let before = reader.rest;
        IgnoredAny::deserialize(&mut reader)?;
        items.push(&before[..before.len() - reader.rest.len()]);
    }
    Ok(items)
}

fn writer() -> Writer {
    let mut bytes = Vec::with_capacity(128);
    bytes.extend_from_slice(&MARKER);
    Writer::new(bytes)
}

/// Encodes like [`encode`], and checks that `T` can decode the result. For values that are stored.
///
/// # Errors
/// [`EncodeError`] with the cause.
pub fn encode_readable<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let bytes = encode(value)?;
    decode::<T>(&bytes).map_err(EncodeError::Unreadable)?;
    Ok(bytes)
}

/// Decodes the result of [`encode`].
///
/// # Errors
/// [`DecodeError`] with the cause.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_with(bytes, Fields::Any, Form::HumanReadable)
}

pub(crate) fn decode_with<T: DeserializeOwned>(bytes: &[u8], fields: Fields, form: Form) -> Result<T, DecodeError> {
    let mut reader = reader(bytes, fields)?;
    reader.form = form;
    let value = T::deserialize(&mut reader)?;
    match reader.rest.len() {
        0 => Ok(value),
        left => Err(DecodeError::Trailing { left }),
    }
}

/// Returns the text keys that the encoded value `one` has more often than `other`.
pub(crate) fn keys_missing_from<'a>(one: &'a [u8], other: &[u8]) -> Result<Vec<&'a str>, DecodeError> {
    if one == other {
        return Ok(Vec::new());
    }

    let mut others = sorted_keys(other)?.into_iter().peekable();
    let mut missing = sorted_keys(one)?;
    missing.retain(|key| {
        while others.next_if(|other| other < key).is_some() {}
        others.next_if(|other| other == key).is_none()
    });
    Ok(missing)
}

/// Returns the text keys of all maps in a value. They are sorted, because the order of a hash map changes.
fn sorted_keys(bytes: &[u8]) -> Result<Vec<&str>, DecodeError> {
    let mut reader = reader(bytes, Fields::Any)?;
    reader.keys = Some(Vec::new());
    IgnoredAny::deserialize(&mut reader)?;
    let mut keys = reader.keys.unwrap_or_default();
    keys.sort_unstable();
    Ok(keys)
}

fn reader(bytes: &[u8], fields: Fields) -> Result<Reader<'_>, DecodeError> {
    Ok(Reader::new(bytes.strip_prefix(&MARKER).ok_or(DecodeError::Unmarked)?, fields))
}

#[cfg(test)]
mod tests;
