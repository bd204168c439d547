//! The JSON Schema of an application's files, made from the schemas of the kinds.

use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use crate::provider::KindInfo;

/// Returns the schema in draft 7, which editors for TOML understand.
pub(crate) fn of(kinds: impl Iterator<Item = KindInfo>) -> Value {
    let mut generator = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true).into_generator();
    let mut properties = json!({
        "$schema": { "type": "string" },
        "application": { "type": "string", "description": "The owner of the resources that these files create." },
        "variables": { "type": "object", "description": "The default values for ${var.NAME}." },
    });

    for kind in kinds {
        let mut spec = (kind.schema)(&mut generator).to_value();
        allow_variables(&mut spec);
        allow_file(&mut spec);
        properties[&kind.id] = json!({ "type": "object", "additionalProperties": spec });
    }

    json!({
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Tiebeam application",
        "type": "object",
        "properties": properties,
        "additionalProperties": false,
        "definitions": generator.definitions(),
    })
}

/// Lets the key `file` replace the required keys. The name is that of the table, so it is never required.
fn allow_file(spec: &mut Value) {
    let Some(keys) = spec.as_object_mut().filter(|keys| keys.contains_key("properties")) else { return };
    if let Some(Value::Array(mut required)) = keys.remove("required") {
        required.retain(|key| key != "name");
        spec["if"] = json!({ "required": ["file"] });
        spec["else"] = json!({ "required": required });
    }
    let description = "The file with the source, or with further keys, relative to this file.";
    spec["properties"]["file"] = json!({ "type": "string", "description": description });
}

/// Lets a text with a variable stand for the value of each key.
fn allow_variables(schema: &mut Value) {
    let Some(keywords) = schema.as_object_mut() else { return };
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(or_variable),
            ("items" | "additionalProperties", value) => or_variable(value),
            ("anyOf" | "oneOf" | "allOf", Value::Array(choices)) => choices.iter_mut().for_each(allow_variables),
            _ => {}
        }
    }
}

fn or_variable(schema: &mut Value) {
    allow_variables(schema);
    let Some(keywords) = schema.as_object_mut() else { return };
    let description = keywords.remove("description");
    *schema = json!({ "anyOf": [schema.take(), { "type": "string", "pattern": r"\$\{var\." }] });
    if let Some(description) = description {
        schema["description"] = description;
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::route::RouteSpec;

    use super::*;

    #[test]
    fn a_spec_needs_no_name_and_takes_variables() {
        let schema = of(std::iter::once(KindInfo::new::<RouteSpec>("routes")));
        let route = &schema["properties"]["routes"]["additionalProperties"];
        assert_eq!(route["else"]["required"], json!(["from", "to"]));
        let choices = &route["properties"]["concurrency"]["anyOf"];
        assert_eq!([&choices[0]["type"], &choices[1]["type"]], ["integer", "string"]);
    }
}
