use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::backlog::Backlog;
use super::search::{Leaders, Search};
use super::take_window::TakeWindow;
use crate::fetch::record_cache::RecordCache;

/// The number of queues at which a client forgets those that no take uses.
const QUEUES_REMEMBERED_MAX: usize = 256;

/// The state that all takes of one client share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(super) records: RecordCache,
    /// By topic and queue.
    queues: Mutex<BTreeMap<[Arc<str>; 2], Arc<Waiting>>>,
}

/// The takes of one queue wait in line while no job is known, and only the first watches the partitions.
#[derive(Default)]
pub(super) struct Waiting {
    pub(super) search: tokio::sync::Mutex<Option<Search>>,
    pub(super) leaders: Leaders,
    pub(super) backlog: Backlog,
    /// By leader, so that one that is dead holds up no takes from the others.
    windows: Mutex<BTreeMap<Option<NodeId>, Arc<TakeWindow>>>,
}

impl Waiting {
    /// Returns the window for takes from `leader`. Partitions whose leader is unknown share one.
    pub(super) fn window_to(&self, leader: Option<NodeId>) -> Arc<TakeWindow> {
        Arc::clone(lock(&self.windows).entry(leader).or_default())
    }
}

impl Shared {
    pub(super) fn waiting(&self, topic: &Arc<str>, queue: &Arc<str>) -> Arc<Waiting> {
        let mut queues = lock(&self.queues);
        let key = [Arc::clone(topic), Arc::clone(queue)];
        if queues.len() >= QUEUES_REMEMBERED_MAX && !queues.contains_key(&key) {
            queues.retain(|_, waiting| Arc::strong_count(waiting) > 1);
        }
        Arc::clone(queues.entry(key).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_that_wait_for_one_leader_leave_room_for_those_from_another() {
        let waiting = Waiting::default();
        let dead = waiting.window_to(Some(NodeId(1)));
        let _stuck: Vec<_> = std::iter::from_fn(|| dead.try_enter()).collect();

        assert!(waiting.window_to(Some(NodeId(1))).try_enter().is_none());
        assert!(waiting.window_to(Some(NodeId(2))).try_enter().is_some());
    }
}
