//! How containers end, and what their supervisors do then.

use std::time::Duration;

use tiebeam_actor::{ExitReason, Supervisor, SupervisorSpec};
use tiebeam_docker::{Container, ContainerExit, HealthCheck};

use crate::fixture::{Fixture, WAIT, cli, get, inspect, soon, stop, successor, texts, try_get};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn killed_container_is_restarted_by_its_supervisor_and_not_by_the_engine() {
    let Some(test) = Fixture::new() else { return };
    let spec = test.server("web");
    let web = spec.handle();
    let supervisor = test.supervise(SupervisorSpec::one_for_one().child(spec.child())).await;
    let first = web.running().await;
    assert_eq!(inspect(&first.id, "{{.HostConfig.RestartPolicy.Name}}"), "no");
    cli(&["kill", &first.id]);
    let second = successor(&web, &first).await;
    assert_eq!((web.last_exit(), second.is_adopted), (Some(ContainerExit::Code(137)), false));
    assert_eq!(get(&second, "/health").await, "ok");
    stop(&supervisor).await;
    assert_eq!((test.list("container"), web.current()), (vec![], None));
}

#[tokio::test]
async fn container_beyond_its_memory_ends_as_out_of_memory() {
    let Some(test) = Fixture::new() else { return };
    let (actor, web) = test.start(test.server("web").memory(32 << 20)).await;
    let end = test.system.wait(actor.pid());
    let running = web.running().await;
    assert_eq!(get(&running, "/health").await, "ok");
    assert_eq!(try_get(running.address.unwrap(), "/allocate").await, None);
    assert_eq!(soon(end).await, ExitReason::Other(format!("container {}: out of memory", test.name("web"))));
    assert_eq!(web.last_exit(), Some(ContainerExit::OutOfMemory));
}

#[tokio::test]
async fn crash_loop_exhausts_the_intensity_and_leaves_only_the_volume() {
    let Some(test) = Fixture::new() else { return };
    let network = test.name("net");
    let volume = test.name("data");
    let spec = test.server("job").command(["exit", "3"]).network(&network).volume(&volume, "/data");
    let job = spec.handle();
    let tree = SupervisorSpec::rest_for_one().intensity(2, HOUR).child(test.docker.network(network).child());
    let supervisor = test.supervise(tree.child(test.docker.volume(volume).child()).child(spec.child())).await;
    assert_eq!(soon(test.system.wait(supervisor.pid())).await, ExitReason::Shutdown);
    assert_eq!((texts(&job), job.last_exit()), (vec!["exiting with 3".to_owned(); 3], Some(ContainerExit::Code(3))));
    assert_eq!(["container", "network", "volume"].map(|kind| test.list(kind)), [vec![], vec![], vec!["data"]]);
}

#[tokio::test]
async fn exit_code_zero_is_a_normal_end() {
    let Some(test) = Fixture::new() else { return };
    let (actor, job) = test.start(test.server("job").command(["exit", "0"])).await;
    assert_eq!(soon(test.system.wait(actor.pid())).await, ExitReason::Normal);
    assert_eq!((texts(&job), test.list("container")), (vec!["exiting with 0".to_owned()], vec![]));
}

#[tokio::test]
async fn failing_check_of_the_image_or_of_the_spec_ends_the_container() {
    let Some(test) = Fixture::new() else { return };
    let check = HealthCheck::command(["/server", "check"]).interval(Duration::from_millis(200)).failures(2);
    let of_image = test.docker.container(test.name("web"), test.image("checked")).port(8080).init();
    for spec in [of_image, test.server("web").health(check)] {
        let (actor, web) = test.start(spec).await;
        let end = test.system.wait(actor.pid());
        let running = web.current().unwrap();
        assert_eq!(inspect(&running.id, "{{.State.Health.Status}}"), "healthy");
        get(&running, "/sicken").await;
        assert_eq!(soon(end).await, ExitReason::Other(format!("container {}: unhealthy: sick", test.name("web"))));
        assert!(test.list("container").is_empty());
    }
}

#[tokio::test]
async fn container_that_never_becomes_healthy_fails_its_start() {
    let Some(test) = Fixture::new() else { return };
    let failing = test.server("web").health(HealthCheck::command(["/server", "exit", "1"]));
    let cases = [
        (failing.clone().start_timeout(Duration::from_secs(1)), "not healthy within 1s"),
        (failing.command(["exit", "0"]), "exit code 0, before it was healthy"),
    ];
    for (spec, problem) in cases {
        let reason = test.system.spawn::<Container>(spec).await.unwrap_err();
        assert_eq!(reason, ExitReason::Other(format!("container {}: {problem}", test.name("web"))));
        assert!(test.list("container").is_empty());
    }
}

#[tokio::test]
async fn rest_for_one_restarts_later_containers_with_the_same_network_and_volume() {
    let Some(test) = Fixture::new() else { return };
    let network = test.name("net");
    let volume = test.name("data");
    let specs = ["cache", "db", "web"].map(|name| test.server(name).network(&network).alias(name));
    let [cache, db, web] = specs.each_ref().map(|spec| spec.handle());
    let tree = SupervisorSpec::rest_for_one().child(test.docker.network(&network).child());
    let tree = tree.child(test.docker.volume(&volume).remove_at_stop().child());
    let tree = specs.into_iter().fold(tree, |tree, spec| tree.child(spec.volume(&volume, "/data").child()));
    let supervisor = test.system.spawn::<Supervisor>(tree).await.unwrap();
    let before = [&cache, &db, &web].map(|handle| handle.current().unwrap());
    assert_eq!(get(&before[1], "/write/data/row").await, "ok");
    cli(&["kill", &before[1].id]);
    let new_db = successor(&db, &before[1]).await;
    let new_web = successor(&web, &before[2]).await;
    assert_eq!(cache.current().as_ref(), Some(&before[0]));
    assert_eq!(get(&new_db, "/read/data/row").await, "written");
    assert_eq!(get(&new_web, "/get/db").await, "ok");
    stop(&supervisor).await;
    assert_eq!(["container", "network", "volume"].map(|kind| test.list(kind).len()), [0; 3]);
}

#[tokio::test]
async fn killed_actor_takes_its_container_with_it_before_the_successor_starts() {
    let Some(test) = Fixture::new() else { return };
    let spec = test.server("web");
    let (actor, web) = test.start(spec.clone()).await;
    let first = web.current().unwrap();
    test.system.exit(actor.pid(), ExitReason::Kill);
    let (actor, _) = test.start(spec).await;
    let second = web.current().unwrap();
    assert!(second.id != first.id && !second.is_adopted);
    assert_eq!(get(&second, "/health").await, "ok");
    test.system.exit(actor.pid(), ExitReason::Kill);
    WAIT.until_true("no container is left", || test.list("container").is_empty()).await;
}

#[tokio::test]
async fn container_that_ignores_the_stop_signal_is_killed() {
    let Some(test) = Fixture::new() else { return };
    let as_process_one = test.docker.container(test.name("web"), test.image("plain"));
    let (actor, _) = test.start(as_process_one.stop_timeout(Duration::from_millis(1))).await;
    stop(&actor).await;
    let filter = format!("--filter=label=tiebeam.owner={}", test.owner);
    let until = format!("--until={}", tiebeam_world::wall_clock_ms() / 1000 + 1);
    let signals =
        cli(&["events", "--since=1", &until, &filter, "--filter=event=kill", "--format={{.Actor.Attributes.signal}}"]);
    assert_eq!((signals.as_str(), test.list("container")), ("15\n9", vec![]));
}

#[tokio::test]
async fn removed_network_is_created_again() {
    let Some(test) = Fixture::new() else { return };
    test.supervise(SupervisorSpec::one_for_one().child(test.docker.network(test.name("net")).child())).await;
    cli(&["network", "rm", &test.name("net")]);
    WAIT.until_true("only the network is left", || test.list("network") == ["net"]).await;
}
