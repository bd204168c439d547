use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::{Client, Route};
use tiebeam_resilience::Backoff;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::error_chain;

use super::ahead::{ReadAhead, Source, is_full};
use super::{FETCH_WAIT_MAX, FetchReply, FetchRequest, FetchTransport, LogStatus, View, decoded_bytes_max, skip_empty};
use crate::Offset;
use crate::batch::{BatchError, Compression, EncodedBatch, RecordBatch};
use crate::catalog::PartitionMeta;
use crate::partition::{Contents, Isolation};

/// How long a replica may take for its answer, in addition to the requested wait.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

const PAUSE: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_millis(500) };

/// Records that could not be fetched from any replica in time. Trying again can help.
#[derive(Debug, thiserror::Error)]
#[error("records of group {group} from offset {offset} on can't be fetched; last: {last}")]
pub struct FetchFailed {
    /// The partition's group.
    pub group: GroupId,
    /// The offset that was asked for.
    pub offset: Offset,
    /// The error of the last attempt.
    pub last: String,
}

impl FetchFailed {
    /// Returns true: a replica may answer later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        true
    }
}

/// Why one replica gave no usable answer. Another one may.
#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error("{reason}")]
    Transport { reason: String },
    #[error("{from} gave an unreadable answer: {error}")]
    Unreadable { from: NodeId, error: DecodeError },
    #[error("{from} holds no replica of group {group}")]
    NotHere { from: NodeId, group: GroupId },
    /// The replica can't read its records.
    #[error("{from}: {reason}")]
    Failed { from: NodeId, reason: String },
    #[error("{from}: {error}")]
    Damaged { from: NodeId, error: BatchError },
    #[error("{from}: batch at {found} where {offset} or its successor was expected")]
    Gap { from: NodeId, found: Offset, offset: Offset },
}

/// Reads one partition from any node. Asks the leader if it is known, and other replicas if one doesn't answer.
pub struct FetchClient {
    transport: Arc<dyn FetchTransport>,
    client: Client,
    route: Route,
    from: Option<NodeId>,
    bytes_max: u32,
    /// The batches of a fetch that lie beyond this many decompressed bytes are left out.
    pub(crate) decoded_bytes_max: usize,
    /// The batches of a fetch that lie beyond this many records are left out too.
    pub(crate) records_wanted: u64,
    view: View,
    /// The status in the last answer, if this reads the log.
    status: LogStatus,
    /// The end of the partition when a replica answered last.
    end: Option<Offset>,
    /// The offset of the first remaining record, if the last requested one was deleted.
    trimmed: Option<Offset>,
    /// The end of the last answer.
    read_to: Option<Offset>,
    /// Exists only while the caller reads consecutive records.
    ahead: Option<ReadAhead>,
}

impl fmt::Debug for FetchClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FetchClient").field("route", &self.route).field("from", &self.from).finish_non_exhaustive()
    }
}

impl FetchClient {
    /// Makes a reader of `partition` that asks for about `bytes_max` bytes at a time, from the replicas that `client`
    /// knows.
    pub fn new(transport: Arc<dyn FetchTransport>, client: Client, partition: &PartitionMeta, bytes_max: u32) -> Self {
        Self {
            transport,
            client,
            route: partition.route(),
            from: None,
            bytes_max,
            decoded_bytes_max: decoded_bytes_max(bytes_max as usize),
            records_wanted: u64::MAX,
            view: View::Records,
            status: LogStatus::default(),
            end: None,
            trimmed: None,
            read_to: None,
            ahead: None,
        }
    }

    /// Reads the batches as they are stored from now on, with markers and aborted records. Needs cluster version 3.
    pub fn read_log(&mut self, isolation: Isolation) {
        self.view = View::Log(isolation);
        self.ahead = None;
    }

    /// The status in the last answer after [`FetchClient::read_log`].
    #[must_use]
    pub const fn status(&self) -> &LogStatus {
        &self.status
    }

    /// The partition's group.
    #[must_use]
    pub const fn group(&self) -> GroupId {
        self.route.group
    }

    /// The end of the partition when a replica answered last; `None` before that.
    #[must_use]
    pub const fn end(&self) -> Option<Offset> {
        self.end
    }

    /// The offset of the first record that is kept, if the last fetch asked for one before it; else `None`.
    #[must_use]
    pub const fn trimmed(&self) -> Option<Offset> {
        self.trimmed
    }

    /// Fetches batches from the one that holds `offset` on, or from the first that is kept if that record is gone;
    /// waits for a record at most for `wait`, and returns none if none came. Every batch is checked. Of transactions
    /// it returns committed records only.
    ///
    /// # Errors
    /// [`FetchFailed`] after each replica was asked twice and none answered.
    pub fn fetch(&mut self, offset: Offset, wait: Duration) -> BoxFuture<'_, Result<Vec<RecordBatch>, FetchFailed>> {
        Box::pin(async move {
            let batches = self.fetch_encoded(offset, wait).await?;
            self.decode(batches, offset).await
        })
    }

    /// As [`FetchClient::fetch`], but doesn't wait behind offsets without records, such as the marker of a transaction.
    /// It returns the last batch of those, so that the caller can continue at its end.
    ///
    /// # Errors
    /// As [`FetchClient::fetch`].
    pub fn fetch_next(
        &mut self,
        offset: Offset,
        wait: Duration,
    ) -> BoxFuture<'_, Result<Vec<RecordBatch>, FetchFailed>> {
        Box::pin(async move {
            let batches = self.fetch_next_encoded(offset, wait).await?;
            self.decode(batches, offset).await
        })
    }

    /// Checks and decodes the batches that the leader has sent for `offset` without a fetch. Returns `None` if they are
    /// damaged, or have no record from there on.
    pub(crate) async fn decode_from_leader(&mut self, bytes: Bytes, offset: Offset) -> Option<Vec<RecordBatch>> {
        let leader = self.client.leader_hint(self.route.group)?;
        let batches = split(leader, bytes, offset).inspect_err(|error| {
            tracing::debug!(group = %self.route.group, %error, "leader's batches can't be used, fetching them");
        });

        let batches = skip_empty(batches.ok()?, offset).ok().filter(|batches| !batches.is_empty())?;
        self.decode(batches, offset).await.ok()
    }

    async fn decode(
        &mut self,
        mut batches: Vec<EncodedBatch>,
        offset: Offset,
    ) -> Result<Vec<RecordBatch>, FetchFailed> {
        batches.truncate(batches_needed(&batches, offset, self.records_wanted));
        let bytes_max = self.decoded_bytes_max;
        let is_quick = batches.iter().all(|batch| batch.compression() == Compression::None);
        let decode = move || RecordBatch::decode_within(batches, bytes_max).map_err(|error| error_chain(&error));
        let decoded = if is_quick {
            decode()
        } else {
            tiebeam_world::blocking(decode).await.unwrap_or_else(|error| Err(error.to_string()))
        };
        decoded.map_err(|last| FetchFailed { group: self.route.group, offset, last })
    }

    /// As [`FetchClient::fetch`], but checks headers and checksums only. For passing the batches on.
    ///
    /// # Errors
    /// As [`FetchClient::fetch`].
    pub fn fetch_encoded(
        &mut self,
        offset: Offset,
        wait: Duration,
    ) -> BoxFuture<'_, Result<Vec<EncodedBatch>, FetchFailed>> {
        Box::pin(async move { Ok(self.skip(offset, wait, wait).await?.0) })
    }

    /// As [`FetchClient::fetch_next`], but checks headers and checksums only.
    ///
    /// # Errors
    /// As [`FetchClient::fetch`].
    pub fn fetch_next_encoded(
        &mut self,
        offset: Offset,
        wait: Duration,
    ) -> BoxFuture<'_, Result<Vec<EncodedBatch>, FetchFailed>> {
        Box::pin(async move {
            let (batches, skipped) = self.skip(offset, wait, Duration::ZERO).await?;
            Ok(if batches.is_empty() { skipped.into_iter().collect() } else { batches })
        })
    }

    /// Fetches until there is a record at or after `offset`, or no batch. Returns also the last batch that it skipped,
    /// and waits for `wait_again` behind such a one.
    async fn skip(
        &mut self,
        offset: Offset,
        wait: Duration,
        wait_again: Duration,
    ) -> Result<(Vec<EncodedBatch>, Option<EncodedBatch>), FetchFailed> {
        let mut skipped = None::<EncodedBatch>;
        let mut trimmed = None;
        loop {
            let (next, wait) = skipped.as_ref().map_or((offset, wait), |last| (last.end_offset(), wait_again));
            let batches = self.fetch_from(next, wait).await?;
            trimmed = trimmed.or(self.trimmed);
            match skip_empty(batches, offset) {
                Ok(batches) => {
                    self.trimmed = trimmed;
                    return Ok((batches, skipped));
                }
                Err(last) => skipped = Some(last),
            }
        }
    }

    /// As [`FetchClient::fetch_encoded`], but returns every batch, also one without records. Transactions that were
    /// open at the moment of `contents` have no records either, even if they are committed now.
    ///
    /// # Errors
    /// As [`FetchClient::fetch`].
    #[doc(hidden)]
    pub fn fetch_for_backup<'a>(
        &'a mut self,
        offset: Offset,
        wait: Duration,
        contents: &'a Contents,
    ) -> BoxFuture<'a, Result<Vec<EncodedBatch>, FetchFailed>> {
        Box::pin(async move {
            if contents.open.is_empty() && self.view == View::Records {
                return self.fetch_from(offset, wait).await;
            }

            self.read_log(Isolation::ReadUncommitted);
            let batches = self.fetch_from(offset, wait).await?;
            // A replica that lags behind may have the records of an aborted transaction without its marker.
            if self.status.watermarks.end < contents.end {
                return Ok(Vec::new());
            }

            let committed = |batch: EncodedBatch| {
                let Some(stamp) = batch.producer().filter(|_| batch.is_transactional()) else { return batch };
                let is_open = contents.open.iter().any(|(id, first)| *id == stamp.id && *first <= batch.base_offset());
                let is_aborted = self.status.aborted.iter().any(|range| range.contains(&batch));
                if batch.is_control() || is_aborted || is_open { batch.hidden() } else { batch }
            };
            Ok(batches.into_iter().map(committed).collect())
        })
    }

    /// Asks the replicas in turn, each up to twice, beginning with the last one used or else the leader.
    async fn fetch_from(&mut self, offset: Offset, wait: Duration) -> Result<Vec<EncodedBatch>, FetchFailed> {
        let wait = wait.min(FETCH_WAIT_MAX);
        let replicas = self.client.replicas(&self.route);
        // A follower may not have applied the newest records yet.
        let known = self.from.or_else(|| self.client.leader_hint(self.route.group));
        self.from = known.filter(|from| replicas.contains(from)).or_else(|| replicas.first().copied());

        let attempts = 2 * replicas.len();
        let mut last = "partition has no replicas".to_owned();
        for attempt in 0..attempts as u32 {
            let Some(from) = self.from else { break };
            match self.attempt(from, offset, wait).await {
                Ok(batches) => return Ok(batches),
                Err(error) => {
                    tracing::debug!(
                        group = %self.route.group, node = %from, %error,
                        "fetch failed, trying the next replica"
                    );
                    last = error.to_string();
                }
            }

            self.from = next_replica(&replicas, from);
            tiebeam_world::sleep(PAUSE.delay(attempt, tiebeam_world::random())).await;
        }

        tracing::debug!(group = %self.route.group, %offset, attempts, "no replica answers the fetch, giving up");
        Err(FetchFailed { group: self.route.group, offset, last })
    }

    async fn attempt(
        &mut self,
        from: NodeId,
        offset: Offset,
        wait: Duration,
    ) -> Result<Vec<EncodedBatch>, AttemptError> {
        let group = self.route.group;
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = FetchRequest { group, offset, bytes_max: self.bytes_max, wait_ms };

        let fetched = match &mut self.ahead {
            Some(ahead) => ahead.take(from, offset).await,
            None => None,
        };
        let (reply, status) = match fetched {
            Some(reply) => (reply, None),
            None => {
                if self.ahead.take().is_some() {
                    tracing::debug!(%group, %from, %offset, "offset was not fetched ahead, asking directly");
                }
                let answer = self.transport.fetch(from, request.encode_for(self.view), wait + ANSWER_TIMEOUT).await;
                let answer = answer.map_err(|reason| AttemptError::Transport { reason })?;
                FetchReply::decode_with_status(answer).map_err(|error| AttemptError::Unreadable { from, error })?
            }
        };

        self.status = status.unwrap_or_default();
        match reply {
            FetchReply::NotHere => Err(AttemptError::NotHere { from, group }),
            FetchReply::Failed(reason) => Err(AttemptError::Failed { from, reason }),
            FetchReply::Batches { leader, bytes, end } => {
                self.end = Some(end);
                self.trimmed = None;
                let is_full = is_full(&bytes, self.bytes_max);
                let batches = self.accept_batches(from, leader, bytes.clone(), offset)?;

                let next = batches.last().map_or(offset, EncodedBatch::end_offset);
                let is_sequential = self.read_to.replace(next) == Some(offset);
                if is_sequential && is_full && next < end && self.ahead.is_none() && self.view == View::Records {
                    self.read_ahead(&bytes, end);
                }
                Ok(batches)
            }
            FetchReply::Trimmed { leader, bytes, start } => {
                tracing::debug!(%group, %from, %offset, %start, "requested records were deleted");
                self.trimmed = Some(start);
                // Records may have been deleted since the batches were read. The first batches can begin before the
                // start then.
                let first = EncodedBatch::take_first(&mut bytes.clone());
                let first = first.map_err(|error| AttemptError::Damaged { from, error })?;
                let first = first.map_or(start, |batch| batch.base_offset().min(start));
                self.accept_batches(from, leader, bytes, offset.max(first))
            }
        }
    }

    fn read_ahead(&mut self, batches: &Bytes, end: Offset) {
        let Some(from) = self.from else { return };
        let transport = Arc::clone(&self.transport);
        let source = Source {
            transport,
            from,
            group: self.route.group,
            bytes_max: self.bytes_max,
            timeout: ANSWER_TIMEOUT,
            view: self.view,
            until: Offset::MAX,
        };
        self.ahead = ReadAhead::start(source, batches, end);
    }

    fn accept_batches(
        &mut self,
        from: NodeId,
        leader: Option<NodeId>,
        bytes: Bytes,
        offset: Offset,
    ) -> Result<Vec<EncodedBatch>, AttemptError> {
        let batches = split(from, bytes, offset)?;
        // The leader has records that its followers don't have yet.
        self.from = leader.or(self.from);
        Ok(batches)
    }
}

/// Returns how many of `batches` certainly have the first `wanted` records from `offset` on; at least one, if any.
fn batches_needed(batches: &[EncodedBatch], offset: Offset, wanted: u64) -> usize {
    let mut records = 0;
    for (number, batch) in batches.iter().enumerate() {
        // A compacted batch may have fewer records before `offset`, but never more.
        let skipped = offset.get().saturating_sub(batch.base_offset().get());
        records += u64::from(batch.records_count()).saturating_sub(skipped);
        if records >= wanted {
            return number + 1;
        }
    }
    batches.len()
}

fn next_replica(replicas: &[NodeId], node: NodeId) -> Option<NodeId> {
    let next = replicas.iter().position(|replica| *replica == node).map_or(0, |current| current + 1);
    replicas.get(next % replicas.len().max(1)).copied()
}

/// Splits the answer of `from` into batches, and checks that these begin at `offset` and have no gaps.
fn split(from: NodeId, mut bytes: Bytes, offset: Offset) -> Result<Vec<EncodedBatch>, AttemptError> {
    let mut batches: Vec<EncodedBatch> = Vec::new();
    while let Some(batch) =
        EncodedBatch::take_first(&mut bytes).map_err(|error| AttemptError::Damaged { from, error })?
    {
        let follows = match batches.last() {
            None => batch.base_offset() <= offset && offset < batch.end_offset(),
            Some(before) => batch.base_offset() == before.end_offset(),
        };
        if !follows {
            return Err(AttemptError::Gap { from, found: batch.base_offset(), offset });
        }
        batches.push(batch);
    }
    Ok(batches)
}
