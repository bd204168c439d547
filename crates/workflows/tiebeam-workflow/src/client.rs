//! Deploys definitions, starts instances and reads them, from any node.

pub(crate) mod awaited;
mod bulk;
mod check;
mod compensations;
mod deploy;
mod executions;
mod existing;
mod failure;
mod fork;
mod inspect;
mod offered_code;
mod operate;
mod partial;
pub(crate) mod replace;
mod search;
mod signal_with_start;
mod signals;
mod start_and_wait;
mod stuck_children;
mod tasks;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::future::{join_all, try_join_all};
use tiebeam_log::{COMMAND_BYTES_MAX, Client, ClientError, Route};
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::checksum::crc32c;
use tiebeam_wire::codec::DecodeError;
use tiebeam_world::error_chain;
use tokio::sync::Semaphore;

pub use self::bulk::{BulkAction, BulkOutcome};
pub use self::deploy::{DeployError, Deployed, StartDeployedError};
pub use self::fork::ForkError;
pub use self::operate::OperateError;
pub use self::replace::{Replaced, Replacement, ReplacementKeys};
pub use self::signal_with_start::{StartSignal, WorkflowKind};
pub use self::tasks::{ClaimedTask, TakenTask};
pub use self::transfer::{PartitionExport, PartitionRestore, TransferError};
use crate::binding::BindingSource;
use crate::command::{Command, Refusal, Reply, StartInstance};
use crate::event::Event;
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, PARTITIONS};
use crate::log_client::LogClient;
use crate::query::{Answer, Counts, InstanceView, Query, Status};

/// The maximum number of existing instances that a batch of starts reads from one partition at once.
const CHECKS_MAX: usize = 16;

/// Returns the partition of an instance in a cluster that has [`PARTITIONS`]; see [`Workflows::partition_of`].
#[must_use]
pub fn partition_of(id: &str) -> u32 {
    crc32c(id.as_bytes()) % PARTITIONS
}

/// An instance to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewInstance {
    /// The id of the instance, unique in the cluster. Starting an existing id changes nothing, and is refused if
    /// that instance runs another workflow.
    pub id: String,
    /// The name under which the workflow code is registered.
    pub definition: String,
    /// The input of the code.
    pub input: Bytes,
}

/// The result of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Started {
    /// The instance was started.
    Now,
    /// The instance exists already: another caller or an earlier attempt of this call has started it.
    Before(Status),
}

/// Describes why an instance was not started, or why the outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The partition refused the start. Nothing was changed.
    #[error("start of instance {id} was refused")]
    Refused {
        /// Which instance.
        id: String,
        /// The rule that the request violates.
        #[source]
        refusal: Refusal,
    },
    /// There was no outcome in time, so the instance may have been started. Starting it again is safe.
    #[error("start of instance {id} has no outcome: {reason}")]
    Unknown {
        /// Which instance.
        id: String,
        /// The error of the partition's client.
        reason: String,
    },
    /// The input can't be written as JSON, or the definition isn't deployed. Nothing was changed.
    #[error("instance {id} can't be started: {reason}")]
    Invalid {
        /// Which instance.
        id: String,
        /// What is wrong.
        reason: String,
    },
}

impl StartError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Refused { refusal, .. } => refusal.is_retryable(),
            Self::Unknown { .. } => true,
            Self::Invalid { .. } => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }
}

#[doc(hidden)]
pub use self::RequestError as WorkflowsError;

/// Describes why a partition gave no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The partition gave no answer in time.
    #[error("workflow partition {partition} gave no answer")]
    Client {
        /// The number of the partition that was asked.
        partition: u32,
        /// The error of its client.
        #[source]
        source: ClientError,
    },
    /// A query has an id or a name that is too large to be sent.
    #[error(transparent)]
    TooLarge(ClientError),
    /// The partition's answer can't be read.
    #[error("answer of workflow partition {partition} can't be decoded")]
    Decode {
        /// The number of the partition that has sent the answer.
        partition: u32,
        /// Why this release can't read the answer.
        #[source]
        source: DecodeError,
    },
    /// The partition's answer doesn't match the query.
    #[error("workflow partition {partition} gave an unexpected answer: {answer}")]
    Unexpected {
        /// The number of the partition that has sent the answer.
        partition: u32,
        /// The answer as text.
        answer: String,
    },
    /// The cores lack the feature `durable`. Nothing was sent.
    #[error(transparent)]
    MissingFeature(ClientError),
}

impl WorkflowsError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Client { .. })
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        !matches!(self, Self::TooLarge(_) | Self::MissingFeature(_))
    }

    fn from_client(partition: u32, source: ClientError) -> Self {
        if source.is_missing_feature() {
            return Self::MissingFeature(source);
        }
        if source.is_too_large() { Self::TooLarge(source) } else { Self::Client { partition, source } }
    }
}

/// A client of all workflow partitions. Cheap to clone; works on every member of the cluster.
#[derive(Clone, Debug)]
pub struct Workflows {
    client: Arc<dyn LogClient>,
    routes: Arc<[Route]>,
    timeout: Duration,
    bindings: Option<Arc<dyn BindingSource>>,
    offered_code: Option<Arc<offered_code::OfferedCode>>,
    /// `None` unless lists may be partial.
    missing: Option<partial::Missing>,
    /// Whether the definitions that it deploys may read and change other workflows through `aws-sdk:sfn`.
    allows_operator_tasks: bool,
    /// Limits the open requests to start and wait, of all clones together.
    start_requests: Arc<Semaphore>,
}

impl Workflows {
    /// Makes a client. `routes` holds one route per partition, in order; an operation on one partition takes at most
    /// `timeout`.
    ///
    /// # Panics
    /// Unless the number of routes is a multiple of [`PARTITIONS`].
    #[must_use]
    #[doc(hidden)]
    pub fn new(client: Client, routes: Vec<Route>, timeout: Duration) -> Self {
        Self::with_log_client(Arc::new(client), routes, timeout)
    }

    /// Returns the number of partitions over which the cluster spreads instances.
    #[must_use]
    pub fn partition_count(&self) -> u32 {
        self.routes.len() as u32
    }

    /// Returns the partition of an instance: the CRC-32C of its id modulo their number. This never changes.
    #[must_use]
    pub fn partition_of(&self, id: &str) -> u32 {
        crc32c(id.as_bytes()) % self.partition_count()
    }

    /// See [`LogClient::quiet_period`].
    pub(crate) fn quiet_period(&self) -> Duration {
        self.client.quiet_period()
    }

    pub(crate) fn with_log_client(client: Arc<dyn LogClient>, routes: Vec<Route>, timeout: Duration) -> Self {
        assert!(
            !routes.is_empty() && routes.len().is_multiple_of(PARTITIONS as usize),
            "one route per workflow partition"
        );
        Self {
            client,
            routes: routes.into(),
            timeout,
            bindings: None,
            offered_code: None,
            missing: None,
            allows_operator_tasks: true,
            start_requests: Arc::new(Semaphore::new(start_and_wait::REQUESTS_MAX)),
        }
    }

    /// Starts many instances, those of one partition together in few log entries. The results are in the order of
    /// `instances`.
    pub fn start_many(&self, instances: Vec<NewInstance>) -> BoxFuture<'_, Vec<Result<Started, StartError>>> {
        self.start_not_before(instances, i64::MIN)
    }

    /// As [`start_many`](Self::start_many), but the recorded start is not before `earliest_ms`.
    pub(crate) fn start_not_before(
        &self,
        instances: Vec<NewInstance>,
        earliest_ms: i64,
    ) -> BoxFuture<'_, Vec<Result<Started, StartError>>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let count = instances.len();
            let mut by_partition: BTreeMap<u32, Vec<(usize, NewInstance)>> = BTreeMap::new();
            for (at, new) in instances.into_iter().enumerate() {
                by_partition.entry(self.partition_of(&new.id)).or_default().push((at, new));
            }
            let all = by_partition
                .into_iter()
                .map(|(partition, items)| self.start_in_partition(partition, items, earliest_ms));
            let mut results: Vec<(usize, Result<Started, StartError>)> =
                join_all(all).await.into_iter().flatten().collect();
            results.sort_by_key(|(at, _)| *at);
            assert_eq!(results.len(), count, "one result for each instance");
            results.into_iter().map(|(_, result)| result).collect()
        })
    }

    /// Resumes a stuck instance and returns the partition's reply.
    ///
    /// # Errors
    /// [`RequestError`]; trying again is safe.
    #[doc(hidden)]
    pub async fn resume(&self, id: &str) -> Result<Reply, WorkflowsError> {
        let partition = self.partition_of(id);
        let command = Command::Resume { id: id.to_owned() };
        self.propose(partition, &command).await
    }

    /// Returns an instance, or `None` if there is no such instance or it was removed.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn status(&self, id: &str) -> Result<Option<InstanceView>, WorkflowsError> {
        match self.query_partition(self.partition_of(id), &Query::Instance { id: id.to_owned() }).await? {
            Answer::Instance(view) => Ok(view),
            other => Err(unexpected(self.partition_of(id), &other)),
        }
    }

    /// Returns the sum of the counts of all partitions. Each count is exact, but they are not read at the same moment.
    ///
    /// # Errors
    /// [`RequestError`] of the first partition that failed.
    pub fn counts(&self) -> BoxFuture<'_, Result<Counts, WorkflowsError>> {
        Box::pin(async move {
            let each = (0..self.partition_count()).map(|partition| self.counts_of(partition));
            Ok(try_join_all(each).await?.into_iter().fold(Counts::default(), Counts::plus))
        })
    }

    /// Returns the counts of one partition.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn counts_of(&self, partition: u32) -> Result<Counts, WorkflowsError> {
        match self.query_partition(partition, &Query::Counts).await? {
            Answer::Counts(counts) => Ok(counts),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Lists unfinished instances of a partition in order of id, those after `after`, at most `limit` (capped at
    /// 1,000). Empty after the last.
    ///
    /// # Errors
    /// [`RequestError`]
    pub async fn unfinished(
        &self,
        partition: u32,
        after: Option<String>,
        limit: u32,
    ) -> Result<Vec<InstanceView>, WorkflowsError> {
        match self.query_partition(partition, &Query::Unfinished { after, limit }).await? {
            Answer::Unfinished(page) => Ok(page),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Reads events of an unfinished instance's journal from position `from` on, at most `limit`. Empty after the last.
    ///
    /// # Errors
    /// [`RequestError`]
    #[doc(hidden)]
    pub async fn unfinished_journal(&self, id: &str, from: u32, limit: u32) -> Result<Vec<Event>, WorkflowsError> {
        match self.query_partition(self.partition_of(id), &Query::Journal { id: id.to_owned(), from, limit }).await? {
            Answer::Journal(events) => Ok(events),
            other => Err(unexpected(self.partition_of(id), &other)),
        }
    }

    pub(crate) async fn start_in_partition(
        &self,
        partition: u32,
        items: Vec<(usize, NewInstance)>,
        earliest_ms: i64,
    ) -> Vec<(usize, Result<Started, StartError>)> {
        for (_, new) in &items {
            self.log_missing_code(&new.definition);
        }

        let mut results = Vec::with_capacity(items.len());
        for chunk in chunks(items) {
            let ids: Vec<(usize, String)> = chunk.iter().map(|(at, new)| (*at, new.id.clone())).collect();
            let definitions: Vec<String> = chunk.iter().map(|(_, new)| new.definition.clone()).collect();
            let reply = async {
                let at_ms = self.timestamp_ms(partition).await?.max(earliest_ms);
                let commands = chunk.into_iter().map(|(_, NewInstance { id, definition, input })| {
                    Command::StartInstance(StartInstance { id, definition, version: 0, input, at_ms })
                });
                self.propose(partition, &Command::Batch(commands.collect())).await
            };

            match reply.await {
                Ok(Reply::Batch(replies)) if replies.len() == ids.len() => {
                    let each = ids.into_iter().zip(definitions).zip(replies);
                    let checks = futures::stream::iter(each).map(|(((at, id), definition), reply)| async move {
                        let checked = self.check_existing(&id, &definition, 0, reply).await;
                        (at, started(id, checked))
                    });
                    results.extend(checks.buffered(CHECKS_MAX).collect::<Vec<_>>().await);
                }
                Ok(Reply::Refused(refusal)) => {
                    let refused = |(at, id)| (at, Err(StartError::Refused { id, refusal: refusal.clone() }));
                    results.extend(ids.into_iter().map(refused));
                }
                other => {
                    let reason = match other {
                        Ok(reply) => format!("unexpected reply {reply:?}"),
                        Err(error) => error_chain(&error),
                    };
                    let each = ids.into_iter();
                    results.extend(each.map(|(at, id)| (at, Err(StartError::Unknown { id, reason: reason.clone() }))));
                }
            }
        }
        results
    }

    fn propose<'a>(&'a self, partition: u32, command: &'a Command) -> BoxFuture<'a, Result<Reply, WorkflowsError>> {
        Box::pin(async move {
            // A leader of an earlier release would let the command into its log.
            if command.has_long_reason() && !self.is_upgraded(partition).await? {
                return Ok(Reply::Refused(Refusal::ReasonNeedsUpgrade));
            }
            self.propose_encoded(partition, command.encode()).await
        })
    }

    async fn propose_encoded(&self, partition: u32, command: Bytes) -> Result<Reply, WorkflowsError> {
        if command.len() > COMMAND_BYTES_MAX {
            // The partition would refuse it too, if it could be sent.
            tiebeam_world::consume_budget().await;
            let size = command.len() as u64;
            let max = COMMAND_BYTES_MAX as u64;
            return Ok(Reply::Refused(Refusal::Size { what: "request".to_owned(), size, min: 0, max }));
        }
        let reply = self.client.propose(&self.routes[partition as usize], command, self.timeout).await;
        let reply = reply.map_err(|source| WorkflowsError::from_client(partition, source))?;
        Reply::decode(&reply).map_err(|source| WorkflowsError::Decode { partition, source })
    }

    /// Returns the time for a command from which deadlines or retention count. `partition` is for the error.
    async fn timestamp_ms(&self, partition: u32) -> Result<i64, WorkflowsError> {
        self.client.clock().timestamp_ms(self.timeout).await.ok_or_else(|| {
            let last = "no majority of the cores has answered since this node started".to_owned();
            let source = ClientError { group: self.routes[partition as usize].group, waited: self.timeout, last };
            WorkflowsError::Client { partition, source }
        })
    }

    /// Returns whether the cluster has version 3. `partition` is for the error.
    async fn is_upgraded(&self, partition: u32) -> Result<bool, WorkflowsError> {
        Ok(self.cluster_version(partition).await? >= ClusterVersion::V3)
    }

    /// Returns whether the cluster has version 5. The partition of instance `id` is for the error.
    pub(crate) async fn has_version_5(&self, id: &str) -> Result<bool, WorkflowsError> {
        Ok(self.cluster_version(self.partition_of(id)).await? >= ClusterVersion::V5)
    }

    /// Returns the version of the cluster. `partition` is for the error.
    async fn cluster_version(&self, partition: u32) -> Result<ClusterVersion, WorkflowsError> {
        let group = self.routes[partition as usize].group;
        let began = tiebeam_world::now();
        self.client.cluster_version(self.timeout).await.map_err(|error| {
            let source = ClientError { group, waited: tiebeam_world::now().since(began), last: error.to_string() };
            WorkflowsError::Client { partition, source }
        })
    }

    /// As [`Workflows::query_partition`], but waits up to about `timeout` until there is an answer. Returns `None` if
    /// there is none by then.
    async fn query_stale(
        &self,
        partition: u32,
        query: &Query,
        timeout: Duration,
    ) -> Result<Option<Answer>, WorkflowsError> {
        let answer = self.client.query_stale(&self.routes[partition as usize], &query.encode(), timeout).await;
        let answer = answer.map_err(|source| WorkflowsError::from_client(partition, source))?;
        let decode = |answer: Bytes| Answer::decode(&answer);
        answer.map(decode).transpose().map_err(|source| WorkflowsError::Decode { partition, source })
    }

    fn query_partition<'a>(
        &'a self,
        partition: u32,
        query: &'a Query,
    ) -> BoxFuture<'a, Result<Answer, WorkflowsError>> {
        Box::pin(async move {
            let Some(route) = self.routes.get(partition as usize) else {
                tiebeam_world::consume_budget().await;
                let answer = format!("there are {} partitions, from 0", self.partition_count());
                return Err(WorkflowsError::Unexpected { partition, answer });
            };
            let answer = self.client.query(route, &query.encode(), self.timeout).await;
            let answer = answer.map_err(|source| WorkflowsError::from_client(partition, source))?;
            Answer::decode(&answer).map_err(|source| WorkflowsError::Decode { partition, source })
        })
    }
}

fn started(id: String, reply: Result<Reply, WorkflowsError>) -> Result<Started, StartError> {
    match reply.map_err(|error| StartError::Unknown { id: id.clone(), reason: error_chain(&error) })? {
        Reply::Started => Ok(Started::Now),
        Reply::AlreadyStarted { status } => Ok(Started::Before(status)),
        Reply::Refused(refusal) => Err(StartError::Refused { id, refusal }),
        other => Err(StartError::Unknown { id, reason: format!("unexpected reply {other:?}") }),
    }
}

fn unexpected(partition: u32, answer: &Answer) -> WorkflowsError {
    WorkflowsError::Unexpected { partition, answer: format!("{answer:?}") }
}

/// Splits `items` into batches that each fit into one log entry.
fn chunks(items: Vec<(usize, NewInstance)>) -> Vec<Vec<(usize, NewInstance)>> {
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    let mut bytes = 0;
    for (at, new) in items {
        let size = new.id.len() + new.definition.len() + new.input.len();
        if !chunk.is_empty() && (bytes + size > BATCH_BYTES_MAX || chunk.len() == BATCH_COMMANDS_MAX) {
            chunks.push(std::mem::take(&mut chunk));
            bytes = 0;
        }
        bytes += size;
        chunk.push((at, new));
    }
    if !chunk.is_empty() {
        chunks.push(chunk);
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if the hash changes: a cluster would look for its instances in the wrong partitions.
    #[test]
    fn partition_of_an_id_never_changes() {
        let ids = ["", "a", "flight-1", "2013-01-01/UA/1545/EWR"];
        assert_eq!(ids.map(partition_of), [0, 0, 14, 15]);
    }

    #[test]
    fn ids_spread_over_all_partitions() {
        let mut counts = [0_u32; PARTITIONS as usize];
        (0..16_000).for_each(|n| counts[partition_of(&format!("order-{n}")) as usize] += 1);
        assert!(counts.iter().all(|n| (800..1_200).contains(n)), "{counts:?}");
    }

    #[test]
    fn chunks_respect_both_limits_and_lose_nothing() {
        let new = |n: usize, bytes: usize| {
            (n, NewInstance { id: n.to_string(), definition: "d".to_owned(), input: vec![0; bytes].into() })
        };
        let many = chunks((0..2_500).map(|n| new(n, 0)).collect());
        assert_eq!(many.iter().map(Vec::len).collect::<Vec<_>>(), [1_024, 1_024, 452]);
        let large = chunks((0..10).map(|n| new(n, 300_000)).collect());
        assert_eq!(large.iter().map(Vec::len).collect::<Vec<_>>(), [3, 3, 3, 1]);
        let flat: Vec<usize> = large.into_iter().flatten().map(|(at, _)| at).collect();
        assert_eq!(flat, (0..10).collect::<Vec<_>>());
    }
}
