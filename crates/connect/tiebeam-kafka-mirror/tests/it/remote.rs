//! A mock broker of librdkafka, and clients of it. Their calls block the test's own thread, not the runtime's workers.

use bytes::Bytes;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use rdkafka::{ClientConfig, Message, TopicPartitionList};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{Header, Record};

use crate::local::PATIENCE;

pub(crate) struct Remote {
    producer: BaseProducer,
    pub(crate) mock: MockCluster<'static, DefaultProducerContext>,
}

impl Remote {
    /// Starts a broker with a topic `orders`.
    pub(crate) fn start(partitions: i32) -> Self {
        let mock = MockCluster::new(1).unwrap();
        mock.create_topic("orders", partitions, 1).unwrap();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", mock.bootstrap_servers()).set("message.max.bytes", "5000000");
        Self { producer: config.create().unwrap(), mock }
    }

    pub(crate) fn address(&self) -> String {
        self.mock.bootstrap_servers()
    }

    pub(crate) fn cluster(&self) -> String {
        self.producer.client().fetch_cluster_id(PATIENCE).unwrap()
    }

    pub(crate) fn send(&self, topic: &str, partition: i32, records: &[Record]) {
        for record in records {
            let headers = record.headers.iter().fold(OwnedHeaders::new(), |all, Header { key, value }| {
                all.insert(rdkafka::message::Header { key, value: value.as_deref() })
            });
            let mut message = BaseRecord::<[u8], [u8]>::to(topic).partition(partition).headers(headers);
            message.key = record.key.as_deref();
            message.payload = record.value.as_deref();
            self.producer.send(message.timestamp(record.timestamp_ms.max(0))).unwrap();
        }
        self.producer.flush(PATIENCE).unwrap();
    }

    /// Writes to the first partition of `orders`.
    pub(crate) fn send_values(&self, values: &[impl ToString]) {
        self.send("orders", 0, &values.iter().map(|value| Record::new(value.to_string())).collect::<Vec<_>>());
    }

    pub(crate) fn records(&self, topic: &str, partition: i32) -> Vec<Record> {
        let consumer = self.consumer("reader");
        let mut records = Vec::new();
        consumer.assign(&at(topic, partition, rdkafka::Offset::Beginning)).unwrap();
        loop {
            let message = match consumer.poll(PATIENCE).unwrap() {
                Err(KafkaError::PartitionEOF(_)) => return records,
                message => message.unwrap(),
            };
            let headers = message.headers().into_iter().flat_map(Headers::iter);
            let headers = headers.map(|of| Header { key: of.key.into(), value: of.value.map(Bytes::copy_from_slice) });
            records.push(Record {
                offset: Offset::ZERO.advance(message.offset().unsigned_abs()),
                timestamp_ms: message.timestamp().to_millis().unwrap(),
                key: message.key().map(Bytes::copy_from_slice),
                value: message.payload().map(Bytes::copy_from_slice),
                headers: headers.collect(),
            });
        }
    }

    /// Commits in the first partition of `orders`.
    pub(crate) fn commit(&self, group: &str, offset: i64) {
        self.consumer(group).commit(&at("orders", 0, rdkafka::Offset::Offset(offset)), CommitMode::Sync).unwrap();
    }

    pub(crate) fn committed(&self, group: &str) -> Option<i64> {
        let found = self.consumer(group).committed_offsets(at("orders", 0, rdkafka::Offset::Invalid), PATIENCE);
        found.unwrap().elements()[0].offset().to_raw().filter(|offset| *offset >= 0)
    }

    fn consumer(&self, group: &str) -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address()).set("group.id", group).set("fetch.wait.max.ms", "10");
        config.set("enable.partition.eof", "true").set("enable.auto.commit", "false").create().unwrap()
    }
}

fn at(topic: &str, partition: i32, offset: rdkafka::Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, offset).unwrap();
    list
}

/// Returns records with a tombstone, empty and missing fields, and headers that repeat.
pub(crate) fn unusual_records() -> Vec<Record> {
    let mut with_headers =
        Record::new("tea").with_key("k").with_header("b", "1").with_header("a", "").with_header("b", "2");
    with_headers.headers.push(Header { key: "a".to_owned(), value: None });
    let tombstone = Record { value: None, ..Record::new("").with_key("k") };
    let records = [with_headers, tombstone, Record::new("").with_key(""), Record::new(vec![0xff; 200_000])];
    let numbered =
        |(number, record)| Record { offset: Offset::ZERO.advance(number), timestamp_ms: 9 - number as i64, ..record };
    (0..).zip(records).map(numbered).collect()
}

/// Removes the header that a bridge has added to each record, and returns their values without the generations.
pub(crate) fn take_sources(records: &mut [Record]) -> Vec<String> {
    let take = |record: &mut Record| {
        let Header { key, value } = record.headers.pop().unwrap();
        assert_eq!(key, "tiebeam-source");
        crate::local::text(value.as_ref()).rsplit_once('/').unwrap().0.to_owned()
    };
    records.iter_mut().map(take).collect()
}
