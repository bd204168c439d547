//! The timers of one actor.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock};

use crate::process::Process;
use crate::signal::Signal;

/// The tags of the timers that have not fired, by deadline and id.
type Waiting = Mutex<BTreeMap<(Instant, u64), u64>>;

/// Sends timer signals in the order of their deadlines.
///
/// Each timer has a task. Tokio runs tasks that are ready in any order, so a task also fires all earlier timers.
#[derive(Default)]
pub(crate) struct Timers {
    /// The deadline and the task of each timer whose signal the actor has not handled, by id.
    pending: BTreeMap<u64, (Instant, TaskGuard)>,
    waiting: Option<Arc<Waiting>>,
    last_id: u64,
}

impl Timers {
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Starts a timer that signals `process` after `delay`. Returns its id.
    pub(crate) fn start(&mut self, process: Arc<dyn Process>, delay: Duration, tag: u64) -> u64 {
        self.last_id += 1;
        let deadline = tiebeam_world::now() + delay;
        let id = self.last_id;
        let waiting = Arc::clone(self.waiting.get_or_insert_default());
        lock(&waiting).insert((deadline, id), tag);
        let task = tiebeam_world::spawn("actor.timer", async move {
            // On a busy node the task may start after the deadline. A sleep would last until tokio's next millisecond.
            if tiebeam_world::now() <= deadline {
                tiebeam_world::sleep_until(deadline).await;
            }
            fire_through(&waiting, (deadline, id), &*process);
        });
        self.pending.insert(id, (deadline, task.into_guard()));
        id
    }

    /// Ends a timer. Returns whether it was pending.
    pub(crate) fn remove(&mut self, id: u64) -> bool {
        let (Some((deadline, _)), Some(waiting)) = (self.pending.remove(&id), &self.waiting) else { return false };
        lock(waiting).remove(&(deadline, id));
        true
    }

    /// Ends all timers.
    pub(crate) fn clear(&mut self) {
        self.pending.clear();
        self.waiting = None;
    }
}

/// Fires the timers up to and including `last`. Holds the lock meanwhile, so that no other task overtakes them.
fn fire_through(waiting: &Waiting, last: (Instant, u64), process: &dyn Process) {
    let mut waiting = lock(waiting);
    while let Some(first) = waiting.first_entry().filter(|first| *first.key() <= last) {
        let ((_, id), tag) = first.remove_entry();
        // Fails only if the actor has ended.
        let _ = process.signal(Signal::Timer { id, tag });
    }
}
