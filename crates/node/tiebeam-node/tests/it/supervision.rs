//! Kills the processes of a node's supervision tree, and lets applications fail.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_api::Health;
use tiebeam_node::actor::{Actor, Agent, ChildSpec, ChildState, Ctx, ExitReason, Pid, System};
use tiebeam_node::pipelines::TopicFlow;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::workflow::Registry;
use tiebeam_node::{AppError, Application, ConsumerSpec, Handle, Node, toml};
use tiebeam_testkit::{Wait, http_body, http_request, lay_out, load_config};
use tiebeam_world::{now, sleep};

use crate::pipelines::values;

const WAIT: Wait = Wait::secs(120).every_ms(1);

/// Has an actor, a workflow, and a flow that copies `orders` to `invoices`.
struct Shop;

impl Application for Shop {
    fn name(&self) -> &'static str {
        "shop"
    }

    fn workflows(&self, _: &Handle, registry: &mut Registry) {
        registry.register("echo", |wf, input| async move {
            wf.sleep(Duration::from_millis(20)).await;
            Ok(input)
        });
    }

    fn consumers(&self, handle: &Handle) -> Vec<ConsumerSpec> {
        vec![TopicFlow::read("orders", "billing").write_to(handle, "invoices")]
    }

    fn start(&self, handle: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        async move { Ok(handle.supervise(ChildSpec::actor::<Agent<u64>>("stock", 0)).await?) }.boxed()
    }
}

pub(crate) async fn health(node: &Node) -> Health {
    health_at(node.http()).await
}

async fn health_at(address: std::net::SocketAddr) -> Health {
    let ask = move || http_request(address, "GET /api/health?from=balancer", "", "");
    let answer = tiebeam_world::blocking(ask).await.unwrap();
    serde_json::from_str(http_body(&answer)).unwrap()
}

/// Returns the running processes of the tree with their paths, each supervisor before its children.
pub(crate) fn processes(system: &System) -> Vec<(String, Pid)> {
    fn visit(system: &System, path: String, pid: Pid, found: &mut Vec<(String, Pid)>) {
        found.push((path.clone(), pid));
        for child in system.children(pid) {
            if let ChildState::Running(pid) = child.info.state {
                visit(system, format!("{path}/{}", child.info.id), pid, found);
            }
        }
    }
    let mut found = Vec::new();
    system.whereis("tiebeam.node").into_iter().for_each(|root| visit(system, String::new(), root, &mut found));
    found.retain(|(path, _)| !path.ends_with("(start)"));
    found
}

fn paths(system: &System) -> Vec<String> {
    processes(system).into_iter().map(|(path, _)| path).collect()
}

/// Kills each process in turn, and returns a table of the times until it and all below it ran again.
async fn kill_each(node: &Node) -> String {
    let system = node.handle().system();
    let mut table = String::new();
    let all = paths(system);
    for path in &all {
        let pid = processes(system).into_iter().find(|(other, _)| other == path).unwrap().1;
        let began = now();
        system.exit(pid, ExitReason::Kill);
        WAIT.until(&format!("{path} was restarted"), async || {
            let running = processes(system);
            running.iter().all(|(_, other)| *other != pid) && running.iter().map(|(path, _)| path).eq(&all)
        })
        .await;
        let name = node.handle().name();
        let path = path.strip_prefix('/').unwrap_or("(root)");
        writeln!(table, "| {name} | {path} | {} ms |", now().since(began).as_millis()).unwrap();
        sleep(Duration::from_millis(100)).await;
    }
    table
}

/// Writes a key, a record and a workflow for each number, and returns how many numbers were acknowledged.
async fn load(handle: Handle, is_over: Arc<AtomicBool>) -> usize {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        let text = count.to_string();
        handle.kv().put(&format!("order/{text}"), text.clone()).await.unwrap();
        handle.topics().publish_all("orders", vec![(None, Record::new(text.clone()))]).await.unwrap();
        handle.workflows().start(&text, "echo", text.clone()).await.unwrap();
        count += 1;
    }
    count
}

/// Fails if a process isn't restarted, if a supervisor forgets a child, or if a request fails or is lost meanwhile.
/// With `--nocapture` it prints the restart times.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_process_of_a_core_and_an_edge_is_restarted_under_load_and_nothing_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let sections = "[apps.shop]\n[kafka]\nlisten = \"127.0.0.1:0\"\n";
    let mut nodes = Vec::new();
    for laid_out in lay_out(dir.path(), 1, 1, sections) {
        let config = load_config(&laid_out.config);
        nodes.push(tiebeam_node::start_with_config(config, vec![Arc::new(Shop)]).await.unwrap());
    }
    let core = nodes[0].handle();
    let edge = nodes[1].handle();
    for node in &nodes {
        WAIT.until("the node is ready", async || health(node).await.ready).await;
    }
    core.topics().create("invoices", 1).await.unwrap();
    core.topics().create("orders", 1).await.unwrap();
    let consumer = "/messaging/topics/consumers/billing/orders-0".to_owned();
    WAIT.until("the consumer runs", async || paths(core.system()).contains(&consumer)).await;
    let branches = |handle: &Handle| paths(handle.system()).into_iter().filter(|path| path.rfind('/') == Some(0));
    assert!(branches(core).eq([
        "/storage",
        "/foundation",
        "/messaging",
        "/workflows",
        "/orchestration",
        "/models",
        "/apps"
    ]));
    assert!(branches(edge).eq(branches(core).chain(["/services".to_owned()])));
    assert!(paths(edge.system()).contains(&"/apps/shop/stock".to_owned()));

    let is_over = Arc::new(AtomicBool::new(false));
    let load = tiebeam_world::spawn("test.load", load(edge.clone(), Arc::clone(&is_over)));
    let table = kill_each(&nodes[0]).await + &kill_each(&nodes[1]).await;
    is_over.store(true, Ordering::Relaxed);
    let count = load.await.unwrap();
    eprintln!("| node | killed | running again after |\n{table}{count} keys, records and workflows each");

    let expected: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    assert_eq!(values(edge.topics(), "orders").await, expected);
    WAIT.until("each order has an invoice", async || values(edge.topics(), "invoices").await.len() >= count).await;
    assert_eq!(values(edge.topics(), "invoices").await, expected);
    for text in &expected {
        assert_eq!(edge.kv().get(&format!("order/{text}")).await.unwrap().unwrap().value, text.as_bytes());
    }
    WAIT.until("all workflows complete", async || edge.workflows().counts().await.unwrap().completed == count as u64)
        .await;
    // The restarted children still do their work: a new topic gets its partition.
    edge.topics().create("later", 1).await.unwrap();
    edge.topics().publish_all("later", vec![(None, Record::new("still open"))]).await.unwrap();
    for node in nodes.into_iter().rev() {
        WAIT.until("the node is ready again", async || health(&node).await.ready).await;
        node.stop().await;
    }
}

/// Panics right after each start while its switch is on.
struct Faulty;

impl Actor for Faulty {
    type Args = Arc<AtomicBool>;

    async fn init(is_broken: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.spawn_task(async move { assert!(!is_broken.load(Ordering::Relaxed), "no price list") });
        Ok(Self)
    }
}

/// Fails if a crash loop ends the node or disturbs its data. `CRASH_LOOP_SECONDS` sets its length; the default is 3.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_loop_of_an_actor_makes_the_node_unready_and_leaves_keys_and_topics_serving() {
    let seconds = std::env::var("CRASH_LOOP_SECONDS").map_or(3, |text| text.parse().unwrap());
    let node = Node::builder().in_memory().start().await.unwrap();
    let handle = node.handle();
    handle.topics().create("orders", 1).await.unwrap();
    WAIT.until("the node is ready", async || health(&node).await.ready).await;
    let before = processes(handle.system());

    let is_broken = Arc::new(AtomicBool::new(true));
    handle.supervise(ChildSpec::actor::<Faulty>("prices", Arc::clone(&is_broken))).await.unwrap();
    WAIT.until("the node is unready", async || !health(&node).await.ready).await;
    let began = now();
    let mut count = 0;
    while now().since(began) < Duration::from_secs(seconds) {
        handle.kv().put("count", count.to_string()).await.unwrap();
        handle.topics().publish_all("orders", vec![(None, Record::new("order"))]).await.unwrap();
        count += 1;
        let Health { live, reasons, .. } = health(&node).await;
        assert_eq!(
            (live, reasons),
            (true, vec!["apps/program/prices keeps failing: panicked: no price list".to_owned()])
        );
    }
    assert_eq!(values(handle.topics(), "orders").await.len(), count);
    eprintln!("{count} keys and records each were written during a crash loop of {seconds} s");

    let public = "apps/program/prices keeps failing";
    assert_eq!(node.health().reasons, [public], "callers without a role and other nodes don't get the cause");

    is_broken.store(false, Ordering::Relaxed);
    WAIT.until("the node is ready again", async || health(&node).await.ready).await;
    let mut others = processes(handle.system());
    others.retain(|(path, _)| path != "/apps/program/prices");
    assert_eq!(others, before, "nothing else was restarted");
    node.stop().await;
}

struct Unconfigured;

impl Application for Unconfigured {
    fn name(&self) -> &'static str {
        "mail"
    }

    fn start(&self, handle: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        async move {
            handle.supervise(ChildSpec::actor::<Agent<u64>>("outbox", 0)).await?;
            Err("no server is set".into())
        }
        .boxed()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_that_does_not_start_says_why_and_others_run() {
    let node = Node::builder().app(Unconfigured).app(Shop).in_memory().start().await.unwrap();
    let expected = ["application mail is starting: no server is set"];
    WAIT.until("only that application is missing", async || health(&node).await.reasons == expected).await;
    assert!(paths(node.handle().system()).contains(&"/apps/shop/stock".to_owned()));
    // By now the start was repeated, and has found its child running.
    sleep(Duration::from_millis(500)).await;
    assert_eq!(health(&node).await.reasons, expected);
    let system = node.handle().system().clone();
    let address = node.http();
    // The stop is polled once, so the node drains while it is asked.
    let mut stop = node.stop();
    assert!((&mut stop).now_or_never().is_none());
    assert_eq!(health_at(address).await.reasons[0], "node is about to leave");
    stop.await;
    assert_eq!(paths(&system), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_runs_an_optional_application_only_with_its_section() {
    let dir = tempfile::tempdir().unwrap();
    let core = Node::builder().dir(dir.path()).start().await.unwrap();
    let builder = Node::builder().optional_app(Shop).optional_app(Unconfigured).set("apps.shop.currency", "EUR");
    let edge = builder.join(dir.path()).start().await.unwrap();

    // The other application would never start, and so keep the node from being ready.
    WAIT.until("the edge is ready", async || health(&edge).await.ready).await;
    assert!(paths(edge.handle().system()).contains(&"/apps/shop/stock".to_owned()));
    edge.stop().await;
    core.stop().await;
}
