//! The structure of a type as data, with which a node reads a message of another version of that type.
//!
//! The order of variants and fields is part of the wire format.

use serde::{Deserialize, Serialize};

/// The index of a part in its [`Shape`].
pub(super) type PartId = usize;

/// The parts of a type. They refer to each other by index, because a type may contain itself.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shape(pub(super) Vec<Part>);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Part {
    Scalar(Scalar),
    Bytes,
    /// A part that needs a format that describes itself, or that the probe didn't reach.
    Hidden,
    /// A newtype, which has the encoding of its content.
    Wrapper(PartId),
    Option(PartId),
    Seq(PartId),
    Map(PartId, PartId),
    Tuple(Vec<PartId>),
    Struct(Vec<Member>),
    Enum(Vec<Member>),
}

/// A field or a variant.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    /// Its name and its aliases. serde doesn't tell which is which.
    pub(super) names: Vec<String>,
    pub(super) part: PartId,
    /// Whether it is a field that is known to have no default.
    pub(super) is_required: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Scalar {
    Unit,
    Bool,
    U8,
    U16,
    U32,
    U64,
    U128,
    I8,
    I16,
    I32,
    I64,
    I128,
    F32,
    F64,
    Char,
    Str,
}

impl Shape {
    /// The part that is the whole type.
    pub(super) const ROOT: PartId = 0;

    /// Returns a part without the newtypes around it. Returns `None` if the shape is malformed.
    pub(super) fn part(&self, mut id: PartId) -> Option<&Part> {
        for _ in 0..self.0.len() {
            match self.0.get(id)? {
                Part::Wrapper(content) => id = *content,
                part => return Some(part),
            }
        }
        None
    }

    pub(super) fn is_option(&self, id: PartId) -> bool {
        matches!(self.part(id), Some(Part::Option(_)))
    }

    /// Returns whether a part is encoded as a length and that many bytes.
    pub(super) fn is_bytes(&self, part: &Part) -> bool {
        match part {
            Part::Bytes => true,
            Part::Seq(item) => self.part(*item) == Some(&Part::Scalar(Scalar::U8)),
            _ => false,
        }
    }

    pub(super) fn count_required_fields(&self) -> usize {
        let count = |part: &Part| match part {
            Part::Struct(fields) => fields.iter().filter(|field| field.is_required).count(),
            _ => 0,
        };
        self.0.iter().map(count).sum()
    }
}

impl Member {
    pub(super) fn shares_name_with(&self, other: &Self) -> bool {
        self.names.iter().any(|name| other.names.contains(name))
    }
}

impl Scalar {
    /// Returns the name in an outline.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Bool => "bool",
            Self::U8 => "u8",
            Self::U16 => "u16",
            Self::U32 => "u32",
            Self::U64 => "u64",
            Self::U128 => "u128",
            Self::I8 => "i8",
            Self::I16 => "i16",
            Self::I32 => "i32",
            Self::I64 => "i64",
            Self::I128 => "i128",
            Self::F32 => "f32",
            Self::F64 => "f64",
            Self::Char => "char",
            Self::Str => "str",
        }
    }
}
