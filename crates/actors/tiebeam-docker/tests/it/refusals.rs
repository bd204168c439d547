//! Errors that need no real engine.

use std::time::Duration;

use tiebeam_actor::System;
use tiebeam_docker::{Container, ContainerSpec, Docker, HealthCheck};

use crate::proxy::{Proxy, Treatment};

async fn refusal(spec: ContainerSpec) -> String {
    System::local().spawn::<Container>(spec).await.unwrap_err().to_string()
}

/// An engine of `version` that answers requests whose line holds a given text, and has nothing else.
pub(crate) fn mock(version: &'static str, answers: &'static [(&'static str, u16, &'static str)]) -> Proxy {
    Proxy::new(move |line| match answers.iter().find(|(part, ..)| line.contains(part)) {
        Some(&(_, status, body)) => Treatment::Answer(status, body),
        None if line.contains("/version") => Treatment::Answer(200, version),
        None => Treatment::Answer(404, r#"{"message":"no such object"}"#),
    })
}

#[tokio::test]
async fn invalid_spec_is_refused_before_any_request() {
    let engine = mock("", &[]);
    let docker = Docker::new(engine.socket(), "shop");
    let web = || docker.container("web", "nginx:1");
    let cases = [
        (docker.container("a/b", "nginx"), r#"invalid container "a/b": a name has 2 to 128"#),
        (docker.container("web", ""), r#"invalid image "": a name has 2 to 512"#),
        (docker.container("web", "a/../b"), r#"invalid image "a/../b""#),
        (web().volume("/srv/data", "/data"), r#"invalid volume "/srv/data""#),
        (web().volume("data", "data"), r#"the path "data" of the volume data isn't absolute"#),
        (web().network("container:db"), r#"invalid network "container:db""#),
        (web().network("host"), "the network of the host can't be joined"),
        (web().network("none").port(80), "a port can't be published"),
        (web().alias("www"), "an alias needs a network"),
        (web().env("KEY=hunter2", ""), r#"the name of the variable "KEY" is empty, or holds"#),
        (web().env("KEY", "hunter2\0"), "the value of the variable KEY holds a zero byte"),
        (web().label("tiebeam.owner", "other"), "the label tiebeam.owner begins with"),
        (web().port(0), "the port must be"),
        (web().cpus(0.0), "the limit of CPUs"),
        (web().cpus(f64::NAN), "the limit of CPUs"),
        (web().memory(256), "the limit of memory must be at least 6 MiB"),
        (web().pids(0), "the limit of processes"),
        (web().start_timeout(Duration::ZERO), "the timeout of the start"),
        (web().stop_timeout(Duration::MAX), "the timeout of the stop"),
        (web().health(HealthCheck::command([""; 0])), "the health check has no command"),
        (web().health(HealthCheck::command(["true"]).failures(0)), "at least 1 failure"),
        (web().health(HealthCheck::command(["true"]).timeout(Duration::ZERO)), "the interval and the timeout"),
    ];
    for (spec, expected) in cases {
        let reason = refusal(spec).await;
        assert!(reason.contains(expected) && !reason.contains("hunter2"), "{reason}");
    }
    assert_eq!(engine.count(""), 0);
}

#[tokio::test]
async fn missing_socket_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let error = Docker::new(&socket, "shop").version().await.unwrap_err();
    let expected = format!("the Docker Engine at {} doesn't answer: ", socket.display());
    assert!(error.is_retryable() && error.to_string().starts_with(&expected), "{error}");
}

#[tokio::test]
async fn requests_use_the_newest_version_that_both_sides_know() {
    let cases = [(r#"{"ApiVersion":"1.41"}"#, "1.41"), (r#"{"ApiVersion":"1.99"}"#, "1.57")];
    for (version, used) in cases {
        let engine = mock(version, &[("/_ping", 200, "OK")]);
        assert_eq!(Docker::new(engine.socket(), "shop").version().await.unwrap(), used);
        assert_eq!(engine.count(&format!("GET /v{used}/_ping")), 1);
    }
    let engine = mock(r#"{"ApiVersion":"1.40"}"#, &[]);
    let error = Docker::new(engine.socket(), "shop").version().await.unwrap_err();
    assert!(error.to_string().ends_with("its API has version 1.40, and 1.41 (Docker 20.10) is needed"), "{error}");
}

#[tokio::test]
async fn image_is_pulled_only_if_allowed_and_a_failed_pull_says_why() {
    let failure = &[("/images/create", 200, "{\"errorDetail\":{\"message\":\"access denied\"}}\n")];
    let engine = mock(r#"{"ApiVersion":"1.41"}"#, failure);
    let spec = Docker::new(engine.socket(), "shop").container("web", "shop/web:2");
    assert!(refusal(spec.clone()).await.starts_with("the Docker Engine has no image shop/web:2; hint: "));
    assert_eq!(engine.count("/images/create"), 0);
    assert_eq!(
        refusal(spec.pull_if_missing()).await,
        "the Docker Engine can't pull the image shop/web:2: access denied"
    );
}

#[tokio::test]
async fn limit_that_the_engine_drops_fails_the_start() {
    let answers = &[
        ("/images/", 200, r#"{"Id":"sha256:1"}"#),
        ("/containers/create", 201, r#"{"Id":"c1","Warnings":["Limitation discarded."]}"#),
        ("/containers/c1/json", 200, r#"{"Id":"c1","HostConfig":{"Memory":0}}"#),
    ];
    let engine = mock(r#"{"ApiVersion":"1.41"}"#, answers);
    let reason = refusal(Docker::new(engine.socket(), "shop").container("web", "web:1").memory(1 << 30)).await;
    assert!(reason.starts_with("the Docker Engine can't limit the memory of the container web: "), "{reason}");
    assert_eq!(engine.count("/start"), 0);
}
