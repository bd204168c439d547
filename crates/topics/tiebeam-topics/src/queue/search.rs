//! Finds the partitions that have jobs, with one request to each node that leads some.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_log::Client;
use tiebeam_wire::{GroupId, Instant, NodeId, codec};
use tiebeam_world::lock;
use tokio::sync::oneshot;

use super::error::QueueError;
use super::source::Source;
use crate::fetch::{FetchTransport, QUEUE_WATCH, QueueWatch, Readiness};

/// How long a node may take for its answer, in addition to the requested wait.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a waiting search queries a partition whose leader is unknown. It limits the rate of such queries.
const QUERY_PAUSE: Duration = Duration::from_millis(250);

/// The leaders of partitions, as their nodes have named them.
pub(super) type Leaders = Arc<Mutex<BTreeMap<GroupId, NodeId>>>;

/// Asks for partitions with jobs until a deadline, and at least once. Its requests stay open between the calls of
/// [`Search::next`], which is cancel safe.
pub(super) struct Search {
    client: Client,
    transport: Arc<dyn FetchTransport>,
    leaders: Leaders,
    until: Instant,
    /// The partitions that no request covers.
    unwatched: Vec<Source>,
    requests: FuturesUnordered<BoxFuture<'static, Vec<(Source, Finding)>>>,
    ready: VecDeque<Source>,
    /// The error of a partition that didn't answer, and that isn't asked again.
    pub(super) error: Option<QueueError>,
}

enum Finding {
    Answered(Readiness),
    Failed(QueueError),
}

impl Search {
    pub(super) fn new(
        client: Client,
        transport: Arc<dyn FetchTransport>,
        leaders: Leaders,
        sources: Vec<Source>,
        until: Instant,
    ) -> Self {
        let requests = FuturesUnordered::new();
        let ready = VecDeque::new();
        Self { client, transport, leaders, until, unwatched: sources, requests, ready, error: None }
    }

    pub(super) const fn until(&self) -> Instant {
        self.until
    }

    /// Returns up to `count` partitions that have jobs; none if no request is left. A partition is asked about again
    /// only after all others that were found have been returned, so each gets its turn.
    pub(super) async fn next(&mut self, count: usize) -> Vec<Source> {
        while self.ready.is_empty() {
            self.send_requests();
            let Some(mut findings) = self.requests.next().await else { break };
            // A take may need only the first partitions.
            let first = tiebeam_world::random() % findings.len().max(1) as u64;
            findings.rotate_left(first as usize);
            findings.into_iter().for_each(|(source, finding)| self.note(source, finding));
        }
        let found: Vec<Source> = self.ready.drain(..count.min(self.ready.len())).collect();
        if self.is_waiting() {
            self.unwatched.extend(found.iter().cloned());
        }
        found
    }

    /// As [`Search::next`], but returns none only at the deadline, and then at the latest.
    pub(super) async fn next_or_end(&mut self, count: usize) -> Vec<Source> {
        let left = self.until.since(tiebeam_world::now());
        let found = tiebeam_world::timeout(left, self.next(count)).await.unwrap_or_default();
        if found.is_empty() {
            tiebeam_world::sleep_until(self.until).await;
        }
        found
    }

    fn is_waiting(&self) -> bool {
        tiebeam_world::now() < self.until
    }

    fn note(&mut self, source: Source, finding: Finding) {
        match finding {
            Finding::Answered(Readiness::Ready) => self.ready.push_back(source),
            Finding::Answered(Readiness::Idle) if self.is_waiting() => self.unwatched.push(source),
            Finding::Answered(Readiness::Idle) => {}
            Finding::Answered(Readiness::NotLeader(Some(leader))) => {
                lock(&self.leaders).insert(source.meta.group, leader);
                self.unwatched.push(source);
            }
            Finding::Answered(Readiness::NotLeader(None)) => {
                lock(&self.leaders).remove(&source.meta.group);
                let pause = if self.is_waiting() { QUERY_PAUSE } else { Duration::ZERO };
                self.start(query(self.client.clone(), source, pause));
            }
            Finding::Failed(error) => self.error = Some(error),
        }
    }

    fn send_requests(&mut self) {
        let mut by_node: BTreeMap<(NodeId, Arc<str>), Vec<Source>> = BTreeMap::new();
        for source in std::mem::take(&mut self.unwatched) {
            let known = lock(&self.leaders).get(&source.meta.group).copied();
            match known.or_else(|| self.random_replica(&source)) {
                Some(node) => by_node.entry((node, Arc::clone(&source.state_name))).or_default().push(source),
                None => self.note(source, Finding::Answered(Readiness::NotLeader(None))),
            }
        }
        let wait_ms = self.until.since(tiebeam_world::now()).as_micros().div_ceil(1_000) as u32;
        for ((node, queue), sources) in by_node {
            let groups: Vec<GroupId> = sources.iter().map(|source| source.meta.group).collect();
            lock(&self.leaders).extend(groups.iter().map(|group| (*group, node)));
            let request = QueueWatch { node, queue: queue.to_string(), groups, wait_ms };
            self.start(watch(Arc::clone(&self.transport), request, sources));
        }
    }

    /// Runs a request in a task, so that it ends in time also while no take polls the search.
    fn start(&mut self, request: impl Future<Output = Vec<(Source, Finding)>> + Send + 'static) {
        let (sender, findings) = oneshot::channel();
        let task =
            tiebeam_world::spawn("topics.queue_search", request.map(|found| drop(sender.send(found)))).into_guard();
        let findings = findings.map(move |found| {
            drop(task);
            found.unwrap_or_default()
        });
        self.requests.push(findings.boxed());
    }

    fn random_replica(&self, source: &Source) -> Option<NodeId> {
        let replicas = self.client.replicas(&source.meta.route());
        replicas.get(tiebeam_world::random() as usize % replicas.len().max(1)).copied()
    }
}

async fn watch(
    transport: Arc<dyn FetchTransport>,
    request: QueueWatch,
    sources: Vec<Source>,
) -> Vec<(Source, Finding)> {
    let timeout = Duration::from_millis(request.wait_ms.into()) + ANSWER_TIMEOUT;
    let answer = transport.fetch(request.node, codec::encode(QUEUE_WATCH, &request).into(), timeout).await;
    // After an error each partition is queried, which finds its leader or reports the reason.
    let found: Vec<Readiness> =
        answer.ok().and_then(|bytes| codec::decode(QUEUE_WATCH, &bytes).ok()).unwrap_or_default();
    let found = found.into_iter().chain(std::iter::repeat(Readiness::NotLeader(None)));
    sources.into_iter().zip(found.map(Finding::Answered)).collect()
}

/// Asks one partition through whichever replica leads it.
async fn query(client: Client, source: Source, pause: Duration) -> Vec<(Source, Finding)> {
    tiebeam_world::sleep(pause).await;
    let finding = source.summaries(&client).await.map_or_else(Finding::Failed, |found| {
        let is_ready = found.queues.first().map_or_else(|| !source.has_letters(), |(_, queue)| queue.is_ready);
        Finding::Answered(if is_ready { Readiness::Ready } else { Readiness::Idle })
    });
    vec![(source, finding)]
}
