//! Writes the records of workflow code at the leader, wherever the code runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::BoxFuture;
use tiebeam_actor::Pid;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;

use super::unreadable::UnreadableValues;
use crate::command::{Append, Reply, Sleep};
use crate::event::Event;
use crate::operation::Operation;
use crate::proposer::{OutcomeUnknown, Proposer};
use crate::wf::{DEADLY_CODE_PREFIX, Record, UNREADABLE_RESULT_PREFIX, VersionSource};

/// Proposes the records of one run, with the term and the time of the leader.
pub(super) struct Recorder {
    pub(super) id: String,
    pub(super) run_number: u32,
    pub(super) term: u64,
    /// The node that runs the code.
    pub(super) node: u64,
    pub(super) clock: ClusterClock,
    pub(super) version: VersionSource,
    pub(super) proposer: Proposer,
    pub(super) mismatch: Arc<Mismatch>,
}

/// Keeps an instance from getting stuck on one node while another one may have the code that fits its journal, as in a
/// rolling deployment. Does the same for an input or a signal that the code can't read.
pub(super) struct Mismatch {
    /// Whether a further node offers the workflow and hasn't tried this instance.
    pub(super) has_alternative: bool,
    /// The host of the code in this run.
    host: Pid,
    unreadable: UnreadableValues,
    /// Tells whether several nodes offer the workflow now. A run may be older than the new code.
    has_other_hosts: Box<dyn Fn() -> bool + Send + Sync>,
    is_declined: AtomicBool,
    is_unreadable: AtomicBool,
}

impl Recorder {
    pub(super) fn write(&self, record: Record) -> BoxFuture<'static, Result<Reply, OutcomeUnknown>> {
        let Record { position, events, received, sleep } = record;
        if let Some(Event::Stuck { reason }) = events.last()
            && self.mismatch.declines(reason)
        {
            return Box::pin(std::future::ready(Err(OutcomeUnknown(reason.clone()))));
        }
        if self.mismatch.declines_unreadable(&events) {
            let reason = "another node may be able to read the input or the signal".to_owned();
            return Box::pin(std::future::ready(Err(OutcomeUnknown(reason))));
        }

        log_record(&self.id, &events, sleep.as_ref());

        let Self { term, node, .. } = *self;
        let id = self.id.clone();
        let at_ms = self.clock.now_ms();
        let append = Append { id, position, term, node, at_ms, events, received, sleep };
        let operation = Operation::append(self.run_number, append);
        if operation.needs_version_4() && (self.version)() < ClusterVersion::V4 {
            tracing::debug!(instance = self.id, node, "record needs cluster version 4, which this leader lacks");
            let reason = "the host has learnt of cluster version 4 before this leader".to_owned();
            return Box::pin(std::future::ready(Err(OutcomeUnknown(reason))));
        }
        self.proposer.propose_operation(operation)
    }
}

/// Logs a record that ends its instance or puts it to sleep.
pub(super) fn log_record(instance: &str, events: &[Event], sleep: Option<&Sleep>) {
    if let Some(ending) = events.last().and_then(Event::ending) {
        tracing::debug!(instance, ending, "recording the end of the instance");
    } else if let Some(sleep) = sleep {
        tracing::debug!(instance, until_ms = sleep.until_ms, "instance sleeps until its timer or a message");
    }
}

impl Mismatch {
    pub(super) fn new(
        has_alternative: bool,
        host: Pid,
        unreadable: UnreadableValues,
        has_other_hosts: Box<dyn Fn() -> bool + Send + Sync>,
    ) -> Self {
        Self {
            has_alternative,
            host,
            unreadable,
            has_other_hosts,
            is_declined: AtomicBool::new(false),
            is_unreadable: AtomicBool::new(false),
        }
    }

    /// Returns whether the run was declined only because its code can't read the input or a signal.
    pub(super) fn is_unreadable(&self) -> bool {
        self.is_unreadable.load(Ordering::Relaxed)
    }

    /// Returns whether the run has ended because its code doesn't fit the instance, without a record of that.
    pub(super) fn is_declined(&self) -> bool {
        self.is_declined.load(Ordering::Relaxed) || self.is_unreadable()
    }

    /// Takes note of why a run has stopped. A mismatch stops it without a record if newer code has recorded a patch;
    /// then the instance waits for that code however long it takes.
    pub(super) fn run_stopped(&self, why: &str) {
        self.is_declined.fetch_or(is_mismatch(why), Ordering::Relaxed);
    }

    fn declines_unreadable(&self, events: &[Event]) -> bool {
        let declines = self.unreadable.declines(self.host, events, &self.has_other_hosts);
        self.is_unreadable.fetch_or(declines, Ordering::Relaxed);
        declines
    }

    fn declines(&self, reason: &str) -> bool {
        let declines = is_mismatch(reason) && self.has_alternative;
        self.is_declined.fetch_or(declines, Ordering::Relaxed);
        declines
    }
}

fn is_mismatch(reason: &str) -> bool {
    ["code changed: ", UNREADABLE_RESULT_PREFIX, DEADLY_CODE_PREFIX].iter().any(|prefix| reason.starts_with(prefix))
}
