//! Extends and ends leases.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tiebeam_wire::{ClusterVersion, GroupId};

use super::Queue;
use super::error::QueueError;
use super::job::Receipt;
use super::options::{lease_ms, within};
use super::source::Source;
use crate::delay::DELAY_MAX;
use crate::partition::{Change, ERROR_BYTES_MAX, JOBS_MAX, Lease, QueueReply, Settlement};

/// The decision of a worker about a job that it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The job is done, and is never delivered again.
    Acknowledge,
    /// The worker needs more time.
    Extend {
        /// The length of the lease from now on; `None` for that of the queue.
        lease: Option<Duration>,
    },
    /// The job is to be delivered again. It becomes a dead letter if this was its last delivery.
    Release {
        /// How long no worker gets it, up to [`DELAY_MAX`].
        delay: Duration,
        /// The error for the dead letter, which keeps 512 bytes.
        error: String,
    },
    /// The job becomes a dead letter without further deliveries.
    Reject {
        /// The error for the dead letter, which keeps 512 bytes.
        error: String,
    },
    /// The job is to be delivered again, and this delivery doesn't count. For an outage of a system that the worker
    /// calls: a job that is always postponed never becomes a dead letter.
    Postpone {
        /// How long no worker gets it, up to [`DELAY_MAX`].
        delay: Duration,
    },
}

impl Outcome {
    pub(super) fn checked(self) -> Result<Settlement, QueueError> {
        let cut = |mut error: String| {
            error.truncate(error.floor_char_boundary(ERROR_BYTES_MAX));
            error
        };
        Ok(match self {
            Self::Acknowledge => Settlement::Acknowledge,
            Self::Extend { lease } => Settlement::Extend { lease_ms: lease_ms(lease)? },
            Self::Release { delay, error } => Settlement::Release { delay_ms: delay_ms(delay)?, error: cut(error) },
            Self::Postpone { delay } => Settlement::Postpone { delay_ms: delay_ms(delay)? },
            Self::Reject { error } => Settlement::Reject { error: cut(error) },
        })
    }
}

impl Queue {
    /// Finishes a job. Returns when that is on the disks of a majority.
    ///
    /// # Errors
    /// As [`Queue::settle`].
    pub async fn acknowledge(&self, receipt: Receipt) -> Result<(), QueueError> {
        self.settle(&[receipt], Outcome::Acknowledge).await
    }

    /// Lets the lease of a job end after `lease`, counted from now.
    ///
    /// # Errors
    /// As [`Queue::settle`].
    pub async fn extend(&self, receipt: Receipt, lease: Duration) -> Result<(), QueueError> {
        self.settle(&[receipt], Outcome::Extend { lease: Some(lease) }).await
    }

    /// Lets a job be delivered again after `delay`. It becomes a dead letter if this was its last delivery.
    ///
    /// # Errors
    /// As [`Queue::settle`].
    pub async fn release(&self, receipt: Receipt, delay: Duration) -> Result<(), QueueError> {
        self.settle(&[receipt], Outcome::Release { delay, error: "job was released".to_owned() }).await
    }

    /// Makes a job a dead letter with this `error`. The letter is in its topic about a second later.
    ///
    /// # Errors
    /// As [`Queue::settle`].
    pub async fn reject(&self, receipt: Receipt, error: &str) -> Result<(), QueueError> {
        self.settle(&[receipt], Outcome::Reject { error: error.to_owned() }).await
    }

    /// Applies one outcome to up to 1,000 jobs, with one command for each of their partitions.
    ///
    /// A repetition succeeds and changes nothing, while it is among the last 2,048 takes and settlements of the queue
    /// in that partition.
    ///
    /// # Errors
    /// [`QueueError`]; [`QueueError::Stale`] if leases have ended.
    pub fn settle<'a>(&'a self, receipts: &'a [Receipt], outcome: Outcome) -> BoxFuture<'a, Result<(), QueueError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            within("number of receipts", receipts.len(), 1..=JOBS_MAX)?;
            let settlement = outcome.checked()?;
            self.check().await?;
            if matches!(settlement, Settlement::Postpone { .. }) {
                self.require(ClusterVersion::V4, "postponing a job").await?;
            }
            self.settle_as(receipts, &settlement).await
        })
    }

    pub(super) async fn settle_as(&self, receipts: &[Receipt], settlement: &Settlement) -> Result<(), QueueError> {
        let mut by_group: BTreeMap<GroupId, Vec<Lease>> = BTreeMap::new();
        receipts.iter().for_each(|receipt| by_group.entry(receipt.group).or_default().push(receipt.lease));
        let mut sources = self.sources().await?;
        if !by_group.keys().all(|group| sources.iter().any(|source| source.meta.group == *group)) {
            sources = self.latest_sources().await?;
        }
        let settled = by_group.into_iter().map(async |(group, leases)| {
            let stale = match sources.iter().find(|source| source.meta.group == group) {
                Some(source) => self.settle_in(source, leases, settlement).await?,
                // The receipt is of another topic, or of one that was deleted.
                None => leases,
            };
            Ok::<_, QueueError>(stale.into_iter().map(move |lease| Receipt { group, lease }))
        });
        let stale = join_all(settled).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let stale: Vec<Receipt> = stale.into_iter().flatten().collect();
        if stale.is_empty() { Ok(()) } else { Err(QueueError::Stale(stale)) }
    }

    /// Returns the leases that had ended.
    async fn settle_in(
        &self,
        source: &Source,
        leases: Vec<Lease>,
        settlement: &Settlement,
    ) -> Result<Vec<Lease>, QueueError> {
        let count = leases.len();
        let reply = self.propose(source, Change::Settle { leases, settlement: settlement.clone() }).await?;
        let QueueReply::Settled { stale } = reply else { return Err(self.unexpected(source, &reply)) };
        let counters = self.counters();
        let settled = count.saturating_sub(stale.len()) as u64;
        match settlement {
            Settlement::Acknowledge => counters.handled.fetch_add(settled, Ordering::Relaxed),
            Settlement::Release { .. } | Settlement::Reject { .. } | Settlement::Postpone { .. } => {
                counters.failed.fetch_add(settled, Ordering::Relaxed)
            }
            Settlement::Extend { .. } | Settlement::Undo => 0,
        };
        Ok(stale)
    }
}

fn delay_ms(delay: Duration) -> Result<u64, QueueError> {
    Ok(within("delay", delay, Duration::ZERO..=DELAY_MAX)?.as_micros().div_ceil(1_000) as u64)
}
