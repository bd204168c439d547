//! Each setting of a container takes effect.

use futures::StreamExt;
use tiebeam_docker::{Container, Docker, LogStream};

use crate::fixture::{Fixture, WAIT, cli, get, inspect, soon, stop, texts};
use crate::proxy::{Proxy, Treatment};

#[tokio::test]
async fn user_file_system_labels_port_and_processes_are_as_described() {
    let Some(test) = Fixture::new() else { return };
    let spec = test.server("web").user("1234").read_only().pids(20).label("team", "shop").env("PASSWORD", "hunter2");
    let running = test.start(spec).await.1.current().unwrap();
    assert!(get(&running, "/read/proc/self/status").await.contains("Uid:\t1234\t"));
    assert_eq!(get(&running, "/write/file").await, "Read-only file system (os error 30)");
    assert_eq!(get(&running, "/env/PASSWORD").await, "hunter2");
    assert_eq!(cli(&["port", &running.id]), format!("8080/tcp -> 127.0.0.1:{}", running.address.unwrap().port()));
    let labels = inspect(&running.id, "{{json .Config.Labels}}");
    assert!(labels.contains(r#""team":"shop""#) && !labels.contains("hunter2"), "{labels}");
    assert_eq!(get(&running, "/threads").await, "Resource temporarily unavailable (os error 11)");
}

#[tokio::test]
async fn usage_shows_a_busy_container_within_its_limit() {
    let Some(test) = Fixture::new() else { return };
    let (actor, web) = test.start(test.server("web").cpus(0.1).memory(64 << 20)).await;
    let running = web.current().unwrap();
    assert_eq!(inspect(&running.id, "{{.HostConfig.NanoCpus}}"), "100000000");
    WAIT.until("the container is idle", async || web.usage().await.unwrap().cpus < 0.01).await;
    get(&running, "/spin").await;
    let busy = WAIT
        .until_some("the container is busy", async || {
            Some(web.usage().await.unwrap()).filter(|usage| usage.cpus > 0.05)
        })
        .await;
    assert!(busy.cpus < 0.2 && (1..64 << 20).contains(&busy.memory_bytes), "{busy:?}");
    stop(&actor).await;
    assert_eq!(web.usage().await.unwrap_err().to_string(), format!("the container {} doesn't run", test.name("web")));
}

#[tokio::test]
async fn container_joins_all_its_networks() {
    let Some(test) = Fixture::new() else { return };
    let [front, back] = ["front", "back"].map(|name| test.name(name));
    for network in [&front, &back] {
        test.docker.ensure_network(network).await.unwrap();
    }
    let (_, api) = test.start(test.server("api").network(&front).network(&back).alias("api")).await;
    get(&api.current().unwrap(), "/health").await;
    for (name, network) in [("web", front), ("db", back)] {
        let (_, peer) = test.start(test.server(name).network(network)).await;
        assert_eq!(get(&peer.current().unwrap(), "/get/api").await, "ok");
    }
}

#[tokio::test]
async fn subscriber_receives_both_streams_and_all_parts_of_a_long_line() {
    let Some(test) = Fixture::new() else { return };
    let spec = test.server("web");
    let mut lines = spec.handle().subscribe().map(|line| (line.stream, line.text));
    let (_, web) = test.start(spec).await;
    assert_eq!(soon(lines.next()).await, Some((LogStream::Stdout, "listening".to_owned())));
    get(&web.current().unwrap(), "/complain/trouble").await;
    assert_eq!(soon(lines.next()).await, Some((LogStream::Stderr, "trouble".to_owned())));
    get(&web.current().unwrap(), &format!("/print/{}end", "x".repeat(16 * 1024))).await;
    WAIT.until_true("four lines of output", || texts(&web).len() == 4).await;
    assert_eq!(texts(&web)[2..], ["x".repeat(4096), "end".to_owned()]);
}

#[tokio::test]
async fn missing_image_network_or_volume_is_named_and_the_old_container_stays() {
    let Some(test) = Fixture::new() else { return };
    let old = test.leave(test.server("web")).await;
    let cases = [
        (test.docker.container(test.name("web"), test.image("absent")), format!("image {}", test.image("absent"))),
        (test.server("web").network(test.name("net")), format!("network {}", test.name("net"))),
        (test.server("web").volume(test.name("data"), "/data"), format!("volume {}", test.name("data"))),
    ];
    for (spec, what) in cases {
        let reason = test.system.spawn::<Container>(spec).await.unwrap_err().to_string();
        assert!(reason.starts_with(&format!("the Docker Engine has no {what}; hint: ")), "{reason}");
    }
    assert_eq!(get(&old, "/health").await, "ok");
}

#[tokio::test]
async fn container_that_the_engine_can_not_start_is_removed() {
    let Some(test) = Fixture::new() else { return };
    let reason = test.system.spawn::<Container>(test.server("web").user("nobody-here")).await.unwrap_err().to_string();
    let expected = format!("the Docker Engine can't start the container {}: ", test.name("web"));
    assert!(reason.starts_with(&expected) && reason.contains("nobody-here"), "{reason}");
    assert!(test.list("container").is_empty());
}

#[tokio::test]
async fn missing_image_is_pulled_once_and_only_with_its_latest_tag() {
    let Some(test) = Fixture::new() else { return };
    let image = test.name("image");
    // Tagging stands in for the registry.
    let tag = format!("POST /images/{}/tag?repo={image} HTTP/1.1\r\n", test.image("plain"));
    let proxy =
        Proxy::new(move |line| Treatment::Forward(if line.contains("/images/create") { tag.clone() } else { line }));
    let spec = Docker::new(proxy.socket(), &test.owner).container(test.name("web"), &image).init().pull_if_missing();
    for _ in 0..2 {
        stop(&test.start(spec.clone()).await.0).await;
    }
    cli(&["image", "rm", &image]);
    assert_eq!((proxy.count("/images/create"), proxy.count(&format!("fromImage={image}&tag=latest"))), (1, 1));
}

/// The edges of a local cluster do this when they start the containers of one deployment.
#[tokio::test]
async fn owners_that_create_a_network_at_the_same_time_get_one() {
    let Some(test) = Fixture::new() else { return };
    let name = test.name("shared");
    let other = Docker::local(test.name("other"));
    let results = futures::join!(test.docker.ensure_network(&name), other.ensure_network(&name));
    assert!(matches!(results, (Ok(()), Ok(()))), "{results:?}");
    assert_eq!(test.list("network"), ["shared"]);
}

#[tokio::test]
async fn container_with_an_alias_can_also_join_the_default_network() {
    let Some(test) = Fixture::new() else { return };
    test.docker.ensure_network(&test.name("back")).await.unwrap();
    let (_, handle) = test.start(test.server("web").network("bridge").network(test.name("back")).alias("shop")).await;
    let aliases = inspect(&handle.current().unwrap().id, "{{range .NetworkSettings.Networks}}{{.Aliases}}{{end}}");
    assert_eq!(aliases.matches("shop").count(), 1, "{aliases}");
}
