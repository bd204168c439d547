//! Leases jobs on a partition's leader, and adds their records to the reply.
//!
//! The state machine decides which jobs a take gets. This only keeps takes that would get none out of the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::Group;
use tiebeam_world::error_chain;
use tokio::sync::watch;

use super::leader_request::{ANSWER_BYTES_MAX, JobRecord, Leased, TakeAnswer, TakeRequest};
use super::record_cache::{FETCH_BYTES, Fetched, RecordCache, bytes_of};
use super::{read_batches, wait_past};
use crate::Offset;
use crate::partition::{Change, Partition, QueueCommand, QueueReply, Taken, decode_reply, redriven_queue};

/// How long a committed take waits for the disk. Its client can fetch the records from another replica.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// What a header adds to an answer beside its name and its value, at most.
const HEADER_OVERHEAD_BYTES: usize = 11;

/// The takes that reach one replica.
pub(super) struct Takes {
    group: Group<Partition>,
    records: Arc<RecordCache>,
    /// For each queue, how many of its ready jobs the takes in the log are going to get.
    reserved: watch::Sender<BTreeMap<String, u64>>,
}

/// The share of one take in [`Takes::reserved`], until it is dropped.
struct Reservation<'a> {
    takes: &'a Takes,
    queue: &'a str,
    jobs: u64,
}

impl Takes {
    pub(super) fn new(group: Group<Partition>, records: Arc<RecordCache>) -> Self {
        Self { group, records, reserved: watch::Sender::new(BTreeMap::new()) }
    }

    /// Returns `None` if the client is to propose the take itself. The take may be committed all the same.
    pub(super) async fn answer(&self, request: TakeRequest) -> Option<TakeAnswer> {
        let TakeRequest { queue, lease, jobs_max, lease_ms } = request;
        let reservation = self.reserve(&queue, u64::from(jobs_max)).await?;
        if reservation.jobs == 0 {
            return Some(TakeAnswer::Idle);
        }

        let change = Change::Take { lease, jobs_max, lease_ms };
        let command = QueueCommand { queue: queue.clone(), now_ms: 0, change };
        let appended = self.group.append(command.encode(), None).await?;
        let reply = appended.reply.await.ok()?;
        drop(reservation);
        let Ok(QueueReply::Taken { jobs, lease_ms }) = decode_reply(&reply) else { return None };

        // Only the client knows which dead letters belong to its queue.
        let records = if redriven_queue(&queue).is_some() { Vec::new() } else { self.records_in_time(&jobs).await };

        let reserved = self.reserved.borrow().get(&queue).copied().unwrap_or(0);
        let ready_jobs = self.ready_jobs(&queue).unwrap_or(0).saturating_sub(reserved);
        Some(TakeAnswer::Leased(Leased { jobs, lease_ms, ready_jobs, records }))
    }

    /// Reserves up to `jobs_max` jobs, and none if none is ready. Waits while other takes have reserved all, since
    /// those may fail. Returns `None` as [`Takes::ready_jobs`] does.
    async fn reserve<'a>(&'a self, queue: &'a str, jobs_max: u64) -> Option<Reservation<'a>> {
        let mut releases = self.reserved.subscribe();
        loop {
            let ready = self.ready_jobs(queue)?;

            let mut jobs = 0;
            self.reserved.send_if_modified(|reserved| {
                jobs = ready.saturating_sub(reserved.get(queue).copied().unwrap_or(0)).min(jobs_max);
                if jobs > 0 {
                    *reserved.entry(queue.to_owned()).or_default() += jobs;
                }
                // Only a release helps those that wait.
                false
            });

            if jobs > 0 || ready == 0 {
                return Some(Reservation { takes: self, queue, jobs });
            }
            releases.changed().await.ok()?;
        }
    }

    /// Returns `None` if this replica doesn't lead, or lacks the queue.
    fn ready_jobs(&self, queue: &str) -> Option<u64> {
        if !self.group.is_leader() {
            return None;
        }
        let now_ms = self.group.clock().now_ms();
        self.group.read(|partition| partition.queue_ready_jobs(queue, now_ms))
    }

    async fn records_in_time(&self, jobs: &[Taken]) -> Vec<JobRecord> {
        tiebeam_world::timeout(READ_TIMEOUT, self.records_of(jobs)).await.unwrap_or_else(|_| {
            tracing::debug!(group = %self.group.id(), "records of jobs weren't read in time, answering without them");
            Vec::new()
        })
    }

    /// Returns the records of the first `jobs`, up to one that is gone, can't be read or doesn't fit.
    async fn records_of(&self, jobs: &[Taken]) -> Vec<JobRecord> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut fetched = None::<Arc<Fetched>>;

        for job in jobs {
            if fetched.as_ref().is_none_or(|fetched| fetched.to <= job.offset) {
                fetched = self.read(job.offset).await;
            }
            let next = fetched.as_ref().and_then(|fetched| fetched.starting_at(job.offset).first());
            let Some(record) = next.filter(|record| record.offset == job.offset) else { break };

            bytes += bytes_of(record) + HEADER_OVERHEAD_BYTES * record.headers.len();
            if bytes > ANSWER_BYTES_MAX {
                break;
            }
            records.push(record.clone().into());
        }
        records
    }

    /// Returns records that cover `offset`, from the cache or from the replica.
    async fn read(&self, offset: Offset) -> Option<Arc<Fetched>> {
        let group = self.group.id();
        let at = tiebeam_world::now();
        if let Some(cached) = self.records.find(group, offset) {
            return Some(cached);
        }

        wait_past(&self.group, offset, READ_TIMEOUT).await;
        let batches = match read_batches(&self.group, offset, FETCH_BYTES as usize).await {
            Ok(batches) => batches,
            Err(error) => {
                tracing::debug!(%group, %offset, error = error_chain(&error), "record of a job can't be read");
                return None;
            }
        };
        let start = self.group.read(Partition::start);
        let fetched = Arc::new(Fetched::new(group, offset, start, &batches, at)?);

        // Workers that keep up would fill the cache with single records, which no other take needs.
        if fetched.to > offset.advance(1) {
            self.records.insert(Arc::clone(&fetched));
        }
        Some(fetched)
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.takes.reserved.send_if_modified(|reserved| {
            let Some(jobs) = reserved.get_mut(self.queue) else { return false };
            *jobs -= self.jobs;
            if *jobs == 0 {
                reserved.remove(self.queue);
            }
            self.jobs > 0
        });
    }
}
