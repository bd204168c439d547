//! Encodes and decodes values for code whose signatures require only one of serde's two traits.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{EncodeError, Format, Schema};
use crate::codec::DecodeError;

/// Says how values of type `T` travel. A receiver reads both kinds.
pub struct Encoding<T> {
    /// Set for a checked encoding.
    checked: Option<(DescribeType, Decode<T>)>,
}

type DescribeType = fn() -> Schema;
type Decode<T> = fn(Schema, &[u8]) -> Result<T, DecodeError>;

impl<T> Encoding<T> {
    /// Values describe themselves; see [`Schema::UNKNOWN`].
    pub const DESCRIBED: Self = Self { checked: None };

    /// Values travel as messages to actors do: with the fingerprint of their type, and by position where possible.
    #[must_use]
    pub const fn checked() -> Self
    where
        T: Serialize + DeserializeOwned,
    {
        Self { checked: Some((Schema::of::<T>, Schema::decode_whole::<T>)) }
    }

    /// Encodes like [`Schema::encode`].
    ///
    /// # Errors
    /// As [`Schema::encode`].
    pub fn encode(self, format: Format, value: &T) -> Result<Vec<u8>, EncodeError>
    where
        T: Serialize,
    {
        self.checked.map_or(Schema::UNKNOWN, |(schema, _)| schema()).encode(format, value)
    }

    /// Decodes like [`Schema::decode_whole`] if the encoding is checked, and otherwise like [`Schema::decode`].
    ///
    /// # Errors
    /// As these.
    pub fn decode(self, bytes: &[u8]) -> Result<T, DecodeError>
    where
        T: DeserializeOwned,
    {
        let decode = self.checked.map_or(Schema::decode::<T> as Decode<T>, |(_, decode)| decode);
        // Examining a type runs its `Deserialize` with sample data, so it is done only for a comparison.
        let (_, message) = super::split_shape(bytes);
        decode(if super::fingerprint(message) == 0 { Schema::UNKNOWN } else { Schema::of::<T>() }, bytes)
    }
}

impl<T> Clone for Encoding<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Encoding<T> {}

impl<T> fmt::Debug for Encoding<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoding").field("is_checked", &self.checked.is_some()).finish()
    }
}
