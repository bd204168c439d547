//! Describes the JSON Schemas of an OpenAPI document.

use serde_json::Value;

use crate::reference::markdown::{Markdown, escape, link_to_heading, sentence};
use crate::reference::rustdoc;

/// Adds the section of a named type.
pub(super) fn add_type(page: &mut Markdown, name: &str, schema: &Value) {
    page.add(format!("### {}", heading(name)));
    page.add(description(schema));

    let variants = alternatives(schema);
    if variants.is_empty() && !schema["properties"].is_object() {
        page.add(format!("Type: {}.", type_of(schema)));
    }
    add_fields(page, schema);

    let forms: Vec<_> = variants.iter().map(|variant| [type_of(variant), describe_with_fields(variant)]).collect();
    page.add_table(["One of these forms", "Description"], &forms);
}

fn heading(name: &str) -> String {
    format!("Type {name}")
}

fn add_fields(page: &mut Markdown, schema: &Value) {
    let mut rows = Vec::new();
    for (name, field) in fields(schema) {
        let mut field_type = type_of(field);
        if items(&schema["required"]).iter().any(|required| required == name) {
            field_type.push_str(", required");
        }
        rows.push([format!("`{name}`"), field_type, describe_with_fields(field)]);
    }
    page.add_table(["Field", "Type", "Description"], &rows);
}

fn fields(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema["properties"].as_object().into_iter().flatten()
}

/// Describes a schema that has no section of its own, so that its fields get no table.
fn describe_with_fields(schema: &Value) -> String {
    let mut text = description(schema);
    for (name, field) in fields(schema) {
        let label = if field.get("description").is_some() { format!("`{name}`:") } else { String::new() };
        text = format!("{text} {label} {}", describe_with_fields(field));
    }
    text
}

/// Names the type of a schema, with links to the named types in it. It leaves out that a value may be null.
pub(super) fn type_of(schema: &Value) -> String {
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return link_to_heading(name, &heading(name));
    }
    if let Some(value) = schema.get("const") {
        return format!("`{value}`");
    }

    let mut choices: Vec<String> = Vec::new();
    if let Some(values) = schema["enum"].as_array() {
        choices.extend(values.iter().filter(|value| !value.is_null()).map(|value| format!("`{value}`")));
    } else if let Some(name) = schema["type"].as_str() {
        choices.push(basic_type(name, schema));
    } else if let Some(names) = schema["type"].as_array() {
        choices.extend(names.iter().filter_map(Value::as_str).map(|name| basic_type(name, schema)));
    } else {
        choices.extend(alternatives(schema).iter().map(type_of));
    }

    choices.retain(|choice| choice != "null");
    choices.dedup();
    if choices.is_empty() && schema["type"] == "null" {
        return "null".to_owned();
    }
    if choices.is_empty() { "any JSON".to_owned() } else { choices.join(" or ") }
}

fn basic_type(name: &str, schema: &Value) -> String {
    let tuple = items(&schema["prefixItems"]);
    match name {
        "array" if !tuple.is_empty() => format!("list ({})", tuple.iter().map(type_of).collect::<Vec<_>>().join(", ")),
        "array" => format!("list of {}", type_of(&schema["items"])),
        "object" if schema["properties"].is_object() => {
            let typed: Vec<_> = fields(schema).map(|(name, field)| format!("`{name}`: {}", type_of(field))).collect();
            format!("{{ {} }}", typed.join(", "))
        }
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_of(&schema["additionalProperties"]))
        }
        _ => name.to_owned(),
    }
}

fn alternatives(schema: &Value) -> &[Value] {
    items(schema.get("oneOf").unwrap_or_else(|| &schema["anyOf"]))
}

/// Returns the items of a list; none if the value is missing.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the description of a schema, an operation or a parameter as Markdown.
pub(super) fn description(described: &Value) -> String {
    let text = rustdoc::without_links(described["description"].as_str().unwrap_or_default());
    // The doc comment of a type may end with an example in Rust.
    let prose = text.split("```").next().unwrap_or_default();
    sentence(&escape(prose))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn types_are_named_without_null() {
        let topic = json!({ "$ref": "#/components/schemas/Topic" });
        for (schema, expected) in [
            (json!({ "type": ["integer", "null"] }), "integer"),
            (json!({ "anyOf": [topic, { "type": "null" }] }), "[Topic](#type-topic)"),
            (json!({ "type": "array", "items": { "type": "string" } }), "list of string"),
            (json!({ "type": "object", "additionalProperties": topic }), "map of [Topic](#type-topic)"),
            (json!({ "type": "string", "enum": ["a", "b"] }), "`\"a\"` or `\"b\"`"),
            (json!(true), "any JSON"),
        ] {
            assert_eq!(type_of(&schema), expected);
        }
    }

    #[test]
    fn each_form_of_a_type_has_its_fields() {
        let fields = json!({ "to": { "type": "string", "description": "Where." } });
        let object = json!({ "type": "object", "properties": fields, "required": ["to"], "description": "Moves." });
        let mut page = Markdown::default();
        add_type(&mut page, "Step", &json!({ "oneOf": [{ "const": "stop" }, object] }));

        let expected = "### Type Step\n\n| One of these forms | Description |\n|---|---|\n| `\"stop\"` |  |\n\
                        | { `to`: string } | Moves. `to`: Where. |";
        assert_eq!(page.finish(), expected);
    }
}
