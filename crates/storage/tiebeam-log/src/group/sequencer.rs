//! Restores the order of a sender's commands that have overtaken each other on their way to the leader.
//!
//! The leader holds a command until it has handed the one before it to the Raft core. That only saves repetitions: a
//! command that can't be held any longer is proposed out of order, and the state machine must refuse it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_world::lock;
use tokio::sync::{Notify, Semaphore};

use crate::state_machine::CommandSequence;

/// How long a command waits for the one before it, which may be lost. A client's attempt has more time.
const HOLD_TIME_MAX: Duration = Duration::from_secs(1);

/// The most bytes of commands that one replica holds. Further ones are proposed at once.
const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A sender, its epoch, and one of its sequence numbers.
type Position = (i64, i16, u32);

/// Knows the commands with a sequence that the Raft core has got and not answered.
pub(super) struct Sequencer {
    /// The number of such commands that end at each position. A repeated command can be there twice.
    submitted: Mutex<BTreeMap<Position, usize>>,
    /// Notified when a command is submitted or answered.
    changed: Notify,
    /// A permit for each byte that may be held.
    room: Semaphore,
}

/// Lets the successor of a command pass, until this is dropped.
pub(super) struct Submitted<'a> {
    sequencer: &'a Sequencer,
    end: Position,
}

/// Why a command isn't held until its predecessor has come.
#[derive(Debug, thiserror::Error)]
pub(super) enum HoldError {
    #[error("leader holds {HELD_BYTES_MAX} bytes of commands at most")]
    NoRoom,
    #[error("its predecessor hasn't arrived within {HOLD_TIME_MAX:?}")]
    Timeout,
}

impl Sequencer {
    pub(super) fn new() -> Self {
        Self { submitted: Mutex::default(), changed: Notify::new(), room: Semaphore::new(HELD_BYTES_MAX) }
    }

    pub(super) fn has_predecessor(&self, sequence: CommandSequence) -> bool {
        lock(&self.submitted).contains_key(&(sequence.sender, sequence.epoch, sequence.first))
    }

    pub(super) fn mark_submitted(&self, sequence: CommandSequence) -> Submitted<'_> {
        let end = (sequence.sender, sequence.epoch, sequence.next);
        *lock(&self.submitted).entry(end).or_default() += 1;
        self.changed.notify_waiters();
        Submitted { sequencer: self, end }
    }

    /// Holds a command of `bytes` as long as `must_hold` says so. Asks again when another one is submitted or answered.
    pub(super) async fn hold(&self, bytes: usize, must_hold: impl Fn() -> bool) -> Result<(), HoldError> {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let _room = self.room.try_acquire_many(permits).map_err(|_| HoldError::NoRoom)?;

        let released = async {
            loop {
                // Before the check, so that any later change wakes this task.
                let changed = self.changed.notified();
                if !must_hold() {
                    return;
                }
                changed.await;
            }
        };
        tiebeam_world::timeout(HOLD_TIME_MAX, released).await.map_err(|_| HoldError::Timeout)
    }
}

impl Drop for Submitted<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = lock(&self.sequencer.submitted).entry(self.end) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }

        // A successor that hasn't looked in time finds the command in the state.
        self.sequencer.changed.notify_waiters();
    }
}
