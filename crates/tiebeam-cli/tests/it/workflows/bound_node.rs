//! A node for tests of bindings.

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, poll_until};

use super::bucket::Bucket;

pub(super) struct BoundNode {
    pub(super) process: Option<Process>,
    pub(super) node: NodeFile,
    pub(super) site: Site,
}

impl BoundNode {
    /// Starts a core with `more` in its configuration, and waits until it takes bindings.
    pub(super) fn start(more: &str) -> Self {
        let site = Site::new();
        let node = site.node(1, Role::Core);
        let started = Self { process: Some(site.start(&(node.text() + more))), node, site };
        let nothing = started.file("nothing.json", "{}");
        started.node.until_ok(&["workflow", "bind", &nothing]);
        started
    }

    pub(super) fn file(&self, name: &str, text: &str) -> String {
        self.site.write_file(name, text)
    }

    #[track_caller]
    pub(super) fn expect(&self, arguments: &[&str], code: i32, text: &str) {
        self.node.expect(arguments, code, text);
    }

    pub(super) fn bind(&self, entries: &str) {
        self.node.run_ok(&["workflow", "bind", &self.file("bindings.toml", entries)]);
    }

    /// Starts a server, and binds all tasks of S3 to it.
    pub(super) fn bind_bucket(&self) -> Bucket {
        let bucket = Bucket::start();
        self.node.run_ok(&["config", "set", "tiebeam/secrets/s3", "sesame-of-s3"]);
        self.bind(&format!(
            "bindings.s3 = {{ to.storage.endpoint = '{}', connection = 'files' }}
             connections.files.auth.access_key = {{ id = 'reader', secret = 'tiebeam/secrets/s3' }}",
            bucket.url
        ));
        bucket
    }

    /// Deploys states that run one after the other.
    pub(super) fn deploy(&self, name: &str, states: &[Value]) {
        let linked = states.iter().cloned().enumerate().map(|(at, mut state)| {
            let is_last = at + 1 == states.len();
            state[if is_last { "End" } else { "Next" }] =
                if is_last { json!(true) } else { json!(format!("S{}", at + 1)) };
            (format!("S{at}"), state)
        });
        let definition = json!({ "StartAt": "S0", "States": linked.collect::<serde_json::Map<_, _>>() });
        self.node.run_ok(&["workflow", "deploy", &self.file(&format!("{name}.json"), &definition.to_string())]);
    }

    /// Starts the instance `NAME:RUN`, unless it exists.
    pub(super) fn begin(&self, id: &str, input: &Value) {
        let name = id.split(':').next().unwrap();
        self.node.run_ok(&["workflow", "start", name, "--id", id, "--input", &input.to_string()]);
    }

    /// Waits for the end of an instance. Returns its output, or its error and cause.
    pub(super) fn outcome(&self, id: &str) -> Result<Value, String> {
        let execution = json!({ "executionArn": format!("arn:aws:states:local:000000000000:execution:{id}") });
        let ended = poll_until(|| self.call("DescribeExecution", &execution), |found| found["status"] != "RUNNING");
        let text = |field: &str| ended[field].as_str().unwrap_or_default();
        serde_json::from_str(text("output")).map_err(|_| format!("{}: {}", text("error"), text("cause")))
    }

    pub(super) fn run(&self, id: &str, input: &Value) -> Result<Value, String> {
        self.begin(id, input);
        self.outcome(id)
    }

    /// Sends a request of the API of Step Functions.
    pub(super) fn call(&self, action: &str, parameters: &Value) -> Value {
        poll_until(|| super::step_functions::call(&self.node, action, parameters), Result::is_ok).unwrap()
    }

    /// Returns the records of a topic.
    pub(super) fn records(&self, topic: &str) -> Vec<Value> {
        let printed = self.node.run_ok(&["topic", "consume", topic, "--output", "json"]);
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}
