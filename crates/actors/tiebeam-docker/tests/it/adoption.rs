//! A program adopts, replaces or ignores the containers that it finds when it starts.

use std::process::Stdio;
use std::time::Duration;

use tiebeam_actor::{ChildSpec, ExitReason, Supervisor, SupervisorSpec, System};
use tiebeam_docker::{Container, ContainerHandle, Docker, DockerError, ObjectKind};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use crate::fixture::{Fixture, WAIT, cli, get, inspect, soon, stop, successor, texts};

/// Makes the test binary play the program that is killed.
const OWNER_VARIABLE: &str = "TIEBEAM_TEST_OWNER";

fn application(test: &Fixture, owner: &str) -> (SupervisorSpec, ContainerHandle) {
    let docker = Docker::local(owner);
    let network = format!("{owner}-net");
    let web = docker.container(format!("{owner}-web"), test.image("checked")).port(8080).init().network(&network);
    let handle = web.handle();
    (SupervisorSpec::rest_for_one().child(docker.network(network).child()).child(web.env("KEY", "k").child()), handle)
}

#[tokio::test]
async fn process_that_was_killed_adopts_its_container_and_supervises_it() {
    let Some(test) = Fixture::new() else { return };
    if let Ok(owner) = std::env::var(OWNER_VARIABLE) {
        let (tree, web) = application(&test, &owner);
        test.supervise(tree).await;
        println!("\nstarted {}", web.running().await.id);
        return tiebeam_world::sleep(Duration::from_secs(300)).await;
    }
    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    command.args(["process_that_was_killed_adopts", "--nocapture"]).env(OWNER_VARIABLE, &test.owner);
    let mut program = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut output = BufReader::new(program.stdout.take().unwrap().take(1 << 20)).lines();
    let id = WAIT
        .until_some("the id of the container", async || {
            Some(output.next_line().await.unwrap().unwrap().strip_prefix("started ")?.to_owned())
        })
        .await;
    let started_at = inspect(&id, "{{.State.StartedAt}}");
    program.kill().await.unwrap();

    let (tree, web) = application(&test, &test.owner);
    let supervisor = test.supervise(tree).await;
    let adopted = web.current().unwrap();
    assert_eq!((&adopted.id, adopted.is_adopted, inspect(&id, "{{.State.StartedAt}}")), (&id, true, started_at));
    assert_eq!(get(&adopted, "/print/adopted").await, "ok");
    WAIT.until_true("the output after the adoption", || texts(&web) == ["listening", "adopted"]).await;
    cli(&["kill", &id]);
    assert_eq!(get(&successor(&web, &adopted).await, "/health").await, "ok");
    stop(&supervisor).await;
    assert_eq!((test.list("container"), test.list("network")), (vec![], vec![]));
}

#[tokio::test]
async fn changed_or_ended_container_is_replaced() {
    let Some(test) = Fixture::new() else { return };
    let first = test.server("web").env("PASSWORD", "old").command(["a"]);
    let mut before = test.leave(first.clone()).await;
    assert_eq!(test.leave(first.clone()).await.id, before.id);
    let secret = first.env("PASSWORD", "new");
    let command = secret.clone().command(["b"]);
    let limit = command.clone().pids(50);
    for changed in [secret, command, limit.clone()] {
        let after = test.leave(changed).await;
        assert!(after.id != before.id && !after.is_adopted);
        before = after;
    }
    assert_eq!(get(&before, "/env/PASSWORD").await, "new");
    cli(&["stop", &before.id]);
    assert_ne!(test.leave(limit).await.id, before.id);
    assert_eq!(test.list("container"), ["web"]);
}

#[tokio::test]
async fn objects_of_others_with_the_same_name_are_left_alone() {
    let Some(test) = Fixture::new() else { return };
    let name = test.name("web");
    let neighbours = test.server_of(&Docker::local(test.name("neighbour")), "api");
    let by_hand = cli(&["run", "--detach", "--pull=never", "--name", &name, &test.image("plain")]);
    let of_neighbour = test.leave(neighbours).await.id;
    cli(&["network", "create", &name]);
    cli(&["volume", "create", &name]);
    let children: [(ChildSpec, _, _); 4] = [
        (test.server("web").child(), "container", &name),
        (test.server("api").child(), "container", &test.name("api")),
        (test.docker.network(&name).child(), "network", &name),
        (test.docker.volume(&name).remove_at_stop().child(), "volume", &name),
    ];
    for (child, kind, name) in children {
        let reason = System::local().spawn::<Supervisor>(SupervisorSpec::one_for_one().child(child)).await.unwrap_err();
        let expected = format!("the {kind} {name} exists and doesn't belong to {}", test.owner);
        assert!(reason.to_string().contains(&expected), "{reason}");
    }
    assert_eq!(test.docker.remove_orphans(&[]).await, Ok(vec![]));
    assert_eq!([by_hand, of_neighbour].map(|id| inspect(&id, "{{.State.Running}}")), ["true"; 2]);
    assert_eq!([test.list("network"), test.list("volume")], [["web"]; 2]);
}

#[tokio::test]
async fn container_of_another_that_takes_the_name_later_is_left_alone() {
    let Some(test) = Fixture::new() else { return };
    let (actor, web) = test.start(test.server("web")).await;
    let end = test.system.wait(actor.pid());
    // These commands block the test's only thread, so the actor learns nothing until both are done.
    cli(&["rm", "--force", &web.current().unwrap().id]);
    let other = cli(&["run", "--detach", "--pull=never", "--name", &test.name("web"), &test.image("plain")]);
    assert!(soon(end).await.is_abnormal());
    assert_eq!(inspect(&other, "{{.State.Running}}"), "true");
}

#[tokio::test]
async fn only_own_unsupervised_containers_and_networks_are_orphans() {
    let Some(test) = Fixture::new() else { return };
    test.docker.ensure_network(&test.name("old-net")).await.unwrap();
    test.docker.ensure_volume(&test.name("data")).await.unwrap();
    test.leave(test.server("old").network(test.name("old-net"))).await;
    test.leave(test.server("kept")).await;
    let tree = SupervisorSpec::one_for_one().child(test.docker.network(test.name("net")).child());
    test.supervise(tree.child(test.server("web").child())).await;
    // As a container of an image that was committed from an own container.
    let labels =
        [format!("--label=tiebeam.owner={}", test.owner), format!("--label=tiebeam.name={}", test.name("gone"))];
    cli(&["create", "--pull=never", &labels[0], &labels[1], "--name", &test.name("copy"), &test.image("plain")]);
    let removed = test.docker.remove_orphans(&[test.name("kept")]).await.unwrap();
    assert_eq!(removed, [test.name("old"), test.name("old-net")]);
    assert_eq!(test.list("container"), ["copy", "kept", "web"]);
    assert_eq!([test.list("network"), test.list("volume")], [["net"], ["data"]]);
}

#[tokio::test]
async fn removal_by_name_spares_supervised_containers_and_those_of_others() {
    let Some(test) = Fixture::new() else { return };
    test.leave(test.server("old")).await;
    test.start(test.server("web")).await;
    test.leave(test.server_of(&Docker::local(test.name("neighbour")), "api")).await;
    let remove = async |name| test.docker.remove_container(&test.name(name), Duration::ZERO).await;

    for name in ["old", "api", "missing"] {
        assert_eq!(remove(name).await, Ok(()));
    }
    let refusal = DockerError::AlreadySupervised { kind: ObjectKind::Container, name: test.name("web") };
    assert_eq!(remove("web").await, Err(refusal));

    assert_eq!(test.list("container"), ["api", "web"]);
}

#[tokio::test]
async fn second_child_of_one_name_is_refused_and_disturbs_nothing() {
    let Some(test) = Fixture::new() else { return };
    let spec = test.server("web");
    let (_, web) = test.start(spec.clone()).await;
    let running = web.current().unwrap();
    let reason = test.system.spawn::<Container>(spec).await.unwrap_err();
    let expected =
        format!("the container {} is already supervised; hint: give each child its own name", test.name("web"));
    assert_eq!(reason, ExitReason::Other(expected));
    assert_eq!((get(&running, "/health").await.as_str(), web.current()), ("ok", Some(running)));
}

#[tokio::test]
async fn concurrent_requests_create_one_network() {
    let Some(test) = Fixture::new() else { return };
    futures::future::try_join_all((0..4).map(|_| test.docker.ensure_network(&test.name("net")))).await.unwrap();
    assert_eq!(test.list("network"), ["net"]);
}
