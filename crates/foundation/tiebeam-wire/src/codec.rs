//! Encodes and decodes all values that are sent to another node or written to disk.
//!
//! The format is bincode 2 (variable-length integers, little-endian) after a version byte: `[version][body]`. It is
//! positional, so the variants of an enum and the fields of a struct must never be reordered; golden bytes in the tests
//! of each protocol check that. The `bincode` crate is unmaintained (RUSTSEC-2025-0141); `wincode` reads the same bytes
//! and can replace it.

mod byte_vectors;
mod reader;
mod writer;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::reader::Reader;
pub(crate) use self::writer::Writer;

/// The largest value that [`decode`] accepts, in bytes; the same as the largest frame.
pub const VALUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The initial buffer size in bytes, which is enough for most values.
const SMALL_BYTES: usize = 127;

/// Describes why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// There is not even a version byte.
    #[error("value is empty")]
    Empty,
    /// The bytes were written by a version that this one can't read.
    #[error("value has version {found}, expected {expected}")]
    Version {
        /// The version in the first byte.
        found: u8,
        /// The only version that the caller reads.
        expected: u8,
    },
    /// The value is larger than 16 MiB.
    #[error("value has {size} bytes, more than the limit of {VALUE_BYTES_MAX}")]
    TooLarge {
        /// Size of the value in bytes.
        size: usize,
    },
    /// The value decoded, but bytes were left over.
    #[error("value has {left} bytes after its end")]
    Trailing {
        /// How many bytes were left over.
        left: usize,
    },
    /// The body is not a value of the requested type.
    #[error("value can't be decoded")]
    Body(#[source] bincode::error::DecodeError),
    /// The type of a message is neither the requested type nor a version of it.
    #[error(
        "sender uses another type for this message or its reply; hint: add only fields with a default and optional \
         arguments, or give a changed message a new tag or name"
    )]
    OtherType,
    /// A message that describes itself is not a value of the requested type.
    #[error("{0}")]
    Described(#[doc(hidden)] Box<crate::value::DecodeError>),
}

/// Encodes `value` after its `version` byte.
///
/// # Panics
/// If `value`'s own `Serialize` fails; derived ones don't.
#[must_use]
pub fn encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    encode_sized(version, value, SMALL_BYTES)
}

/// Encodes like [`encode`], for a value of about `size` bytes, so that memory is allocated only once.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encode_sized<T: Serialize + ?Sized>(version: u8, value: &T, size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size + 1);
    encode_into(version, value, &mut bytes);
    bytes
}

/// Encodes like [`encode`], but appends to `bytes`, which must be an in-memory writer that doesn't fail.
///
/// # Panics
/// As [`encode`], and if writing to `bytes` fails.
pub fn encode_into<T: Serialize + ?Sized>(version: u8, value: &T, bytes: &mut impl std::io::Write) {
    bytes.write_all(&[version]).expect("writing to memory doesn't fail");
    bincode::serde::encode_into_std_write(value, bytes, bincode::config::standard())
        .expect("derived Serialize into memory doesn't fail");
}

/// Decodes the result of [`encode`] with the same `version`, up to [`VALUE_BYTES_MAX`].
///
/// # Errors
/// [`DecodeError`] with the cause. Retrying with the same bytes never helps.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, DecodeError> {
    let body = body(version, bytes)?;
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(DecodeError::TooLarge { size: bytes.len() });
    }
    decode_exact(body)
}

/// Decodes like [`decode`], but without a size limit. For this node's own files, after verifying their checksum.
///
/// # Errors
/// As [`decode`], except for [`DecodeError::TooLarge`].
pub fn decode_any_size<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, DecodeError> {
    decode_exact(body(version, bytes)?)
}

/// Encodes like [`encode`], for users' types, which this format may not support.
///
/// # Errors
/// If `value`'s own `Serialize` fails, or if it doesn't know its length in advance, as with `#[serde(flatten)]`.
pub fn try_encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Result<Vec<u8>, crate::value::EncodeError> {
    let mut bytes = Vec::with_capacity(SMALL_BYTES + 1);
    bytes.push(version);
    match bincode::serde::encode_into_std_write(value, &mut bytes, bincode::config::standard()) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(crate::value::EncodeError::Serialize { reason: error.to_string() }),
    }
}

/// Checks the version byte and returns the bytes after it.
pub(crate) fn body(version: u8, bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((found, body)) if *found == version => Ok(body),
        Some((found, _)) => Err(DecodeError::Version { found: *found, expected: version }),
    }
}

fn decode_exact<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    let mut reader = Reader::new(body);
    let value = T::deserialize(&mut reader).map_err(DecodeError::Body)?;
    if reader.left() > 0 {
        return Err(DecodeError::Trailing { left: reader.left() });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Golden bytes: a codec that changes its integers or its order would fail here before it fails a cluster.
    #[test]
    fn bytes_are_golden() {
        let bytes = encode(3, &(7_u64, "tie", Some(300_u32)));
        assert_eq!(bytes, [3, 7, 3, b't', b'i', b'e', 1, 251, 44, 1]);
    }

    #[test]
    fn other_version_is_refused() {
        let bytes = encode(1, &1_u8);
        assert!(matches!(decode::<u8>(2, &bytes), Err(DecodeError::Version { found: 1, expected: 2 })));
    }

    #[test]
    fn trailing_bytes_are_refused() {
        let mut bytes = encode(1, &1_u8);
        bytes.push(0);
        assert!(matches!(decode::<u8>(1, &bytes), Err(DecodeError::Trailing { left: 1 })));
    }

    #[test]
    fn false_length_is_refused_without_allocation() {
        let bytes = [1, 253, 255, 255, 255, 255, 255, 255, 255, 127];
        assert!(matches!(decode::<Vec<u8>>(1, &bytes), Err(DecodeError::Body(_))));
    }

    #[test]
    fn value_beyond_the_limit_is_decoded_only_by_decode_any_size() {
        let most = encode(1, &"x".repeat(VALUE_BYTES_MAX - 6));
        assert_eq!(most.len(), VALUE_BYTES_MAX);
        assert_eq!(decode::<String>(1, &most).unwrap().len(), VALUE_BYTES_MAX - 6);
        let more = encode(1, &"x".repeat(VALUE_BYTES_MAX - 5));
        assert!(matches!(decode::<String>(1, &more), Err(DecodeError::TooLarge { size }) if size == more.len()));
        assert_eq!(decode_any_size::<String>(1, &more).unwrap().len(), VALUE_BYTES_MAX - 5);
    }

    /// Fails if the limit counts the size of numbers in memory (eight bytes) instead of their encoded size (one byte).
    #[test]
    fn many_small_numbers_are_read() {
        let numbers = vec![7_u64; VALUE_BYTES_MAX / 7];
        assert!(decode::<Vec<u64>>(1, &encode(1, &numbers)).unwrap() == numbers);
    }

    proptest! {
        #[test]
        fn encoded_values_round_trip(value: (u64, String, Vec<Option<i32>>)) {
            prop_assert_eq!(decode::<(u64, String, Vec<Option<i32>>)>(9, &encode(9, &value)).unwrap(), value);
        }

        #[test]
        fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
            let _ = decode::<(u64, String, Vec<Vec<u8>>)>(0, &bytes);
        }
    }
}
