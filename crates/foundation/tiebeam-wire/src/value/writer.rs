//! Writes serde's data model as CBOR.

use ciborium_ll::{Encoder, Header, simple, tag};
use serde::Serialize;
use serde::ser::{
    Error, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple, SerializeTupleStruct,
    SerializeTupleVariant, Serializer,
};

use super::{DEPTH_MAX, EncodeError, SOME_TAG};

/// Appends values to a buffer.
pub(super) struct Writer {
    pub(super) bytes: Vec<u8>,
    /// Whether a skipped field is written, with the value undefined.
    pub(super) names_skipped_fields: bool,
    depth: usize,
    /// How many `Some` directly enclose the next item. They are written only if it is null.
    somes: usize,
}

/// An array or a map that is being written.
pub(super) struct Items<'a> {
    writer: &'a mut Writer,
    /// The length in its header.
    length: Option<usize>,
    written: usize,
    /// The depth after its end.
    outer_depth: usize,
}

type Written = Result<(), EncodeError>;
type Begun<'a> = Result<Items<'a>, EncodeError>;

impl Writer {
    pub(super) const fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, names_skipped_fields: false, depth: 0, somes: 0 }
    }

    fn header(&mut self, header: Header) -> Written {
        self.somes = 0;
        Encoder::from(&mut self.bytes).push(header).map_err(EncodeError::custom)
    }

    fn string(&mut self, header: fn(Option<usize>) -> Header, bytes: &[u8]) -> Written {
        self.header(header(Some(bytes.len())))?;
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes the argument of an integer under `header`, or as a bignum under `tag` if it needs more than 64 bits.
    fn integer(&mut self, header: fn(u64) -> Header, tag: u64, argument: u128) -> Written {
        if let Ok(small) = u64::try_from(argument) {
            return self.header(header(small));
        }
        self.header(Header::Tag(tag))?;
        self.string(Header::Bytes, &argument.to_be_bytes()[argument.leading_zeros() as usize / 8..])
    }

    fn null(&mut self) -> Written {
        let depth = self.depth;
        for _ in 0..self.somes {
            self.descend(Header::Tag(SOME_TAG))?;
        }
        self.depth = depth;
        self.header(Header::Simple(simple::NULL))
    }

    fn descend(&mut self, header: Header) -> Written {
        if self.depth == DEPTH_MAX {
            return Err(EncodeError::TooDeep);
        }
        self.depth += 1;
        self.header(header)
    }

    /// Begins a map whose only key is `variant`.
    fn variant(&mut self, variant: &str) -> Written {
        self.descend(Header::Map(Some(1)))?;
        self.serialize_str(variant)
    }

    /// Returns the length for the header of a struct that has `written` fields besides the skipped ones.
    fn struct_length(&self, written: usize) -> Option<usize> {
        (!self.names_skipped_fields).then_some(written)
    }

    fn skip_field(&mut self, name: &str) -> Written {
        if self.names_skipped_fields {
            self.serialize_str(name)?;
            self.header(Header::Simple(simple::UNDEFINED))?;
        }
        Ok(())
    }

    fn begin(
        &mut self,
        variant: Option<&str>,
        header: fn(Option<usize>) -> Header,
        length: Option<usize>,
    ) -> Begun<'_> {
        let outer_depth = self.depth;
        variant.map_or(Ok(()), |variant| self.variant(variant))?;
        self.descend(header(length))?;
        Ok(Items { writer: self, length, written: 0, outer_depth })
    }
}

macro_rules! widened {
    ($($method:ident($type:ty) => $wider:ident;)*) => {
        $(fn $method(self, value: $type) -> Written {
            self.$wider(value.into())
        })*
    };
}

impl<'a> Serializer for &'a mut Writer {
    type Ok = ();
    type Error = EncodeError;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Items<'a>;
    type SerializeTupleStruct = Items<'a>;
    type SerializeTupleVariant = Items<'a>;
    type SerializeMap = Items<'a>;
    type SerializeStruct = Items<'a>;
    type SerializeStructVariant = Items<'a>;

    widened! {
        serialize_u8(u8) => serialize_u128;
        serialize_u16(u16) => serialize_u128;
        serialize_u32(u32) => serialize_u128;
        serialize_u64(u64) => serialize_u128;
        serialize_i8(i8) => serialize_i128;
        serialize_i16(i16) => serialize_i128;
        serialize_i32(i32) => serialize_i128;
        serialize_i64(i64) => serialize_i128;
        serialize_f32(f32) => serialize_f64;
    }

    fn serialize_bool(self, value: bool) -> Written {
        self.header(Header::Simple(if value { simple::TRUE } else { simple::FALSE }))
    }

    fn serialize_u128(self, value: u128) -> Written {
        self.integer(Header::Positive, tag::BIGPOS, value)
    }

    fn serialize_i128(self, value: i128) -> Written {
        match u128::try_from(value) {
            Ok(positive) => self.serialize_u128(positive),
            Err(_) => self.integer(Header::Negative, tag::BIGNEG, !value.cast_unsigned()),
        }
    }

    fn serialize_f64(self, value: f64) -> Written {
        self.header(Header::Float(value))
    }

    fn serialize_char(self, value: char) -> Written {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(self, value: &str) -> Written {
        self.string(Header::Text, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Written {
        self.string(Header::Bytes, value)
    }

    fn serialize_none(self) -> Written {
        self.null()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Written {
        self.somes += 1;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Written {
        self.null()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Written {
        self.null()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Written {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Written {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T>(self, _: &'static str, _: u32, variant: &'static str, value: &T) -> Written
    where
        T: Serialize + ?Sized,
    {
        self.variant(variant)?;
        value.serialize(&mut *self)?;
        self.depth -= 1;
        Ok(())
    }

    fn serialize_seq(self, length: Option<usize>) -> Begun<'a> {
        self.begin(None, Header::Array, length)
    }

    fn serialize_tuple(self, length: usize) -> Begun<'a> {
        self.serialize_seq(Some(length))
    }

    fn serialize_tuple_struct(self, _: &'static str, length: usize) -> Begun<'a> {
        self.serialize_seq(Some(length))
    }

    fn serialize_tuple_variant(self, _: &'static str, _: u32, variant: &'static str, length: usize) -> Begun<'a> {
        self.begin(Some(variant), Header::Array, Some(length))
    }

    fn serialize_map(self, length: Option<usize>) -> Begun<'a> {
        self.begin(None, Header::Map, length)
    }

    fn serialize_struct(self, _: &'static str, length: usize) -> Begun<'a> {
        let length = self.struct_length(length);
        self.serialize_map(length)
    }

    fn serialize_struct_variant(self, _: &'static str, _: u32, variant: &'static str, length: usize) -> Begun<'a> {
        let length = self.struct_length(length);
        self.begin(Some(variant), Header::Map, length)
    }
}

impl Items<'_> {
    fn item<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.written += 1;
        value.serialize(&mut *self.writer)
    }

    fn finish(self) -> Written {
        self.writer.depth = self.outer_depth;
        match self.length {
            None => self.writer.header(Header::Break),
            Some(length) if length == self.written => Ok(()),
            Some(length) => {
                Err(EncodeError::custom(format_args!("it announces {length} items, but has {}", self.written)))
            }
        }
    }
}

macro_rules! items {
    ($($trait:ident: $method:ident($($key:ident)?);)*) => {
        $(impl $trait for Items<'_> {
            type Ok = ();
            type Error = EncodeError;

            fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Written {
                $(self.writer.serialize_str($key)?;)?
                self.item(value)
            }

            $(fn skip_field(&mut self, $key: &'static str) -> Written {
                self.writer.skip_field($key)
            })?

            fn end(self) -> Written {
                self.finish()
            }
        })*
    };
}

items! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStruct: serialize_field(key);
    SerializeStructVariant: serialize_field(key);
}

impl SerializeMap for Items<'_> {
    type Ok = ();
    type Error = EncodeError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Written {
        key.serialize(&mut *self.writer)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Written {
        self.item(value)
    }

    fn end(self) -> Written {
        self.finish()
    }
}
