//! What the tests of durable actors ask of their cluster.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tiebeam::Application;
use tiebeam::durable::{ActorView, Actors, Durable, DurableActors, DurableCode};
use tiebeam::topics::{ReadOptions, Record, Start};
use tiebeam_testkit::{TestCluster, http_body, http_request, scrape_metrics, until};

/// A [`TestCluster`] whose first core answers the questions about durable actors.
pub(super) struct DurableCluster(TestCluster);

impl Deref for DurableCluster {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl DerefMut for DurableCluster {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.0
    }
}

impl DurableCluster {
    /// Starts `cores` that have `code`, and prepares two edges.
    pub(super) async fn start(cores: usize, code: &[DurableCode]) -> Self {
        let mut cluster = Self(TestCluster::new(cores, 2));
        for core in 1..=cores {
            cluster.start_with_code(&format!("core-{core}"), code).await;
        }
        cluster.until_idle().await;
        cluster
    }

    /// Starts a node, and waits until the first core knows of its code.
    pub(super) async fn start_with_code(&mut self, name: &str, code: &[DurableCode]) {
        let apps = code.iter().map(|code| Arc::new(*code) as Arc<dyn Application>).collect();
        self.start_node(name, apps).await;
        let id = self.node(name).handle().cluster().node().0;
        if name.starts_with("edge") && !code.is_empty() {
            let kinds = async || self.actors().overview().await.unwrap().kinds;
            until("its code is offered", async || kinds().await.iter().any(|of| of.nodes.contains(&id))).await;
        }
    }

    /// Returns what forbids the stop of a node, beside Raft groups.
    pub(super) async fn stop_obstacles(&self, name: &str) -> Vec<String> {
        let node = self.node(name).handle().cluster().node();
        self.node("core-1").can_stop(node).await.obstacles
    }

    /// Keeps the worker of the first core busy from now on.
    pub(super) fn saturate(&self) {
        self.runtime("core-1").spawn(async {
            loop {
                let began = tiebeam_world::now();
                while tiebeam_world::now().since(began) < Duration::from_micros(200) {}
                tokio::task::yield_now().await;
            }
        });
    }

    /// Returns a counter of the first core.
    pub(super) fn counter(&self, name: &str) -> u64 {
        let text = scrape_metrics(self.node("core-1").http());
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(&text)
    }

    /// Returns the OpenAPI description that the first core serves.
    pub(super) fn openapi(&self) -> Value {
        let response = http_request(self.node("core-1").http(), "GET /api/openapi.json", "", "");
        serde_json::from_str(http_body(&response)).expect(&response)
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
        let topics = self.handle().topics();
        let mut records = Vec::new();
        let mut cursor = topics.cursor(topic, Start::Beginning, None).await.unwrap();
        let end = topics.cursor(topic, Start::End, None).await.unwrap();
        // A page may reach beyond `end` if records arrive meanwhile.
        while end.0.iter().any(|(partition, end)| cursor.0[partition] < *end) {
            let page = topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
            records.extend(page.records.into_iter().map(|(_, record)| record));
            cursor = page.next;
        }
        records
    }
}
