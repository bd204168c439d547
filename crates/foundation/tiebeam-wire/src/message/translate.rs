//! Turns a message of another version of a type into a value that describes itself. serde then reads that as the
//! receiver's type, and gives the missing fields their defaults.

use std::cell::{Cell, RefCell};

use serde::ser::{Error as _, SerializeMap, SerializeSeq};
use serde::{Deserialize, Serialize, Serializer};

use super::PLAIN;
use super::plan::{Arguments, Plan, Step, StepId};
use super::shape::Scalar;
use crate::codec::{self, DecodeError, Reader, VALUE_BYTES_MAX};
use crate::value;

/// How many parts a message may have. Units take no bytes, so its size doesn't bound them. More are refused.
const PARTS_MAX: usize = 2 * VALUE_BYTES_MAX;
/// How deep the parts of a message may nest, options included. A deeper message is refused.
const DEPTH_MAX: usize = 2 * value::DEPTH_MAX;

/// Translates the content of a message that was encoded by position.
pub(super) fn positional(plan: &Plan<'_>, content: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let reader = RefCell::new(Reader::new(codec::body(PLAIN, content)?));
    let source = Source { plan, reader, parts_left: Cell::new(PARTS_MAX) };

    let mut arguments = Vec::new();
    for step in &plan.arguments {
        let argument = value::encode(&Unread { source: &source, step: *step, depth: 0 });
        arguments.push(argument.map_err(|error| described_error(serde::de::Error::custom(error)))?);
    }

    match source.reader.into_inner().left() {
        0 => Ok(join(plan.read, arguments.iter().map(|argument| &argument[value::MARKER.len()..]))),
        left => Err(DecodeError::Trailing { left }),
    }
}

/// Translates the content of a message that describes itself. Only the number of its arguments can need a change.
pub(super) fn described(plan: &Plan<'_>, content: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let arguments = match plan.sent {
        Arguments::None => Vec::new(),
        Arguments::One => vec![&content[value::MARKER.len()..]],
        Arguments::Tuple(_) => value::split_array(content).map_err(described_error)?,
    };
    Ok(join(plan.read, arguments.into_iter()))
}

pub(super) fn described_error(error: value::DecodeError) -> DecodeError {
    DecodeError::Described(Box::new(error))
}

/// Makes the receiver's value of the sender's arguments. It leaves further ones out, and adds `None` for missing ones.
fn join<'a>(read: Arguments, sent: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut items = sent.chain(std::iter::repeat(value::NULL)).take(read.count());
    match read {
        Arguments::None | Arguments::One => [&value::MARKER, items.next().unwrap_or(value::NULL)].concat(),
        Arguments::Tuple(_) => value::join_array(&items.collect::<Vec<_>>()),
    }
}

/// A message that is being read.
struct Source<'a> {
    plan: &'a Plan<'a>,
    reader: RefCell<Reader<'a>>,
    parts_left: Cell<usize>,
}

/// The next part of a message. Serializing it reads it.
#[derive(Clone, Copy)]
struct Unread<'s, 'a> {
    source: &'s Source<'a>,
    step: StepId,
    depth: usize,
}

impl<'a> Unread<'_, 'a> {
    const fn child(self, step: StepId) -> Self {
        Self { source: self.source, step, depth: self.depth + 1 }
    }

    fn read<T: Deserialize<'a>, S: Serializer>(self) -> Result<T, S::Error> {
        T::deserialize(&mut *self.source.reader.borrow_mut()).map_err(S::Error::custom)
    }

    fn copy<T: Deserialize<'a> + Serialize, S: Serializer>(self, to: S) -> Result<S::Ok, S::Error> {
        self.read::<T, S>()?.serialize(to)
    }

    fn copy_scalar<S: Serializer>(self, scalar: Scalar, to: S) -> Result<S::Ok, S::Error> {
        match scalar {
            Scalar::Unit => to.serialize_unit(),
            Scalar::Bool => self.copy::<bool, S>(to),
            Scalar::U8 => self.copy::<u8, S>(to),
            Scalar::I8 => self.copy::<i8, S>(to),
            // All wider integers share their encoding.
            Scalar::U16 | Scalar::U32 | Scalar::U64 | Scalar::U128 => self.copy::<u128, S>(to),
            Scalar::I16 | Scalar::I32 | Scalar::I64 | Scalar::I128 => self.copy::<i128, S>(to),
            Scalar::F32 => self.copy::<f32, S>(to),
            Scalar::F64 => self.copy::<f64, S>(to),
            Scalar::Char => self.copy::<char, S>(to),
            Scalar::Str => self.copy::<&str, S>(to),
        }
    }

    fn copy_seq<S: Serializer>(self, item: StepId, to: S) -> Result<S::Ok, S::Error> {
        let length = self.read::<usize, S>()?;
        let mut items = to.serialize_seq(Some(length))?;
        for _ in 0..length {
            items.serialize_element(&self.child(item))?;
        }
        items.end()
    }

    fn copy_map<S: Serializer>(self, key: StepId, value: StepId, to: S) -> Result<S::Ok, S::Error> {
        let length = self.read::<usize, S>()?;
        let mut entries = to.serialize_map(Some(length))?;
        for _ in 0..length {
            entries.serialize_entry(&self.child(key), &self.child(value))?;
        }
        entries.end()
    }

    fn copy_struct<S: Serializer>(self, fields: &[(Option<&str>, StepId)], to: S) -> Result<S::Ok, S::Error> {
        let mut entries = to.serialize_map(None)?;
        for (name, step) in fields {
            match name {
                Some(name) => entries.serialize_entry(name, &self.child(*step))?,
                None => drop(value::encode(&self.child(*step)).map_err(S::Error::custom)?),
            }
        }
        entries.end()
    }

    fn copy_variant<S: Serializer>(self, variants: &[(&str, StepId)], to: S) -> Result<S::Ok, S::Error> {
        let index = self.read::<usize, S>()?;
        let (name, content) = variants.get(index).ok_or_else(|| S::Error::custom("it has an unknown variant"))?;

        let mut entry = to.serialize_map(Some(1))?;
        entry.serialize_entry(name, &self.child(*content))?;
        entry.end()
    }
}

impl Serialize for Unread<'_, '_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let parts_left = self.source.parts_left.get();
        if parts_left == 0 || self.depth == DEPTH_MAX {
            return Err(S::Error::custom("it has too many parts, or is nested too deep"));
        }
        self.source.parts_left.set(parts_left - 1);

        match &self.source.plan.steps[self.step] {
            Step::Scalar(scalar) => self.copy_scalar(*scalar, to),
            Step::Bytes => to.serialize_bytes(self.read::<&[u8], S>()?),
            Step::WrappedBytes => to.collect_seq(self.read::<&[u8], S>()?),
            Step::Hidden => Err(S::Error::custom("a part of it can't be read by position")),
            Step::Option(content) if self.read::<bool, S>()? => to.serialize_some(&self.child(*content)),
            Step::Option(_) => to.serialize_none(),
            Step::Seq(item) => self.copy_seq(*item, to),
            Step::Map(key, value) => self.copy_map(*key, *value, to),
            Step::Tuple(items) => to.collect_seq(items.iter().map(|item| self.child(*item))),
            Step::Struct(fields) => self.copy_struct(fields, to),
            Step::Enum(variants) => self.copy_variant(variants, to),
        }
    }
}
