//! Runs deployed programs and actors on edges.

mod cluster;
mod files;
mod handover;
mod programs;
mod updates;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::{Assignment, AssignmentId, Cause, Resources, Terms, Version, keys};
use tiebeam_net::DenyListEntry;
use tiebeam_node::actor::{Actor, Agent, Ctx, ExitReason, Handler, Offer};
use tiebeam_node::resources::{Capacity, Usage};
use tiebeam_node::{Node, world};
use tiebeam_testkit::until;

use self::cluster::{AgentCluster, is_running};
use crate::supervision::{health, processes};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn program_gets_its_variables_and_secrets_and_only_the_program_sees_the_secrets() {
    let cluster = AgentCluster::start(1).await;
    let edge = &cluster.edges[0];
    edge.handle().settings().set(None, "tiebeam/secrets/key", Some(json!("open sesame")), "test").await.unwrap();
    cluster.apply(json!({ "env": { "QUALITY": "80" }, "secrets": { "KEY": "tiebeam/secrets/key" } })).await;
    let env = &cluster.call().await["env"];
    let url = format!("http://{}/", edge.http());
    let expected = [("KEY", "open sesame"), ("QUALITY", "80"), ("TIEBEAM_INSTANCE", "0"), ("TIEBEAM_NODE", &url)];
    assert_eq!(expected.map(|(name, _)| (name, env[name].as_str().unwrap())), expected);
    assert!(std::env::var("CARGO_PKG_NAME").is_ok() && env["CARGO_PKG_NAME"].is_null(), "nothing else is inherited");
    until("the key is hidden in the log", async || cluster.has_logged(edge, "my key is (secret)").await).await;
    let file = std::fs::read_to_string(cluster.dir().join("edge-1/assignments.json")).unwrap();
    assert!(file.contains("tiebeam/secrets/key") && !file.contains("sesame"), "{file}");
    let paths = processes(edge.handle().system());
    assert!(paths.iter().any(|(path, _)| path.starts_with("/services/worker/0/")), "{paths:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_survives_the_agent_and_is_replaced_once_when_its_own_supervisors_are_killed() {
    let cluster = AgentCluster::start(1).await;
    cluster.apply(json!({ "exclusive": true })).await;
    let system = cluster.edges[0].handle().system();
    let first = cluster.call().await["pid"].clone();
    let kill = async |prefix: &str| {
        let find = || processes(system).into_iter().find(|(path, _)| path.starts_with(prefix)).map(|(_, pid)| pid);
        let killed = find().unwrap();
        system.exit(killed, ExitReason::Kill);
        until("it is back", async || find().is_some_and(|pid| pid != killed)).await;
    };
    for child in ["/agent/assignments", "/agent/instances", "/agent/reports", "/agent", ""] {
        kill(&format!("/orchestration{child}")).await;
    }
    // A second instance shows that the new processes have read the assignments, and acted on them.
    cluster.apply(json!({ "exclusive": true, "count": 2 })).await;
    until("both are healthy", async || cluster.healthy() == 2).await;
    assert!(is_running(&first));
    assert_eq!(cluster.starts().len(), 2);

    for (prefix, starts) in [("/services/worker/0/", 3), ("/services/worker", 5), ("/services", 7)] {
        kill(prefix).await;
        until("they run again", async || cluster.starts().len() == starts && cluster.healthy() == 2).await;
    }
    assert!(cluster.starts().iter().all(|start| start["is_alone"] == true));
    assert_eq!(cluster.starts().iter().filter(|start| is_running(&start["pid"])).count(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_loop_keeps_its_output_and_leaves_the_node_ready_and_other_instances_running() {
    let cluster = AgentCluster::start(1).await;
    let edge = &cluster.edges[0];
    cluster.apply(json!({})).await;
    let before = cluster.call().await["pid"].clone();
    cluster.apply(json!({ "name": "broken", "env": { "CRASH": "no price list" } })).await;
    let crashes = async || cluster.logs(edge, "broken").await.iter().filter(|line| *line == "no price list").count();
    until("it has crashed four times", async || {
        assert_eq!(health(edge).await.reasons, [""; 0]);
        crashes().await >= 4
    })
    .await;
    assert_eq!(cluster.call().await["pid"], before);
    assert_eq!(edge.handle().cluster().services().list("broken"), []);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_program_is_registered_only_while_it_passes_its_check() {
    let cluster = AgentCluster::start(1).await;
    let program = json!({ "command": ["python3", cluster.script(), "${PORT}"], "protocol": "http" });
    let env = json!({ "BIND": "${PORT}" });
    cluster
        .apply(json!({ "program": program, "env": env, "health": { "http": "/health", "interval": "100ms" } }))
        .await;
    until("it is registered", async || cluster.healthy() == 1).await;
    let env = &cluster.starts()[0]["env"];
    assert_eq!(env["BIND"], env["PORT"]);
    std::fs::write(cluster.dir().join("sick"), "").unwrap();
    until("it is deregistered", async || cluster.healthy() == 0).await;
    assert!(cluster.has_logged(&cluster.edges[0], "is unhealthy: GET /health has status 503").await);
    std::fs::remove_file(cluster.dir().join("sick")).unwrap();
    until("it is registered again", async || cluster.healthy() > 0).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offered_actor_gets_its_number_and_is_registered_as_itself() {
    const CART: Offer<Agent<(u32, String)>, (u32, String)> = Offer::checked("cart");
    let cluster = AgentCluster::start(1).await;
    let edge = cluster.edges[0].handle();
    edge.system().offer(&CART, |args| args);
    let actor = json!({ "offer": "cart", "args": ["${TIEBEAM_INSTANCE}", "${SHOP}"] });
    cluster
        .apply(json!({ "program": null, "health": {}, "actor": actor, "count": 2, "env": { "SHOP": "Graz" } }))
        .await;
    until("both are healthy", async || edge.cluster().services().passing("worker").len() == 2).await;
    for (number, instance) in (0..).zip(edge.cluster().services().passing("worker")) {
        let cart = edge.system().addr::<Agent<(u32, String)>>(instance.actor.unwrap());
        assert_eq!(cart.get(Clone::clone).await.unwrap(), (number, "Graz".to_owned()));
    }
    cluster.stop().await;
}

/// Never finishes its first message.
struct Stuck;

impl Actor for Stuck {
    type Args = ();

    async fn init((): (), ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        (0..10).try_for_each(|_| ctx.addr().try_cast(())).map_err(ExitReason::other).map(|()| Self)
    }
}

impl Handler<()> for Stuck {
    type Reply = ();

    async fn handle(&mut self, (): (), _: &mut Ctx<Self>) {
        std::future::pending::<()>().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mailbox_busyness_and_cpu_of_instances_reach_the_autoscaler() {
    let cluster = AgentCluster::start(1).await;
    cluster.edges[0].handle().system().offer(&Offer::<Stuck, ()>::checked("stuck"), |()| ());
    let scaled = |name, by, mut changes: Value| {
        changes["name"] = json!(name);
        changes["scale"] = json!({ "min": 1, "max": 2, "by": by, "target": 2 });
        changes["health"] = json!({});
        changes["update"] = json!({ "healthy_after": "0s", "stop_timeout": "0s" });
        changes
    };
    let actor = json!({ "program": null, "actor": { "offer": "stuck" } });
    cluster.apply(scaled("queued", "mailbox", actor.clone())).await;
    cluster.apply(scaled("busy", "busyness", actor)).await;
    cluster.apply(scaled("spinning", "cpu", json!({ "env": { "SPIN": "" } }))).await;
    cluster.apply(scaled("worker", "busyness", json!({}))).await;
    let services = cluster.core().handle().cluster().services();
    let worker = cluster.core().handle().deployments();
    for name in ["worker", "queued", "busy", "spinning"] {
        until(&format!("{name} has grown"), async || {
            worker.client("worker").call::<Value>(&0.1).await.unwrap();
            services.passing(name).len() == 2
        })
        .await;
    }
    cluster.stop().await;
}

/// The orchestrator wouldn't make these assignments, so the test writes them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_itself_refuses_what_it_does_not_allow_and_new_instances_under_overload() {
    let cluster = AgentCluster::start(1).await;
    let edge = &cluster.edges[0];
    cluster.apply(json!({})).await;
    cluster.call().await;
    let assign = async |sequence, changes: Value| {
        let spec = ServiceSpec::from_json(&cluster.spec(changes)).unwrap();
        let kv = edge.handle().kv().with_reserved(&[]);
        let assignment = Assignment {
            id: AssignmentId { fence: 0, sequence },
            node: edge.handle().cluster().node(),
            deployment: spec.name.clone(),
            instance: 0,
            version: 1,
            resources: Resources::default(),
            is_exclusive: false,
            cause: Cause::Missing,
            is_waiting: false,
            module: None,
            terms: Terms::default(),
        };
        let version = Version { number: 1, spec, by: String::new(), at_ms: 0 };
        kv.put(&keys::version(&assignment.deployment, 1), serde_json::to_vec(&version).unwrap()).await.unwrap();
        kv.put(&assignment.key(), serde_json::to_vec(&assignment).unwrap()).await.unwrap();
    };
    let is_refused = async |name, why| cluster.logs(edge, name).await.iter().any(|line| line.contains(why));
    assign(1, json!({ "name": "other", "health": {}, "program": { "command": ["python3", "-V"] } })).await;
    until("it is refused", async || is_refused("other", "doesn't allow this command of python3").await).await;

    let system = edge.handle().system();
    let monitor = edge.handle().resources();
    let (_, orchestration) = processes(system).into_iter().find(|(path, _)| path == "/orchestration").unwrap();
    system.addr::<tiebeam_node::actor::Supervisor>(orchestration).stop_child("resource-monitor").await.unwrap();
    let memory_bytes = 1 << 30;
    until("the node is overloaded", async || {
        monitor.record(Capacity { memory_bytes, ..monitor.capacity() }, Usage { memory_bytes, ..Usage::default() });
        monitor.admit().is_err()
    })
    .await;
    assign(2, json!({ "name": "more" })).await;
    until("it is refused", async || is_refused("more", "memory").await).await;
    assert_eq!(cluster.starts().len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_runs_and_restarts_while_the_cores_are_away_also_after_a_restart_of_its_node() {
    let mut cluster = AgentCluster::start(1).await;
    cluster.edges[0]
        .handle()
        .settings()
        .set(None, "tiebeam/secrets/key", Some(json!("open sesame")), "test")
        .await
        .unwrap();
    cluster.apply(json!({ "secrets": { "KEY": "tiebeam/secrets/key" } })).await;
    cluster.apply(json!({ "name": "plain" })).await;
    let is_healthy = |edge: &Node, name| edge.handle().cluster().services().passing(name).len() == 1;
    until("both run", async || is_healthy(&cluster.edges[0], "worker") && is_healthy(&cluster.edges[0], "plain")).await;
    cluster.core.take().unwrap().stop().await;

    let worker = cluster.edges[0].handle().deployments().client("worker");
    assert!(worker.call::<Value>(&"crash").await.is_err());
    until("it is restarted", async || cluster.starts().len() == 3 && is_healthy(&cluster.edges[0], "worker")).await;
    assert_eq!(worker.call::<Value>(&0).await.unwrap()["env"]["KEY"], "open sesame");

    cluster.edges.pop().unwrap().stop().await;
    assert!(!cluster.starts().iter().any(|start| is_running(&start["pid"])));
    cluster.edges.push(cluster.start_node("edge-1").await);
    until("it runs from the file", async || is_healthy(&cluster.edges[0], "plain")).await;
    until("the wait is logged", async || cluster.has_logged(&cluster.edges[0], "to read its secret KEY").await).await;
    assert_eq!(cluster.starts().len(), 4, "the other one waits for its secret");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exclusive_instance_on_a_node_that_is_cut_off_ends_before_its_successor_starts() {
    let cluster = AgentCluster::start(2).await;
    cluster.apply(json!({ "exclusive": true })).await;
    cluster.call().await;
    let cut_off = cluster.core().handle().cluster().services().passing("worker")[0].node;
    for node in cluster.edges.iter().chain(&cluster.core).filter(|node| node.handle().cluster().node() != cut_off) {
        node.handle().cluster().revoke(DenyListEntry::Node(cut_off)).unwrap();
    }
    until("a successor has started", async || cluster.starts().len() == 2).await;
    let [first, second] = &cluster.starts()[..] else { panic!("a third one has started") };
    assert_eq!(second["is_alone"], true);
    let fence = |start: &Value| start["env"]["TIEBEAM_FENCE"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(fence(first) < fence(second));
    assert!(cluster.has_logged(&cluster.edges[cluster.index_of(cut_off)], "has lost its lease").await);
    cluster.stop().await;
}

/// The test holds the lease of the second instance, as an old one on a node that is split off would.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_of_a_version_that_turns_exclusive_off_waits_for_the_lease_of_its_predecessor() {
    let cluster = AgentCluster::start(1).await;
    cluster.apply(json!({ "exclusive": true })).await;
    cluster.call().await;
    let leases = cluster.core().handle().cluster().leases();
    let lease = leases.acquire("tiebeam/deployments/worker/1", Duration::from_secs(60)).await.unwrap();
    cluster.apply(json!({ "count": 2 })).await;
    until("it waits", async || cluster.has_logged(&cluster.edges[0], "waits for its lease").await).await;
    assert!(cluster.starts().iter().all(|start| start["env"]["TIEBEAM_INSTANCE"] == "0"));
    drop(lease);
    let has_started = async || cluster.starts().iter().any(|start| start["env"]["TIEBEAM_INSTANCE"] == "1");
    until("it has started", has_started).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_call_fails_when_the_only_instance_is_updated_and_when_its_node_stops() {
    let mut cluster = AgentCluster::start(2).await;
    cluster.apply(json!({})).await;
    cluster.call().await;
    let is_over = Arc::new(AtomicBool::new(false));
    let callers = [(); 3].map(|()| {
        let client = cluster.core().handle().deployments().client("worker");
        let is_over = Arc::clone(&is_over);
        world::spawn("test.caller", async move {
            while !is_over.load(Ordering::Relaxed) {
                // Each call takes a tenth of a second, so some are in flight at any time.
                client.call::<Value>(&0.1).await.unwrap();
            }
        })
    });
    cluster.apply(json!({ "env": { "QUALITY": "90" } })).await;
    until("the old version has ended", async || !is_running(&cluster.starts()[0]["pid"])).await;

    let host = cluster.core().handle().cluster().services().passing("worker")[0].node;
    let other = cluster.edges[1 - cluster.index_of(host)].handle().cluster().clone();
    let stopping = cluster.edges.remove(cluster.index_of(host));
    stopping.stop().await;
    assert_eq!(other.services().passing("worker").iter().map(|of| of.node).collect::<Vec<_>>(), [other.node()]);
    is_over.store(true, Ordering::Relaxed);
    for caller in callers {
        world::timeout(Duration::from_secs(60), caller).await.unwrap().unwrap();
    }
    cluster.stop().await;
}

#[cfg(feature = "docker")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn container_is_limited_called_and_adopted_and_an_orphan_is_removed() {
    let mut cluster = AgentCluster::start(1).await;
    let mut engine = cluster.start_engine();
    let containers = cluster.dir().join("containers");
    let container = json!({ "image": "shop/web:1", "port": 8080 });
    let resources = json!({ "memory": "64MiB" });
    cluster.apply(json!({ "program": null, "health": {}, "container": container, "resources": resources })).await;
    assert_eq!(cluster.call().await, "from the container");
    let files = || std::fs::read_dir(&containers).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
    let file = files().remove(0);
    let created = std::fs::read_to_string(&file).unwrap();
    let description: Value = serde_json::from_str(&created).unwrap();
    assert_eq!(description["HostConfig"]["Memory"], 64 << 20);
    assert!(description["Config"]["Env"].as_array().unwrap().contains(&json!("PORT=8080")));

    // The engine keeps the container, as it does when the node is killed.
    cluster.core.take().unwrap().stop().await;
    std::fs::write(cluster.dir().join("keep"), "").unwrap();
    cluster.edges.pop().unwrap().stop().await;
    std::fs::remove_file(cluster.dir().join("keep")).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();
    std::fs::write(containers.join("orphan"), created.replace(name, "orphan")).unwrap();
    cluster.edges.push(cluster.start_node("edge-1").await);
    let services = cluster.edges[0].handle().cluster().services();
    until("only its own is left", async || services.passing("worker").len() == 1 && files() == [file.clone()]).await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), created);
    cluster.edges.pop().unwrap().stop().await;
    assert_eq!(files().len(), 0);
    drop(engine.stdin.take());
    engine.wait().unwrap();
}

#[cfg(feature = "docker")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn container_keeps_its_new_network_hides_its_secret_and_has_the_timeout_of_its_file() {
    let cluster = AgentCluster::start(1).await;
    let mut engine = cluster.start_engine();
    let edge = &cluster.edges[0];
    edge.handle().settings().set(None, "tiebeam/secrets/key", Some(json!("open sesame")), "test").await.unwrap();
    std::fs::write(cluster.dir().join("slow"), "").unwrap();
    let container = json!({ "image": "shop/web:1" });
    let update = json!({ "healthy_after": "0s", "timeout": "1s" });
    let slow = json!({
        "name": "slow", "program": null, "health": {}, "container": container, "update": update, "env": { "SLOW": "" },
    });
    cluster.apply(slow).await;
    until("a sweep has begun", async || cluster.dir().join("listing").exists()).await;
    let container = json!({ "image": "shop/web:1", "port": 8080, "networks": ["back"] });
    let secrets = json!({ "KEY": "tiebeam/secrets/key" });
    cluster.apply(json!({ "program": null, "health": {}, "container": container, "secrets": secrets })).await;
    cluster.call().await;
    until("its secret is hidden", async || cluster.has_logged(edge, "KEY=(secret)").await).await;
    let has_timed_out = |line: &String| line.ends_with("not healthy within 1s");
    until("the slow one times out", async || cluster.logs(edge, "slow").await.iter().any(has_timed_out)).await;
    assert!(!cluster.dir().join("removed-network").exists());
    cluster.stop().await;
    drop(engine.stdin.take());
    engine.wait().unwrap();
}
