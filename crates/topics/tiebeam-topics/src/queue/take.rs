//! Takes jobs: finds a partition that has some, and leases them there.
//!
//! The leader answers with the records and with the number of jobs that are left. So while a queue has a backlog, a
//! take needs one round trip, and any number of takes are in flight. The search goes on beside them, so that the other
//! partitions get their turns.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::Instant;
use tiebeam_world::{error_chain, now, timeout};

use super::error::QueueError;
use super::job::{Job, Receipt};
use super::options::{TakeOptions, WAIT_MAX, lease_ms, within};
use super::read::Found;
use super::search::Search;
use super::source::{QUERY_TIMEOUT, Source};
use super::{ANSWER_TIMEOUT, Queue};
use crate::Offset;
use crate::catalog::TopicError;
use crate::fetch::leader_request::{self, LeaderRequest, Leased, TakeAnswer, TakeRequest};
use crate::fetch::record_cache::bytes_of;
use crate::group::dead_letter;
use crate::partition::{Change, JOBS_MAX, Lease, QueueReply, Settlement, Taken};

/// The size of records at which a take is complete. Further jobs stay in the queue.
const TAKE_BYTES: usize = 1024 * 1024;

/// How long one search waits. The next one looks the topic up again, and so finds added partitions.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

/// How long a take that has found jobs spends on finding more. Their leases run meanwhile.
const FILL_TIME: Duration = Duration::from_millis(100);

/// The pause of a waiting take after a partition didn't answer.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl Queue {
    /// Leases up to [`TakeOptions::jobs_max`] jobs of any partitions. Returns as soon as it has some, so there may be
    /// fewer although more are ready; their records have about 1 MiB at most, unless it is one. Returns none if the
    /// queue had no job at the end of the wait.
    ///
    /// Jobs that are due again come before new ones of their partition. If this fails or is dropped, jobs may be leased
    /// nevertheless. They are delivered again when their leases expire.
    ///
    /// # Errors
    /// [`QueueError`]; [`QueueError::Unavailable`] only if no other partition has a job.
    pub fn take(&self, options: TakeOptions) -> BoxFuture<'_, Result<Vec<Job>, QueueError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let count = within("number of jobs", options.jobs_max, 1..=JOBS_MAX)?;
            let deadline = now() + within("wait", options.wait, Duration::ZERO..=WAIT_MAX)?;
            let lease_ms = lease_ms(options.lease)?;
            self.check().await?;

            if options.wait.is_zero() {
                match self.take_from_backlog(count, lease_ms).await {
                    Ok(jobs) if jobs.is_empty() => {}
                    Err(error) if error.is_retryable() => {
                        tracing::debug!(queue = ?self, %error, "backlog can't be taken, asking all partitions");
                    }
                    result => return result,
                }
            }

            while now() < deadline {
                let Ok(found) = timeout(deadline.since(now()), self.wait_for_jobs(count)).await else { break };
                match async { self.lease_from(found?, count, lease_ms).await }.await {
                    Ok(jobs) if jobs.is_empty() => {}
                    Err(error) if error.is_retryable() => {
                        tracing::debug!(queue = ?self, %error, "jobs can't be taken, trying again");
                        tiebeam_world::sleep(RETRY_PAUSE).await;
                    }
                    result => return result,
                }
            }

            loop {
                let (found, error) = self.look_for_jobs().await?;
                if found.is_empty() {
                    return error.map_or_else(|| Ok(Vec::new()), Err);
                }
                // Other workers may have been faster, or the offsets had no records.
                let jobs = self.lease_from(found, count, lease_ms).await?;
                if !jobs.is_empty() || now().since(deadline) > QUERY_TIMEOUT {
                    return Ok(jobs);
                }
            }
        })
    }

    /// Waits until partitions have jobs, and returns up to `count` of them. Cancel safe.
    pub(super) async fn wait_for_jobs(&self, count: usize) -> Result<Vec<Source>, QueueError> {
        let waiting = self.topics.inner.queues.waiting(&self.topic, &self.name);
        let mut current = waiting.search.lock().await;
        loop {
            let search = match &mut *current {
                Some(search) if now() < search.until() => search,
                outdated => outdated.insert(self.search(now() + SEARCH_INTERVAL).await?),
            };

            // The search comes first, or a partition with an endless backlog would keep the others from their turns.
            let found = tokio::select! {
                biased;
                found = search.next_or_end(count) => found,
                found = waiting.backlog.next(count) => found,
            };
            if !found.is_empty() {
                return Ok(found);
            }
        }
    }

    /// Leases jobs without waiting for a search, if `count` of them are known to be ready.
    async fn take_from_backlog(&self, count: usize, lease_ms: Option<u64>) -> Result<Vec<Job>, QueueError> {
        let waiting = self.topics.inner.queues.waiting(&self.topic, &self.name);
        let Some(mut enough) = waiting.backlog.covering(count) else { return Ok(Vec::new()) };
        let current = self.sources().await?;
        let Some(found) = self.wait_for_jobs(count).now_or_never() else { return Ok(Vec::new()) };

        // The partitions whose turn it is may have too few jobs.
        let mut found = found?;
        enough.retain(|source| !source.is_among(&found));
        found.append(&mut enough);

        // The topic may have been deleted and created again.
        found.retain(|source| source.is_among(&current));
        self.lease_from(found, count, lease_ms).await
    }

    /// Returns the partitions that have jobs now, and the error of one that didn't answer.
    async fn look_for_jobs(&self) -> Result<(Vec<Source>, Option<QueueError>), QueueError> {
        let mut search = self.search(now()).await?;
        let mut found = Vec::new();
        let mut deadline = now() + 2 * QUERY_TIMEOUT;
        loop {
            match timeout(deadline.since(now()), search.next(usize::MAX)).await {
                Ok(more) if more.is_empty() => break,
                Ok(more) => found.extend(more),
                Err(_) => {
                    let reason = "leaders of the topic's partitions don't answer".into();
                    search.error.get_or_insert(TopicError::Unavailable(reason).into());
                    break;
                }
            }
            deadline = deadline.min(now() + FILL_TIME);
        }

        // The nearest node always answers first, which must not give its partitions an advantage.
        let first = tiebeam_world::random() as usize % found.len().max(1);
        found.rotate_left(first);
        Ok((found, search.error))
    }

    async fn search(&self, until: Instant) -> Result<Search, QueueError> {
        let mut online = Vec::new();
        let mut error = None;
        for source in self.sources().await? {
            if self.topics.is_offline(&source.meta).await {
                error = Some(source.offline())
            } else {
                online.push(source)
            }
        }
        let inner = &self.topics.inner;
        let leaders = Arc::clone(&inner.queues.waiting(&self.topic, &self.name).leaders);
        let mut search = Search::new(inner.client.clone(), Arc::clone(&inner.transport), leaders, online, until);
        search.error = error;
        Ok(search)
    }

    /// Leases up to `count` jobs from the first of `sources`. Returns an error only if it got no job.
    pub(super) async fn lease_from(
        &self,
        sources: Vec<Source>,
        count: usize,
        lease_ms: Option<u64>,
    ) -> Result<Vec<Job>, QueueError> {
        let mut jobs = Vec::new();
        let mut first_leased = None;
        let mut failed = None;
        for source in sources {
            match self.lease_in_window(&source, count - jobs.len(), lease_ms, &mut jobs).await {
                Ok(()) => {}
                Err(error) if jobs.is_empty() && !error.is_retryable() => return Err(error),
                Err(error) => {
                    tracing::debug!(queue = ?self, partition = source.partition, %error, "lease failed, trying others");
                    if jobs.is_empty() {
                        failed = Some(error);
                    }
                }
            }

            if !jobs.is_empty()
                && (jobs.len() == count
                    || is_full(&jobs)
                    || now().since(*first_leased.get_or_insert_with(now)) > FILL_TIME)
            {
                break;
            }
        }

        match failed {
            Some(error) if jobs.is_empty() => Err(error),
            _ => Ok(jobs),
        }
    }

    /// As [`Queue::lease`], as soon as the link to the partition's leader has room for the records.
    async fn lease_in_window(
        &self,
        source: &Source,
        count: usize,
        lease_ms: Option<u64>,
        jobs: &mut Vec<Job>,
    ) -> Result<(), QueueError> {
        let inner = &self.topics.inner;
        let leader = inner.client.leader_hint(source.meta.group);
        let window = inner.queues.waiting(&self.topic, &self.name).window_to(leader);

        // A take that has jobs already doesn't wait for more, because their leases are running.
        let room = if jobs.is_empty() { Some(window.enter().await) } else { window.try_enter() };
        let Some(_room) = room else { return Ok(()) };

        let before = jobs.len();
        let outcome = self.lease(source, count, lease_ms, jobs).await;
        window.record(size_of_jobs(&jobs[before..]));
        outcome
    }

    /// Adds up to `count` jobs of one partition to `jobs`.
    async fn lease(
        &self,
        source: &Source,
        count: usize,
        lease_ms: Option<u64>,
        jobs: &mut Vec<Job>,
    ) -> Result<(), QueueError> {
        let topic = self.topics.entry(&self.topic).await?;
        let id = tiebeam_world::random();
        let request = TakeRequest { queue: source.state_name.to_string(), lease: id, jobs_max: count as u32, lease_ms };
        let leased = self.request_lease(source, request).await;

        let ready_jobs = leased.as_ref().map_or(0, |leased| leased.ready_jobs);
        self.topics.inner.queues.waiting(&self.topic, &self.name).backlog.set(source, ready_jobs);
        let Leased { jobs: taken, lease_ms, records, .. } = leased?;
        let mut records = records.into_iter().peekable();

        let counters = self.counters();
        let now_ms = self.topics.inner.client.clock().now_ms();
        let mut unseen = Vec::new();
        let mut skipped_to = Offset::ZERO;
        let mut result = Ok(());
        let mut bytes = size_of_jobs(jobs);
        for Taken { offset, deliveries } in taken {
            let receipt = Receipt { group: source.meta.group, lease: Lease { offset, id } };
            if offset < skipped_to {
                continue;
            }
            if result.is_err() || bytes >= TAKE_BYTES {
                unseen.push(receipt.lease);
                continue;
            }

            let found = match records.next_if(|record| record.offset == offset) {
                Some(record) => Ok(Found::Record(record.into())),
                None => self.read_or_skip(source, offset).await,
            };
            match found {
                Ok(Found::Record(mut record)) => {
                    bytes += bytes_of(&record);
                    if source.has_letters() {
                        dead_letter::remove_known_incarnation(&mut record, &topic);
                    }
                    let (partition, record) = source.original(record);
                    if deliveries == 1 && !source.has_letters() {
                        counters.latency.record(record.timestamp_ms, now_ms);
                    }
                    let idempotency_key = topic.item_id(partition, &record).to_string();
                    let lease = Duration::from_millis(lease_ms);
                    jobs.push(Job { record, partition, idempotency_key, deliveries, receipt, lease });
                }
                Ok(Found::Gap(to)) => skipped_to = to,
                Err(error) => {
                    unseen.push(receipt.lease);
                    result = Err(error);
                }
            }
        }

        self.undo(source, unseen).await;
        result
    }

    /// Asks the leader for jobs with their records, and proposes the plain command if it doesn't answer that request.
    /// Both have the same id, so they lease jobs only once.
    async fn request_lease(&self, source: &Source, request: TakeRequest) -> Result<Leased, QueueError> {
        let take = Change::Take { lease: request.lease, jobs_max: request.jobs_max, lease_ms: request.lease_ms };
        let request = LeaderRequest::Take(request);
        let route = source.meta.route();

        let sent = request.send(&self.topics.inner.client, &route, ANSWER_TIMEOUT);
        let answer = self.topics.unless_offline(&source.meta, sent).await.ok_or_else(|| source.offline())?;
        if let Some(answer) = answer.map_err(|error| source.unavailable(error))? {
            match leader_request::decode(&answer.reply) {
                Some(TakeAnswer::Leased(leased)) => return Ok(leased),
                Some(TakeAnswer::Idle) if !answer.was_tried_before => return Ok(Leased::default()),
                // An earlier attempt may have leased the last jobs, and only the log can tell.
                Some(TakeAnswer::Idle) | None => {
                    tracing::debug!(queue = ?self, partition = source.partition, "take has no outcome, proposing it");
                }
            }
        }

        let mut reply = self.propose(source, take.clone()).await?;
        if reply == QueueReply::NoQueue {
            tracing::debug!(queue = ?self, partition = source.partition, "partition lacks the queue, defining it");
            self.copy_definition_to(source).await?;
            reply = self.propose(source, take).await?;
        }
        let QueueReply::Taken { jobs, lease_ms } = reply else { return Err(self.unexpected(source, &reply)) };
        Ok(Leased { jobs, lease_ms, ..Leased::default() })
    }

    /// Ends leases without counting their deliveries. They expire if that fails.
    async fn undo(&self, source: &Source, leases: Vec<Lease>) {
        if !leases.is_empty()
            && let Err(error) = self.propose(source, Change::Settle { leases, settlement: Settlement::Undo }).await
        {
            tracing::debug!(queue = ?self, error = error_chain(&error), "jobs stay leased until their leases expire");
        }
    }
}

fn size_of_jobs(jobs: &[Job]) -> usize {
    jobs.iter().map(|job| bytes_of(job)).sum()
}

fn is_full(jobs: &[Job]) -> bool {
    size_of_jobs(jobs) >= TAKE_BYTES
}
