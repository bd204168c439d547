//! The page of the HTTP API, from a node's OpenAPI document and from the modules that serve other protocols.

mod schema;

use std::collections::BTreeMap;

use anyhow::Context;
use serde_json::Value;

use self::schema::{add_type, description, items, type_of};
use super::markdown::{Markdown, capitalised, escape, link_to_heading, sentence};
use super::rustdoc;
use super::sources::Sources;
use super::temporary_node::TemporaryNode;

const INTRODUCTION: &str = "\
# HTTP API

Every node serves this API for the whole cluster, by default at `http://127.0.0.1:4000`.
[Conventions](conventions.md) explains tokens, roles, errors, paging and streams.
A node describes the same operations at `/api/openapi.json`, from which you can [generate a client](../guides/admin-clients.md).";

/// The headings of the tags whose names don't explain themselves.
const HEADINGS: [(&str, &str); 3] =
    [("durable", "Durable actors"), ("rights", "Users, ACLs and quotas"), ("shared-data", "Shared data")];

/// The routes outside OpenAPI: a heading, and the module whose doc comment describes them after its first paragraph.
const OTHER_ROUTES: [(&str, &str); 5] = [
    ("Calls of services", "crates/deploy/tiebeam-gateway/src/routes.rs"),
    ("OpenAI API", "crates/deploy/tiebeam-model-host/src/openai.rs"),
    ("Schema registry", "crates/topics/tiebeam-schema-registry/src/rest.rs"),
    ("Step Functions API", "crates/workflows/tiebeam-step-functions/src/routes.rs"),
    ("Dashboard", "crates/control/tiebeam-dashboard/src/dashboard.rs"),
];

/// The methods, in the order in which the page lists those of a path.
const METHODS: [&str; 5] = ["get", "put", "post", "patch", "delete"];

struct Operation<'a> {
    /// Such as `GET /api/kv`.
    heading: String,
    declaration: &'a Value,
}

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let mut other_routes = Vec::new();
    for (heading, path) in OTHER_ROUTES {
        let file = syn::parse_file(sources.tree.text(path).with_context(|| format!("{path} is missing"))?)?;
        let comment = rustdoc::comment(&file.attrs);
        let (_, text) = comment.split_once("\n\n").with_context(|| format!("{path} doesn't describe its routes"))?;
        other_routes.push((heading, text.to_owned()));
    }

    let document = TemporaryNode::start(sources.program)?.get("/api/openapi.json")?;
    render_page(&document, &other_routes)
}

fn render_page(document: &Value, other_routes: &[(&str, String)]) -> anyhow::Result<String> {
    let sections = operations_by_section(document)?;
    let mut page = Markdown::default();
    page.add(INTRODUCTION);
    page.add(format!("Operations: {}.", links(sections.keys().map(String::as_str))));
    page.add(format!("Outside OpenAPI: {}.", links(other_routes.iter().map(|(heading, _)| *heading))));

    for (heading, operations) in &sections {
        page.add(format!("## {heading}"));
        page.add_table(["Operation", "Summary"], &operations.iter().map(summary_row).collect::<Vec<_>>());
        for operation in operations {
            add_operation(&mut page, operation);
        }
    }

    for (heading, text) in other_routes {
        page.add(format!("## {heading}"));
        page.add(text);
    }

    page.add("## Types");
    page.add("A field that isn't required may be left out of a request, and may be missing or null in a response.");
    for (name, schema) in document["components"]["schemas"].as_object().into_iter().flatten() {
        add_type(&mut page, name, schema);
    }
    Ok(page.finish())
}

fn operations_by_section(document: &Value) -> anyhow::Result<BTreeMap<String, Vec<Operation<'_>>>> {
    let mut sections: BTreeMap<String, Vec<Operation<'_>>> = BTreeMap::new();
    for (path, methods) in document["paths"].as_object().context("the OpenAPI document has no paths")? {
        for method in METHODS {
            let Some(declaration) = methods.get(method) else { continue };
            let heading = format!("{} {path}", method.to_uppercase());
            let tag = declaration["tags"][0].as_str().with_context(|| format!("{heading} has no tag"))?;
            sections.entry(section_heading(tag)).or_default().push(Operation { heading, declaration });
        }
    }
    Ok(sections)
}

fn section_heading(tag: &str) -> String {
    match HEADINGS.iter().find(|(name, _)| *name == tag) {
        Some((_, heading)) => (*heading).to_owned(),
        None => capitalised(tag),
    }
}

fn links<'a>(headings: impl Iterator<Item = &'a str>) -> String {
    headings.map(|heading| link_to_heading(heading, heading)).collect::<Vec<_>>().join(" · ")
}

fn summary_row(operation: &Operation<'_>) -> [String; 2] {
    let summary = operation.declaration["summary"].as_str().unwrap_or_default();
    let first_sentence = summary.split(". ").next().unwrap_or_default();
    let link = link_to_heading(&format!("`{}`", operation.heading), &operation.heading);
    [link, sentence(&escape(first_sentence))]
}

fn add_operation(page: &mut Markdown, operation: &Operation<'_>) {
    let declaration = operation.declaration;
    page.add(format!("### {}", operation.heading));
    page.add(description(declaration));

    let mut facts = vec![format!("- Role: {}", role(declaration))];
    if let Some(body) = declaration.get("requestBody") {
        facts.push(format!("- Body: {}. {}", contents(body), description(body)));
    }
    match declaration["responses"].get("200") {
        Some(response) => facts.push(format!("- Response: {}", contents(response))),
        None => facts.push("- Response: status 204, without a body".to_owned()),
    }
    page.add(facts.join("\n"));

    let parameters: Vec<_> = items(&declaration["parameters"]).iter().map(parameter_row).collect();
    page.add_table(["Parameter", "Type", "Description"], &parameters);
}

fn role(declaration: &Value) -> String {
    match declaration["x-role"].as_str().unwrap_or_default() {
        "public" => "none".to_owned(),
        "any site" => "none, and pages of other sites may send it".to_owned(),
        role => format!("`{role}`"),
    }
}

/// Names the types that a request's body or a response may have.
fn contents(body: &Value) -> String {
    let mut types = Vec::new();
    for (media_type, content) in body["content"].as_object().into_iter().flatten() {
        types.push(match media_type.as_str() {
            "application/json" => type_of(&content["schema"]),
            "application/octet-stream" => "bytes".to_owned(),
            "text/event-stream" => format!("server-sent events of {}", type_of(&content["x-event-schema"])),
            other => format!("`{other}`"),
        });
    }
    types.join(" or ")
}

fn parameter_row(parameter: &Value) -> [String; 3] {
    let mut parameter_type = type_of(&parameter["schema"]);
    if parameter["in"] == "path" {
        parameter_type.push_str(", in the path");
    } else if parameter["required"] == true {
        parameter_type.push_str(", required");
    }
    [format!("`{}`", parameter["name"].as_str().unwrap_or_default()), parameter_type, description(parameter)]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SECTIONS: &str = "\
## Keys

| Operation | Summary |
|---|---|
| [`PUT /api/kv/{key}`](#put-apikvkey) | Sets a key. |

### PUT /api/kv/{key}

Sets a key. It is stored.

- Role: `operator`
- Body: [Pair](#type-pair). The value.
- Response: status 204, without a body

| Parameter | Type | Description |
|---|---|---|
| `key` | string, in the path | The key. |

## Other

Some routes.

## Types";

    #[test]
    fn operation_has_its_role_body_and_parameters() {
        let content = json!({ "application/json": { "schema": { "$ref": "#/components/schemas/Pair" } } });
        let put = json!({
            "tags": ["keys"],
            "summary": "Sets a key. It is stored",
            "description": "Sets a key. It is stored.",
            "x-role": "operator",
            "parameters": [{ "name": "key", "in": "path", "description": "The key.", "schema": { "type": "string" } }],
            "requestBody": { "description": "The value.", "content": content },
            "responses": { "204": {} },
        });
        let schemas = json!({ "Pair": { "type": "string" } });
        let document = json!({ "paths": { "/api/kv/{key}": { "put": put } }, "components": { "schemas": schemas } });

        let page = render_page(&document, &[("Other", "Some routes.".to_owned())]).unwrap();
        assert!(page.contains(SECTIONS), "{page}");
        assert!(page.ends_with("### Type Pair\n\nType: string."), "{page}");
    }
}
