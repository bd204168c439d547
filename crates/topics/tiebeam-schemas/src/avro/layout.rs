//! The types of a parsed schema, with their names resolved, so that a record is walked without a lookup.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::schema::{FixedSchema, InnerDecimalSchema, Name, RecordField};
use serde_json::Value;

use super::decimal::Decimal;
use super::document::{ALIASES, DEFAULT, HYPHEN};
use crate::error::InvalidSchema;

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
    /// Takes the record in which a schema was joined with its references.
    pub(super) fn of(joined: &Schema) -> Result<Self, InvalidSchema> {
        let Schema::Record(joined) = joined else { unreachable!("documents are joined in a record") };
        let mut builder = Builder::default();
        let mut root = Type::Null;
        for field in &joined.fields {
            root = builder.convert(&field.schema)?;
        }
        if let Some((name, _)) = builder.indexes.iter().find(|(_, index)| !builder.named.contains_key(*index)) {
            return Err(InvalidSchema::new(format!("there is no type {name}")));
        }
        Ok(Self { root, named: builder.named.into_values().collect() })
    }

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

#[derive(Default)]
struct Builder {
    indexes: BTreeMap<String, usize>,
    named: BTreeMap<usize, Named>,
}

impl Builder {
    fn convert(&mut self, schema: &Schema) -> Result<Type, InvalidSchema> {
        let converted = match schema {
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int => Type::Int,
            Schema::Long => Type::Long,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String => Type::String,
            Schema::Bytes => Type::Bytes(None),
            Schema::Array(array) => Type::Array(Box::new(self.convert(&array.items)?)),
            Schema::Map(map) => Type::Map(Box::new(self.convert(&map.types)?)),
            Schema::Union(union) => {
                Type::Union(union.variants().iter().map(|branch| self.convert(branch)).collect::<Result<_, _>>()?)
            }
            Schema::Ref { name } => Type::Named(self.index(name)),
            Schema::Record(record) => {
                let fields = record.fields.iter().map(|field| self.field(field)).collect::<Result<_, _>>()?;
                self.define(&record.name, &record.attributes, Definition::Record(fields))?
            }
            Schema::Enum(declared) => {
                let definition =
                    Definition::Enum { symbols: declared.symbols.clone(), has_default: declared.default.is_some() };
                self.define(&declared.name, &declared.attributes, definition)?
            }
            Schema::Fixed(fixed) => self.fixed(fixed, None)?,
            Schema::Decimal(declared) => {
                let decimal = Decimal::new(declared.precision.get(), declared.scale);
                match &declared.inner {
                    InnerDecimalSchema::Bytes => Type::Bytes(decimal),
                    InnerDecimalSchema::Fixed(fixed) => self.fixed(fixed, decimal)?,
                }
            }
            // Documents hide the other logical types from the parser.
            other => return Err(InvalidSchema::new(format!("the type {other} is not supported"))),
        };

        Ok(converted)
    }

    fn field(&mut self, field: &RecordField) -> Result<Field, InvalidSchema> {
        Ok(Field {
            name: field.name.clone(),
            aliases: field.aliases.clone(),
            default: field.custom_attributes.get(DEFAULT).cloned(),
            schema: self.convert(&field.schema)?,
        })
    }

    fn fixed(&mut self, fixed: &FixedSchema, decimal: Option<Decimal>) -> Result<Type, InvalidSchema> {
        self.define(&fixed.name, &fixed.attributes, Definition::Fixed { size: fixed.size, decimal })
    }

    fn index(&mut self, name: &Name) -> usize {
        let next = self.indexes.len();
        *self.indexes.entry(name.to_string()).or_insert(next)
    }

    fn define(
        &mut self,
        name: &Name,
        attributes: &BTreeMap<String, Value>,
        definition: Definition,
    ) -> Result<Type, InvalidSchema> {
        let aliases = attributes.get(ALIASES).and_then(Value::as_array).into_iter().flatten();
        let aliases = aliases.filter_map(Value::as_str).map(|alias| alias.trim_start_matches('.').to_owned()).collect();
        let named = Named { name: name.to_string().replace(HYPHEN, "-"), aliases, definition };
        let index = self.index(name);
        // Two references may contain the same type.
        if self.named.get(&index).is_some_and(|earlier| *earlier != named) {
            return Err(InvalidSchema::new(format!("the type {} has two different definitions", named.name)));
        }
        self.named.insert(index, named);
        Ok(Type::Named(index))
    }
}
