//! Describes the HTTP API in OpenAPI 3.1, for tools that make clients or test servers.

use axum::Json;
use serde_json::{Map, Value, json};

/// The type of a parameter or a body.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Text,
    Integer,
    /// Any bytes.
    Bytes,
    Json,
    /// Server-sent events.
    Events,
    /// A file of JSON or CSV.
    Export,
    Nothing,
}

use Kind::{Bytes, Events, Integer, Nothing, Text};

/// A method of a path: tag, path, method, summary, parameters of the query, body, answer.
pub(crate) type Operation =
    (&'static str, &'static str, &'static str, &'static str, &'static [(&'static str, Kind)], Kind, Kind);

const PAGE: &[(&str, Kind)] =
    &[("definition", Text), ("status", Text), ("before_ms", Integer), ("before", Text), ("limit", Integer)];

/// The parameters of a request that changes a page of instances.
const ACTION: &[(&str, Kind)] = &[
    ("action", Text),
    ("reason", Text),
    ("note", Text),
    ("definition", Text),
    ("status", Text),
    ("before_ms", Integer),
    ("before", Text),
    ("limit", Integer),
];

/// All operations below `/api`. A test compares them with the routes.
#[rustfmt::skip]
pub(crate) const OPERATIONS: &[Operation] = &[
    ("node", "/api/health", "get", "Readiness, with the reasons why a node isn't ready", &[], Nothing, Kind::Json),
    ("node", "/api/live", "get", "Liveness: 503 only if a restart is necessary", &[], Nothing, Kind::Json),
    ("node", "/api/openapi.json", "get", "This description", &[], Nothing, Kind::Json),
    ("node", "/api/apps/{name}", "get", "The report of an application on this node", &[], Nothing, Kind::Json),
    ("cluster", "/api/cluster", "get", "Members, groups, partitions and workflow counts", &[], Nothing, Kind::Json),
    ("cluster", "/api/cores/{node}", "put", "Makes a core node a voter", &[("of", Integer)], Nothing, Nothing),
    ("cluster", "/api/cores/{node}", "delete", "Removes a node for good", &[], Nothing, Nothing),
    ("cluster", "/api/hand-over", "post", "Transfers leadership of all groups that this node leads", &[], Nothing, Nothing),
    ("cluster", "/api/upgrade", "get", "The cluster's version, and the versions and clocks of its nodes", &[], Nothing, Kind::Json),
    ("cluster", "/api/upgrade/finalize", "post", "Raises the cluster's version to the newest", &[], Nothing, Nothing),
    ("cluster", "/api/upgrade/checksums", "post", "Computes a checksum of the state of each replica on this node", &[], Nothing, Kind::Json),
    ("cluster", "/api/audit", "get", "Newest changes that were made through this node", &[], Nothing, Kind::Json),
    ("cluster", "/api/chaos", "get", "Whether chaos mode injects faults, and what becomes of workflows", &[], Nothing, Kind::Json),
    ("cluster", "/api/chaos", "put", "Starts chaos mode", &[("level", Text), ("ms", Integer)], Nothing, Kind::Json),
    ("cluster", "/api/chaos", "delete", "Ends chaos mode", &[], Nothing, Kind::Json),
    ("keys", "/api/kv", "get", "Keys in order", &[("prefix", Text), ("after", Text), ("limit", Integer)], Nothing, Kind::Json),
    ("keys", "/api/kv/{key}", "get", "A key with its value", &[], Nothing, Kind::Json),
    ("keys", "/api/kv/{key}", "put", "Sets a key", &[("revision", Integer), ("lease", Integer)], Bytes, Kind::Json),
    ("keys", "/api/kv/{key}", "delete", "Deletes a key", &[("revision", Integer)], Nothing, Kind::Json),
    ("keys", "/api/watch", "get", "Changes as they happen", &[("prefix", Text), ("after", Integer)], Nothing, Events),
    ("keys", "/api/copy", "get", "All keys at one revision", &[("prefix", Text)], Nothing, Kind::Json),
    ("keys", "/api/txn", "post", "Compares keys, and changes some together", &[], Kind::Json, Kind::Json),
    ("keys", "/api/leases", "post", "Grants a lease", &[("ms", Integer)], Nothing, Kind::Json),
    ("keys", "/api/leases/{lease}", "put", "Renews a lease", &[], Nothing, Kind::Json),
    ("keys", "/api/leases/{lease}", "delete", "Ends a lease", &[], Nothing, Kind::Json),
    ("settings", "/api/config/{path}", "get", "Versions of a setting, newest first", &[("node", Text)], Nothing, Kind::Json),
    ("settings", "/api/config/{path}", "put", "Sets a setting", &[("node", Text), ("by", Text), ("or", Text)], Kind::Json, Kind::Json),
    ("settings", "/api/config/{path}", "delete", "Removes a setting", &[("node", Text), ("by", Text)], Nothing, Kind::Json),
    ("settings", "/api/config/{path}", "post", "Restores a version", &[("node", Text), ("by", Text), ("version", Integer)], Nothing, Kind::Json),
    ("settings", "/api/schemas/{path}", "put", "Sets the schema of a path and those below it", &[], Kind::Json, Nothing),
    ("settings", "/api/schemas/{path}", "delete", "Removes a schema", &[], Nothing, Nothing),
    ("topics", "/api/topics", "get", "All topics", &[], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}", "get", "A topic with its partitions", &[], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}", "put", "Creates a topic", &[], Kind::Json, Kind::Json),
    ("topics", "/api/topics/{topic}", "patch", "Sets how much a topic keeps", &[], Kind::Json, Kind::Json),
    ("topics", "/api/topics/{topic}", "delete", "Deletes a topic with its records", &[], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}/records", "get", "Records from a position on", &[("from", Text), ("partition", Integer), ("limit", Integer), ("wait_ms", Integer)], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}/records", "post", "Publishes records", &[], Kind::Json, Kind::Json),
    ("topics", "/api/topics/{topic}/groups", "get", "Consumer groups of a topic", &[], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}/groups/{group}", "get", "A consumer group", &[], Nothing, Kind::Json),
    ("topics", "/api/topics/{topic}/groups/{group}", "put", "Moves a group without members", &[], Kind::Json, Kind::Json),
    ("topics", "/api/topics/{topic}/groups/{group}", "delete", "Forgets a group without members", &[], Nothing, Kind::Json),
    ("topics", "/api/groups", "get", "Consumer groups of all topics", &[], Nothing, Kind::Json),
    ("workflows", "/api/definitions", "get", "Deployed definitions", &[], Nothing, Kind::Json),
    ("workflows", "/api/definitions/{name}", "get", "A definition", &[("version", Integer)], Nothing, Kind::Json),
    ("workflows", "/api/definitions/{name}", "put", "Deploys a definition in Amazon States Language", &[], Bytes, Kind::Json),
    ("workflows", "/api/definitions/{name}", "delete", "Removes a definition; instances that run go on", &[], Nothing, Nothing),
    ("workflows", "/api/workflows", "get", "Instances, newest first", PAGE, Nothing, Kind::Json),
    ("workflows", "/api/workflows", "post", "Retries, cancels or resolves many instances", ACTION, Nothing, Kind::Json),
    ("workflows", "/api/workflows/{id}", "get", "An instance", &[("wait_ms", Integer)], Nothing, Kind::Json),
    ("workflows", "/api/workflows/{id}", "put", "Starts an instance", &[("definition", Text), ("version", Integer), ("code", Text), ("wait_ms", Integer)], Bytes, Kind::Json),
    ("workflows", "/api/workflows/{id}/history", "get", "What happened to an instance", &[("after", Integer), ("limit", Integer)], Nothing, Kind::Json),
    ("workflows", "/api/workflows/{id}/answers/{name}", "get", "An answer that the code of an instance has set", &[], Nothing, Kind::Json),
    ("workflows", "/api/workflows/{id}/fork", "post", "Starts an instance that goes on where this one was", &[("to", Text), ("event", Integer)], Bytes, Kind::Json),
    ("workflows", "/api/workflows/{id}/dry-run", "get", "What would have followed if a task had ended differently", &[("event", Integer), ("result", Text), ("error", Text), ("cause", Text)], Nothing, Kind::Json),
    ("workflows", "/api/workflows/{id}/signals/{name}", "post", "Sends a signal", &[], Bytes, Nothing),
    ("workflows", "/api/workflows/{id}/cancel", "post", "Ends an instance", &[("reason", Text)], Nothing, Nothing),
    ("workflows", "/api/workflows/{id}/retry", "post", "Lets a stuck or failed instance go on", &[], Nothing, Nothing),
    ("workflows", "/api/workflows/{id}/resolve", "post", "Marks a stuck or failed instance as dealt with", &[("note", Text)], Nothing, Nothing),
    ("workflows", "/api/dead-letters", "post", "Retries or resolves many of them", ACTION, Nothing, Kind::Json),
    ("workflows", "/api/dead-letters", "get", "Stuck and failed instances that wait for somebody", PAGE, Nothing, Kind::Json),
    ("analytics", "/api/analytics/summary", "get", "Totals, success rate and durations of workflows", &[], Nothing, Kind::Json),
    ("analytics", "/api/analytics/trends", "get", "Workflows by hour and by day", &[], Nothing, Kind::Json),
    ("analytics", "/api/analytics/export", "get", "Instances as a file", &[("format", Text), ("definition", Text), ("before_ms", Integer), ("before", Text)], Nothing, Kind::Export),
    ("services", "/api/services", "get", "All services", &[], Nothing, Kind::Json),
    ("services", "/api/services/{service}", "get", "Instances of a service", &[], Nothing, Kind::Json),
    ("services", "/api/services/{service}/{id}", "put", "Registers an external instance", &[("ms", Integer)], Kind::Json, Nothing),
    ("services", "/api/services/{service}/{id}", "post", "Renews a registration", &[], Nothing, Nothing),
    ("services", "/api/services/{service}/{id}", "delete", "Removes a registration", &[], Nothing, Nothing),
    ("pipelines", "/api/pipelines", "get", "Pipelines of this node with their stages", &[], Nothing, Kind::Json),
    ("actors", "/api/actors", "get", "Actors of a node", &[("of", Text), ("after", Text), ("top", Integer), ("ms", Integer), ("by", Text)], Nothing, Kind::Json),
    ("actors", "/api/crashes", "get", "Actors of a node that ended with a panic or an error", &[("of", Text)], Nothing, Kind::Json),
    ("actors", "/api/actors/{pid}", "get", "An actor", &[], Nothing, Kind::Json),
    ("actors", "/api/actors/{pid}/{what}", "get", "The state that an actor reports, or its trace", &[("events", Integer)], Nothing, Kind::Json),
    ("actors", "/api/actors/{pid}/{what}", "post", "Suspends, resumes or kills an actor", &[], Nothing, Nothing),
];

pub(crate) async fn describe() -> Json<Value> {
    Json(description())
}

/// Returns the description of the admin API in OpenAPI 3.1.
#[must_use]
pub fn description() -> Value {
    let mut paths: Map<String, Value> = Map::new();
    for operation in OPERATIONS {
        let (_, path, method, ..) = operation;
        let methods = paths.entry(*path).or_insert_with(|| json!({}));
        methods[*method] = describe_operation(operation);
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Tiebeam", "version": env!("CARGO_PKG_VERSION"), "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT" } },
        "servers": [{ "url": "/" }],
        "paths": paths,
        "components": { "schemas": { "Error": {
            "type": "object", "required": ["type", "title", "status", "detail", "error"],
            "properties": {
                "type": { "type": "string" }, "title": { "type": "string" }, "status": { "type": "integer" },
                "detail": { "type": "string", "description": "What failed, why, and what helps" },
                "error": { "type": "string", "description": "The same, for programs of earlier versions" },
            },
        } } },
    })
}

fn describe_operation((tag, path, method, summary, query, body, answer): &Operation) -> Value {
    let schema = |kind: Kind| {
        if matches!(kind, Integer) { json!({ "type": "integer", "minimum": 0 }) } else { json!({ "type": "string" }) }
    };
    let parameter = |name: &str, kind: Kind, location: &str| json!({ "name": name, "in": location, "required": location == "path", "schema": schema(kind) });
    let names = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let in_path =
        names.map(|name| parameter(name, if matches!(name, "node" | "lease") { Integer } else { Text }, "path"));
    let parameters: Vec<Value> =
        in_path.chain(query.iter().map(|(name, kind)| parameter(name, *kind, "query"))).collect();
    let errors = json!({ "application/problem+json": { "schema": { "$ref": "#/components/schemas/Error" } } });
    let mut operation = json!({
        "tags": [tag], "summary": summary, "operationId": format!("{method} {path}"), "parameters": parameters,
        "responses": { "default": { "description": "The request failed; the error has the reason", "content": errors } },
    });
    operation["responses"][if matches!(answer, Nothing) { "204" } else { "200" }] = match content(*answer) {
        Some(content) => json!({ "description": "Done", "content": content }),
        None => json!({ "description": "Done" }),
    };
    if let Some(content) = content(*body) {
        operation["requestBody"] = json!({ "required": true, "content": content });
    }
    operation
}

fn content(kind: Kind) -> Option<Value> {
    match kind {
        Nothing => None,
        Kind::Json => Some(json!({ "application/json": {} })),
        Events => Some(json!({ "text/event-stream": { "schema": { "type": "string" } } })),
        Kind::Export => Some(json!({ "application/json": {}, "text/csv": {} })),
        Text | Integer | Bytes => Some(json!({ "application/octet-stream": {} })),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Fails if a route or a method is missing in the description, or is described though it doesn't exist. The
    /// reference, which another test compares with the code, has all of them.
    #[test]
    fn description_has_every_route_of_the_reference() {
        let reference = include_str!("../../../docs/reference/http.md");
        let rows = reference.lines().filter_map(|line| line.strip_prefix("| `/api/")?.split_once("` | "));
        let expected: BTreeSet<String> = rows
            .flat_map(|(path, rest)| {
                let methods = rest.split(" |").next().unwrap_or_default().to_lowercase();
                methods.split(", ").map(|method| format!("{method} /api/{}", path.replace('*', ""))).collect::<Vec<_>>()
            })
            .collect();
        let described: BTreeSet<String> =
            OPERATIONS.iter().map(|(_, path, method, ..)| format!("{method} {path}")).collect();
        assert_eq!(described, expected);
        assert_eq!(described.len(), OPERATIONS.len());
        let description = description();
        let key = &description["paths"]["/api/kv/{key}"]["put"];
        assert_eq!((&key["parameters"][0]["name"], &key["parameters"][1]["in"]), (&json!("key"), &json!("query")));
    }
}
