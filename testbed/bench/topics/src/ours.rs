//! Tiebeam: core nodes as processes, or one node within this process that keeps its data in memory.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use tiebeam_node::Node;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::fetch::FetchClient;
use tiebeam_node::topics::group::Consumption;
use tiebeam_node::topics::producer::{Producer, ProducerConfig};
use tiebeam_node::topics::{Offset, TopicStatus};
use tiebeam_testkit::nodes::{self, Nodes};
use tokio::sync::mpsc;

use crate::load::{Broker, Publisher, RECORD_BYTES, Reader, UNACKNOWLEDGED_MAX, Value};

/// How long a reader waits for a record before it asks again.
const WAIT: Duration = Duration::from_secs(5);

/// What a record takes of the producer's buffer: its value, and 9 bytes of lengths, deltas and attributes.
const BUFFERED_RECORD_BYTES: usize = RECORD_BYTES + 9;

pub(crate) struct Tiebeam {
    /// A node beside those that keep the records, or the one that does.
    local_node: Node,
    replicas: usize,
    is_batching: bool,
    _nodes: Option<Nodes>,
}

impl Tiebeam {
    /// Starts so many nodes as processes, and one without records in this process.
    pub(crate) async fn start(folder: &Path, cores: usize) -> anyhow::Result<Self> {
        let mut nodes = Nodes::lay_out(folder, cores, 0, "")?;
        nodes.start_all()?;
        let local_node = nodes::start(&nodes.observer(), Vec::new()).await?;
        Ok(Self { local_node, replicas: cores, is_batching: true, _nodes: Some(nodes) })
    }

    /// Starts a node in this process that syncs nothing.
    pub(crate) async fn in_memory() -> anyhow::Result<Self> {
        Ok(Self {
            local_node: Node::builder().in_memory().start().await?,
            replicas: 1,
            is_batching: true,
            _nodes: None,
        })
    }

    pub(crate) const fn disable_batching(&mut self) {
        self.is_batching = false;
    }

    pub(crate) async fn stop(self) {
        self.local_node.stop().await;
    }
}

impl Broker for Tiebeam {
    type Publisher = OurPublisher;
    type Reader = OurReader;

    async fn create(&self, topic: &str, partitions: u32) -> anyhow::Result<()> {
        self.local_node.handle().catalog().create(topic, partitions, self.replicas).await?;
        let TopicStatus { partitions: found, .. } = self.local_node.handle().topics().status(topic).await?;
        ensure!(found.iter().all(|partition| partition.extent.is_ok()), "partitions of {topic} don't open");
        Ok(())
    }

    async fn publisher(&self, topic: &str) -> anyhow::Result<OurPublisher> {
        // Unlike `buffer_records_max`, this limit includes the records in flight, as that of the peers' clients does.
        let buffer_bytes_max = u32::try_from(UNACKNOWLEDGED_MAX * BUFFERED_RECORD_BYTES)?;
        let mut config = ProducerConfig { buffer_bytes_max, ..ProducerConfig::default() };
        if !self.is_batching {
            config.batch_records_max = 1;
        }
        Ok(OurPublisher(self.local_node.handle().producer(topic, "bench", config).await?))
    }

    async fn reader(&self, topic: &str) -> anyhow::Result<OurReader> {
        let topic = self.local_node.handle().topics().find(topic).await?;
        Ok(OurReader::Partition(Box::new(self.local_node.handle().reader(&topic.partitions[0])), Offset::ZERO))
    }

    async fn handler(&self, topic: &str) -> anyhow::Result<OurReader> {
        let (handled, values) = mpsc::unbounded_channel();
        let handler = move |record: tiebeam_node::topics::group::Delivery| {
            // An error means that the measurement has ended.
            let _ = record.value.clone().map(|value| handled.send(value));
            std::future::ready(Ok(()))
        };
        let _consumption = self.local_node.handle().topics().consume(topic, "bench", handler).await?;
        Ok(OurReader::Group { values, _consumption })
    }
}

pub(crate) struct OurPublisher(Producer);

impl Publisher for OurPublisher {
    async fn send(&mut self, value: &Value) -> anyhow::Result<()> {
        Ok(self.0.send(Record::new(Bytes::copy_from_slice(value))).await?)
    }

    async fn push(&mut self) -> anyhow::Result<()> {
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        Ok(self.0.flush().await?)
    }
}

pub(crate) enum OurReader {
    Partition(Box<FetchClient>, Offset),
    /// What the handler of a group of consumers was given.
    Group {
        values: mpsc::UnboundedReceiver<Bytes>,
        _consumption: Consumption,
    },
}

impl Reader for OurReader {
    async fn read(&mut self, take: &mut impl FnMut(&[u8])) -> anyhow::Result<()> {
        match self {
            Self::Partition(reader, next) => {
                for batch in reader.fetch(*next, WAIT).await? {
                    let records = batch.records().skip_while(|record| record.offset < *next);
                    records.filter_map(|record| record.value).for_each(|value| take(&value));
                    *next = batch.end_offset();
                }
            }
            Self::Group { values, .. } => {
                let value = values.recv().await;
                value.iter().for_each(|value| take(value));
            }
        }
        Ok(())
    }
}
