//! Checks that all kinds of declared resources follow the same rules, through their own operations.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;
use tiebeam_api::declared::ResourceView;
use tiebeam_api::{BackupJobStatus, BackupJobView};
use tiebeam_bridge::{Bridge, BridgeContext, BridgeError, Connector, Declaration, InvalidBridge};
use tiebeam_declared::{Content, CreationQueues, Kind, Store, Write};
use tiebeam_kv::{OPS_MAX, Op, Txn};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::{AppError, Application, BoxFuture, Config, Handle, Node};
use tiebeam_testkit::{lay_out, start_node, until};
use tiebeam_wire::ClusterVersion;

use crate::models::STUB;
use crate::settings::http;
use crate::site;

/// The number of callers that compete.
const CALLERS: usize = 4;

/// No answer may quote this part of an unreadable record.
const SECRET: &str = "hunter2";

/// A kind that has no operations, for tests of the store itself.
static NOTES: Kind = Kind::new("note", "notes", ClusterVersion::V4, |_, _| Content::Readable(None));

/// How the test uses one kind.
struct Case {
    /// The name of the kind, which is also its path below `/api/`.
    kind: &'static str,
    prefix: &'static str,
    /// The request that applies a spec. `NAME` stands for the resource.
    apply: &'static str,
    /// The status of its answer.
    status: u16,
    /// The cluster version from which the kind exists.
    version: u32,
    /// Makes the spec of a resource. Each number gives another one.
    spec: fn(&str, usize) -> Value,
    /// The JSON pointer to the spec within a record.
    spec_pointer: &'static str,
    /// Tells from a record how many changes it has had, if it shows that.
    changes: Option<fn(&Value) -> Value>,
    /// None if one record holds all resources of the kind.
    count_max: Option<usize>,
}

static CASES: [Case; 7] = [
    Case {
        kind: "alert-rules",
        prefix: "tables/settings/rows/all%2Ftiebeam%2Falerts%2Frules%2F",
        apply: "PUT /api/alert-rules/NAME",
        status: 200,
        version: 3,
        spec: |_, number| json!({ "expr": format!("load > {number}") }),
        spec_pointer: "/value",
        changes: Some(|record| record["version"].clone()),
        count_max: Some(500),
    },
    Case {
        kind: "bindings",
        prefix: "tiebeam/bindings/",
        apply: "POST /api/bindings",
        status: 200,
        version: 3,
        spec: |name, number| json!({ "substitutions": { (format!("{name}{number}")): "a" } }),
        spec_pointer: "",
        changes: Some(|record| json!(record["substitutions"].as_object().unwrap().len())),
        count_max: None,
    },
    Case {
        kind: "bridges",
        prefix: "tiebeam/bridges/declared/",
        apply: "POST /api/bridges",
        status: 200,
        version: 3,
        spec: |name, number| json!({ "name": name, "from": { "topic": "in" }, "to": { "offline": { "n": number } } }),
        spec_pointer: "/spec",
        changes: Some(|record| record["version"].clone()),
        count_max: Some(256),
    },
    Case {
        kind: "deployments",
        prefix: "tiebeam/deployments/records/",
        apply: "POST /api/deployments",
        status: 200,
        version: 3,
        spec: |name, number| json!({ "name": name, "actor": { "offer": format!("cart{number}") } }),
        spec_pointer: "/target/spec",
        changes: Some(|record| record["newest"].clone()),
        count_max: Some(1_000),
    },
    Case {
        kind: "models",
        prefix: "tiebeam/models/declared/",
        apply: "POST /api/models",
        status: 200,
        version: 3,
        spec: model,
        spec_pointer: "/spec",
        changes: None,
        count_max: Some(1_000),
    },
    Case {
        kind: "routes",
        prefix: "tiebeam/routes/",
        apply: "POST /api/routes",
        status: 200,
        version: 3,
        spec: route,
        spec_pointer: "/spec",
        changes: Some(|record| record["version"].clone()),
        count_max: Some(256),
    },
    Case {
        kind: "schedules",
        prefix: "tiebeam/schedules/records/",
        apply: "POST /api/schedules",
        status: 200,
        version: 3,
        spec: schedule,
        spec_pointer: "/spec",
        changes: Some(|record| record["version"].clone()),
        count_max: Some(10_000),
    },
];

fn model(name: &str, number: usize) -> Value {
    let server = json!({ "command": ["python3", STUB, "${PORT}", "a"] });
    let timeout = format!("{}s", 60 + number);
    json!({ "name": name, "task": "embedding", "memory": "1KiB", "timeout": timeout, "server": server })
}

fn route(name: &str, number: usize) -> Value {
    json!({ "name": name, "from": { "topic": "in" }, "to": { "topic": "out" }, "timeout": format!("{}s", 20 + number) })
}

fn schedule(name: &str, number: usize) -> Value {
    json!({ "name": name, "workflow_code": "a", "every": "1h", "paused": true, "input": { "n": number } })
}

/// A connector whose other side never answers.
struct Offline;

impl Application for Offline {
    fn name(&self) -> &'static str {
        "offline"
    }

    fn connectors(&self) -> Vec<Arc<dyn Connector>> {
        vec![Arc::new(Self)]
    }

    fn start(&self, _: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        Box::pin(async { Ok(()) })
    }
}

impl Connector for Offline {
    fn kind(&self) -> &'static str {
        "offline"
    }

    fn prepare(&self, _: &Declaration) -> Result<Arc<dyn Bridge>, InvalidBridge> {
        Ok(Arc::new(Self))
    }
}

impl Bridge for Offline {
    fn remote(&self) -> String {
        "offline".to_owned()
    }

    fn secrets(&self) -> Vec<String> {
        Vec::new()
    }

    fn run(self: Arc<Self>, _: BridgeContext) -> BoxFuture<'static, Result<(), BridgeError>> {
        Box::pin(async { Err(BridgeError("it is offline".to_owned())) })
    }
}

async fn start() -> (Node, TempDir) {
    let (node, dir) = site::start().await;
    node.stop().await;
    let mut config = Config::load(&dir.path().join("node.toml"), []).unwrap();
    config.services.on_core = true;
    config.services.allow_programs = vec!["python3".to_owned()];
    config.models.memory_bytes = 1024 * 1024;
    config.apps.insert("offline".to_owned(), toml::Table::new());
    let node = tiebeam_node::start_with_config(config, vec![Arc::new(Offline)]).await.unwrap();
    site::until_upgraded(&node).await;
    for topic in ["in", "out"] {
        node.handle().topics().create(topic, 1).await.unwrap();
    }
    (node, dir)
}

async fn write_keys(node: &Node, ops: &[Op]) {
    let kv = node.handle().kv().with_reserved(&[]);
    for chunk in ops.chunks(OPS_MAX) {
        kv.txn(&Txn::of(chunk.to_vec())).await.unwrap();
    }
}

#[track_caller]
fn assert_answer(answer: &(u16, String), status: u16, text: &str) {
    assert!(answer.0 == status && answer.1.contains(text), "expected {status} with {text:?}: {answer:?}");
    assert!(!answer.1.contains(SECRET), "{answer:?}");
}

impl Case {
    /// The name of the resource that most checks use. It is also that of the one record of the bindings.
    const NAME: &'static str = "entries";

    async fn apply(&self, node: &Node, name: &str, number: usize) -> (u16, String) {
        loop {
            let answer = http(node, &self.apply.replace("NAME", name), &(self.spec)(name, number).to_string()).await;
            // A model that is slow to load reports its progress.
            if !answer.1.contains(r#""done":false"#) {
                return answer;
            }
        }
    }

    async fn delete(&self, node: &Node, name: &str) {
        let request = format!("DELETE /api/{}/{name}", self.kind);
        assert_answer(&http(node, &request, "").await, 204, "");
        until("the resource is gone", async || self.list(node).await.iter().all(|view| view.name != name)).await;
        assert_answer(&http(node, &request, "").await, 404, name);
        let author = format!("tiebeam/settings/declared/authors/{}/{name}", self.kind);
        assert_eq!(node.handle().kv().get(&author).await.unwrap(), None);
    }

    async fn list(&self, node: &Node) -> Vec<ResourceView> {
        let answer = http(node, &format!("GET /api/resources?kind={}", self.kind), "").await;
        assert_answer(&answer, 200, "");
        serde_json::from_str(&answer.1).unwrap()
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn record(&self, node: &Node) -> Bytes {
        node.handle().kv().get(&self.key(Self::NAME)).await.unwrap().unwrap().value
    }

    async fn check_concurrent_changes(&self, node: &Node) {
        for answer in join_all((0..CALLERS).map(|number| self.apply(node, Self::NAME, number))).await {
            assert_answer(&answer, self.status, "");
        }
        let record: Value = serde_json::from_slice(&self.record(node).await).unwrap();
        if let Some(changes) = self.changes {
            assert_eq!(changes(&record), CALLERS, "a change was lost: {record}");
        }
    }

    async fn check_author(&self, node: &Node) {
        let views = self.list(node).await;
        assert_eq!(views.len(), 1, "{views:?}");
        assert_eq!(views[0].by.as_deref(), Some("this machine"));
        assert!(views[0].at_ms > Some(0) && views[0].error.is_none(), "{views:?}");
    }

    async fn check_unchanged_spec(&self, node: &Node) {
        assert_answer(&self.apply(node, Self::NAME, 0).await, self.status, "");
        let changed_ms = self.list(node).await[0].at_ms;
        // A change would now get a later time.
        tiebeam_world::sleep(std::time::Duration::from_millis(2)).await;
        assert_answer(&self.apply(node, Self::NAME, 0).await, self.status, "");
        assert_eq!(self.list(node).await[0].at_ms, changed_ms, "an unchanged spec has got a new author");
    }

    async fn newer_record(&self, node: &Node) -> String {
        let mut record: Value = serde_json::from_slice(&self.record(node).await).unwrap();
        record.pointer_mut(self.spec_pointer).unwrap()["newer"] = json!(SECRET);
        record.to_string()
    }

    async fn check_unreadable(&self, node: &Node, record: String) {
        assert_answer(&self.apply(node, Self::NAME, 0).await, self.status, "");
        write_keys(node, &[Op::put(self.key(Self::NAME), record.clone())]).await;
        let error = self.list(node).await.remove(0).error.unwrap();
        assert!(error.contains("entries can't be read"), "{error}");
        let page = http(node, &format!("GET /resources?kind={}", self.kind), "").await;
        assert_answer(&page, 200, "its record is damaged");
        assert_answer(&self.apply(node, Self::NAME, 1).await, 409, &error);
        if self.count_max.is_some() {
            assert_answer(&self.apply(node, "healthy", 0).await, self.status, "");
            assert_answer(&http(node, &format!("GET /api/{}", self.kind), "").await, 200, r#""name":"healthy""#);
            self.delete(node, "healthy").await;
        }
        assert_eq!(self.record(node).await, record);
        self.delete(node, Self::NAME).await;
    }

    /// Unreadable records take all places but one. They count, and start nothing.
    async fn check_limit(&self, node: &Node, count_max: usize) {
        let mut fillers: Vec<Op> = (1..count_max).map(|number| Op::put(self.key(&format!("f{number}")), "?")).collect();
        if self.kind == "schedules" {
            fillers = vec![Op::put("tiebeam/schedules/count", fillers.len().to_string())];
        }
        write_keys(node, &fillers).await;
        let names: Vec<String> = (0..CALLERS).map(|number| format!("n{number}")).collect();
        let mut answers = join_all(names.iter().map(|name| self.apply(node, name, 0))).await;
        let winner = answers.iter().position(|answer| answer.0 == self.status).unwrap_or_else(|| panic!("{answers:?}"));
        answers.remove(winner);
        let refusal =
            format!("the cluster has {count_max} {}, the limit; hint: delete one", self.kind.replace('-', " "));
        let status = if self.kind == "models" { 400 } else { 409 };
        for answer in &answers {
            assert_answer(answer, status, &refusal);
        }
        assert_answer(&self.apply(node, &names[winner], 1).await, self.status, "");
        self.delete(node, &names[winner]).await;
        assert_answer(&self.apply(node, "successor", 0).await, self.status, "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_kinds_conform() {
    let (old, _old_dir) = site::start_before_upgrade().await;
    for case in &CASES {
        assert_answer(&case.apply(&old, Case::NAME, 0).await, 409, &format!("cluster version {}", case.version));
    }
    old.stop().await;

    let (node, _dir) = start().await;
    // A new kind needs a case.
    let mut kinds: Vec<&str> = CASES.iter().map(|case| case.kind).collect();
    kinds.sort_unstable();
    assert_answer(&http(&node, "GET /api/resources?kind=x", "").await, 400, &format!("only {}\"", kinds.join(", ")));
    for case in &CASES {
        eprintln!("checking {}", case.kind);
        case.check_concurrent_changes(&node).await;
        case.check_author(&node).await;
        case.check_unchanged_spec(&node).await;
        let newer = case.newer_record(&node).await;
        case.check_unreadable(&node, newer).await;
        case.check_unreadable(&node, format!("\"{SECRET}\"")).await;
        if let Some(count_max) = case.count_max {
            case.check_limit(&node, count_max).await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn route_goes_on_when_its_record_becomes_unreadable() {
    let (node, _dir) = start().await;
    // The change of a route returns when the core has read all routes again.
    let apply_and_change = async |name: &str, paused: bool| {
        for number in 0..2 {
            let mut spec = route(name, number);
            spec["paused"] = json!(paused);
            assert_answer(&http(&node, "POST /api/routes", &spec.to_string()).await, 200, "");
        }
    };
    apply_and_change("damaged", false).await;
    write_keys(&node, &[Op::put("tiebeam/routes/damaged", "?")]).await;
    apply_and_change("other", true).await;
    assert_answer(&http(&node, "GET /routes", "").await, 200, "tiebeam route delete damaged");
    let topics = node.handle().topics();
    topics.publish_all("in", vec![(None, Record::new("a"))]).await.unwrap();
    until("the record is sent", async || matches!(topics.backlog("in", "tiebeam.route.damaged").await, Ok(Some(0))))
        .await;
    assert_answer(&http(&node, "DELETE /api/routes/damaged", "").await, 204, "");
    let groups = topics.groups("in").await.unwrap();
    assert!(groups.iter().all(|found| found.group != "tiebeam.route.damaged"), "{groups:?}");
    node.stop().await;
}

fn case(kind: &str) -> &'static Case {
    CASES.iter().find(|case| case.kind == kind).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_and_model_go_on_when_their_records_become_unreadable() {
    let (node, _dir) = start().await;
    let handle = node.handle();
    let owner = async |name: &str| handle.kv().get(&format!("tiebeam/bridges/runs/owner/{name}")).await.unwrap();
    let cases = [case("bridges"), case("models")];
    for case in cases {
        assert_answer(&case.apply(&node, "damaged", 0).await, 200, "");
    }
    until("the bridge runs", async || owner("damaged").await.is_some()).await;
    let claim = owner("damaged").await;
    assert_eq!(handle.model("damaged").embed(&["a"]).await.unwrap(), [[1.0]]);
    // When a later resource runs, the node has seen the damage.
    for case in cases {
        write_keys(&node, &[Op::put(case.key("damaged"), "?")]).await;
        assert_answer(&case.apply(&node, "later", 0).await, 200, "");
    }
    until("the later bridge runs", async || owner("later").await.is_some()).await;
    assert_eq!(owner("damaged").await, claim);
    assert_eq!(handle.model("damaged").embed(&["abc"]).await.unwrap(), [[3.0]]);
    node.stop().await;
}

/// Runs a backup to its end.
async fn back_up(node: &Node) -> BackupJobView {
    until("the backup starts", async || http(node, "POST /api/backups", "").await.0 == 200).await;
    let newest = async || {
        let answer = http(node, "GET /api/backup-jobs", "").await;
        serde_json::from_str::<Vec<BackupJobView>>(&answer.1).unwrap().remove(0)
    };
    until("the backup ends", async || newest().await.status != BackupJobStatus::Running).await;
    newest().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_fails_instead_of_leaving_out_an_unreadable_record() {
    let repository = tempfile::tempdir().unwrap();
    let (node, _dir) = site::start_with(&format!("[backup]\nlocation = {:?}", repository.path())).await;
    site::until_upgraded(&node).await;
    for (kind, command) in [("schedules", "schedule"), ("deployments", "deploy")] {
        write_keys(&node, &[Op::put(case(kind).key("newer"), "?")]).await;
        let job = back_up(&node).await;
        assert_eq!(job.status, BackupJobStatus::Failed);
        assert!(job.error.contains(&format!("upgrade this node, or run tiebeam {command} delete newer")), "{job:?}");
        case(kind).delete(&node, "newer").await;
    }
    assert_eq!(back_up(&node).await.status, BackupJobStatus::Succeeded);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_binding_is_kept_listed_and_deleted_alone() {
    let (node, _dir) = start().await;
    let case = case("bindings");
    let record = json!({ "bindings": { "sqs": { "to": { "newer": SECRET } } }, "substitutions": { "Old": "a" } });
    write_keys(&node, &[Op::put(case.key(Case::NAME), record.to_string())]).await;
    assert_answer(&http(&node, "GET /api/bindings", "").await, 200, "Old");
    assert_answer(&case.apply(&node, "New", 0).await, 200, "New0");
    case.delete(&node, "Old").await;
    let overwrite = json!({ "bindings": { "sqs": { "to": { "topic": "out" } } } });
    assert_answer(&http(&node, case.apply, &overwrite.to_string()).await, 409, "unbind sqs");
    assert_answer(&http(&node, "GET /api/resources?unreadable=true", "").await, 200, "unbind sqs");
    let stored: Value = serde_json::from_slice(&case.record(&node).await).unwrap();
    assert_eq!(stored["bindings"], record["bindings"]);
    case.delete(&node, "sqs").await;
    assert_answer(&http(&node, "GET /api/bindings", "").await, 200, "New0");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_rules_that_are_set_as_settings_have_a_limit_and_disabling_has_an_author() {
    let (node, _dir) = start().await;
    let case = case("alert-rules");
    let rule = json!({ "expr": "load > 1" });
    let mut rules = Vec::new();
    for number in 0..500 {
        let path = format!("tiebeam/alerts/rules/r{number}");
        let setting = json!({ "path": path, "version": 1, "value": rule, "by": "ada", "at_ms": 1 });
        rules.push(Op::put(case.key(&format!("r{number}")), setting.to_string()));
    }
    write_keys(&node, &rules).await;
    until("the node has all rules", async || http(&node, "GET /api/alert-rules", "").await.1.contains("r499")).await;
    let rule = rule.to_string();
    assert_answer(&http(&node, "PUT /api/config/tiebeam/alerts/rules/more", &rule).await, 400, "the limit");
    assert_answer(&http(&node, "PUT /api/config/tiebeam/alerts/rules/r1", &rule).await, 200, "");
    assert_answer(&case.apply(&node, "more", 0).await, 409, "the limit");

    assert_answer(&http(&node, "PUT /api/alert-rules/r0/disabled", "").await, 204, "");
    assert_eq!(case.list(&node).await[0].by.as_deref(), Some("this machine"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_route_counts_in_the_search_for_loops() {
    let (node, _dir) = start().await;
    let case = case("routes");
    assert_answer(&case.apply(&node, Case::NAME, 0).await, 200, "");
    write_keys(&node, &[Op::put(case.key(Case::NAME), case.newer_record(&node).await)]).await;
    let back = json!({ "name": "back", "from": { "topic": "out" }, "to": { "topic": "in" } });
    assert_answer(&http(&node, case.apply, &back.to_string()).await, 409, "would close a loop");
    node.stop().await;
}

fn model_with_fallback(name: &str, number: usize) -> Value {
    let mut spec = model(name, number);
    spec["fallback"] = json!("spare");
    spec
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fallback_of_an_unreadable_model_is_kept() {
    let (node, _dir) = start().await;
    let models = case("models");
    let users = Case { spec: model_with_fallback, ..*models };
    assert_answer(&models.apply(&node, "spare", 0).await, 200, "");
    assert_answer(&users.apply(&node, Case::NAME, 0).await, 200, "");
    write_keys(&node, &[Op::put(models.key(Case::NAME), models.newer_record(&node).await)]).await;
    assert_answer(&http(&node, "DELETE /api/models/spare", "").await, 400, "is the fallback of entries");
    let mut other_task = model("spare", 0);
    other_task["task"] = json!("chat");
    assert_answer(&http(&node, models.apply, &other_task.to_string()).await, 400, "is the fallback of entries");
    models.delete(&node, Case::NAME).await;
    models.delete(&node, "spare").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn model_is_not_removed_while_it_becomes_a_fallback() {
    let (node, _dir) = start().await;
    let models = case("models");
    let users = Case { spec: model_with_fallback, ..*models };
    for delay_ms in 0..10 {
        for name in ["spare", Case::NAME] {
            assert_answer(&models.apply(&node, name, 0).await, 200, "");
        }
        let remove = async {
            // The delay varies how the two changes overlap.
            tiebeam_world::sleep(std::time::Duration::from_millis(delay_ms)).await;
            http(&node, "DELETE /api/models/spare", "").await
        };
        let (added, removed) = futures::join!(users.apply(&node, Case::NAME, 0), remove);
        assert!(matches!((added.0, removed.0), (200, 400) | (400, 204)), "{added:?} {removed:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alert_rule_is_listed_and_deleted_by_its_name_and_unreadable_with_an_unknown_expression() {
    let (node, _dir) = start().await;
    let case = case("alert-rules");
    let rule = json!({ "expr": "load > 1" }).to_string();
    assert_answer(&http(&node, "PUT /api/config/tiebeam/alerts/rules/team/a", &rule).await, 200, "");
    assert_eq!(case.list(&node).await[0].name, "team/a");
    assert_answer(&http(&node, "DELETE /api/alert-rules/team%2Fa", "").await, 204, "");
    assert!(case.list(&node).await.is_empty());

    assert_answer(&case.apply(&node, Case::NAME, 0).await, 200, "");
    let mut record: Value = serde_json::from_slice(&case.record(&node).await).unwrap();
    record["value"]["expr"] = json!("newer(load) ?? 1");
    write_keys(&node, &[Op::put(case.key(Case::NAME), record.to_string())]).await;
    assert!(case.list(&node).await[0].error.is_some());
    case.delete(&node, Case::NAME).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deployment_with_an_unreadable_version_is_listed_and_can_be_deleted() {
    let (node, _dir) = start().await;
    let case = case("deployments");
    for number in 0..2 {
        assert_answer(&case.apply(&node, "web", number).await, 200, "");
    }
    write_keys(&node, &[Op::put("tiebeam/deployments/versions/web/0000000001", "?")]).await;
    let error = "deployment web can't be read";
    assert_answer(&http(&node, "GET /api/resources?unreadable=true", "").await, 200, error);
    assert_answer(&http(&node, "GET /api/deployments/web", "").await, 409, error);
    case.delete(&node, "web").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bridge_with_a_name_longer_than_a_key_is_not_found() {
    let (node, _dir) = start().await;
    let request = format!("DELETE /api/bridges/{}", "a".repeat(tiebeam_kv::KEY_BYTES_MAX));
    assert_answer(&http(&node, &request, "").await, 404, "there is no bridge");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_name_unreadable_settings_rules_and_schedules() {
    let (node, _dir) = start().await;
    let key = case("alert-rules").key("bad");
    write_keys(&node, &[Op::put(key.clone(), SECRET), Op::put(case("schedules").key("bad"), SECRET)]).await;
    assert_answer(&http(&node, "GET /settings", "").await, 200, &key);
    assert_answer(&http(&node, "GET /alerts", "").await, 200, "tiebeam alerts delete bad");
    assert_answer(&http(&node, "GET /schedules", "").await, 200, "tiebeam schedule delete bad");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bindings_are_not_listed_after_the_last_one_is_removed() {
    let (node, _dir) = start().await;
    let case = case("bindings");
    assert_answer(&case.apply(&node, "a", 0).await, 200, "");
    case.delete(&node, "a0").await;
    assert_answer(&http(&node, "POST /api/bindings", "{}").await, 200, "");
    assert!(case.list(&node).await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creations_on_one_node_do_not_conflict() {
    let (node, _dir) = start().await;
    let handle = node.handle();
    let queues = CreationQueues::default();
    let create = async |number: usize| {
        let store =
            Store::new(&NOTES, handle.kv().with_reserved(&[]), handle.cluster().clone()).with_queues(queues.clone());
        let entry = store.read(&format!("n{number}")).await.unwrap();
        store.commit(Write::put(&entry, b"{}".to_vec())).await.unwrap()
    };
    let revisions = join_all((0..32).map(create)).await;
    assert!(revisions.iter().all(Option::is_some), "{revisions:?}");
    node.stop().await;
}

#[tokio::test]
async fn edge_that_has_just_started_waits_for_the_version() {
    let dir = tempfile::tempdir().unwrap();
    // The core never starts, so only the test tells the version.
    let edge = start_node(&lay_out(dir.path(), 1, 1, "")[1].config).await;
    let cluster = edge.handle().cluster();
    let store = Store::new(&NOTES, edge.handle().kv().clone(), cluster.clone());
    let tell = async { cluster.raise_version(ClusterVersion::V4) };
    let (checked, ()) = tokio::join!(biased; store.check_version(), tell);
    checked.unwrap();
    edge.stop().await;
}
