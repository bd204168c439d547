//! Which nodes load a model, and with which variables.

use serde_json::json;
use tiebeam_testkit::{http_request, poll_until};

use super::spec;
use crate::cluster::Cluster;

#[test]
fn model_runs_on_the_node_of_its_label_with_its_variables() {
    let cluster = Cluster::for_models_with(2, "", |site, text| {
        let gpu = text.contains("\nid = 3\n");
        site.start(&text.replace("[listen]", &format!("labels = {{ gpu = '{gpu}' }}\n[listen]")))
    });
    let client = &cluster.client();
    // A new cluster takes a moment to reach the version that has these keys.
    let nowhere = spec("m", "a", json!({ "placement": { "zones": ["moon"] } })).to_string();
    poll_until(
        || http_request(client.0.http, "POST /api/models", "", &nowhere),
        |answer| answer.contains("isn't in the zone moon"),
    );
    cluster.add_model(&spec("m", "a", json!({ "env": { "LD_PRELOAD": "none.so" } })), 1, "the variable LD_PRELOAD");

    let keys = json!({ "placement": { "labels": { "gpu": "true" } }, "env": { "SERVES": "${NAME}:${PORT}" } });
    cluster.add_model(&spec("m", "a", keys), 0, "is stored");
    assert_eq!(poll_until(|| client.loaded(), |loaded| !loaded.is_empty())["m"], "edge-3");
    let environment = std::fs::read_to_string(format!("/proc/{}/environ", client.answerer("m", "a").1)).unwrap();
    let port = environment.split('\0').find_map(|variable| variable.strip_prefix("SERVES=m:")).unwrap();
    assert!(port.parse::<u16>().is_ok(), "{port}");
}

#[test]
fn model_that_nobody_calls_has_counters_and_leaves_a_drained_node() {
    let cluster = Cluster::for_models(2, "");
    let client = &cluster.client();
    poll_until(
        || http_request(client.0.http, "GET /api/hosts", "", ""),
        |hosts| hosts.contains("edge-2") && hosts.contains("edge-3"),
    );
    cluster.add_model(&spec("m", "a", json!({})), 0, "is stored");
    let holder = || poll_until(|| client.loaded(), |loaded| !loaded.is_empty())["m"].clone();
    let first = holder();
    client.expect(&["node", "drain", &first, "--wait"], 0, "is drained");
    let second = holder();
    assert_ne!(second, first);
    client.expect(&["node", "drain", &second, "--wait"], 1, "model m can't leave");

    let counter = r#"tiebeam_model_requests_total{model="m",outcome="engine_failed"} 0"#;
    poll_until(|| http_request(client.0.http, "GET /metrics", "", ""), |metrics| metrics.contains(counter));
}
