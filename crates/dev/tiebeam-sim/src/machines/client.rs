//! Writes and reads through one machine.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use tiebeam_admin_client::api::problems::Severity;
use tiebeam_node::Node;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::{ReadOptions, Start};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::checker::Observation;
use super::ledger::{Ledger, Store, Write};
use super::script::FOURTH_NODE;
use crate::environment::Environment;

const KEY_PREFIX: &str = "writes/";
const TOPIC: &str = "writes";
const PARTITIONS: u32 = 2;
/// How many keys, and how many records, a machine writes in one step.
const WRITES_PER_STORE: usize = 2;
/// Long enough for cores that have just started to found a cluster or to elect leaders, if they are going to.
const WRITE_TIMEOUT: Duration = Duration::from_secs(7);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A client of one machine. Its methods must run on that machine.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) machine: NodeId,
    pub(super) node: Arc<Node>,
    pub(super) env: Arc<Environment>,
    pub(super) ledger: Arc<Mutex<Ledger>>,
}

impl Client {
    pub(super) async fn create_topic(self) {
        while self.node.handle().topics().create(TOPIC, PARTITIONS).await.is_err() {
            tiebeam_world::sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) async fn add_fourth_core(self) {
        while self.node.handle().layout().add(FOURTH_NODE).await.is_err() {
            tiebeam_world::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Tries to write keys and records, and enters those that are acknowledged in the ledger.
    pub(super) async fn write(self) {
        let stores = Store::ALL.repeat(WRITES_PER_STORE);
        let writes: Vec<_> = stores.into_iter().map(|store| self.write_until_acknowledged(store).boxed()).collect();
        if tiebeam_world::timeout(WRITE_TIMEOUT, join_all(writes)).await.is_err() {
            self.env.log(self.machine, "doesn't acknowledge all writes".to_owned());
        }
    }

    async fn write_until_acknowledged(&self, store: Store) {
        loop {
            let number = lock(&self.ledger).next_number();
            if self.send(store, number).await.is_ok() {
                let write = Write { store, number, machine: self.machine, at_nanos: self.env.now() };
                lock(&self.ledger).acknowledge(write);
                return;
            }
            tiebeam_world::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn send(&self, store: Store, number: u64) -> anyhow::Result<()> {
        let handle = self.node.handle();
        match store {
            Store::Keys => {
                handle.kv().put(&format!("{KEY_PREFIX}{number}"), Bytes::new()).await?;
            }
            Store::Records => {
                let record = Record::new(number.to_string()).with_key(number.to_string());
                handle.topics().publish(TOPIC, record).await?;
            }
        }
        Ok(())
    }

    /// Reads all data, and the node's health.
    pub(super) async fn observe(self) -> Observation {
        let mut observation = Observation::new(self.machine);
        let began_nanos = self.env.now();
        let reads = join_all(Store::ALL.map(|store| self.read(store).boxed())).await;
        for (store, read) in Store::ALL.into_iter().zip(reads) {
            match read {
                Ok(found) => observation.missing.extend(lock(&self.ledger).missing(store, began_nanos, &found)),
                Err(error) => observation.refusal = Some(format!("{error:#}")),
            }
        }

        observation.unready_reasons = self.node.health().reasons;
        observation
    }

    /// Returns the numbers of the writes in a store.
    async fn read(&self, store: Store) -> anyhow::Result<BTreeSet<u64>> {
        let read = match store {
            Store::Keys => self.read_keys().boxed(),
            Store::Records => self.read_records().boxed(),
        };
        tiebeam_world::timeout(READ_TIMEOUT, read).await.ok().context("a read timed out")?
    }

    async fn read_keys(&self) -> anyhow::Result<BTreeSet<u64>> {
        let pairs = self.node.handle().kv().list(KEY_PREFIX).await?;
        pairs.iter().map(|pair| Ok(pair.key[KEY_PREFIX.len()..].parse()?)).collect()
    }

    async fn read_records(&self) -> anyhow::Result<BTreeSet<u64>> {
        let topics = self.node.handle().topics();
        let mut numbers = BTreeSet::new();
        match topics.find_latest(TOPIC).await {
            Ok(_) => {}
            // That is an answer, and no refusal.
            Err(TopicError::NotFound(_)) => return Ok(numbers),
            Err(error) => return Err(error.into()),
        }

        let mut cursor = topics.cursor(TOPIC, Start::Beginning, None).await?;
        loop {
            let page = topics.read(TOPIC, &cursor, &ReadOptions::default()).await?;
            for (_, record) in &page.records {
                numbers.insert(serde_json::from_slice(record.value.as_deref().unwrap_or_default())?);
            }
            if page.next == cursor {
                return Ok(numbers);
            }
            cursor = page.next;
        }
    }

    pub(super) async fn critical_problems(self) -> Vec<String> {
        let problems = self.node.problems().await.problems.into_iter();
        let critical = problems.filter(|problem| problem.severity == Severity::Critical);
        critical
            .map(|problem| format!("{}: {} ({})", problem.kind, problem.what, problem.cause.unwrap_or_default()))
            .collect()
    }
}
