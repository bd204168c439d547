//! Reads what the writer wrote, out of a slice. It allocates nothing for a declared length.

use ciborium_ll::{Decoder, Header, simple, tag};
use serde::de::value::{BorrowedStrDeserializer, SeqDeserializer};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::{DEPTH_MAX, DecodeError, Fields, Form, SOME_TAG};

type Names = &'static [&'static str];
type Visited<'de, V> = Result<<V as Visitor<'de>>::Value, DecodeError>;

/// Deserializes values from the unread part of a slice.
pub(super) struct Reader<'de> {
    pub(super) rest: &'de [u8],
    /// The keys of maps that were text, if they are collected.
    pub(super) keys: Option<Vec<&'de str>>,
    pub(super) form: Form,
    fields: Fields,
    depth: usize,
    /// How many options and newtypes were entered since the last header. A recursive type can enter them for ever.
    wrappers: usize,
}

impl<'de> Reader<'de> {
    pub(super) const fn new(bytes: &'de [u8], fields: Fields) -> Self {
        Self { rest: bytes, keys: None, form: Form::HumanReadable, fields, depth: 0, wrappers: 0 }
    }

    fn peek(&self) -> Result<Header, DecodeError> {
        Decoder::from(self.rest).pull().map_err(|_| DecodeError::Malformed)
    }

    fn peek_text(&self) -> Option<&'de str> {
        let mut ahead = Self::new(self.rest, self.fields);
        let Ok(Header::Text(Some(length))) = ahead.header() else { return None };
        ahead.text(length).ok()
    }

    pub(super) fn header(&mut self) -> Result<Header, DecodeError> {
        self.wrappers = 0;
        Decoder::from(&mut self.rest).pull().map_err(|_| DecodeError::Malformed)
    }

    /// Passes over a field that its sender has skipped, if one follows, and returns its name.
    fn take_skipped_field(&mut self) -> Option<&'de str> {
        let mut ahead = Self::new(self.rest, self.fields);
        let Ok(Header::Text(Some(length))) = ahead.header() else { return None };
        let name = ahead.take(length).ok()?;
        if ahead.header().ok()? != Header::Simple(simple::UNDEFINED) {
            return None;
        }

        let name = std::str::from_utf8(name).ok()?;
        self.rest = ahead.rest;
        Some(name)
    }

    fn take(&mut self, length: usize) -> Result<&'de [u8], DecodeError> {
        self.rest.split_off(..length).ok_or(DecodeError::Malformed)
    }

    fn text(&mut self, length: usize) -> Result<&'de str, DecodeError> {
        std::str::from_utf8(self.take(length)?).map_err(|_| DecodeError::Malformed)
    }

    fn bignum(&mut self) -> Result<u128, DecodeError> {
        let Header::Bytes(Some(length @ ..=16)) = self.header()? else { return Err(DecodeError::Malformed) };
        Ok(self.take(length)?.iter().fold(0, |number, byte| number << 8 | u128::from(*byte)))
    }

    fn descend<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, DecodeError>) -> Result<T, DecodeError> {
        if self.depth == DEPTH_MAX {
            return Err(DecodeError::TooDeep);
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    fn wrapped(&mut self) -> Result<&mut Self, DecodeError> {
        self.wrappers += 1;
        if self.wrappers > DEPTH_MAX { Err(DecodeError::TooDeep) } else { Ok(self) }
    }

    /// Lets `visit` read the items of an array or a map, and checks that it has read all.
    fn items<T>(
        &mut self,
        left: Option<usize>,
        names: Option<Names>,
        visit: impl FnOnce(&mut Items<'_, 'de>) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        self.descend(|reader| {
            let mut items = Items { reader, left, order: names.map(FieldOrder::new) };
            let value = visit(&mut items)?;
            items.order.as_ref().map_or(Ok(()), FieldOrder::check_end)?;
            if items.advance()? { Err(DecodeError::custom("it has too many items")) } else { Ok(value) }
        })
    }
}

fn negative<'de, V: Visitor<'de>>(argument: u128, visitor: V) -> Visited<'de, V> {
    let number = !i128::try_from(argument).map_err(|_| DecodeError::Malformed)?;
    match i64::try_from(number) {
        Ok(small) => visitor.visit_i64(small),
        Err(_) => visitor.visit_i128(number),
    }
}

fn other_kind<'de, V: Visitor<'de>>(visitor: &V) -> Visited<'de, V> {
    Err(DecodeError::custom(format_args!("expected {}", visitor as &dyn serde::de::Expected)))
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn is_human_readable(&self) -> bool {
        self.form == Form::HumanReadable
    }

    forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 char str string bytes byte_buf unit unit_struct tuple tuple_struct
        map identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.header()? {
            Header::Positive(number) => visitor.visit_u64(number),
            Header::Negative(argument) => negative(argument.into(), visitor),
            Header::Tag(tag::BIGPOS) => visitor.visit_u128(self.bignum()?),
            Header::Tag(tag::BIGNEG) => negative(self.bignum()?, visitor),
            Header::Float(number) => visitor.visit_f64(number),
            Header::Simple(simple::FALSE) => visitor.visit_bool(false),
            Header::Simple(simple::TRUE) => visitor.visit_bool(true),
            // What serde has buffered as a unit can be read as `None` as well, but not the reverse.
            Header::Simple(simple::NULL) => visitor.visit_unit(),
            Header::Tag(SOME_TAG) => self.descend(|reader| visitor.visit_some(reader)),
            Header::Bytes(Some(length)) => visitor.visit_borrowed_bytes(self.take(length)?),
            Header::Text(Some(length)) => visitor.visit_borrowed_str(self.text(length)?),
            Header::Array(length) => self.items(length, None, |items| visitor.visit_seq(items)),
            Header::Map(length) => self.items(length, None, |items| visitor.visit_map(items)),
            _ => Err(DecodeError::Malformed),
        }
    }

    // The visitors of floats would round integers and wider floats.
    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        let Header::Float(number) = self.header()? else { return other_kind(&visitor) };
        visitor.visit_f64(number)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.header()? {
            Header::Float(number) if number.is_nan() || f64::from(number as f32) == number => {
                visitor.visit_f32(number as f32)
            }
            _ => other_kind(&visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.peek()? {
            Header::Simple(simple::NULL) => self.header().and_then(|_| visitor.visit_none()),
            Header::Tag(SOME_TAG) => self.header().and_then(|_| self.descend(|reader| visitor.visit_some(reader))),
            _ => visitor.visit_some(self.wrapped()?),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Visited<'de, V> {
        visitor.visit_newtype_struct(self.wrapped()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        match self.header()? {
            Header::Array(length) => self.items(length, None, |items| visitor.visit_seq(items)),
            // `Vec<u8>` reads what `Bytes` wrote.
            Header::Bytes(Some(length)) => {
                SeqDeserializer::new(self.take(length)?.iter().copied()).deserialize_any(visitor)
            }
            _ => other_kind(&visitor),
        }
    }

    // The visitor of a struct would take the items of an array for its fields.
    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Visited<'de, V> {
        let Header::Map(length) = self.header()? else { return other_kind(&visitor) };
        let names = (self.fields == Fields::InOrder).then_some(names);
        self.items(length, names, |items| visitor.visit_map(items))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &'static str, _: Names, visitor: V) -> Visited<'de, V> {
        match self.header()? {
            Header::Text(Some(length)) => visitor.visit_enum(BorrowedStrDeserializer::new(self.text(length)?)),
            Header::Map(Some(1)) => self.descend(|reader| visitor.visit_enum(reader)),
            _ => other_kind(&visitor),
        }
    }
}

/// The items of an array or the entries of a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// `None` if a break ends them.
    left: Option<usize>,
    /// Set if the fields are checked.
    order: Option<FieldOrder<'de>>,
}

/// Compares the fields of a value with those of a struct.
struct FieldOrder<'de> {
    names: Names,
    /// The index of the first name that may still follow.
    next: usize,
    /// How many of the names the value has had.
    seen: usize,
    /// The first field of the value that the struct lacks.
    unknown: Option<&'de str>,
}

impl<'de> FieldOrder<'de> {
    const fn new(names: Names) -> Self {
        Self { names, next: 0, seen: 0, unknown: None }
    }

    fn check(&mut self, key: &'de str) -> Result<(), DecodeError> {
        match self.names.iter().position(|name| *name == key) {
            Some(index) if index < self.next => return Err(misplaced(key)),
            Some(index) => {
                self.next = index + 1;
                self.seen += 1;
            }
            None => self.unknown = self.unknown.or(Some(key)),
        }
        Ok(())
    }

    /// An unknown field beside a missing one may be that field under another name.
    fn check_end(&self) -> Result<(), DecodeError> {
        match self.unknown {
            Some(key) if self.seen < self.names.len() => Err(misplaced(key)),
            _ => Ok(()),
        }
    }
}

fn misplaced(key: &str) -> DecodeError {
    DecodeError::custom(format_args!("field `{key}` is unknown or in another place"))
}

impl Items<'_, '_> {
    /// Returns whether another item follows.
    fn advance(&mut self) -> Result<bool, DecodeError> {
        if self.left.is_none() && self.reader.peek()? == Header::Break {
            self.reader.header()?;
            self.left = Some(0);
        }
        let has_item = self.left != Some(0);
        self.left = self.left.map(|left| left.saturating_sub(1));
        Ok(has_item)
    }

    /// Returns whether another entry follows, and checks and collects its key.
    fn advance_to_key(&mut self) -> Result<bool, DecodeError> {
        // Only a map without a length names skipped fields.
        while self.left.is_none()
            && let Some(skipped) = self.reader.take_skipped_field()
        {
            self.order.as_mut().map_or(Ok(()), |order| order.check(skipped))?;
        }

        if !self.advance()? {
            return Ok(false);
        }
        if let Some(order) = &mut self.order {
            order.check(self.reader.peek_text().unwrap_or_default())?;
        }
        if self.reader.keys.is_some() {
            let key = self.reader.peek_text();
            self.reader.keys.get_or_insert_default().extend(key);
        }
        Ok(true)
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, DecodeError> {
        self.advance()?.then(|| seed.deserialize(&mut *self.reader)).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        self.left.map(|left| left.min(self.reader.rest.len()))
    }
}

impl<'de> MapAccess<'de> for Items<'_, 'de> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, DecodeError> {
        self.advance_to_key()?.then(|| seed.deserialize(&mut *self.reader)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, DecodeError> {
        seed.deserialize(&mut *self.reader)
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), DecodeError> {
        Ok((seed.deserialize(&mut *self)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<(), DecodeError> {
        <()>::deserialize(self)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, DecodeError> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Visited<'de, V> {
        self.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Visited<'de, V> {
        self.deserialize_struct("", names, visitor)
    }
}
