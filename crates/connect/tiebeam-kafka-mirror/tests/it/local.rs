//! The keys and topics of a cluster in this process, and bridges that run on it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use serde_json::{Value, json};
use tiebeam_bridge::{BridgeContext, BridgeError, Connector, Declaration, Direction, Local, Progress, Secrets};
use tiebeam_kafka_mirror::KafkaMirror;
use tiebeam_kv::{Kv, KvState};
use tiebeam_log::testkit::{Cluster, NODES, quick};
use tiebeam_log::{GroupConfig, Groups};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{
    Catalog, CatalogError, NewTopic, PartitionMeta, Retention, TopicAdmin, TopicError, TopicMeta,
};
use tiebeam_topics::fetch::{FetchServer, FetchTransport};
use tiebeam_topics::group::{AnnouncedMember, Coordinator, JoinError, Member};
use tiebeam_topics::partition::Partition;
use tiebeam_topics::{Cursor, Offset, ReadOptions, Topics};
use tiebeam_wait::Wait;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::Task;
use tokio::sync::watch;

use crate::remote::Remote;

/// Long enough for any machine; nothing is asserted about time.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

pub(crate) const WAIT: Wait = Wait::secs(PATIENCE.as_secs()).every_ms(50);

pub(crate) struct Node {
    pub(crate) topics: Topics,
    kv: Kv,
    _cluster: Cluster<KvState>,
}

/// One run of a bridge.
pub(crate) struct Running {
    pub(crate) progress: Progress,
    pub(crate) task: Task<Result<(), BridgeError>>,
    stop: watch::Sender<bool>,
}

/// Keeps each partition on the first node.
struct Host {
    groups: Groups,
    server: FetchServer,
    last_group: AtomicU64,
    topics: Mutex<BTreeMap<String, TopicMeta>>,
    members: Mutex<BTreeSet<AnnouncedMember>>,
    changing: tokio::sync::Mutex<()>,
}

impl Node {
    pub(crate) async fn start() -> Self {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let host = Arc::new(Host {
            groups: cluster.nodes[&NODES[0]].groups.clone(),
            server: FetchServer::default(),
            last_group: 100.into(),
            topics: Mutex::default(),
            members: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        });
        let (client, route) = cluster.client();
        let topics = Topics::new(client.clone(), host.clone(), host.clone(), host, "test".to_owned());
        Self { topics, kv: Kv::new(client, route), _cluster: cluster }
    }

    /// Runs a bridge between all topics that match `pattern` and those with the same names.
    pub(crate) fn bridge(&self, direction: Direction, remote: &Remote, pattern: &str, more: &Value) -> Running {
        let mut settings = json!({"brokers": [remote.address()], "refresh": "200ms"});
        let (name, local) = match direction {
            Direction::Inbound => {
                settings["topics"] = pattern.into();
                ("in", Local::Topics("{topic}".to_owned()))
            }
            Direction::Outbound => ("out", Local::Topics(pattern.to_owned())),
        };
        more.as_object().unwrap().iter().for_each(|(key, value)| settings[key] = value.clone());
        let declaration = Declaration { name: name.to_owned(), kind: "kafka".to_owned(), direction, local, settings };
        let (stop, stopped) = watch::channel(false);
        let progress = Progress::default();
        let context = BridgeContext {
            name: name.to_owned(),
            id: 1,
            cluster: "local".to_owned(),
            topics: self.topics.clone(),
            kv: self.kv.clone(),
            secrets: Secrets::default(),
            progress: progress.clone(),
            stop: stopped,
        };
        let task = tiebeam_world::spawn("test.bridge", KafkaMirror.prepare(&declaration).unwrap().run(context));
        Running { progress, task, stop }
    }

    pub(crate) async fn partition(&self, topic: &str) -> PartitionMeta {
        self.topics.find(topic).await.unwrap().partitions.remove(0)
    }

    /// Returns all records of a partition; none if there is no such partition.
    pub(crate) async fn records(&self, topic: &str, partition: u32) -> Vec<Record> {
        let mut cursor = Cursor([(partition, Offset::ZERO)].into());
        let mut records = Vec::new();
        while let Ok(page) = self.topics.read(topic, &cursor, &ReadOptions::default()).await
            && !page.records.is_empty()
        {
            records.extend(page.records.into_iter().map(|(_, record)| record));
            cursor = page.next;
        }
        records
    }

    /// Waits until the first partition has the value `last`, and returns all its values.
    pub(crate) async fn values_up_to(&self, topic: &str, last: &str) -> Vec<String> {
        WAIT.until(last, async || values(&self.records(topic, 0).await).iter().any(|value| value == last)).await;
        values(&self.records(topic, 0).await)
    }

    /// Returns the reasons of a bridge's dead letters.
    pub(crate) async fn dead_letters(&self, bridge: &str) -> Vec<String> {
        let letters = self.records(&tiebeam_bridge::dead_letter_topic(bridge), 0).await;
        letters.iter().map(|letter| text(letter.header("tiebeam-error"))).collect()
    }
}

impl Running {
    pub(crate) async fn stop(self) {
        self.stop.send_replace(true);
        assert_eq!(self.end().await, Ok(()));
    }

    /// Ends the run at whatever it awaits, as the death of its node does.
    pub(crate) async fn kill(self) {
        self.task.abort();
        assert!(self.task.await.is_err(), "the run had ended by itself");
    }

    pub(crate) async fn end(self) -> Result<(), BridgeError> {
        tiebeam_world::timeout(PATIENCE, self.task).await.unwrap().unwrap()
    }
}

pub(crate) fn text(bytes: Option<&Bytes>) -> String {
    String::from_utf8_lossy(bytes.map_or(&[], |bytes| bytes)).into_owned()
}

pub(crate) fn values(records: &[Record]) -> Vec<String> {
    records.iter().map(|record| text(record.value.as_ref())).collect()
}

pub(crate) fn numbered(prefix: &str, numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{prefix}{number}")).collect()
}

impl Host {
    async fn grow(&self, name: &str, partitions: u32) -> Result<TopicMeta, TopicError> {
        let _changing = self.changing.lock().await;
        let new = || TopicMeta { name: name.to_owned(), partitions: Vec::new(), retention: Retention::default() };
        let mut topic = self.topics.lock().unwrap().get(name).cloned().unwrap_or_else(new);
        while topic.partitions.len() < partitions as usize {
            let group = GroupId(self.last_group.fetch_add(1, Ordering::Relaxed));
            let replicas = vec![NODES[0]];
            let config = GroupConfig { election_timeout: quick().election_timeout, ..Partition::group_config() };
            let config = GroupConfig { heartbeat_interval: quick().heartbeat_interval, rest_after: None, ..config };
            self.server.insert(self.groups.open(group, &replicas, config, Partition::default).await.unwrap());
            topic.partitions.push(PartitionMeta { group, replicas });
        }
        self.topics.lock().unwrap().insert(name.to_owned(), topic.clone());
        Ok(topic)
    }
}

impl FetchTransport for Host {
    fn fetch(&self, _: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        self.server.clone().answer(body)
    }
}

impl Catalog for Host {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        Box::pin(ready(Ok(self.topics.lock().unwrap().get(name).cloned())))
    }
}

impl TopicAdmin for Host {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        Box::pin(ready(Ok(self.topics.lock().unwrap().values().cloned().collect())))
    }

    fn create(&self, topic: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        Box::pin(async move { self.grow(&topic.name, topic.partitions).await })
    }

    fn alter<'a>(&'a self, _: &'a str, _: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn add_partitions<'a>(&'a self, topic: &'a str, partitions: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        Box::pin(self.grow(topic, partitions))
    }

    fn delete<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        let deleted = self.topics.lock().unwrap().remove(topic);
        Box::pin(ready(deleted.map(drop).ok_or_else(|| TopicError::NotFound(topic.to_owned()))))
    }
}

impl Coordinator for Host {
    fn join<'a>(&'a self, _: &'a str, _: &'a str, _: u32) -> BoxFuture<'a, Result<Member, JoinError>> {
        unreachable!()
    }

    fn announce(&self, members: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>> {
        *self.members.lock().unwrap() = members;
        Box::pin(ready(Ok(())))
    }

    fn members<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>> {
        let members = self.members.lock().unwrap().clone().into_iter().filter(|member| member.topic == topic);
        Box::pin(ready(Ok(members.map(|member| (member.group, member.member)).collect())))
    }
}
