//! Converts between the messages of librdkafka and records.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::Message as _;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedHeaders, BorrowedMessage, Headers as _, OwnedHeaders};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::{Header, Record};

use crate::reports::Reports;

/// How long a poll waits for its first message.
const POLL_WAIT: Duration = Duration::from_millis(100);

/// The bytes after which a poll ends.
pub(crate) const POLL_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A record that was read from other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The name of the topic at the other brokers. It tells the topics of one subscription apart.
    pub topic: Arc<str>,
    /// The number of the partition at the other brokers, from 0. Messages are in order only within one partition.
    pub partition: u32,
    /// The record, with its offset there. A header whose name isn't UTF-8 has the name `U+FFFD` and no value.
    pub record: Record,
}

/// Reads up to `count_max` messages that have arrived. It stops at an error, which follows those messages. Blocks.
pub(crate) fn poll(consumer: &BaseConsumer<Reports>, count_max: usize) -> (Vec<Message>, Option<KafkaError>) {
    let mut messages = Vec::<Message>::new();
    let mut bytes = 0;
    while messages.len() < count_max && bytes < POLL_BYTES_MAX {
        let message = match consumer.poll(if messages.is_empty() { POLL_WAIT } else { Duration::ZERO }) {
            Some(Ok(message)) => message,
            Some(Err(error)) => return (messages, Some(error)),
            None => break,
        };

        let last_topic = messages.last().map(|last| &last.topic).filter(|last| ***last == *message.topic());
        let topic = last_topic.map_or_else(|| message.topic().into(), Arc::clone);
        let record = to_record(&message);
        bytes += memory_bytes(&record);
        messages.push(Message { topic, partition: message.partition().unsigned_abs(), record });
    }
    (messages, None)
}

/// Returns whether a consumer recovers from `error` by itself, without skipping a record.
pub(crate) const fn is_transient(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{
        AllBrokersDown, BrokerTransportFailure, OperationTimedOut, PollExceeded, RequestTimedOut, Resolve,
    };
    matches!(
        error,
        KafkaError::MessageConsumption(
            AllBrokersDown | BrokerTransportFailure | OperationTimedOut | PollExceeded | RequestTimedOut | Resolve
        )
    )
}

/// Returns about how much memory a record takes.
pub(crate) fn memory_bytes(record: &Record) -> usize {
    let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| size_of::<Header>() + header.key.len() + length(&header.value));
    size_of::<Record>() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

fn to_record(message: &BorrowedMessage<'_>) -> Record {
    let all = |headers: &BorrowedHeaders| (0..headers.count()).map(|index| to_header(headers, index)).collect();
    Record {
        offset: Offset::ZERO.advance(message.offset().unsigned_abs()),
        timestamp_ms: message.timestamp().to_millis().unwrap_or(-1),
        key: message.key().map(Bytes::copy_from_slice),
        value: message.payload().map(Bytes::copy_from_slice),
        headers: message.headers().map(all).unwrap_or_default(),
    }
}

fn to_header(headers: &BorrowedHeaders, index: usize) -> Header {
    // rdkafka panics at a name that isn't UTF-8, and one such record would stop its partition for ever.
    match catch_unwind(AssertUnwindSafe(|| headers.get(index))) {
        Ok(header) => Header { key: header.key.to_owned(), value: header.value.map(Bytes::copy_from_slice) },
        Err(_) => Header { key: char::REPLACEMENT_CHARACTER.into(), value: None },
    }
}

/// Converts headers for a producer.
pub(crate) fn to_native_headers(headers: &[Header]) -> OwnedHeaders {
    headers.iter().fold(OwnedHeaders::new_with_capacity(headers.len()), |all, header| {
        all.insert(rdkafka::message::Header { key: &header.key, value: header.value.as_deref() })
    })
}
