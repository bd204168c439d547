//! Tests the calls of models from programs. The engine is `testbed/suites/models/model_stub.py`.

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::model::ModelJobState;
use tiebeam_models::ModelErrorKind;
use tiebeam_node::Config;
use tiebeam_pipeline::{BoxError, Consumer, Overflow, Pipeline, Stage, Subscription};
use tokio::sync::mpsc;

use crate::settings::http;
use crate::site;

pub(crate) const STUB: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "testbed/suites/models/model_stub.py");

/// Passes on each text with the one element of its vector.
struct Lengths(mpsc::UnboundedSender<(String, Value)>);

impl Consumer for Lengths {
    type Event = (String, Value);

    async fn handle(&mut self, (text, answer): &Self::Event) -> Result<(), BoxError> {
        Ok(self.0.send((text.clone(), answer["data"][0]["embedding"][0].clone()))?)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn programs_embed_submit_jobs_that_survive_a_restart_and_run_stages() {
    let (node, dir) = site::start().await;
    node.stop().await;
    let start = async |allowed: &[&str]| {
        let mut config = Config::load(&dir.path().join("node.toml"), []).unwrap();
        config.services.on_core = true;
        config.models.memory_bytes = 1024;
        config.services.allow_programs = allowed.iter().map(ToString::to_string).collect();
        let node = tiebeam_node::start_with_config(config, Vec::new()).await.unwrap();
        site::until_upgraded(&node).await;
        node
    };
    let node = start(&["python3"]).await;
    let server = json!({ "command": ["python3", STUB, "${PORT}", "a"] });
    let spec = json!({ "name": "m", "task": "embedding", "memory": "1KiB", "server": server }).to_string();
    let added = http(&node, "POST /api/models", &spec).await;
    assert!(added.1.contains(r#""done":true"#), "{added:?}");
    assert_eq!(node.handle().model("m").embed(&["a", "abc"]).await.unwrap(), [[1.0], [3.0]]);
    assert_eq!(node.handle().model("n").embed(&["a"]).await.unwrap_err().kind(), ModelErrorKind::NotFound);
    node.stop().await;

    // The job is submitted while its model can't be loaded, and is larger than a record usually may be.
    let node = start(&[]).await;
    let id = node.handle().model("m").submit(&["a".repeat(7_000_000)]).await.unwrap();
    let job = node.handle().models().job(&id, Duration::from_secs(3)).await.unwrap();
    assert_eq!(job.state, ModelJobState::Pending);
    node.stop().await;
    let node = start(&["python3"]).await;
    let job = node.handle().models().job(&id, Duration::from_mins(1)).await.unwrap();
    assert_eq!(job.result.unwrap()["data"][0]["embedding"], json!([7_000_000]));

    let mut pipeline = Pipeline::new("embed");
    let (input, texts) = tiebeam_pipeline::input("in", 2, Overflow::Block);
    let texts = pipeline.add(texts);
    let (sender, mut lengths) = mpsc::unbounded_channel();
    let embed = node.handle().model("m").stage("embed", |text: &String| json!([text]));
    let answers = pipeline.add(embed.subscribe(&texts, Subscription::demand(4)));
    pipeline.add(Stage::consumer("out", move || Lengths(sender.clone())).subscribe(&answers, Subscription::demand(4)));
    let running = pipeline.start(node.handle().system()).await.unwrap();
    input.send("four".to_owned()).await.unwrap();
    assert_eq!(lengths.recv().await, Some(("four".to_owned(), json!(4))));
    running.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_of_jobs_expire_only_by_a_verified_time() {
    let (node, _dir) = site::start().await;
    let handle = node.handle();
    let key = "tiebeam/models/results/000000000001-0-m";
    let clock = handle.cluster().clock();
    let models = handle.models();
    // The node's next round of probes verifies the clock again, and may do so before the expiry.
    loop {
        handle.kv().with_reserved(&[]).put(key, "0").await.unwrap();
        clock.set_unverified();
        models.jobs().expire().await.unwrap();
        if clock.verified_now_ms().is_none() {
            break;
        }
    }
    assert!(handle.kv().get(key).await.unwrap().is_some());
    clock.trust_own();
    models.jobs().expire().await.unwrap();
    assert!(handle.kv().get(key).await.unwrap().is_none());
    node.stop().await;
}
