//! Describes operations in OpenAPI 3.1, for tools that generate clients or test servers.

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::operation::format::Content;
use crate::operation::{Declaration, Location, Parameter, Role, plain_text};
use crate::problem::ProblemDetails;

/// Returns the description of an API with these operations.
pub fn describe<'a>(operations: impl IntoIterator<Item = &'a Declaration>) -> Value {
    let mut settings = SchemaSettings::draft2020_12().with_transform(RecursiveTransform(simplify_enum));
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings.into_generator();

    let mut paths = Map::new();
    for operation in operations {
        let methods = paths.entry(operation.template()).or_insert_with(|| json!({}));
        methods[operation.method.as_str().to_lowercase()] = describe_operation(operation, &mut schemas);
    }

    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tiebeam",
            "version": env!("CARGO_PKG_VERSION"),
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "servers": [{ "url": "/" }],
        "paths": paths,
        "components": {
            "schemas": schemas.take_definitions(true),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
    })
}

fn describe_operation(operation: &Declaration, schemas: &mut SchemaGenerator) -> Value {
    let parameters: Vec<Value> =
        operation.parameters.iter().map(|parameter| describe_parameter(parameter, schemas)).collect();
    let mut description = json!({
        "operationId": operation.id(),
        "tags": [operation.tag],
        "summary": operation.summary(),
        "description": plain_text(operation.documentation),
        "x-role": operation.role.as_str(),
        "parameters": parameters,
        "responses": describe_responses(operation, schemas),
    });

    if operation.role >= Role::Viewer {
        // Programs on the node's machine need no token.
        description["security"] = json!([{ "token": [] }, {}]);
    }
    if let Some(body) = &operation.body {
        let content = describe_contents(std::slice::from_ref(&body.content), schemas);
        description["requestBody"] =
            json!({ "description": plain_text(body.documentation), "required": true, "content": content });
    }
    description
}

fn describe_parameter(parameter: &Parameter, schemas: &mut SchemaGenerator) -> Value {
    json!({
        "name": parameter.name,
        "in": if parameter.location == Location::Path { "path" } else { "query" },
        "required": parameter.location != Location::OptionalQuery,
        "description": plain_text(parameter.documentation),
        "schema": (parameter.schema)(schemas),
    })
}

fn describe_responses(operation: &Declaration, schemas: &mut SchemaGenerator) -> Value {
    let problem = json!({ "application/problem+json": { "schema": schemas.subschema_for::<ProblemDetails>() } });
    let mut responses = json!({ "default": { "description": "The request failed", "content": problem } });
    let content = describe_contents(operation.answer, schemas);
    if operation.is_probe {
        responses["503"] = json!({ "description": "The check doesn't pass", "content": content });
    }
    match operation.answer {
        [] => responses["204"] = json!({ "description": "Done" }),
        _ => responses["200"] = json!({ "description": "Done", "content": content }),
    }
    responses
}

fn describe_contents(contents: &[Content], schemas: &mut SchemaGenerator) -> Value {
    let describe = |content: &Content| {
        let schema = (content.schema)(schemas);
        let description = match content.media_type {
            // OpenAPI 3.1 can't describe the items of a stream.
            Content::EVENT_STREAM => json!({ "schema": { "type": "string" }, "x-event-schema": schema }),
            _ if schema.as_bool().is_some() => json!({ "schema": {} }),
            _ => json!({ "schema": schema }),
        };
        (content.media_type.to_owned(), description)
    };
    Value::Object(contents.iter().map(describe).collect())
}

/// Replaces a choice between documented constants with `enum`, of which generators make an enum type.
fn simplify_enum(schema: &mut Schema) {
    let Some(variants) = schema.get("oneOf").and_then(Value::as_array) else { return };
    if let Some(values) = variants.iter().map(|variant| variant.get("const").cloned()).collect::<Option<Vec<_>>>() {
        schema.remove("oneOf");
        schema.insert("type".to_owned(), "string".into());
        schema.insert("enum".to_owned(), values.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use crate::operations::{CreateTopic, StartChaos};

    #[test]
    fn operations_have_their_parameters_and_the_schemas_of_their_bodies() {
        let description = describe([CreateTopic::DECLARATION, StartChaos::DECLARATION]);
        let create = &description["paths"]["/api/topics/{topic}"]["put"];
        let schema = |body: &Value| body["content"]["application/json"]["schema"]["$ref"].clone();
        assert_eq!([&create["operationId"], &create["x-role"]], ["create_topic", "operator"]);
        assert_eq!([&create["parameters"][0]["name"], &create["parameters"][0]["in"]], ["topic", "path"]);
        assert_eq!(schema(&create["requestBody"]), "#/components/schemas/NewTopic");
        assert_eq!(schema(&create["responses"]["200"]), "#/components/schemas/TopicView");
        let schemas = &description["components"]["schemas"];
        assert_eq!(schemas["NewTopic"]["properties"]["partitions"]["default"], 1);
        assert_eq!(schemas["ChaosLevel"]["enum"], json!(["gentle", "moderate", "aggressive"]));
    }
}
