//! Encodes and decodes users' values in a format that describes itself.
//!
//! Unlike [`codec`], this format stores the names of fields and the kinds of values. So it works for `serde_json::Value`,
//! tagged and untagged enums, `flatten` and `skip_serializing_if`, and a type that has changed either reads the same value
//! or fails.
//!
//! The format is CBOR (RFC 8949) after [`MARKER`]. As in JSON, `None` and `()` are both null, so `Some(None)` and
//! `Some(())` are read as `None`.
//!
//! [`codec`]: crate::codec

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// The first bytes of every value: the tag for self-described CBOR (RFC 8949, section 3.4.6).
///
/// No format of [`codec`](crate::codec) may use the first of them, 217, as its version.
pub const MARKER: [u8; 3] = [0xd9, 0xd9, 0xf7];

/// How deep [`encode`] lets lists, maps and structs nest. [`decode`] stops at 256 levels, because a type can need more
/// levels to read a value than the value has.
pub const DEPTH_MAX: usize = 128;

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
    let mut bytes = Vec::with_capacity(128);
    bytes.extend_from_slice(&MARKER);
    ciborium::into_writer(value, &mut bytes).map_err(|error| match error {
        ciborium::ser::Error::Value(reason) => EncodeError::Serialize { reason },
        ciborium::ser::Error::Io(error) => EncodeError::Serialize { reason: error.to_string() },
    })?;
    // Each level takes at least one byte, so a short value can't be too deep.
    let body = &bytes[MARKER.len()..];
    if body.len() > DEPTH_MAX {
        let read = ciborium::de::from_reader_with_recursion_limit::<IgnoredAny, _>(body, DEPTH_MAX);
        if matches!(read, Err(ciborium::de::Error::RecursionLimitExceeded)) {
            return Err(EncodeError::TooDeep);
        }
    }
    Ok(bytes)
}

/// Decodes the result of [`encode`].
///
/// # Errors
/// [`DecodeError`] with the cause.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut body = bytes.strip_prefix(&MARKER).ok_or(DecodeError::Unmarked)?;
    // A type that asks for `&str` or `&[u8]` gets it only if it fits this buffer, which must also hold one character.
    let mut buffer = vec![0; body.len().max(8)];
    let value = ciborium::de::from_reader_with_buffer(&mut body, &mut buffer).map_err(|error| match error {
        ciborium::de::Error::Io(_) | ciborium::de::Error::Syntax(_) => DecodeError::Malformed,
        ciborium::de::Error::Semantic(_, reason) => DecodeError::Mismatch { reason },
        ciborium::de::Error::RecursionLimitExceeded => DecodeError::TooDeep,
    })?;
    if !body.is_empty() {
        return Err(DecodeError::Trailing { left: body.len() });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Payment {
        Card {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            note: Option<String>,
            #[serde(flatten)]
            rest: BTreeMap<String, u32>,
        },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Nested(Vec<Self>);

    fn nested(depth: usize) -> Nested {
        (1..depth).fold(Nested(Vec::new()), |inner, _| Nested(vec![inner]))
    }

    #[test]
    fn bytes_are_golden() {
        let bytes = encode(&(7_u64, "tie", Some(300_u32))).unwrap();
        assert_eq!(bytes, [0xd9, 0xd9, 0xf7, 0x83, 7, 0x63, b't', b'i', b'e', 0x19, 1, 44]);
    }

    #[test]
    fn tagged_flattened_and_skipped_fields_round_trip() {
        let card = Payment::Card { note: None, rest: BTreeMap::from([("cents".to_owned(), 5)]) };
        assert_eq!(decode::<Payment>(&encode(&card).unwrap()).unwrap(), card);
    }

    #[test]
    fn changed_type_reads_the_same_value_or_fails() {
        let bytes = encode(&300_u32).unwrap();
        assert_eq!(decode::<i64>(&bytes).unwrap(), 300);
        assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Mismatch { .. })));
        assert!(matches!(decode::<String>(&bytes), Err(DecodeError::Mismatch { .. })));
    }

    #[test]
    fn bytes_of_the_codec_are_not_mistaken_for_a_value() {
        let bytes = crate::codec::encode(1, &7_u8);
        assert!(!is_marked(&bytes) && is_marked(&encode(&7_u8).unwrap()));
        assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Unmarked)));
    }

    #[test]
    fn depth_is_limited_in_both_directions() {
        assert_eq!(decode::<Nested>(&encode(&nested(DEPTH_MAX)).unwrap()).unwrap(), nested(DEPTH_MAX));
        assert!(matches!(encode(&nested(DEPTH_MAX + 1)), Err(EncodeError::TooDeep)));
        let bytes = [&MARKER[..], &[0x81; 10_000]].concat();
        assert!(matches!(decode::<Nested>(&bytes), Err(DecodeError::TooDeep)));
    }

    #[test]
    fn false_length_and_trailing_bytes_are_refused() {
        for kind in [0x5b, 0x7b, 0x9b] {
            let bytes = [&MARKER[..], &[kind, 0x7f], &[0xff; 7]].concat();
            assert!(matches!(decode::<IgnoredAny>(&bytes), Err(DecodeError::Malformed)));
        }
        let bytes = [&MARKER[..], &[1, 1]].concat();
        assert!(matches!(decode::<u8>(&bytes), Err(DecodeError::Trailing { left: 1 })));
    }

    proptest! {
        #[test]
        fn encoded_values_round_trip(value: (u128, char, String, Vec<Option<i32>>)) {
            prop_assert_eq!(decode::<(u128, char, String, Vec<Option<i32>>)>(&encode(&value).unwrap()).unwrap(), value);
        }

        #[test]
        fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
            let _ = decode::<(u64, String, Vec<Vec<u8>>)>(&[&MARKER[..], &bytes].concat());
        }
    }
}
