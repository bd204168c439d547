use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tiebeam_log::Client;
use tiebeam_wire::codec::DecodeError;
use tokio::sync::Semaphore;

use super::error::QueueError;
use crate::catalog::{PartitionMeta, TopicMeta};
use crate::partition::{QueueQuery, Summaries, decode_reply, redrive_name, redriven_queue};

/// How long a partition may take to answer a query.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How many partitions get a request at a time. A thousand that wake together would all miss their timeouts.
const REQUESTS_AT_ONCE: usize = 64;

/// A partition from which a queue takes jobs: one of its topic, or that of its dead letters.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) topic: Arc<str>,
    pub(super) partition: u32,
    pub(super) meta: PartitionMeta,
    /// The name of the queue's state in the partition.
    pub(super) state_name: Arc<str>,
}

impl Source {
    pub(super) fn of_topic(topic: TopicMeta, state_name: &Arc<str>) -> Vec<Self> {
        let name: Arc<str> = topic.name.into();
        let source =
            |(partition, meta)| Self { topic: Arc::clone(&name), partition, meta, state_name: Arc::clone(state_name) };
        (0..).zip(topic.partitions).map(source).collect()
    }

    /// Returns the partitions of `letters`, the dead-letter topic of a queue.
    pub(super) fn of_letters(letters: TopicMeta, topic: &str, queue: &str) -> Vec<Self> {
        Self::of_topic(letters, &redrive_name(topic, queue).into())
    }

    pub(super) fn has_letters(&self) -> bool {
        redriven_queue(&self.state_name).is_some()
    }

    pub(super) fn is_among(&self, sources: &[Self]) -> bool {
        sources.iter().any(|other| other.meta.group == self.meta.group)
    }

    /// Asks the leader about the queue, or about all queues if the name is empty.
    pub(super) async fn summaries(&self, client: &Client) -> Result<Summaries, QueueError> {
        let queue = Some(self.state_name.to_string()).filter(|name| !name.is_empty());
        let query = QueueQuery::Summaries { queue, now_ms: client.clock().now_ms() }.encode();
        let answer = client.query(&self.meta.route(), &query, QUERY_TIMEOUT).await;
        decode_reply(&answer.map_err(|error| self.unavailable(error))?).map_err(|error| self.undecodable(&error))
    }

    pub(super) fn unavailable(&self, reason: impl Display) -> QueueError {
        QueueError::Unavailable { topic: self.topic.to_string(), partition: self.partition, reason: reason.to_string() }
    }

    pub(super) fn offline(&self) -> QueueError {
        self.unavailable("a majority of its replicas is down; hint: run tiebeam qa")
    }

    pub(super) fn undecodable(&self, error: &DecodeError) -> QueueError {
        self.unavailable(format!("answer can't be decoded, perhaps of another version: {error}"))
    }
}

/// Runs `request` for each of `sources`, and returns the results in their order.
pub(super) async fn ask_each<'a, T>(sources: &'a [Source], request: impl Fn(&'a Source) -> BoxFuture<'a, T>) -> Vec<T> {
    let permits = &Semaphore::new(REQUESTS_AT_ONCE);
    let mut requests = Vec::new();
    for request in sources.iter().map(request) {
        requests.push(async move {
            let _permit = permits.acquire().await;
            request.await
        });
    }
    join_all(requests).await
}
