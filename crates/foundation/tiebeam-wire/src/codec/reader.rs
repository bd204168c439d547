//! Reads bincode 2's standard configuration (variable-length integers, little-endian) out of a slice.
//!
//! This replaces bincode's own decoder, which allocates memory for a declared length before it checks that the data is
//! there. Its protection against this, a size limit, counts eight bytes for each integer regardless of its encoded
//! size, so it refuses values that are well within the limit. This reader allocates no more than the slice holds, and
//! so needs no limit.

use bincode::error::DecodeError;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::byte_vectors;

/// Deserializes values from the unread part of a slice.
pub(crate) struct Reader<'de> {
    rest: &'de [u8],
}

impl<'de> Reader<'de> {
    pub(crate) const fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes }
    }

    /// Returns the number of unread bytes.
    pub(crate) const fn left(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&'de [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or_else(|| self.missing(count))?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.rest.split_first_chunk().ok_or_else(|| self.missing(N))?;
        self.rest = rest;
        Ok(*array)
    }

    #[cold]
    const fn missing(&self, count: usize) -> DecodeError {
        DecodeError::UnexpectedEnd { additional: count - self.rest.len() }
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(|[byte]| byte)
    }

    /// Reads an unsigned integer of `width` bytes. Values below 251 take one byte; the markers 251 to 254 precede 2, 4,
    /// 8 and 16 bytes.
    #[inline]
    fn integer(&mut self, width: usize) -> Result<u128, DecodeError> {
        match self.byte()? {
            small @ 0..=250 => Ok(u128::from(small)),
            251 => Ok(u128::from(u16::from_le_bytes(self.array()?))),
            252 if width >= 4 => Ok(u128::from(u32::from_le_bytes(self.array()?))),
            253 if width >= 8 => Ok(u128::from(u64::from_le_bytes(self.array()?))),
            254 if width >= 16 => Ok(u128::from_le_bytes(self.array()?)),
            marker => {
                Err(DecodeError::custom(format_args!("{marker} is not a valid marker for an integer of {width} bytes")))
            }
        }
    }

    #[inline]
    fn length(&mut self) -> Result<usize, DecodeError> {
        let length = self.integer(8)? as u64;
        usize::try_from(length).map_err(|_| DecodeError::OutsideUsizeRange(length))
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'de [u8], DecodeError> {
        let length = self.length()?;
        self.take(length)
    }

    #[inline]
    fn text(&mut self) -> Result<&'de str, DecodeError> {
        std::str::from_utf8(self.bytes()?).map_err(|inner| DecodeError::Utf8 { inner })
    }

    /// Reads a UTF-8 character, whose first byte determines its length.
    fn character(&mut self) -> Result<char, DecodeError> {
        let width = match self.rest.first() {
            Some(0xC0..=0xDF) => 2,
            Some(0xE0..=0xEF) => 3,
            Some(0xF0..) => 4,
            _ => 1,
        };
        let text = std::str::from_utf8(self.take(width)?).map_err(|inner| DecodeError::Utf8 { inner })?;
        text.chars().next().ok_or_else(|| DecodeError::custom("a character is missing"))
    }
}

/// Signed integers are written as unsigned ones: 0, -1, 1, -2 as 0, 1, 2, 3.
const fn signed(number: u128) -> i128 {
    (number >> 1).cast_signed() ^ -((number & 1).cast_signed())
}

macro_rules! integers {
    ($($method:ident $visit:ident $type:ty = |$number:ident| $value:expr;)*) => {
        $(#[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            let $number = self.integer(size_of::<$type>())?;
            visitor.$visit($value as $type)
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn is_human_readable(&self) -> bool {
        false
    }

    integers! {
        deserialize_u16 visit_u16 u16 = |number| number;
        deserialize_u32 visit_u32 u32 = |number| number;
        deserialize_u64 visit_u64 u64 = |number| number;
        deserialize_u128 visit_u128 u128 = |number| number;
        deserialize_i16 visit_i16 i16 = |number| signed(number);
        deserialize_i32 visit_i32 i32 = |number| signed(number);
        deserialize_i64 visit_i64 i64 = |number| signed(number);
        deserialize_i128 visit_i128 i128 = |number| signed(number);
    }

    #[inline]
    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_u8(self.byte()?)
    }

    #[inline]
    fn deserialize_i8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_i8(self.byte()?.cast_signed())
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_f32(f32::from_le_bytes(self.array()?))
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_f64(f64::from_le_bytes(self.array()?))
    }

    #[inline]
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.byte()? {
            0 => visitor.visit_bool(false),
            1 => visitor.visit_bool(true),
            other => Err(DecodeError::InvalidBooleanValue(other)),
        }
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_char(self.character()?)
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_borrowed_str(self.text()?)
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_borrowed_str(self.text()?)
    }

    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_borrowed_bytes(self.bytes()?)
    }

    #[inline]
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_borrowed_bytes(self.bytes()?)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.byte()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            other => Err(DecodeError::custom(format_args!("{other} is not a valid option tag"))),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if byte_vectors::is_visitor_of_bytes::<V>() {
            return byte_vectors::visit(visitor, self.bytes()?);
        }
        let left = self.length()?;
        visitor.visit_seq(Items { reader: self, left })
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Items { reader: self, left: len })
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let left = self.length()?;
        visitor.visit_map(Items { reader: self, left })
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_enum(self)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, DecodeError> {
        Err(DecodeError::custom("the format is not self-describing"))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_any(visitor)
    }
}

/// The items of a sequence or a map that are still to be read.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
}

impl Items<'_, '_> {
    /// Returns the number of items to reserve memory for, which is limited by the remaining bytes.
    fn hint(&self) -> usize {
        self.left.min(self.reader.left())
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, DecodeError> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, DecodeError> {
        self.next_element_seed(seed)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, DecodeError> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.hint())
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;
    type Variant = Self;

    #[inline]
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), DecodeError> {
        let variant = self.integer(4)? as u32;
        let value = seed.deserialize(IntoDeserializer::<DecodeError>::into_deserializer(variant))?;
        Ok((value, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<(), DecodeError> {
        Ok(())
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, DecodeError> {
        seed.deserialize(self)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use proptest::prelude::*;
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        New(i16),
        Tuple(char, f64),
        Struct { name: String, flags: Vec<Option<bool>> },
    }

    type Numbers = (u8, u16, u32, u64, u128, i8, i16, i32, i64, i128, f32);
    type Mixed = (Vec<Shape>, BTreeMap<String, Box<[u8]>>, Numbers, (), char);

    fn shape() -> impl Strategy<Value = Shape> {
        prop_oneof![
            Just(Shape::Unit),
            any::<i16>().prop_map(Shape::New),
            (any::<char>(), -1e9..1e9).prop_map(|(letter, number)| Shape::Tuple(letter, number)),
            any::<(String, Vec<Option<bool>>)>().prop_map(|(name, flags)| Shape::Struct { name, flags }),
        ]
    }

    fn numbers() -> impl Strategy<Value = Numbers> {
        let small = any::<(u8, u16, u32, u64, u128)>();
        (small, any::<(i8, i16, i32, i64, i128)>(), -1e9_f32..1e9)
            .prop_map(|((a, b, c, d, e), (f, g, h, i, j), k)| (a, b, c, d, e, f, g, h, i, j, k))
    }

    /// Decodes `bytes` with this reader and with bincode's. Returns the value and its encoded size for each.
    fn decode_with_both<T: DeserializeOwned + Debug>(bytes: &[u8]) -> [Option<(T, usize)>; 2] {
        let mut reader = Reader::new(bytes);
        let ours = T::deserialize(&mut reader).ok().map(|value| (value, bytes.len() - reader.left()));
        [ours, bincode::serde::decode_from_slice(bytes, bincode::config::standard()).ok()]
    }

    proptest! {
        /// Fails if a type of serde's data model is read in another way than it is written.
        #[test]
        fn every_type_is_read_as_bincode_writes_it(
            shapes in prop::collection::vec(shape(), 0..5),
            map: BTreeMap<String, Box<[u8]>>,
            numbers in numbers(),
            letter: char,
        ) {
            let value: Mixed = (shapes, map, numbers, (), letter);
            let bytes = bincode::serde::encode_to_vec(&value, bincode::config::standard()).unwrap();
            let [ours, _] = decode_with_both::<Mixed>(&bytes);
            prop_assert_eq!(ours, Some((value, bytes.len())));
        }

        /// Fails if this reader accepts bytes that bincode refuses, or the reverse. Nodes with different readers would
        /// disagree on a message.
        #[test]
        fn damaged_bytes_are_judged_as_bincode_judges_them(
            shapes in prop::collection::vec(shape(), 0..5),
            changes in prop::collection::vec((any::<prop::sample::Index>(), 0_u8..=255), 1..4),
        ) {
            let mut bytes = bincode::serde::encode_to_vec(&shapes, bincode::config::standard()).unwrap();
            for (position, byte) in changes {
                let position = position.index(bytes.len());
                // bincode would allocate memory for a huge false length.
                if byte < 253 {
                    bytes[position] = byte;
                }
            }
            let [ours, theirs] =
                decode_with_both::<Vec<Shape>>(&bytes).map(|read| read.map(|read| format!("{read:?}")));
            prop_assert_eq!(ours, theirs);
        }
    }
}
