//! Nodes with a runtime each, so that a test can kill them.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tiebeam::config::Config;
use tiebeam::config::local::{self, Ports};
use tiebeam::durable::{ActorView, Actors, Durable, DurableActors, DurableCode};
use tiebeam::topics::{ReadOptions, Record, Start};
use tiebeam::{Application, Handle, Node};
use tokio::runtime::{Builder, Runtime};

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Cluster {
    nodes: BTreeMap<String, (Process, Node)>,
    dir: TempDir,
}

/// Dropping it ends all tasks of a node at once, without a word to the others.
struct Process(Option<Runtime>);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

impl Cluster {
    /// Starts `cores` that have `code`, and prepares two edges.
    pub(super) async fn start(cores: usize, code: &[DurableCode]) -> Self {
        let mut cluster = Self { nodes: BTreeMap::new(), dir: tempfile::tempdir().unwrap() };
        local::lay_out(cluster.dir.path(), cores, 2, Ports::Free, |_| String::new()).unwrap();
        for core in 1..=cores {
            cluster.start_node(&format!("core-{core}"), code).await;
        }
        cluster.until_idle().await;
        cluster
    }

    /// Starts a node, and waits until the first core knows of its code.
    pub(super) async fn start_node(&mut self, name: &str, code: &[DurableCode]) {
        let mut config = Config::load(&self.dir.path().join(format!("{name}.toml")), []).unwrap();
        (config.node.drain_ms, config.apps) =
            (0, code.iter().map(|of| (of.kind().into(), Default::default())).collect());
        let (id, apps) = (config.node.id, code.iter().map(|code| Arc::new(*code) as Arc<dyn Application>).collect());
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (started, process) = (runtime.spawn(Node::start(config, apps)), Process(Some(runtime)));
        self.nodes.insert(name.to_owned(), (process, started.await.unwrap().unwrap()));
        if name.starts_with("edge") && !code.is_empty() {
            let kinds = async || self.actors().overview().await.unwrap().kinds;
            until("its code is offered", async || kinds().await.iter().any(|of| of.nodes.contains(&id))).await;
        }
    }

    pub(super) async fn stop_node(&mut self, name: &str) {
        let (process, node) = self.nodes.remove(name).unwrap();
        process.0.as_ref().unwrap().spawn(node.stop()).await.unwrap();
    }

    pub(super) fn kill(&mut self, name: &str) {
        self.nodes.remove(name).unwrap();
    }

    /// Keeps the worker of the first core busy from now on.
    pub(super) fn saturate(&self) {
        self.nodes["core-1"].0.0.as_ref().unwrap().spawn(async {
            loop {
                let began = tiebeam_world::now();
                while tiebeam_world::now().since(began) < Duration::from_micros(200) {}
                tokio::task::yield_now().await;
            }
        });
    }

    /// Returns a counter of the first core.
    pub(super) fn counter(&self, name: &str) -> u64 {
        let (mut stream, mut text) = (TcpStream::connect(self.nodes["core-1"].1.http()).unwrap(), String::new());
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut text).unwrap();
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(&text)
    }

    pub(super) fn handle(&self) -> &Handle {
        self.nodes["core-1"].1.handle()
    }

    pub(super) fn actors(&self) -> &DurableActors {
        self.handle().durable_actors()
    }

    pub(super) fn of<A: Durable>(&self) -> Actors<A> {
        self.handle().durable()
    }

    pub(super) async fn show(&self, kind: &str, key: &str) -> Option<ActorView> {
        self.actors().show(kind, key, None, None).await.unwrap()
    }

    pub(super) async fn state(&self, kind: &str, key: &str) -> Value {
        self.show(kind, key).await.unwrap().state
    }

    /// Waits until no message waits in a mailbox, and nothing in an outbox. Partitions answer at different times, so one
    /// look can miss a message that moves.
    pub(super) async fn until_idle(&self) {
        let mut looks = 0;
        until("nothing waits", async || {
            let overview = self.actors().overview().await;
            let is_idle =
                overview.is_ok_and(|all| all.outboxes.is_empty() && all.kinds.iter().all(|of| of.messages == 0));
            looks = if is_idle { looks + 1 } else { 0 };
            looks == 3
        })
        .await;
    }

    pub(super) async fn records(&self, topic: &str) -> Vec<Record> {
        let (topics, mut records) = (self.handle().topics(), Vec::new());
        let mut cursor = topics.cursor(topic, Start::Beginning, None).await.unwrap();
        let end = topics.cursor(topic, Start::End, None).await.unwrap();
        while cursor != end {
            let page = topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
            records.extend(page.records.into_iter().map(|(_, record)| record));
            cursor = page.next;
        }
        records
    }
}

pub(super) async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let done = async {
        while !is_done().await {
            tiebeam_world::sleep(Duration::from_millis(20)).await;
        }
    };
    tiebeam_world::timeout(TIMEOUT, done).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
