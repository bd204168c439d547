//! Gives the JSON of a schema one spelling.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::comments::without_comments;
use crate::error::InvalidSchema;

/// The deepest nesting of types in one text. The parser recurses into them. Deeper nesting is refused.
const DEPTH_MAX: usize = 64;

/// The longest name of a type with its namespace, in bytes. Each use of the type repeats the namespace. A longer one is
/// refused.
const NAME_BYTES_MAX: usize = 1_000;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// A schema in which each name is `NAMESPACE.NAME`, also if the namespace is empty.
#[derive(Default)]
pub(super) struct Document {
    pub(super) json: Value,
    /// The names of the types that it defines.
    pub(super) defined: BTreeSet<String>,
    /// Whether its text has comments, or attributes of a type that Java ignores.
    pub(super) has_ignored_text: bool,
}

impl Document {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidSchema> {
        let text = text.trim_start_matches('\u{feff}');
        let stripped = without_comments(text);
        let parsed = serde_json::from_str::<Value>(&stripped);
        let mut json = parsed.map_err(|error| InvalidSchema::new(format!("it isn't JSON: {error}")))?;
        let mut document = Self { has_ignored_text: stripped != text, ..Self::default() };
        document.normalize(&mut json, "", 0)?;
        json.sort_all_objects();
        Ok(Self { json, ..document })
    }

    /// Unlike Avro's parsing canonical form, this keeps defaults, docs and logical types, whose change is a new
    /// version.
    pub(super) fn canonical(&self) -> String {
        self.json.to_string()
    }

    fn normalize(&mut self, schema: &mut Value, enclosing: &str, depth: usize) -> Result<(), InvalidSchema> {
        if depth > DEPTH_MAX {
            return Err(InvalidSchema::new(format!("its types are nested more than {DEPTH_MAX} deep")));
        }

        let mut namespace = enclosing.to_owned();
        match schema {
            Value::String(name) if !PRIMITIVES.contains(&name.as_str()) => {
                *name = full_name(name, enclosing)?;
            }
            Value::Object(object) if is_named(object) => namespace = self.define(object, enclosing)?,
            _ => {}
        }
        for child in children(schema) {
            self.normalize(child, &namespace, depth + 1)?;
        }

        let is_wrapper = schema.as_object().is_some_and(|object| object.len() == 1);
        if is_wrapper && schema["type"].as_str().is_some_and(|name| PRIMITIVES.contains(&name)) {
            *schema = schema["type"].take();
        }
        Ok(())
    }

    /// Completes the name and the aliases of a type, and returns its namespace.
    fn define(&mut self, object: &mut Map<String, Value>, enclosing: &str) -> Result<String, InvalidSchema> {
        let attributes = object.len();
        remove_ignored(object);
        self.has_ignored_text |= object.len() < attributes;

        let declared = object.remove("namespace");
        let Some(Value::String(name)) = object.get_mut("name") else {
            return Err(InvalidSchema::new("a record, an enum or a fixed type has no name"));
        };
        *name = full_name(name, declared.as_ref().and_then(Value::as_str).unwrap_or(enclosing))?;
        self.defined.insert(name.clone());
        let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace).to_owned();
        for alias in object.get_mut("aliases").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Value::String(alias) = alias {
                *alias = full_name(alias, &namespace)?;
            }
        }
        Ok(namespace)
    }
}

/// Removes the attributes of a named type that Java ignores since they aren't text. Its serializers send the schema
/// without them, and must find it.
fn remove_ignored(object: &mut Map<String, Value>) {
    let is_enum = kind(object) == "enum";
    object.retain(|key, value| value.is_string() || !(key == "doc" || is_enum && key == "default"));

    if matches!(kind(object), "record" | "error") {
        let fields = object.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
        for field in fields.filter_map(Value::as_object_mut) {
            field.retain(|key, value| value.is_string() || key != "doc");
        }
    }
}

fn children(schema: &mut Value) -> Vec<&mut Value> {
    let object = match schema {
        Value::Array(branches) => return branches.iter_mut().collect(),
        Value::Object(object) => object,
        _ => return Vec::new(),
    };
    let key = match kind(object) {
        "record" | "error" => {
            let fields = object.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
            return fields.filter_map(|field| field.get_mut("type")).collect();
        }
        "enum" | "fixed" => return Vec::new(),
        "array" => "items",
        "map" => "values",
        _ => "type",
    };
    object.get_mut(key).into_iter().collect()
}

fn kind(object: &Map<String, Value>) -> &str {
    object.get("type").and_then(Value::as_str).unwrap_or_default()
}

fn is_named(object: &Map<String, Value>) -> bool {
    matches!(kind(object), "record" | "error" | "enum" | "fixed")
}

fn full_name(name: &str, namespace: &str) -> Result<String, InvalidSchema> {
    let name = if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") };
    if name.len() > NAME_BYTES_MAX {
        return Err(InvalidSchema::new(format!("a name has more than {NAME_BYTES_MAX} bytes: {name}")));
    }
    Ok(name)
}
