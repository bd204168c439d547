//! What happens to a running instance when its image or its secret changes.

use serde_json::json;
use tiebeam_testkit::{http_request_async, until};

use super::cluster::AgentCluster;

const STATUS: &str = "GET /api/deployments/worker";

async fn answer_has(cluster: &AgentCluster, request: &str, text: &str) -> bool {
    http_request_async(cluster.core().http(), request, "", "").await.contains(text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_value_of_a_secret_is_reported_until_the_instance_starts_again() {
    let cluster = AgentCluster::start(1).await;
    let path = "tiebeam/secrets/key";
    cluster.core().handle().settings().set(None, path, Some(json!("former")), "test").await.unwrap();
    cluster.apply(json!({ "secrets": { "KEY": path } })).await;
    cluster.call().await;
    cluster.core().handle().settings().set(None, path, Some(json!("present")), "test").await.unwrap();
    until("the status says so", async || answer_has(&cluster, STATUS, "outdated_secrets").await).await;
    until("it is a problem", async || answer_has(&cluster, "GET /api/problems", "secret_outdated").await).await;

    cluster.apply(json!({ "secrets": { "KEY": path }, "env": { "RELEASE": "2" } })).await;
    until("the note is gone", async || !answer_has(&cluster, STATUS, "outdated_secrets").await).await;
    cluster.stop().await;
}

#[cfg(feature = "docker")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn container_with_a_volume_runs_until_the_image_of_its_successor_is_there() {
    let cluster = AgentCluster::start(1).await;
    let mut engine = cluster.start_engine();
    let edge = &cluster.edges[0];
    let database = |image: &str| {
        let container = json!({ "image": image, "port": 8080, "volumes": { "data": "/data" } });
        json!({ "program": null, "health": {}, "container": container })
    };
    let answer_pulls = |answer: serde_json::Value| {
        std::fs::write(cluster.dir().join("answer"), format!("{answer}\n")).unwrap();
        std::fs::rename(cluster.dir().join("answer"), cluster.dir().join("registry")).unwrap();
    };
    let count = async |text: &str| cluster.logs(edge, "worker").await.iter().filter(|it| it.contains(text)).count();
    let is_running = async || answer_has(&cluster, STATUS, r#""running""#).await;
    cluster.apply(database("shop/db:1")).await;
    until("it runs", async || is_running().await).await;

    cluster.apply(database("shop/private:remote")).await;
    until("the pull is shown", async || answer_has(&cluster, STATUS, "pulling the image").await).await;
    assert_eq!(cluster.call().await, "from the container");
    answer_pulls(json!({ "errorDetail": { "message": "access denied" } }));
    until("it is rolled back", async || is_running().await).await;
    assert!(cluster.has_logged(edge, "access denied").await);
    assert_eq!(count("has stopped").await, 0);

    answer_pulls(json!({ "status": "Digest: sha256:0f" }));
    cluster.apply(database("shop/db:remote")).await;
    until("the successor has started", async || count("has started").await == 2).await;
    assert_eq!(count("pulls the image shop/db").await, 1);
    cluster.stop().await;
    drop(engine.stdin.take());
    engine.wait().unwrap();
}

#[cfg(feature = "docker")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pre_deploy_runs_in_a_container_that_takes_no_calls_and_its_exit_code_decides() {
    let cluster = AgentCluster::start(1).await;
    let mut engine = cluster.start_engine();
    let web = |code: &str| {
        let container = json!({ "image": "shop/web:1", "port": 8080, "networks": ["back"], "user": "shop" });
        json!({ "program": null, "health": {}, "container": container, "pre_deploy": { "command": ["exit", code] } })
    };

    cluster.apply(web("0")).await;
    assert_eq!(cluster.call().await, "from the container");
    until("it runs", async || answer_has(&cluster, STATUS, r#""waiting_for":"""#).await).await;
    cluster.apply(web("3")).await;
    until("it is rolled back", async || answer_has(&cluster, STATUS, r#""rolled_back":{"version":2"#).await).await;
    assert!(answer_has(&cluster, &format!("{STATUS}/runs/pre-deploy.2"), r#""exit_status":3"#).await);
    assert!(cluster.has_logged(&cluster.edges[0], "TIEBEAM_RUN=pre-deploy.2").await);

    let exits = std::fs::read_to_string(cluster.dir().join("exits")).unwrap();
    assert_eq!(exits.lines().count(), 2);
    let config: serde_json::Value = serde_json::from_str(exits.lines().next().unwrap()).unwrap();
    assert_eq!((&config["User"], &config["Healthcheck"]["Test"]), (&json!("shop"), &json!(["NONE"])));
    assert!(config["ExposedPorts"].is_null());
    assert_eq!(config["NetworkingConfig"]["EndpointsConfig"]["back"]["Aliases"], json!([]));
    cluster.stop().await;
    drop(engine.stdin.take());
    engine.wait().unwrap();
}
