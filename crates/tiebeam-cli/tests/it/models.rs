//! Tests `tiebeam model` and OpenAI's API against real nodes. The engine is `testbed/suites/models/model_stub.py`.

mod files;
mod placement;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::model::{ModelList, ModelReplicaState};
use tiebeam_node::wire::Role;
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::{NodeFile, Process, Site, http_request, http_send, poll_until};

use crate::cluster::Cluster;

const STUB: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "testbed/suites/models/model_stub.py");

/// Talks to the core, from any thread.
struct Client(NodeFile);

impl Cluster {
    /// Starts one core, and edges with room for one model each and with `more` in their section `[models]`.
    fn for_models(edges: u64, more: &str) -> Self {
        Self::for_models_with(edges, more, Site::start)
    }

    /// Starts each edge by passing the text of its file to `start_edge`.
    fn for_models_with(edges: u64, more: &str, start_edge: impl Fn(&Site, &str) -> Process) -> Self {
        let mut cluster = Self::new(1, edges);
        cluster.target = 0;
        cluster.start_node(0, "");
        let sections =
            format!("[services]\nallow_programs = ['python3 {STUB}']\n[models]\nmemory_bytes = 1024\n{more}");
        for edge in &cluster.nodes[1..] {
            cluster.processes.insert(edge.name.clone(), start_edge(&cluster.site, &(edge.text() + &sections)));
        }

        let core = cluster.core();
        poll_until(
            || core.tiebeam(&["model", "nodes"]).1,
            |printed| printed.matches("edge-").count() as u64 == edges && !printed.contains("warning"),
        );
        // A new cluster takes a moment to reach the version that has models.
        let unknown_fallback = spec("a", "a", json!({ "fallback": "b" })).to_string();
        poll_until(
            || http_request(core.http, "POST /api/models", "", &unknown_fallback),
            |answer| answer.contains("no model b"),
        );
        cluster
    }

    fn client(&self) -> Client {
        Client(self.core().clone())
    }

    #[track_caller]
    fn add_model(&self, spec: &Value, code: i32, text: &str) {
        self.expect(&["model", "add", &self.site.write_file("model.json", &spec.to_string())], code, text);
    }
}

impl Client {
    #[track_caller]
    fn expect(&self, arguments: &[&str], code: i32, text: &str) -> String {
        self.0.expect(arguments, code, text)
    }

    /// Returns the whole response.
    fn chat(&self, model: &str, text: &str, headers: &str) -> String {
        let body = json!({ "model": model, "messages": [{ "role": "user", "content": text }] });
        http_request(self.0.http, "POST /v1/chat/completions", headers, &body.to_string())
    }

    /// Returns the word of the stub that answers, and its process id.
    #[track_caller]
    fn answerer(&self, model: &str, text: &str) -> (String, String) {
        let answer = self.chat(model, text, "");
        let mut words = answer.split_once(r#""content": ""#).unwrap_or_else(|| panic!("{answer}")).1.split(' ');
        (words.next().unwrap().to_owned(), words.next().unwrap().to_owned())
    }

    fn list(&self) -> ModelList {
        serde_json::from_str(http_request(self.0.http, "GET /api/models", "", "").split_once("\r\n\r\n").unwrap().1)
            .unwrap()
    }

    /// Returns the node of each model that is ready.
    fn loaded(&self) -> BTreeMap<String, String> {
        let models = self.list().models.into_iter();
        let ready = |replica: &tiebeam_api::model::ModelReplica| replica.state == ModelReplicaState::Ready;
        models.filter_map(|model| Some((model.name, model.replicas.into_iter().find(ready)?.node))).collect()
    }

    fn until_requests(&self, count: u64) {
        let requests =
            |list: &ModelList| list.models.iter().flat_map(|of| &of.replicas).map(|of| of.requests).sum::<u64>();
        poll_until(|| self.list(), |list| requests(list) == count);
    }
}

fn spec(name: &str, word: &str, changes: Value) -> Value {
    let server = json!({ "command": ["python3", STUB, "${PORT}", word] });
    let mut spec = json!({ "name": name, "task": "chat", "memory": "1KiB", "server": server });
    let Value::Object(changes) = changes else { panic!("{changes} is no object") };
    spec.as_object_mut().unwrap().extend(changes);
    spec
}

#[track_caller]
fn assert_answer(answer: &str, status: u16, text: &str) {
    assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(text), "{answer:.2000}");
}

#[test]
fn new_version_takes_over_without_a_failed_request_and_a_broken_one_changes_nothing() {
    let cluster = Cluster::for_models(2, "");
    let client = &cluster.client();
    let is_done = AtomicBool::new(false);
    cluster.add_model(&spec("m", "first", json!({})), 0, "m: version 1 is stored; edge-");
    thread::scope(|scope| {
        let call = || {
            while !is_done.load(Ordering::Relaxed) {
                client.answerer("m", "sleep 0.01");
            }
        };
        let changed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            _ = [(); 4].map(|()| scope.spawn(call));
            cluster.add_model(&spec("m", "broken", json!({ "version": "2" })), 1, "the weights are broken");
            assert_eq!(client.answerer("m", "a").0, "first");
            for word in ["second", "third", "first"] {
                cluster.add_model(&spec("m", word, json!({ "version": word })), 0, "is stored");
                assert_eq!(client.answerer("m", "a").0, word);
            }
        }));
        is_done.store(true, Ordering::Relaxed);
        changed.unwrap();
    });
    let before = client.answerer("m", "a");
    cluster.add_model(&spec("m", "first", json!({ "version": "first", "timeout": "30s" })), 0, "is stored");
    assert_eq!(client.answerer("m", "a"), before, "a change of the timeout needs no load");

    client.expect(&["model", "unload", "m"], 0, "m is unloaded");
    assert!(!std::fs::exists(format!("/proc/{}", before.1)).unwrap());
    client.expect(&["model", "list"], 0, "not loaded");
    client.expect(&["model", "load", "m"], 0, "m is loaded");
    client.expect(&["model", "show", "m"], 0, r#""timeout": "30s""#);
    client.expect(&["model", "call", "m", "a\u{1b}[2J"], 0, "first");
    assert_answer(&http_request(client.0.http, "GET /v1/models", "", ""), 200, r#""id":"m""#);
    client.expect(&["model", "remove", "m"], 0, "m is removed");
    assert_answer(&client.chat("m", "a", ""), 404, "model_not_found");
    assert!(client.list().nodes.iter().all(|node| node.reserved_bytes == 0));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test waits for real processes")]
fn models_load_once_for_all_who_wait_and_the_least_recently_used_one_makes_room() {
    let cluster = Cluster::for_models(2, "");
    let client = &cluster.client();
    // The edges report their idle times up to a second apart, so two uses must be further apart than that.
    let let_age = || thread::sleep(Duration::from_secs(2));
    cluster.add_model(&spec("a", "a", json!({})), 0, "is stored");
    let_age();
    ["b", "c"].into_iter().for_each(|name| cluster.add_model(&spec(name, name, json!({})), 0, "is stored"));
    assert_eq!(client.loaded().into_keys().collect::<Vec<_>>(), ["b", "c"]);
    let_age();
    client.answerer("b", "a");
    let answerers: Vec<_> = thread::scope(|scope| {
        [(); 50].map(|()| scope.spawn(|| client.answerer("a", "a"))).map(|call| call.join().unwrap()).into()
    });
    assert!(answerers.iter().all(|answerer| *answerer == answerers[0]), "{answerers:?}");
    assert_eq!(client.loaded().into_keys().collect::<Vec<_>>(), ["a", "b"]);

    cluster.add_model(&spec("b", "b", json!({ "pinned": true })), 0, "is stored");
    let pinned = client.answerer("b", "a");
    thread::scope(|scope| {
        for name in ["a", "c", "a", "c"] {
            scope.spawn(move || (0..10).for_each(|_| assert_eq!(client.answerer(name, "sleep 0.1").0, name)));
        }
    });
    assert_eq!(client.answerer("b", "a"), pinned);
    client.expect(&["model", "unload", "b"], 1, "is pinned");
    cluster.add_model(&spec("a", "a", json!({ "pinned": true })), 0, "is stored");
    assert_answer(&client.chat("c", "a", ""), 503, "pinned models leave");
    cluster.add_model(&spec("d", "d", json!({ "memory": "2KiB" })), 1, "it needs 2KiB");
}

#[test]
fn request_that_would_be_late_is_refused_or_goes_to_the_fallback_or_becomes_a_job() {
    let cluster = Cluster::for_models(2, "");
    let client = &cluster.client();
    let hurry = "tiebeam-timeout-ms: 1500\r\n";
    cluster.add_model(&spec("small", "small", json!({})), 0, "is stored");
    cluster.add_model(&spec("large", "large", json!({})), 0, "is stored");
    let long = json!({ "model": "large", "messages": [{ "content": "sleep 600" }] }).to_string();
    let holder = http_send(client.0.http, "POST /v1/chat/completions", "tiebeam-timeout-ms: 600000\r\n", &long);
    client.until_requests(1);
    let refusal = poll_until(|| client.chat("large", "a", hurry), |answer| !answer.starts_with("HTTP/1.1 504"));
    assert_answer(&refusal, 429, "x-should-retry: false");
    let accepted = client.chat("large", "later", &format!("{hurry}Prefer: respond-async\r\n"));
    assert_answer(&accepted, 202, "location: /api/model-jobs/");

    cluster.add_model(&spec("large", "large", json!({ "fallback": "small" })), 0, "is stored");
    let answer = poll_until(|| client.chat("large", "a", hurry), |answer| answer.starts_with("HTTP/1.1 200"));
    assert!(answer.contains("tiebeam-model: small") && answer.contains(r#""model": "small""#), "{answer}");
    client.expect(&["model", "remove", "small"], 1, "is the fallback of large");

    // The server is free for the job once the client has hung up.
    drop(holder);
    let job: Value = serde_json::from_str(accepted.split_once("\r\n\r\n").unwrap().1).unwrap();
    client.expect(&["model", "result", job["id"].as_str().unwrap(), "--wait"], 0, " later");
    assert_answer(&client.chat("small", "sleep 600", hurry), 504, "no answer within 1.5s");
    client.until_requests(0);
    let metrics = http_request(client.0.http, "GET /metrics", "", "");
    assert_answer(&metrics, 200, r#"tiebeam_model_requests_total{model="small",outcome="timeout"} "#);
}

#[test]
fn jobs_of_one_model_hold_up_neither_the_jobs_nor_the_requests_of_others() {
    let cluster = Cluster::for_models(2, "");
    let client = &cluster.client();
    ["a", "b", "c"].into_iter().for_each(|name| cluster.add_model(&spec(name, name, json!({})), 0, "is stored"));
    let submit = |model: &str, text| http_request(client.0.http, &format!("POST /api/models/{model}/jobs"), "", text);
    (0..100).for_each(|_| assert_answer(&submit("b", "sleep 600"), 200, "pending"));
    let job = client.expect(&["model", "call", "c", "soon", "--job"], 0, "-c");
    client.expect(&["model", "result", job.trim(), "--wait"], 0, " soon");
    submit("c", "sleep 600");
    poll_until(|| client.list(), |list| list.models[1..].iter().all(|of| of.replicas.iter().any(|of| of.requests > 0)));
    assert_eq!(client.answerer("a", "a").0, "a");
    poll_until(|| client.list(), |list| list.models[1].pending_jobs == Some(100));
    client.expect(&["model", "remove", "b"], 0, "is removed");
}

#[test]
fn crash_of_an_engine_fails_only_its_request_and_ends_a_stream_with_an_error() {
    let cluster = Cluster::for_models(1, "");
    let client = &cluster.client();
    cluster.add_model(&spec("m", "m", json!({})), 0, "is stored");
    assert_answer(&client.chat("m", "refuse", ""), 400, "that is too long");
    assert!(client.chat("m", "large", "").len() > 20_000_000);
    let stream = |text: &str| {
        let body = json!({ "model": "m", "stream": true, "messages": [{ "content": text }] });
        let answer = http_request(client.0.http, "POST /v1/chat/completions", "", &body.to_string());
        answer.lines().filter_map(|line| line.strip_prefix("data: ")).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(stream("a pause b"), ["a", "pause", "b", "[DONE]"]);
    for _ in 0..4 {
        thread::scope(|scope| {
            _ = [(); 3].map(|()| scope.spawn(|| (0..5).for_each(|_| drop(client.answerer("m", "sleep 0.02")))));
            assert_answer(&client.chat("m", "crash", ""), 502, "engine_failed");
        });
    }
    let events = stream("a pause crash b");
    assert!(events.len() == 3 && events[2].contains(r#""code":"engine_failed""#), "{events:?}");

    let job = client.expect(&["model", "call", "m", "refuse", "--job"], 0, "-0-m");
    client.expect(&["model", "result", job.trim(), "--wait"], 1, "that is too long");
    client.expect(&["model", "result", &job.trim().replace("-0-", "-7-")], 1, "there is no job");
    let job = client.expect(&["model", "call", "m", "crash", "--job"], 0, "-1-m");
    client.expect(&["model", "result", job.trim(), "--wait"], 1, "has failed");
    assert_answer(&http_request(client.0.http, "POST /v1/moderations", "", "{}"), 404, "/v1/chat/completions");
    assert_answer(&http_request(client.0.http, "POST /v1/embeddings", "", r#"{"model":"m"}"#), 400, "its task is chat");
    cluster.add_model(&spec("n", "n", json!({ "server": { "command": ["sh", "${PORT}"] } })), 1, "allow_programs");
}

#[test]
fn requests_and_jobs_survive_the_death_of_their_edge_and_jobs_yield_to_requests() {
    let mut cluster = Cluster::for_models(2, "");
    cluster.add_model(&spec("m", "m", json!({ "pinned": true })), 0, "is stored");
    let client = &cluster.client();
    let submit = |text: &str| client.expect(&["model", "call", "m", text, "--job"], 0, "-").trim().to_owned();
    let gate = cluster.site.path("gate");
    let held = format!("await {}", gate.display());
    // Two jobs reach the replica in any order, and the short one would be over at once if it came first.
    let long = submit(&held);
    client.until_requests(1);
    let jobs = [long, submit(&"word ".repeat(20_000))];
    client.until_requests(2);
    thread::scope(|scope| {
        let request = scope.spawn(|| client.answerer("m", &held));
        client.until_requests(3);
        cluster.kill(&client.loaded()["m"]);
        std::fs::write(&gate, "").unwrap();
        assert_eq!(request.join().unwrap().0, "m");
    });
    client.expect(&["model", "result", &jobs[0], "--wait"], 0, &held);
    client.expect(&["model", "result", &jobs[1], "--wait"], 0, "word word");

    let endless = submit("sleep 600");
    client.until_requests(1);
    client.answerer("m", "a");
    client.expect(&["model", "result", &endless], 0, "is pending");
}

#[test]
fn workflows_and_routes_call_models() {
    let cluster = Cluster::for_models(1, "");
    let client = &cluster.client();
    let site = &cluster.site;
    cluster.add_model(&spec("m", "m", json!({ "task": "embedding" })), 0, "is stored");
    let post = |path: &str, body: Value| http_request(client.0.http, &format!("POST {path}"), "", &body.to_string());
    let task = json!({ "Type": "Task", "Resource": "model:m", "Parameters": { "input": ["abc"] }, "End": true });
    let file = site.path("embed.json").display().to_string();
    std::fs::write(&file, json!({ "StartAt": "Embed", "States": { "Embed": task } }).to_string()).unwrap();
    client.expect(&["workflow", "deploy", &file], 0, "embed");
    client.expect(&["workflow", "start", "embed", "--wait"], 0, r#""embedding":[3]"#);

    for topic in ["texts", "vectors"] {
        client.expect(&["topic", "create", topic], 0, "");
    }
    let route = |name: &str, topic: &str| json!({ "name": "r", "from": { "topic": "texts" }, "transform": "[text]", "to": { "model": { "name": name, "topic": topic } } });
    assert_answer(&post("/api/routes", route("n", "vectors")), 404, "there is no model");
    assert_answer(&post("/api/routes", route("m", "texts")), 409, "texts");
    assert_answer(&post("/api/routes", route("m", "vectors")), 200, "");
    assert_answer(
        &post("/api/topics/texts/records", json!({ "records": [{ "key": "k", "value": r#"{"text":"abcd"}"# }] })),
        200,
        "",
    );
    let read = || http_request(client.0.http, "GET /api/topics/vectors/records?from=beginning", "", "");
    poll_until(read, |records| records.contains(r#"embedding\": [4]"#) && records.contains(r#""key":"k""#));
}

#[test]
fn viewers_list_models_and_only_operators_call_them() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let tokens = AccessRole::ALL.map(|role| format!("{role} = \"{}\"\n", token_entry(role, role.as_str()))).concat();
    let _node = site.start(&format!("{}\n[access.tokens]\n{tokens}", file.text()));
    for (token, request, status) in [
        ("wrong", "GET /v1/models", 401),
        ("viewer", "GET /v1/models", 200),
        ("viewer", "POST /v1/embeddings", 403),
        ("operator", "POST /v1/embeddings", 404),
    ] {
        let ask =
            || http_request(file.http, request, &format!("Authorization: Bearer {token}\r\n"), r#"{"model":"m"}"#);
        assert_answer(&poll_until(ask, |answer| !answer.starts_with("HTTP/1.1 503")), status, "");
    }
}

#[test]
fn responses_vllms_classifiers_and_the_codes_of_errors_reach_the_caller() {
    let cluster = Cluster::for_models(2, "");
    let post = |route: &str, model: &str| {
        http_request(cluster.core().http, route, "", &json!({ "model": model, "input": "a" }).to_string())
    };
    cluster.add_model(&spec("chat", "chat", json!({})), 0, "is stored");
    cluster.add_model(&spec("labels", "labels", json!({ "task": "classification" })), 0, "is stored");
    assert_answer(&post("POST /v1/classify", "labels"), 200, r#""/classify""#);
    // The rest needs cluster version 4, which an edge learns a moment after the core.
    let has_code = |answer: &String| answer.contains(r#""code":"context_length_exceeded""#);
    assert_answer(&poll_until(|| cluster.client().chat("chat", "refuse", ""), has_code), 400, r#""param":"messages""#);
    assert_answer(&post("POST /v1/responses", "chat"), 200, r#""/v1/responses""#);
    assert_answer(&post("POST /v1/responses", "labels"), 400, "its task is classification");
}
