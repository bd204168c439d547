//! Logs handlers that compute for too long, because they delay other processes on the same worker and can't be
//! interrupted. Also wakes idle workers to help. Runs on its own thread, since all workers may be blocked.

use std::sync::Arc;
use std::time::Duration;

use crate::process::Process;
use crate::scheduler::{Shared, WorkerTurn};

/// After how many checks an unfinished turn counts as stuck.
const CHECKS: u32 = 4;

/// Starts the watchdog for the workers of `shared`. It stops with them. `find` returns a process by its serial.
pub(crate) fn start(
    shared: Arc<Shared>,
    stuck_after: Duration,
    find: impl Fn(u64) -> Option<Arc<dyn Process>> + Send + 'static,
) {
    let watch = move || {
        let mut seen = vec![TurnWatch::default(); shared.workers()];
        while shared.assist(stuck_after / CHECKS) {
            for (worker, seen) in seen.iter_mut().enumerate() {
                let turn = shared.turn_of(worker);
                if seen.count_repeats(turn) == CHECKS
                    && let Some(process) = find(turn.process_serial)
                {
                    report(&*process, stuck_after);
                }
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("tiebeam-watchdog".to_owned()).spawn(watch) {
        tracing::error!(%error, "could not start the watchdog thread: stuck handlers won't be logged");
    }
}

#[derive(Clone, Default)]
struct TurnWatch {
    turn: WorkerTurn,
    times: u32,
}

impl TurnWatch {
    /// Returns how many times in a row the same turn was seen before.
    fn count_repeats(&mut self, turn: WorkerTurn) -> u32 {
        let is_same = turn == self.turn && turn.process_serial != 0;
        *self = Self { turn, times: if is_same { self.times.saturating_add(1) } else { 0 } };
        self.times
    }
}

fn report(process: &dyn Process, stuck_after: Duration) {
    let pid = process.pid();
    let kind = process.kind();
    let handling = process.handling().unwrap_or("nothing");
    tracing::warn!(%pid, kind, handling, ?stuck_after, "handler computes without awaiting and delays other actors");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_turn_that_does_not_end_is_stuck() {
        let mut seen = TurnWatch::default();
        let idle = WorkerTurn::default();
        let first = WorkerTurn { process_serial: 7, turn: 1 };
        let second = WorkerTurn { process_serial: 7, turn: 2 };
        assert_eq!(
            [idle, idle, first, first, first, second, second].map(|turn| seen.count_repeats(turn)),
            [0, 0, 0, 1, 2, 0, 1]
        );
    }
}
