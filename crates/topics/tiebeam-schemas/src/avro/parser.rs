//! Reads the types of a schema by the rules of `org.apache.avro.Schema`, which Confluent's registry uses.
//!
//! The parser of `apache-avro` is stricter, and refuses schemas that are in use. Like Confluent's registry, this one
//! doesn't check defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde_json::Value;

use super::decimal::Decimal;
use super::document::Document;
use super::layout::{Definition, Field, Layout, Named, Type};
use crate::error::InvalidSchema;

/// Returns the layout of `own`. A type may be used before the place that defines it.
pub(super) fn parse(own: &Document, references: &[Document]) -> Result<Layout, InvalidSchema> {
    let defined = references.iter().chain([own]).flat_map(|document| &document.defined);
    let names: BTreeSet<&str> = defined.map(String::as_str).collect();
    let mut parser = Parser { indexes: names.into_iter().zip(0..).collect(), named: BTreeMap::new() };

    for reference in references {
        parser.schema(&reference.json)?;
    }
    let root = parser.schema(&own.json)?;
    Ok(Layout { root, named: parser.named.into_values().collect() })
}

/// Returns whether only Java's rules allow `schema`: it has a name that the specification forbids, or uses a type before
/// its definition. `pending` has the types that it defines, and that haven't begun yet.
pub(super) fn needs_java_rules(schema: &Value, pending: &mut BTreeSet<String>) -> bool {
    match schema {
        Value::String(name) => pending.contains(name),
        Value::Array(branches) => branches.iter().any(|branch| needs_java_rules(branch, pending)),
        Value::Object(object) => {
            let name = object.get("name").and_then(Value::as_str).unwrap_or_default();
            pending.remove(name);

            let symbols = schema["symbols"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let mut parts = ["type", "fields", "items", "values"].iter().filter_map(|key| object.get(*key));
            !symbols.chain(name.split('.')).all(is_standard_name) || parts.any(|part| needs_java_rules(part, pending))
        }
        _ => false,
    }
}

fn is_standard_name(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_digit())
        && name.chars().all(|next| next.is_ascii_alphanumeric() || matches!(next, '_' | '-'))
}

struct Parser<'a> {
    /// The index of each type that a document defines, by its name there.
    indexes: BTreeMap<&'a str, usize>,
    named: BTreeMap<usize, Named>,
}

impl Parser<'_> {
    fn schema(&mut self, schema: &Value) -> Result<Type, InvalidSchema> {
        match schema {
            Value::String(name) => self.by_name(name),
            Value::Array(branches) => self.union(branches),
            Value::Object(_) => self.declaration(schema),
            other => Err(InvalidSchema::new(format!("{other} is not a type"))),
        }
    }

    fn by_name(&self, name: &str) -> Result<Type, InvalidSchema> {
        Ok(match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int,
            "long" => Type::Long,
            "float" => Type::Float,
            "double" => Type::Double,
            "string" => Type::String,
            "bytes" => Type::Bytes(None),
            _ => Type::Named(self.index(name)?),
        })
    }

    /// Finds a name in its namespace, or else in the empty one.
    fn index(&self, name: &str) -> Result<usize, InvalidSchema> {
        let found = self.indexes.get(name).or_else(|| self.indexes.get(&name[name.rfind('.')?..]));
        found.copied().ok_or_else(|| {
            let hint = "hint: define it, or register it and name it as a reference";
            InvalidSchema::new(format!("there is no type {}; {hint}", shown(name)))
        })
    }

    fn union(&mut self, branches: &[Value]) -> Result<Type, InvalidSchema> {
        let mut named = BTreeSet::new();
        let mut unnamed = Vec::new();
        let mut types = Vec::new();
        for branch in branches {
            let parsed = self.schema(branch)?;
            let is_new = match &parsed {
                Type::Union(_) => return Err(InvalidSchema::new("a union contains a union")),
                Type::Named(index) => named.insert(*index),
                other if unnamed.contains(&discriminant(other)) => false,
                other => {
                    unnamed.push(discriminant(other));
                    true
                }
            };
            if !is_new {
                return Err(InvalidSchema::new(format!("a union has this type twice: {branch}")));
            }
            types.push(parsed);
        }
        Ok(Type::Union(types))
    }

    fn declaration(&mut self, schema: &Value) -> Result<Type, InvalidSchema> {
        let kind = required(schema, "type", Some)?;
        let definition = match kind.as_str() {
            Some("record" | "error") => self.record(schema)?,
            Some("enum") => enumeration(schema)?,
            Some("fixed") => Definition::Fixed { size: required(schema, "size", size)?, decimal: decimal(schema) },
            Some("array") => return Ok(Type::Array(Box::new(self.schema(required(schema, "items", Some)?)?))),
            Some("map") => return Ok(Type::Map(Box::new(self.schema(required(schema, "values", Some)?)?))),
            Some("bytes") => return Ok(Type::Bytes(decimal(schema))),
            _ => return self.schema(kind),
        };
        self.define(schema, definition)
    }

    fn define(&mut self, schema: &Value, definition: Definition) -> Result<Type, InvalidSchema> {
        let name = required(schema, "name", Value::as_str)?;
        // Java long took any namespace, so schemas in use have hyphens there.
        check_name(name.rsplit('.').next().unwrap_or_default())?;

        let index = self.index(name)?;
        let aliases = aliases(schema).map(|alias| shown(alias).to_owned()).collect();
        let named = Named { name: shown(name).to_owned(), aliases, definition };
        // Two references may contain the same type.
        if self.named.get(&index).is_some_and(|earlier| *earlier != named) {
            return Err(InvalidSchema::new(format!("the type {} has two different definitions", named.name)));
        }
        self.named.insert(index, named);
        Ok(Type::Named(index))
    }

    fn record(&mut self, schema: &Value) -> Result<Definition, InvalidSchema> {
        let declared = required(schema, "fields", Value::as_array)?;
        let fields: Vec<Field> = declared.iter().map(|field| self.field(field)).collect::<Result<_, _>>()?;
        check_members(fields.iter().map(|field| &field.name), "field")?;
        Ok(Definition::Record(fields))
    }

    fn field(&mut self, field: &Value) -> Result<Field, InvalidSchema> {
        let name = required(field, "name", Value::as_str)?.to_owned();
        let schema = self.schema(required(field, "type", Some)?)?;

        let mut default = field.get("default").cloned();
        // Java reads the default "1.5" of a floating-point field as a number.
        if matches!(schema, Type::Float | Type::Double)
            && let Some(Ok(number)) = field["default"].as_str().map(str::parse::<f64>)
            && number.is_finite()
        {
            default = Some(number.into());
        }
        Ok(Field { name, aliases: aliases(field).map(str::to_owned).collect(), default, schema })
    }
}

fn enumeration(schema: &Value) -> Result<Definition, InvalidSchema> {
    let texts = |symbols: &Value| symbols.as_array()?.iter().map(|symbol| symbol.as_str().map(str::to_owned)).collect();
    let symbols: Vec<String> = required(schema, "symbols", texts)?;
    check_members(symbols.iter(), "symbol")?;

    let default = schema["default"].as_str();
    if let Some(default) = default.filter(|default| symbols.iter().all(|symbol| symbol != default)) {
        return Err(InvalidSchema::new(format!("the default {default} of an enum is not one of its symbols")));
    }
    Ok(Definition::Enum { symbols, has_default: default.is_some() })
}

/// An invalid decimal, like every other logical type, is checked, compared and shown as the type that it annotates.
fn decimal(schema: &Value) -> Option<Decimal> {
    let precision = size(&schema["precision"])?;
    let scale = schema.get("scale").map_or(Some(0), size)?;
    let is_valid = schema["logicalType"] == "decimal" && precision >= scale.max(1);
    Decimal::new(precision, scale).filter(|_| is_valid)
}

fn size(value: &Value) -> Option<usize> {
    usize::try_from(value.as_u64()?).ok()
}

fn aliases(owner: &Value) -> impl Iterator<Item = &str> {
    owner["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn required<'a, T>(owner: &'a Value, key: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Result<T, InvalidSchema> {
    owner.get(key).and_then(read).ok_or_else(|| InvalidSchema::new(format!("{key:?} is missing or invalid in {owner}")))
}

/// Checks the names of the fields of a record, or the symbols of an enum.
fn check_members<'a>(names: impl Iterator<Item = &'a String>, kind: &str) -> Result<(), InvalidSchema> {
    let mut seen = BTreeSet::new();
    for name in names {
        check_name(name)?;
        if !seen.insert(name) {
            return Err(InvalidSchema::new(format!("a type has the {kind} {name} twice")));
        }
    }
    Ok(())
}

/// The specification allows only ASCII, but Java takes the letters and digits of all scripts.
fn check_name(name: &str) -> Result<(), InvalidSchema> {
    let starts_well = name.starts_with(|first: char| first.is_alphabetic() || first == '_');
    if starts_well && name.chars().all(|next| next.is_alphanumeric() || next == '_') {
        return Ok(());
    }
    let rule = "it may have letters, digits and underscores, and can't begin with a digit";
    Err(InvalidSchema::new(format!("the name {name:?} is not valid: {rule}")))
}

/// Removes the dot that a document puts before a name without a namespace.
fn shown(name: &str) -> &str {
    name.trim_start_matches('.')
}
