//! Gives the JSON of a schema one spelling, and joins it with its references for the parser.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::error::InvalidSchema;

/// The deepest nesting of types in one text. The parser recurses into them. Deeper nesting is refused.
const DEPTH_MAX: usize = 64;

/// The longest name of a type with its namespace, in bytes. Each use of the type repeats the namespace. A longer one is
/// refused.
const NAME_BYTES_MAX: usize = 1_000;

/// The attribute that holds a field's default, so that the parser doesn't check it. Confluent's registry doesn't, and
/// many schemas in use have a default that doesn't fit its type.
pub(super) const DEFAULT: &str = "tiebeam.default";

/// The attribute that holds a type's aliases. The parser would copy the whole type for each of them.
pub(super) const ALIASES: &str = "tiebeam.aliases";

/// Stands for a hyphen in a namespace. The parser refuses one, but Avro for Java long took it, so schemas in use have
/// it.
pub(super) const HYPHEN: &str = "_tiebeam_hyphen_";

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// A schema in which each name is `NAMESPACE.NAME`, also if the namespace is empty.
#[derive(Default)]
pub(super) struct Document {
    json: Value,
    defined: BTreeSet<String>,
    used: BTreeSet<String>,
}

impl Document {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidSchema> {
        let parsed = serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}'));
        let mut json = parsed.map_err(|error| InvalidSchema::new(format!("it isn't JSON: {error}")))?;
        let mut document = Self::default();
        document.normalize(&mut json, "", 0)?;
        json.sort_all_objects();
        Ok(Self { json, ..document })
    }

    /// Unlike Avro's parsing canonical form, this keeps defaults, docs and logical types, whose change is a new
    /// version.
    pub(super) fn canonical(&self) -> String {
        self.json.to_string()
    }

    /// Returns a record with a field for each reference, and a last one for this schema. Each field comes after those
    /// whose types it uses; the parser's own lookup misses the types that are nested in a reference.
    pub(super) fn join(self, mut references: Vec<Self>) -> Result<Value, InvalidSchema> {
        let mut defined = BTreeSet::new();
        let mut types = Vec::new();
        while !references.is_empty() {
            let next = references.iter().position(|reference| reference.needs_only(&defined));
            types.push(references.remove(next.unwrap_or(0)).link(&mut defined)?);
        }
        types.push(self.link(&mut defined)?);
        let field = |(number, schema): (usize, Value)| json!({ "name": format!("_{number}"), "type": schema });
        let fields: Vec<_> = types.into_iter().enumerate().map(field).collect();
        Ok(json!({ "type": "record", "name": "_tiebeam.Joined", "fields": fields }))
    }

    fn needs_only(&self, defined: &BTreeSet<String>) -> bool {
        self.used.iter().all(|name| resolve(name, defined).is_some() || resolve(name, &self.defined).is_some())
    }

    fn link(mut self, defined: &mut BTreeSet<String>) -> Result<Value, InvalidSchema> {
        defined.append(&mut self.defined);
        prepare(&mut self.json, defined)?;
        Ok(self.json)
    }

    fn normalize(&mut self, schema: &mut Value, enclosing: &str, depth: usize) -> Result<(), InvalidSchema> {
        if depth > DEPTH_MAX {
            return Err(InvalidSchema::new(format!("its types are nested more than {DEPTH_MAX} deep")));
        }

        let mut namespace = enclosing.to_owned();
        match schema {
            Value::String(name) if !PRIMITIVES.contains(&name.as_str()) => {
                *name = full_name(name, enclosing)?;
                self.used.insert(name.clone());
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

/// Resolves the names in a schema, and hides from the parser what it would treat differently from Confluent's.
fn prepare(schema: &mut Value, defined: &BTreeSet<String>) -> Result<(), InvalidSchema> {
    match schema {
        Value::String(name) if !PRIMITIVES.contains(&name.as_str()) => {
            let Some(found) = resolve(name, defined) else {
                let hint = "hint: define it, or register it and name it as a reference";
                return Err(InvalidSchema::new(format!("there is no type {}; {hint}", name.trim_start_matches('.'))));
            };
            *name = hide_hyphens(found);
        }
        Value::Object(object) => {
            if let Some(Value::String(name)) = object.get_mut("name") {
                *name = hide_hyphens(name);
            }
            rename(object, "aliases", ALIASES);

            let fields = object.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten();
            for field in fields.filter_map(Value::as_object_mut) {
                rename(field, "default", DEFAULT);
            }
            if kind(object) == "error" {
                object.insert("type".to_owned(), "record".into());
            }

            // The other logical types are checked, compared and shown as the type that they annotate.
            let is_decimal = object.get("logicalType").and_then(Value::as_str) == Some("decimal");
            if !(is_decimal && matches!(kind(object), "bytes" | "fixed")) {
                object.remove("logicalType");
            }
        }
        _ => {}
    }

    children(schema).into_iter().try_for_each(|child| prepare(child, defined))
}

fn hide_hyphens(name: &str) -> String {
    let (namespace, name) = name.rsplit_once('.').unwrap_or(("", name));
    format!("{}.{name}", namespace.replace('-', HYPHEN))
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

fn rename(object: &mut Map<String, Value>, from: &str, to: &str) {
    object.remove(to);
    if let Some(value) = object.remove(from) {
        object.insert(to.to_owned(), value);
    }
}

fn full_name(name: &str, namespace: &str) -> Result<String, InvalidSchema> {
    let name = if name.contains('.') { name.to_owned() } else { format!("{namespace}.{name}") };
    if name.len() > NAME_BYTES_MAX {
        return Err(InvalidSchema::new(format!("a name has more than {NAME_BYTES_MAX} bytes: {name}")));
    }
    Ok(name)
}

/// Finds a name in its namespace, or else in the empty one, as Avro for Java does.
fn resolve<'a>(name: &str, defined: &'a BTreeSet<String>) -> Option<&'a String> {
    defined.get(name).or_else(|| defined.get(&name[name.rfind('.')?..]))
}
