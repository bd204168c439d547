//! Tests the cluster that users start in their own tests.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

use tiebeam::cluster::TestCluster;
use tiebeam::config::toml;
use tiebeam::prelude::*;
use tiebeam::{AppError, BoxFuture};
use tiebeam_testkit::Wait;

const WAIT: Wait = Wait::secs(60);

/// Notes the start and the orderly end of its actor.
#[derive(Clone)]
struct Diary {
    version: u32,
    lines: Arc<Mutex<Vec<String>>>,
}

#[tiebeam::actor(vis = pub(crate))]
impl Diary {
    fn init(diary: Self, ctx: &mut Ctx<Self>) -> Self {
        ctx.trap_exit();
        diary.write("starts", ctx);
        diary
    }

    fn terminate(&mut self, ctx: &mut Ctx<Self>) {
        self.write("ends", ctx);
    }

    fn write(&self, what: &str, ctx: &Ctx<Self>) {
        self.lines.lock().unwrap().push(format!("{} {what} version {}", ctx.node().name(), self.version));
    }
}

impl Application for Diary {
    fn name(&self) -> &'static str {
        "diary"
    }

    fn start(&self, node: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        let child = ChildSpec::actor::<Self>("diary", self.clone());
        Box::pin(async move { Ok(node.supervise(child).await?) })
    }
}

fn live_members(node: &Handle) -> usize {
    node.cluster().members().iter().filter(|member| member.live).count()
}

async fn put(node: &Handle, key: &str) {
    WAIT.until("the key is written", async || node.kv().put(key, "written").await.is_ok()).await;
}

async fn has(node: &Handle, key: &str) -> bool {
    node.kv().get(key).await.is_ok_and(|pair| pair.is_some())
}

#[tokio::test]
async fn split_separates_its_sides_until_it_heals() {
    let cluster = TestCluster::start(3, 1, |_, node| node).await.unwrap();

    cluster.split(&["core-1", "edge-1"]);
    let sides = || ["core-1", "edge-1", "core-2", "core-3"].map(|name| live_members(&cluster.node(name)));
    WAIT.until_true("each node sees only its side", || sides() == [2; 4]).await;
    put(&cluster.node("core-2"), "during").await;

    cluster.heal();
    cluster.ready().await;
    assert_eq!(sides(), [4; 4]);
    WAIT.until("the key is read", async || has(&cluster.node("edge-1"), "during").await).await;
}

#[tokio::test]
async fn kill_runs_no_terminate_and_keeps_the_data_and_update_changes_the_application() {
    let lines = Arc::<Mutex<Vec<String>>>::default();
    let first = Diary { version: 1, lines: Arc::clone(&lines) };
    let second = Diary { version: 2, ..first.clone() };
    let on_edges = move |name: &str, node: tiebeam::NodeBuilder| match name {
        "edge-1" => node.app(first.clone()),
        _ => node,
    };
    let mut cluster = TestCluster::start(1, 1, on_edges).await.unwrap();
    put(&cluster.node("edge-1"), "before").await;

    // A handle that the test still holds must not keep the files locked.
    let _former = cluster.node("core-1");
    cluster.kill("edge-1").await;
    cluster.kill("core-1").await;
    cluster.restart("core-1").await.unwrap();
    cluster.restart("edge-1").await.unwrap();
    cluster.ready().await;
    WAIT.until("the key is read", async || has(&cluster.node("edge-1"), "before").await).await;

    cluster.update("edge-1", move |node| node.app(second.clone())).await.unwrap();
    cluster.ready().await;
    assert_eq!(
        *lines.lock().unwrap(),
        ["edge-1 starts version 1", "edge-1 starts version 1", "edge-1 ends version 1", "edge-1 starts version 2"]
    );
}

#[tokio::test]
async fn unknown_name_lists_the_nodes() {
    let cluster = TestCluster::start(1, 0, |_, node| node).await.unwrap();
    let panic = catch_unwind(AssertUnwindSafe(|| cluster.split(&["core-2"]))).unwrap_err();
    assert_eq!(panic.downcast_ref::<String>().unwrap(), r#"no node is called "core-2"; the cluster has ["core-1"]"#);
}

/// Remembers the runtime of each node that it runs on.
#[derive(Clone, Default)]
struct Runtimes(Arc<Mutex<Vec<tokio::runtime::Handle>>>);

impl Application for Runtimes {
    fn name(&self) -> &'static str {
        "runtimes"
    }

    fn start(&self, _: Handle, _: toml::Table) -> BoxFuture<'static, Result<(), AppError>> {
        self.0.lock().unwrap().push(tokio::runtime::Handle::current());
        Box::pin(async { Ok(()) })
    }
}

/// Fails if a user's handlers can keep connections, heartbeats or commits waiting.
#[tokio::test]
async fn cores_commit_keys_while_all_their_workers_are_blocked() {
    let runtimes = Runtimes::default();
    let app = runtimes.clone();
    let on_cores =
        move |name: &str, node: tiebeam::NodeBuilder| if name == "edge-1" { node } else { node.app(app.clone()) };
    let cluster = TestCluster::start(3, 1, on_cores).await.unwrap();
    let edge = cluster.node("edge-1");
    put(&edge, "before").await;

    let gate = Arc::new(std::sync::RwLock::new(()));
    let (release, released) = std::sync::mpsc::channel::<()>();
    let (close, closed) = std::sync::mpsc::channel();
    let held = Arc::clone(&gate);
    std::thread::spawn(move || {
        let _closed = held.write();
        close.send(()).unwrap();
        let _ = released.recv();
    });
    closed.recv().unwrap();

    let runtimes = runtimes.0.lock().unwrap().clone();
    assert_eq!(runtimes.len(), 3);
    for runtime in runtimes.iter().flat_map(|runtime| vec![runtime; runtime.metrics().num_workers()]) {
        let (begin, begun) = tokio::sync::oneshot::channel();
        let gate = Arc::clone(&gate);
        drop(runtime.spawn(async move {
            begin.send(()).unwrap();
            drop(gate.read());
        }));
        begun.await.unwrap();
    }

    // That is longer than the timeouts of connections and of elections.
    for second in 0..6 {
        put(&edge, &format!("during-{second}")).await;
        tiebeam_world::sleep(std::time::Duration::from_secs(1)).await;
    }
    assert_eq!(live_members(&edge), 4);
    drop(release);
}
