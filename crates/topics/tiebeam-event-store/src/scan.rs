//! Reads the matching events of one topic, from any node.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_api::{EventOrder, EventView};
use tiebeam_net::Service;
use tiebeam_wire::{NodeId, Role, codec};

use crate::appender::RETRY_PAUSE;
use crate::error::QueryError;
use crate::filter::Filter;
use crate::search::{Found, Search, VERSION};
use crate::topics::{EventTopics, Source};

/// How long a query waits for a leader to name the topic's end. After that it reads any replica as it is.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a replica may take to apply the events that its leader has acknowledged.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);

/// How long a replica waits for new events before it answers without any.
const POLL_TIME: Duration = Duration::from_secs(20);

/// How long a replica may take to search, beside waiting.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a query tries other replicas after a failure.
const QUERY_PATIENCE: Duration = Duration::from_secs(5);
/// How long a stream tries other replicas after a failure.
const STREAM_PATIENCE: Duration = Duration::from_secs(60);

/// The most events in one answer to a stream.
const POLL_EVENTS_MAX: usize = 1_000;

/// A position in one topic, with the events that were found there and not delivered yet.
#[derive(Debug)]
pub(crate) struct Scan {
    topics: EventTopics,
    source: Source,
    filter: Filter,
    order: EventOrder,
    /// Each event with its offset and its size.
    found: VecDeque<(u64, usize, EventView)>,
    /// The offsets that weren't searched yet.
    rest: Range<u64>,
    /// The offsets of the topic at the first answer.
    pub(crate) extent: Range<u64>,
    /// Whether a leader has confirmed the end of `extent`.
    is_confirmed: bool,
    /// The reason why the topic takes no new events, according to the last answer.
    refusal: Option<String>,
}

impl Scan {
    /// Begins to search at `position`, or at the end that `order` names, and finds the first `limit` events.
    pub(crate) async fn begin(
        topics: EventTopics,
        source: Source,
        filter: Filter,
        (order, position): (EventOrder, Option<u64>),
        limit: usize,
    ) -> Result<Self, QueryError> {
        let ask_leader = async {
            let partition = topics.partition(source).await.map_err(|error| error.to_string())?;
            topics.client().extent(&partition).await
        };
        let end = tiebeam_world::timeout(LEADER_TIMEOUT, Box::pin(ask_leader)).await.ok().and_then(Result::ok);
        let end = end.map(|extent| extent.end.get());
        if end.is_none() {
            tracing::debug!(
                topic = source.topic(),
                "no leader names the end of the events, reading any replica as it is"
            );
        }
        if let Some((position, end)) = position.zip(end).filter(|(position, end)| position > end) {
            return Err(QueryError::Invalid(format!(
                "cursor is at offset {position} of {}, which ends at {end}; hint: it may be from another cluster",
                source.topic()
            )));
        }

        let rest = match order {
            EventOrder::Newest => 0..position.or(end).unwrap_or(u64::MAX),
            EventOrder::Oldest => position.unwrap_or(0)..end.unwrap_or(u64::MAX),
        };
        let found = VecDeque::new();
        let extent = 0..end.unwrap_or(0);
        let is_confirmed = end.is_some();

        let mut scan = Self { topics, source, filter, order, found, rest, extent, is_confirmed, refusal: None };
        let extent = scan.refill(limit).await?;
        scan.extent = extent.start..end.unwrap_or(extent.end);
        Ok(scan)
    }

    /// Returns the reason why the newest events may be missing, if there is one.
    pub(crate) fn warning(&self) -> Option<String> {
        let unconfirmed = "no leader has confirmed these events, so the newest ones may be missing";
        let refused = |why| format!("new events wait on their nodes and are missing here, because {why}");
        self.refusal.as_ref().map(refused).or_else(|| (!self.is_confirmed).then(|| unconfirmed.to_owned()))
    }

    /// Returns the time of the next event, if one was found.
    pub(crate) fn next_at_ms(&self) -> Option<i64> {
        self.found.front().map(|(_, _, event)| event.at_ms)
    }

    /// Removes the next event, and returns it with its size.
    pub(crate) fn pop(&mut self) -> Option<(usize, EventView)> {
        self.found.pop_front().map(|(_, bytes, event)| (bytes, event))
    }

    /// Returns whether the next event is unknown until [`Self::refill`] is called.
    pub(crate) fn needs_refill(&self) -> bool {
        self.found.is_empty() && !self.rest.is_empty()
    }

    /// Returns whether all events were delivered.
    pub(crate) fn is_done(&self) -> bool {
        self.found.is_empty() && self.rest.is_empty()
    }

    /// Returns the position at which another scan continues with the next event.
    pub(crate) fn position(&self) -> u64 {
        let next = self.found.front().map(|(offset, ..)| *offset);
        match self.order {
            EventOrder::Newest => next.map_or(self.rest.end, |offset| offset + 1),
            EventOrder::Oldest => next.unwrap_or(self.rest.start),
        }
    }

    /// Searches on, for up to `limit` events. Returns the offsets that the replica has.
    pub(crate) async fn refill(&mut self, limit: usize) -> Result<Range<u64>, QueryError> {
        let search = self.search(self.rest.clone(), limit, self.extent.end, CATCH_UP_TIME);
        Ok(self.accept(self.ask(&search, self.extent.end, QUERY_PATIENCE).await?))
    }

    /// Searches on beyond the first end, and waits a while for new events. Returns the offsets that the replica has.
    pub(crate) async fn poll(&mut self) -> Result<Range<u64>, QueryError> {
        let from = self.rest.start;
        let search = self.search(from..u64::MAX, POLL_EVENTS_MAX, from.saturating_add(1), POLL_TIME);
        Ok(self.accept(self.ask(&search, from, STREAM_PATIENCE).await?))
    }

    fn search(&self, offsets: Range<u64>, limit: usize, awaited_end: u64, wait: Duration) -> Search {
        let filter = self.filter.clone();
        let wait_ms = wait.as_millis() as u64;
        Search { source: self.source, filter, offsets, order: self.order, limit, awaited_end, wait_ms }
    }

    fn accept(&mut self, Found { events, rest, extent, refusal }: Found) -> Range<u64> {
        for (offset, json) in events {
            match serde_json::from_slice(&json) {
                Ok::<EventView, _>(mut event) => {
                    event.id = self.source.id(offset);
                    self.found.push_back((offset, json.len(), event));
                }
                Err(error) => {
                    tracing::warn!(id = self.source.id(offset), %error, "event can't be decoded, skipping it")
                }
            }
        }
        self.rest = rest;
        self.refusal = refusal;
        extent
    }

    /// Sends `search` to one replica after another, until one answers that has all events before `end`.
    async fn ask(&self, search: &Search, end: u64, patience: Duration) -> Result<Found, QueryError> {
        let body = Bytes::from(codec::encode(VERSION, search));
        let timeout = Duration::from_millis(search.wait_ms) + SEARCH_TIMEOUT;
        let mut reason = "no core with a replica is reachable".to_owned();
        let mut first_failure = None;
        for attempt in 0.. {
            for node in self.nodes() {
                let answer = self.topics.cluster.request(node, Service::EVENTS, body.clone(), timeout).await;
                let decode = |bytes: Bytes| codec::decode::<Found>(VERSION, &bytes).map_err(|error| error.to_string());
                match answer.map_err(|error| error.to_string()).and_then(decode) {
                    Ok(found) if found.extent.end >= end => return Ok(found),
                    Ok(_) => reason = format!("the replica on node {node} is behind"),
                    Err(error) => reason = error,
                }
                tracing::debug!(
                    topic = self.source.topic(),
                    %node,
                    attempt,
                    reason,
                    "replica gives no events, trying the next one"
                );
            }

            let now = tiebeam_world::now();
            if now.since(*first_failure.get_or_insert(now)) >= patience {
                break;
            }
            tiebeam_world::sleep(RETRY_PAUSE.delay(attempt, tiebeam_world::random())).await;
        }
        Err(QueryError::Unavailable { topic: self.source.topic(), reason })
    }

    /// Returns the reachable nodes that may have a replica, the leader first.
    fn nodes(&self) -> Vec<NodeId> {
        let cluster = &self.topics.cluster;
        let (mut nodes, leader) = match self.topics.known(self.source) {
            Some(partition) => self.topics.client().replicas(&partition),
            // The catalog can't be read without a majority.
            None => {
                let cores = cluster.members().into_iter().filter(|member| member.role == Role::Core);
                (cores.map(|member| member.node).collect(), None)
            }
        };
        nodes.retain(|node| *node == cluster.node() || cluster.is_up(*node));
        nodes.sort_by_key(|node| (Some(*node) != leader, *node != cluster.node()));
        nodes
    }
}
