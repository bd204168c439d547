//! Tells why an instance that isn't asleep makes no progress.
//!
//! Only the engine of the leader knows that. It publishes a view, from which the leader's replica answers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};

use serde::{Deserialize, Serialize};
use tiebeam_world::lock;

use crate::dispatcher::WaitReason;
use crate::permits::Permits;

/// What holds an instance back. The order of fields is part of the wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Waiting {
    /// What it waited for at most a second ago, other than its own tasks, timers and signals.
    pub cause: Option<WaitCause>,
    /// Whether it was cancelled and hasn't handled that yet.
    pub is_cancel_pending: bool,
}

/// What an instance waits for. Its text is `capacity`, `limit`, `code` or `endpoint:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitCause {
    /// It is in the backlog of its definition.
    Backlog(WaitReason),
    /// One of its requests waits for a limit of this endpoint.
    Endpoint(String),
}

impl fmt::Display for WaitCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Backlog(reason) => f.write_str(reason.as_str()),
            Self::Endpoint(endpoint) => write!(f, "endpoint:{endpoint}"),
        }
    }
}

/// Identifies a queue of the backlog. Code and a deployed definition can have the same name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueKey {
    pub(crate) definition: Arc<str>,
    pub(crate) is_code: bool,
}

/// The backlog of a partition at one moment. It has no entry for each queued instance, since there may be a million.
#[derive(Debug, Default)]
pub(crate) struct BacklogView {
    /// For each queue with instances.
    pub(crate) queues: BTreeMap<QueueKey, QueueView>,
    /// The queue numbers of the instances that run.
    pub(crate) running: Vec<u64>,
    /// The first queue number that the engine hadn't seen.
    pub(crate) next_queue_number: u64,
}

/// Why the instances of one queue wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueueView {
    pub(crate) reason: WaitReason,
    /// The highest queue number of an instance that needs newer code. Instances that have begun are tried in order, so
    /// all of them up to this one need it too.
    pub(crate) last_ahead_of_code: Option<u64>,
}

impl QueueView {
    pub(crate) fn reason_of(self, queue_number: u64, has_begun: bool) -> WaitReason {
        if has_begun && Some(queue_number) <= self.last_ahead_of_code { WaitReason::Code } else { self.reason }
    }
}

/// What the engine of one term publishes.
#[derive(Debug)]
pub(crate) struct EngineView {
    backlog: Mutex<BacklogView>,
    permits: Permits,
}

/// Leads from a replica to the view of its engine, while it has one. It isn't replicated.
#[derive(Clone, Debug, Default)]
pub(crate) struct EngineSlot(Arc<Mutex<Weak<EngineView>>>);

impl EngineView {
    pub(crate) fn publish(&self, backlog: BacklogView) {
        *lock(&self.backlog) = backlog;
    }
}

impl EngineSlot {
    /// Returns a new view, which the replica reads until it is dropped.
    pub(crate) fn attach(&self, permits: Permits) -> Arc<EngineView> {
        let view = Arc::new(EngineView { backlog: Mutex::default(), permits });
        *lock(&self.0) = Arc::downgrade(&view);
        view
    }

    /// Returns what the instance `id` waits for, which has this place in the run queue.
    pub(crate) fn cause(&self, id: &str, key: &QueueKey, queue_number: u64, has_begun: bool) -> Option<WaitCause> {
        let view = lock(&self.0).upgrade()?;
        let reason = {
            let backlog = lock(&view.backlog);
            let is_queued = queue_number < backlog.next_queue_number && !backlog.running.contains(&queue_number);
            backlog.queues.get(key).filter(|_| is_queued).map(|queue| queue.reason_of(queue_number, has_begun))
        };
        reason.map(WaitCause::Backlog).or_else(|| view.permits.awaited_endpoint(id).map(WaitCause::Endpoint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::search::{IndexAnswer, IndexQuery};

    #[test]
    fn query_and_its_answers_match_golden_bytes() {
        assert_eq!(IndexQuery::Waiting { id: "a".to_owned() }.encode(), [4, 3, 1, b'a']);
        let answer = |cause| IndexAnswer::Waiting(Waiting { cause: Some(cause), is_cancel_pending: true }).encode();
        assert_eq!(answer(WaitCause::Backlog(WaitReason::Code)), [4, 4, 1, 0, 2, 1][..]);
        assert_eq!(answer(WaitCause::Endpoint("h".to_owned())), [4, 4, 1, 1, 1, b'h', 1][..]);
    }
}
