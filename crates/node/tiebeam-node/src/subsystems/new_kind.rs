//! Checks that a kind with a spec gets the operations behind `apply`, `diff` and `export` without further code.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_admin::{Bound, Server};
use tiebeam_declared::{Content, Kind};
use tiebeam_subsystem::{Subsystem, Tree};
use tiebeam_testkit::{http_body, http_request_async, http_status};
use tiebeam_wire::ClusterVersion;

use crate::admin_backend::AdminBackend;
use crate::config::Config;
use crate::local::{self, Ports};
use crate::node::Node;

static BANNERS: Kind = Kind::new("banner", "banners", ClusterVersion::V4, inspect).with_spec::<Banner>();

const APPLY: &str = "PUT /api/resources/banners?name=sale&owner=shop";
const EXPORT: &str = "GET /api/resources/banners?application=shop";
const PLAN: &str = "POST /api/resource-plans?application=shop&prune=true";

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Banner {
    text: String,
}

fn inspect(_name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<Banner>(value) {
        Ok(_) => Content::Readable(None),
        Err(_) => Content::Unreadable,
    }
}

#[derive(Debug)]
struct Banners;

impl Subsystem for Banners {
    fn supervise(&mut self, _: &Tree) {}

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&BANNERS]
    }
}

/// Serves the operations that `node` would have for resources if banners were its only subsystem.
async fn serve_banners(node: &Node) -> Server {
    let handle = node.handle();
    while handle.cluster().version() < ClusterVersion::V4 {
        tiebeam_world::sleep(Duration::from_millis(20)).await;
    }
    let subsystems: [Box<dyn Subsystem>; 1] = [Box::new(Banners)];
    let inventory = tiebeam_subsystem::inventory(&handle.context, &handle.rights, &subsystems);
    let bound = Bound::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await.unwrap();
    bound.operations(inventory.admin_operations()).serve(Arc::<AdminBackend>::clone(&node.backend))
}

/// Returns the answer, which must have `status`; null if it is empty.
async fn ask(server: &Server, request: &str, body: &str, status: u16) -> Value {
    let answer = http_request_async(server.address(), request, "", body).await;
    assert_eq!(http_status(&answer), status, "{request}: {answer}");
    serde_json::from_str(http_body(&answer)).unwrap_or_default()
}

async fn plan(server: &Server, spec: &Value) -> Value {
    let declared = json!([{ "id": { "kind": "banners", "name": "sale" }, "spec": spec }]);
    ask(server, PLAN, &declared.to_string(), 200).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kind_with_a_spec_is_compared_applied_exported_and_pruned() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = local::lay_out(dir.path(), 1, 0, Ports::Free, |_| String::new()).unwrap();
    let node = crate::start_with_config(Config::load(&laid_out[0].config, []).unwrap(), Vec::new()).await.unwrap();
    let server = serve_banners(&node).await;

    let kinds = ask(&server, "GET /api/resource-kinds", "", 200).await;
    assert!(kinds.as_array().unwrap().contains(&json!("banners")), "{kinds}");
    let schema = ask(&server, "GET /api/resource-schema", "", 200).await;
    assert_eq!(schema["properties"]["banners"]["additionalProperties"]["else"]["required"], json!(["text"]));

    let id = json!({ "kind": "banners", "name": "sale" });
    let mut stored = Value::Null;
    for (action, text) in [("create", "today"), ("update", "tomorrow")] {
        let spec = json!({ "text": text });
        let change = json!({ "id": id, "action": action, "before": stored, "after": spec, "deletes_data": false });
        assert_eq!(plan(&server, &spec).await, json!({ "changes": [change], "unchanged": 0, "errors": [] }));
        ask(&server, APPLY, &spec.to_string(), 200).await;
        assert_eq!(ask(&server, EXPORT, "", 200).await, json!({ "sale": spec }));
        assert_eq!(plan(&server, &spec).await, json!({ "changes": [], "unchanged": 1, "errors": [] }));
        stored = spec;
    }

    let invalid = json!({ "title": "today" });
    assert_eq!(plan(&server, &invalid).await["errors"][0]["id"], id);
    ask(&server, APPLY, &invalid.to_string(), 400).await;
    assert_eq!(ask(&server, EXPORT, "", 200).await, json!({ "sale": stored }));

    assert_eq!(ask(&server, PLAN, "[]", 200).await["changes"][0]["action"], "delete");
    ask(&server, "DELETE /api/resources/banners?name=sale&application=shop", "", 204).await;
    assert_eq!(ask(&server, "GET /api/resources/banners", "", 200).await, json!({}));
    server.stop().await;
    node.stop().await;
}
