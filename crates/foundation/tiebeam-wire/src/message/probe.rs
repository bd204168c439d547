//! Finds the structure of a type by running its `Deserialize` without data.
//!
//! A `Deserialize` reveals one part at a time, so it runs once for each part. A run follows a path of child indexes,
//! records what the type asks for at the end of the path, and aborts.

use std::any::type_name;
use std::cell::Cell;

use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

type Names = &'static [&'static str];

/// What a type asks a deserializer for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(&'static str),
    Bytes,
    /// The type needs a format that describes itself.
    Any,
    Option,
    Newtype,
    Seq,
    Map,
    Tuple(usize),
    Struct(Names),
    Enum(Names),
}

/// A part of a type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) kind: Kind,
    /// Identifies a named type within this program, so that a recursive one is visited once.
    pub(super) type_name: Option<&'static str>,
}

/// Returns the part at the end of a path, or `None` if it can't be reached.
pub(super) type Find = fn(&[usize]) -> Option<Part>;

/// The texts that are offered to the elements of a tuple before the one on the path: a number, a time and a URL.
const SAMPLE_TEXTS: [&str; 3] = ["1", "1970-01-01T00:00:00Z", "a:b"];
/// How deep a sample value may nest. The first variant of an enum may contain the enum.
const SAMPLE_DEPTH_MAX: u8 = 32;

/// The [`Find`] of `T`.
pub(super) fn find<T: DeserializeOwned>(path: &[usize]) -> Option<Part> {
    SAMPLE_TEXTS.into_iter().find_map(|text| {
        let found = Cell::new(None);
        let probe = Probe { path: Some(path), found: &found, text, depth: 0 };
        // A hand-written `Deserialize` may panic at a sample. That hides a part, as an error does.
        drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| T::deserialize(probe).is_ok())));
        found.get()
    })
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The rest of the path. `None` beside the path, where the probe yields a sample value.
    path: Option<&'a [usize]>,
    found: &'a Cell<Option<Part>>,
    text: &'static str,
    depth: u8,
}

impl<'a> Probe<'a> {
    /// Aborts the run if the path ends here. Otherwise returns the children of this part.
    fn enter(self, kind: Kind, type_name: Option<&'static str>) -> Result<Children<'a>, Error> {
        let (target, probe) = match self.path {
            Some([]) => {
                self.found.set(self.found.get().or(Some(Part { kind, type_name })));
                return Err(Error::custom("the path ends here"));
            }
            Some([target, rest @ ..]) => (Some(*target), Self { path: Some(rest), ..self }),
            None if self.depth == SAMPLE_DEPTH_MAX => return Err(Error::custom("the sample is too deep")),
            None => (None, Self { depth: self.depth + 1, ..self }),
        };
        let (names, count): (Names, usize) = match kind {
            Kind::Struct(names) | Kind::Enum(names) => (names, names.len()),
            Kind::Tuple(count) => (&[], count),
            _ => (&[], target.map_or(0, |target| target + 1)),
        };
        Ok(Children { probe, target, names, next: 0, count })
    }

    fn fields<'de, V: Visitor<'de>>(self, names: Names, of: Option<&'static str>, visitor: V) -> Visited<'de, V> {
        let children = self.enter(Kind::Struct(names), of)?;
        // By name, a field is reached without samples for those before it.
        if children.target.is_some() { visitor.visit_map(children) } else { visitor.visit_seq(children) }
    }
}

type Visited<'de, V> = Result<<V as Visitor<'de>>::Value, Error>;

macro_rules! leaves {
    ($($method:ident: $kind:expr => $visit:ident($($sample:expr)?);)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
            self.enter($kind, None)?;
            visitor.$visit($($sample)?)
        })*
    };
}

impl<'de> Deserializer<'de> for Probe<'_> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    leaves! {
        deserialize_bool: Kind::Scalar("bool") => visit_bool(false);
        deserialize_u8: Kind::Scalar("u8") => visit_u8(1);
        deserialize_u16: Kind::Scalar("u16") => visit_u16(1);
        deserialize_u32: Kind::Scalar("u32") => visit_u32(1);
        deserialize_u64: Kind::Scalar("u64") => visit_u64(1);
        deserialize_u128: Kind::Scalar("u128") => visit_u128(1);
        deserialize_i8: Kind::Scalar("i8") => visit_i8(1);
        deserialize_i16: Kind::Scalar("i16") => visit_i16(1);
        deserialize_i32: Kind::Scalar("i32") => visit_i32(1);
        deserialize_i64: Kind::Scalar("i64") => visit_i64(1);
        deserialize_i128: Kind::Scalar("i128") => visit_i128(1);
        deserialize_f32: Kind::Scalar("f32") => visit_f32(1.0);
        deserialize_f64: Kind::Scalar("f64") => visit_f64(1.0);
        deserialize_char: Kind::Scalar("char") => visit_char('1');
        deserialize_unit: Kind::Scalar("unit") => visit_unit();
        deserialize_bytes: Kind::Bytes => visit_bytes(&[1; 16]);
        deserialize_byte_buf: Kind::Bytes => visit_bytes(&[1; 16]);
        deserialize_any: Kind::Any => visit_unit();
        deserialize_identifier: Kind::Any => visit_unit();
        deserialize_ignored_any: Kind::Any => visit_unit();
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        self.enter(Kind::Scalar("str"), None)?;
        visitor.visit_borrowed_str(self.text)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        let children = self.enter(Kind::Option, None)?;
        if children.target.is_some() { visitor.visit_some(children.probe) } else { visitor.visit_none() }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Visited<'de, V> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Visited<'de, V> {
        visitor.visit_newtype_struct(self.enter(Kind::Newtype, Some(type_name::<V>()))?.probe)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        visitor.visit_seq(self.enter(Kind::Seq, None)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, count: usize, visitor: V) -> Visited<'de, V> {
        visitor.visit_seq(self.enter(Kind::Tuple(count), None)?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, count: usize, visitor: V) -> Visited<'de, V> {
        visitor.visit_seq(self.enter(Kind::Tuple(count), Some(type_name::<V>()))?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        visitor.visit_map(self.enter(Kind::Map, None)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Visited<'de, V> {
        self.fields(names, Some(type_name::<V>()), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &'static str, names: Names, visitor: V) -> Visited<'de, V> {
        visitor.visit_enum(self.enter(Kind::Enum(names), Some(type_name::<V>()))?)
    }
}

/// The children of a part: elements, fields, variants, or the key and the value of a map.
struct Children<'a> {
    /// The probe for the child on the path.
    probe: Probe<'a>,
    /// The index of that child; `None` within a sample.
    target: Option<usize>,
    names: Names,
    next: usize,
    count: usize,
}

impl<'a> Children<'a> {
    fn next_probe(&mut self) -> Option<Probe<'a>> {
        let index = self.next;
        self.next += 1;
        let path = self.probe.path.filter(|_| self.target == Some(index));
        (index < self.count).then_some(Probe { path, ..self.probe })
    }
}

impl<'de> SeqAccess<'de> for Children<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.next_probe().map(|probe| seed.deserialize(probe)).transpose()
    }
}

impl<'de> MapAccess<'de> for Children<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        match self.target.filter(|target| self.next <= *target && *target < self.names.len()) {
            Some(target) => {
                self.next = target;
                self.count = target + 1;
                seed.deserialize(BorrowedStrDeserializer::new(self.names[target])).map(Some)
            }
            None => self.next_element_seed(seed),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        self.next_element_seed(seed)?.ok_or_else(|| Error::custom("the value is not on the path"))
    }
}

impl<'de, 'a> EnumAccess<'de> for Children<'a> {
    type Error = Error;
    type Variant = Probe<'a>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Probe<'a>), Error> {
        let name = self.names.get(self.target.unwrap_or(0)).ok_or_else(|| Error::custom("the enum is empty"))?;
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(name))?, self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.enter(Kind::Scalar("unit"), None).map(drop)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Visited<'de, V> {
        self.deserialize_tuple(count, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Visited<'de, V> {
        self.fields(names, None, visitor)
    }
}
