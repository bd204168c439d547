//! An engine that goes away, or whose events are lost.

use std::time::Duration;

use tiebeam_actor::{ExitReason, SupervisorSpec};
use tiebeam_docker::{Container, ContainerExit, Docker};

use crate::fixture::{Fixture, WAIT, cli, get, inspect, soon, stop, successor, texts};
use crate::proxy::{Proxy, Treatment};

#[tokio::test]
async fn container_that_outlives_an_outage_stays_and_each_line_arrives_once() {
    let Some(test) = Fixture::new() else { return };
    let mut proxy = Proxy::new(Treatment::Forward);
    let (actor, web) = test.start(test.server_of(&Docker::new(proxy.socket(), &test.owner), "web")).await;
    let running = web.current().unwrap();
    get(&running, "/print/before").await;
    WAIT.until_true("two lines and a request for events", || texts(&web).len() == 2 && proxy.count("/events") == 1)
        .await;
    proxy.stop().await;
    get(&running, "/print/during").await;
    assert!(web.usage().await.unwrap_err().is_retryable());
    proxy.start();
    get(&running, "/print/after").await;
    WAIT.until_true("four lines and a second request for events", || {
        texts(&web).len() >= 4 && proxy.count("/events") == 2
    })
    .await;
    assert_eq!(texts(&web), ["listening", "before", "during", "after"]);
    assert_eq!((test.system.is_alive(actor.pid()), web.current()), (true, Some(running)));
}

/// An engine that restarts stops its containers.
#[tokio::test]
async fn container_that_ended_during_an_outage_is_restarted_once() {
    let Some(test) = Fixture::new() else { return };
    let mut proxy = Proxy::new(Treatment::Forward);
    let spec = test.server_of(&Docker::new(proxy.socket(), &test.owner), "web");
    let web = spec.handle();
    test.supervise(SupervisorSpec::one_for_one().child(spec.child())).await;
    let first = web.current().unwrap();
    // Process 1 ignores a SIGTERM that comes before it has set up its signals.
    get(&first, "/health").await;
    proxy.stop().await;
    cli(&["stop", &first.id]);
    assert!(web.usage().await.unwrap_err().is_retryable());
    proxy.start();
    assert_eq!(get(&successor(&web, &first).await, "/health").await, "ok");
    assert_eq!((web.last_exit(), proxy.count("/containers/create")), (Some(ContainerExit::Code(143)), 2));
}

#[tokio::test]
async fn end_is_noticed_without_any_event() {
    let Some(test) = Fixture::new() else { return };
    let proxy = Proxy::new(|line| if line.contains("/events") { Treatment::Ignore } else { Treatment::Forward(line) });
    let (actor, web) = test.start(test.server_of(&Docker::new(proxy.socket(), &test.owner), "web")).await;
    let end = test.system.wait(actor.pid());
    WAIT.until_true("a request for events", || proxy.count("/events") == 1).await;
    cli(&["rm", "--force", &web.current().unwrap().id]);
    assert_eq!(soon(end).await, ExitReason::Other(format!("container {}: removed from the engine", test.name("web"))));
}

#[tokio::test]
async fn container_that_was_stopped_during_an_outage_is_removed_afterwards() {
    let Some(test) = Fixture::new() else { return };
    let mut proxy = Proxy::new(Treatment::Forward);
    let (actor, _) = test.start(test.server_of(&Docker::new(proxy.socket(), &test.owner), "web")).await;
    proxy.stop().await;
    stop(&actor).await;
    assert_eq!(test.list("container"), ["web"]);
    proxy.start();
    WAIT.until_true("no container is left", || test.list("container").is_empty()).await;
}

#[tokio::test]
async fn removal_by_name_waits_for_the_end_of_an_outage() {
    let Some(test) = Fixture::new() else { return };
    test.leave(test.server("web")).await;
    let mut proxy = Proxy::new(Treatment::Forward);
    proxy.stop().await;
    let docker = Docker::new(proxy.socket(), &test.owner);
    let name = test.name("web");

    let mut removal = docker.remove_container(&name, Duration::ZERO);
    assert!(tiebeam_world::timeout(Duration::from_secs(1), &mut removal).await.is_err(), "it has given up");
    proxy.start();

    assert_eq!(soon(removal).await, Ok(()));
    assert!(test.list("container").is_empty());
}

#[tokio::test]
async fn actor_that_is_killed_while_a_slow_engine_creates_its_container_leaves_none() {
    let Some(test) = Fixture::new() else { return };
    let proxy =
        Proxy::new(|line| if line.contains("/create") { Treatment::Delay(line) } else { Treatment::Forward(line) });
    let spec = test.server_of(&Docker::new(proxy.socket(), &test.owner), "web");
    let web = spec.handle();

    let start = test.system.starter().named("web").spawn::<Container>(spec);
    let kill = async {
        WAIT.until_true("a request for the creation", || proxy.count("/create") == 1).await;
        test.system.exit(test.system.whereis("web").unwrap(), ExitReason::Kill);
    };
    let (started, ()) = tokio::join!(start, kill);
    assert!(started.is_err());

    soon(web.released()).await;
    assert_eq!(proxy.count("DELETE "), 1);
    assert!(test.list("container").is_empty());
}

#[tokio::test]
async fn start_during_an_outage_leaves_the_container_for_the_next_start() {
    let Some(test) = Fixture::new() else { return };
    let mut proxy = Proxy::new(Treatment::Forward);
    let spec = test.server_of(&Docker::new(proxy.socket(), &test.owner), "web");
    let left = test.leave(spec.clone()).await;
    proxy.stop().await;
    let reason = test.system.spawn::<Container>(spec.clone()).await.unwrap_err();
    assert!(reason.to_string().contains("docker.sock doesn't answer"), "{reason}");
    proxy.start();
    let (_, web) = test.start(spec).await;
    assert_eq!((web.current().unwrap().id, inspect(&left.id, "{{.State.Running}}")), (left.id, "true".to_owned()));
}
