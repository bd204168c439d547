use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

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
    pub(super) window: TakeWindow,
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
