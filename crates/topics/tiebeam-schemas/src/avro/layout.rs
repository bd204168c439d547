//! The types of a parsed schema, with their names resolved, so that a record is walked without a lookup.

use serde_json::Value;

use super::decimal::Decimal;

#[derive(Debug)]
pub(super) struct Layout {
    pub(super) root: Type,
    pub(super) named: Vec<Named>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Option<Decimal>),
    Array(Box<Self>),
    Map(Box<Self>),
    Union(Vec<Self>),
    /// An index into [`Layout::named`].
    Named(usize),
}

#[derive(Debug, PartialEq)]
pub(super) struct Named {
    /// With the namespace, as are the aliases.
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) definition: Definition,
}

#[derive(Debug, PartialEq)]
pub(super) enum Definition {
    Record(Vec<Field>),
    Enum { symbols: Vec<String>, has_default: bool },
    Fixed { size: usize, decimal: Option<Decimal> },
}

#[derive(Debug, PartialEq)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) default: Option<Value>,
    pub(super) schema: Type,
}

impl Layout {
    /// Returns whether the JSON of several branches of a union is an object, or that of several is a string.
    pub(super) fn is_ambiguous(&self, branches: &[Type]) -> bool {
        let mut objects = 0_usize;
        let mut strings = 0_usize;
        for branch in branches {
            match branch {
                Type::Map(_) => objects += 1,
                Type::Named(index) if matches!(self.named[*index].definition, Definition::Record(_)) => objects += 1,
                Type::Named(_) | Type::Bytes(_) | Type::String => strings += 1,
                _ => {}
            }
            if objects > 1 || strings > 1 {
                return true;
            }
        }
        false
    }

    /// Returns the name by which Avro's JSON encoding selects a branch of a union.
    pub(super) fn name_of(&self, schema: &Type) -> &str {
        match schema {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int => "int",
            Type::Long => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::String => "string",
            Type::Bytes(_) => "bytes",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Named(index) => &self.named[*index].name,
        }
    }
}
