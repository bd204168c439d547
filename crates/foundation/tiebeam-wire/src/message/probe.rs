//! Finds the structure of a type by running its `Deserialize` without data.
//!
//! A `Deserialize` reveals one part at a time, so it runs once for each part. A run follows a path of child indexes,
//! records what the type asks for at the end of the path, and aborts.

use std::any::type_name;
use std::cell::Cell;
use std::hash::{Hash, Hasher};

use serde::de::value::{BorrowedStrDeserializer, Error};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::shape::Scalar;

type Names = &'static [&'static str];

/// What a type asks a deserializer for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Bytes,
    /// The type needs a format that describes itself.
    Any,
    /// As `Any`, and serde buffers the value to try it on several types.
    Buffered,
    Option,
    Newtype,
    Seq,
    Map,
    Tuple(usize),
    Struct(Names),
    Enum(Names),
}

/// What a run is to find out about the part at the end of its path.
#[derive(Clone, Copy, Debug)]
pub(super) enum Question {
    Kind,
    /// Whether the part, a struct, has no default for the field with this index.
    IsRequired {
        field: usize,
    },
}

/// What a run has found out about a part of a type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    /// Identifies a named type within this program, so that a recursive one is visited once.
    pub(super) type_name: Option<&'static str>,
    /// Identifies the last field or variant on the path within its parent. All its aliases have the same number.
    pub(super) member: Option<u64>,
    /// The answer to [`Question::IsRequired`].
    pub(super) is_required: bool,
}

impl Finding {
    pub(super) const fn of(kind: Kind, type_name: Option<&'static str>) -> Self {
        Self { kind, type_name, member: None, is_required: false }
    }
}

/// Examines the part at the end of a path. Returns `None` if it can't be reached.
pub(super) type Find = fn(&[usize], Question) -> Option<Finding>;

/// The texts that are offered to the elements of a tuple before the one on the path: a number, a time and a URL.
const SAMPLE_TEXTS: [&str; 3] = ["1", "1970-01-01T00:00:00Z", "a:b"];
/// How deep a sample value may nest. The first variant of an enum may contain the enum.
const SAMPLE_DEPTH_MAX: u8 = 32;

/// The [`Find`] of `T`.
pub(super) fn find<T: DeserializeOwned>(path: &[usize], question: Question) -> Option<Finding> {
    SAMPLE_TEXTS.into_iter().find_map(|text| {
        let run = Run { question, text, found: Cell::new(None), member: Cell::new(None) };
        let probe = Probe { path: Some(path), run: &run, depth: 0 };
        // A hand-written `Deserialize` may panic at a sample. That hides a part, as an error does.
        drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| T::deserialize(probe).is_ok())));
        run.found.get()
    })
}

/// One run of a `Deserialize`.
struct Run {
    question: Question,
    /// The sample of a text.
    text: &'static str,
    found: Cell<Option<Finding>>,
    /// The last field or variant on the path so far.
    member: Cell<Option<u64>>,
}

impl Run {
    /// Notes the key that the name of a field or a variant has given. A derived key is a small enum without data.
    fn note_member<K>(&self, key: &K) {
        let mut number = DiscriminantReader(0);
        std::mem::discriminant(key).hash(&mut number);
        self.member.set((size_of::<K>() <= 2).then_some(number.0));
    }

    /// Notes how a struct has taken samples for its first `field` fields, and none for the others.
    fn note_omission(&self, field: usize, error: Option<&Error>) {
        let error = error.map(Error::to_string);
        // Any other error means that a sample didn't fit.
        if error.as_ref().is_none_or(|error| error.starts_with("invalid length")) {
            let is_required = error.is_some_and(|error| error.starts_with(&format!("invalid length {field},")));
            self.found.set(Some(Finding { is_required, ..Finding::of(Kind::Any, None) }));
        }
    }
}

/// Turns a discriminant into a number, for which the standard library has no other way.
struct DiscriminantReader(u64);

impl Hasher for DiscriminantReader {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }
}

#[derive(Clone, Copy)]
struct Probe<'a> {
    /// The rest of the path. `None` beside the path, where the probe yields a sample value.
    path: Option<&'a [usize]>,
    run: &'a Run,
    depth: u8,
}

impl<'a> Probe<'a> {
    /// Aborts the run if the path ends here. Otherwise returns the children of this part.
    fn enter(self, kind: Kind, type_name: Option<&'static str>) -> Result<Children<'a>, Error> {
        let (target, probe) = match self.path {
            Some([]) => {
                let finding = Finding { member: self.run.member.get(), ..Finding::of(kind, type_name) };
                self.run.found.set(self.run.found.get().or(Some(finding)));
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
        if let (Some([]), Question::IsRequired { field }) = (self.path, self.run.question) {
            let samples = Children { probe: Self { path: None, ..self }, target: None, names, next: 0, count: field };
            self.run.note_omission(field, visitor.visit_seq(samples).err().as_ref());
            return Err(Error::custom("the path ends here"));
        }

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
        deserialize_bool: Kind::Scalar(Scalar::Bool) => visit_bool(false);
        deserialize_u8: Kind::Scalar(Scalar::U8) => visit_u8(1);
        deserialize_u16: Kind::Scalar(Scalar::U16) => visit_u16(1);
        deserialize_u32: Kind::Scalar(Scalar::U32) => visit_u32(1);
        deserialize_u64: Kind::Scalar(Scalar::U64) => visit_u64(1);
        deserialize_u128: Kind::Scalar(Scalar::U128) => visit_u128(1);
        deserialize_i8: Kind::Scalar(Scalar::I8) => visit_i8(1);
        deserialize_i16: Kind::Scalar(Scalar::I16) => visit_i16(1);
        deserialize_i32: Kind::Scalar(Scalar::I32) => visit_i32(1);
        deserialize_i64: Kind::Scalar(Scalar::I64) => visit_i64(1);
        deserialize_i128: Kind::Scalar(Scalar::I128) => visit_i128(1);
        deserialize_f32: Kind::Scalar(Scalar::F32) => visit_f32(1.0);
        deserialize_f64: Kind::Scalar(Scalar::F64) => visit_f64(1.0);
        deserialize_char: Kind::Scalar(Scalar::Char) => visit_char('1');
        deserialize_unit: Kind::Scalar(Scalar::Unit) => visit_unit();
        deserialize_bytes: Kind::Bytes => visit_bytes(&[1; 16]);
        deserialize_byte_buf: Kind::Bytes => visit_bytes(&[1; 16]);
        deserialize_identifier: Kind::Any => visit_unit();
        deserialize_ignored_any: Kind::Any => visit_unit();
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        let is_buffered = type_name::<V>().contains("::ContentVisitor");
        self.enter(if is_buffered { Kind::Buffered } else { Kind::Any }, None)?;
        visitor.visit_unit()
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Visited<'de, V> {
        self.enter(Kind::Scalar(Scalar::Str), None)?;
        visitor.visit_borrowed_str(self.run.text)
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
                let key = seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.names[target]))?;
                self.probe.run.note_member(&key);
                Ok(Some(key))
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
        let key = seed.deserialize(BorrowedStrDeserializer::<Error>::new(name))?;
        if self.target.is_some() {
            self.probe.run.note_member(&key);
        }
        Ok((key, self.probe))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.enter(Kind::Scalar(Scalar::Unit), None).map(drop)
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
