//! The topics and keys of a cluster with one core, and bridges that run on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde_json::Value;
use tiebeam_bridge::{Bridge, BridgeContext, BridgeError, Connector, Counts, Declaration, Direction, Local, Progress};
use tiebeam_kv::{Kv, KvState};
use tiebeam_log::Groups;
use tiebeam_log::testkit::{Cluster, quick};
use tiebeam_rabbitmq::RabbitMq;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{
    Catalog, CatalogError, Mode, NewTopic, PartitionMeta, Retention, TopicAdmin, TopicEntry, TopicError, TopicMeta,
};
use tiebeam_topics::fetch::{FetchServer, FetchTransport};
use tiebeam_topics::group::{AnnouncedMember, Coordinator, JoinError, Member};
use tiebeam_topics::partition::Partition;
use tiebeam_topics::settings::SettingChanges;
use tiebeam_topics::{Offset, ReadOptions, Start, Topics};
use tiebeam_wait::Wait;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};
use tiebeam_world::{Task, lock};
use tokio::sync::watch;

use crate::rabbit::{PASSWORD, within_a_minute};

pub(crate) const TOPIC: &str = "orders";

pub(crate) const WAIT: Wait = Wait::secs(60).every_ms(10);

pub(crate) struct Node {
    pub(crate) topics: Topics,
    kv: Kv,
    cluster: Cluster<KvState>,
}

/// One run of a bridge.
pub(crate) struct Run {
    progress: Progress,
    stop: watch::Sender<bool>,
    task: Task<Result<(), BridgeError>>,
}

pub(crate) fn declaration(direction: Direction, settings: Value) -> Declaration {
    let name = if direction == Direction::Inbound { "in" } else { "out" }.to_owned();
    Declaration { name, kind: "rabbitmq".to_owned(), direction, local: Local::Topic(TOPIC.to_owned()), settings }
}

impl Node {
    pub(crate) async fn start(partitions: u32) -> Self {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let groups = cluster.nodes[&NodeId(1)].groups.clone();
        let host = Arc::new(Host { groups, server: FetchServer::default(), topics: Mutex::default() });
        let topics = Topics::new(client.clone(), host.clone(), host.clone(), host, "test".to_owned());
        topics.create(TOPIC, partitions).await.unwrap();
        Self { topics, kv: Kv::new(client, route), cluster }
    }

    /// Starts a run without waiting for its connection.
    pub(crate) fn spawn(&self, name: &str, bridge: Arc<dyn Bridge>) -> Run {
        let progress = Progress::default();
        let (stop, is_stopped) = watch::channel(false);
        let context = BridgeContext {
            name: name.to_owned(),
            // All nodes of the tests have the same names, and tell their bridges apart by this.
            id: std::ptr::from_ref(self).addr() as u64,
            cluster: "test".to_owned(),
            topics: self.topics.clone(),
            kv: self.kv.clone(),
            secrets: [("password".to_owned(), PASSWORD.to_owned())].into_iter().collect(),
            progress: progress.clone(),
            stop: is_stopped,
        };
        Run { progress, stop, task: tiebeam_world::spawn("bridge", bridge.run(context)) }
    }

    pub(crate) async fn run(&self, direction: Direction, settings: Value) -> Run {
        let declaration = declaration(direction, settings);
        let run = self.spawn(&declaration.name, RabbitMq.prepare(&declaration).unwrap());
        WAIT.until_true("the bridge is connected or has ended", || run.counts().is_connected || run.task.is_finished())
            .await;
        run
    }

    /// Separates the node with the partitions from all others.
    pub(crate) fn cut_off(&self) {
        self.cluster.mesh.cut_off(NodeId(1));
    }

    pub(crate) fn set_cluster_version(&self, version: ClusterVersion) {
        self.cluster.mesh.set_cluster_version(version);
    }

    pub(crate) fn heal(&self) {
        self.cluster.mesh.heal(NodeId(1));
    }

    /// Moves an outbound bridge to the start of the first partition.
    pub(crate) async fn rewind(&self, bridge: &str) {
        let topic = self.topics.find(TOPIC).await.unwrap();
        let group = tiebeam_bridge::group(bridge);
        let timeout = Duration::from_secs(60);
        self.topics.commit_offset(&topic.partitions[0], &group, None, Offset::ZERO, timeout).await.unwrap();
    }

    /// Returns all records, ordered by partition and offset.
    pub(crate) async fn read(&self, topic: &str) -> Vec<Record> {
        let mut cursor = self.topics.cursor(topic, Start::Beginning, None).await.unwrap();
        let mut records = Vec::new();
        loop {
            let page = self.topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
            if page.records.is_empty() {
                records.sort_by_key(|(partition, _)| *partition);
                return records.into_iter().map(|(_, record)| record).collect();
            }
            records.extend(page.records);
            cursor = page.next;
        }
    }

    pub(crate) async fn publish(&self, records: impl IntoIterator<Item = Record>) {
        self.topics.publish_all(TOPIC, records.into_iter().map(|record| (None, record)).collect()).await.unwrap();
    }
}

impl Run {
    pub(crate) fn counts(&self) -> Counts {
        self.progress.counts()
    }

    /// Waits until so many messages are copied, skipped or dead letters, and returns these three numbers.
    pub(crate) async fn handled(&mut self, total: u64) -> [u64; 3] {
        let counts = || [self.counts().copied, self.counts().skipped, self.counts().dead_letters];
        WAIT.until_true("the bridge has counted all records or has ended", || {
            counts().iter().sum::<u64>() >= total || self.task.is_finished()
        })
        .await;
        let counts = counts();
        assert!(!self.task.is_finished(), "{:?} after {counts:?}", (&mut self.task).await);
        counts
    }

    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        within_a_minute(self.task).await.unwrap().unwrap();
    }

    pub(crate) async fn error(self) -> String {
        within_a_minute(self.task).await.unwrap().unwrap_err().to_string()
    }
}

pub(crate) fn text(value: Option<&Bytes>) -> &str {
    str::from_utf8(value.unwrap()).unwrap()
}

struct Host {
    groups: Groups,
    server: FetchServer,
    topics: Mutex<BTreeMap<String, Arc<TopicEntry>>>,
}

impl Host {
    async fn grow(&self, name: &str, count: u32) -> Result<TopicMeta, TopicError> {
        let mut partitions = self.topic(name).await.unwrap().map_or_else(Vec::new, |topic| topic.partitions);
        while partitions.len() < count as usize {
            let group = GroupId(100 + (tiebeam_world::random() >> 32));
            let replicas = vec![NodeId(1)];
            self.server.insert(self.groups.open(group, &replicas, quick(), Partition::default).await.unwrap());
            partitions.push(PartitionMeta { group, replicas });
        }
        let topic = TopicMeta { name: name.to_owned(), partitions, retention: Retention::default() };
        lock(&self.topics).insert(name.to_owned(), Arc::new(topic.clone().into()));
        Ok(topic)
    }
}

impl Catalog for Host {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        Box::pin(async { Ok(self.entry(name).await?.map(|entry| entry.meta.clone())) })
    }

    fn entry<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Arc<TopicEntry>>, CatalogError>> {
        Box::pin(async move { Ok(lock(&self.topics).get(name).cloned()) })
    }
}

impl TopicAdmin for Host {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        unreachable!()
    }

    fn create(&self, topic: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        Box::pin(async move { self.grow(&topic.name, topic.partitions).await })
    }

    fn alter<'a>(&'a self, _: &'a str, _: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn alter_settings<'a>(
        &'a self,
        topic: &'a str,
        changes: SettingChanges,
        _: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, TopicError>> {
        Box::pin(async move {
            let entry = self.entry(topic).await.unwrap().unwrap();
            let config = changes.apply(entry.config.clone()).unwrap();
            let entry = Arc::new(TopicEntry::new(topic.to_owned(), entry.meta.partitions.clone(), config));
            lock(&self.topics).insert(topic.to_owned(), Arc::clone(&entry));
            Ok(entry)
        })
    }

    fn add_partitions<'a>(&'a self, topic: &'a str, count: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        Box::pin(self.grow(topic, count))
    }

    fn delete<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        lock(&self.topics).remove(topic);
        Box::pin(std::future::ready(Ok(())))
    }
}

impl FetchTransport for Host {
    fn fetch(&self, _: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        self.server.clone().answer(body)
    }
}

impl Coordinator for Host {
    fn join<'a>(&'a self, _: &'a str, _: &'a str, _: u32) -> BoxFuture<'a, Result<Member, JoinError>> {
        unreachable!()
    }

    fn announce(&self, _: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>> {
        unreachable!()
    }

    fn members<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>> {
        unreachable!()
    }
}
