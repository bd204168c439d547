//! Keeps the newest crashes of a node, because operators look for the reason after the actor has restarted.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};

use tiebeam_world::lock;

use super::System;
use crate::{ExitReason, Pid};

/// How many crashes a system keeps.
const CRASHES_MAX: usize = 100;

/// The longest text of a crash that is kept, in bytes.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// A process that ended with a panic or an error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Crash {
    /// When it ended, in milliseconds since 1970.
    pub at_ms: i64,
    /// The pid that it had. A restarted actor has another one.
    pub pid: Pid,
    /// The names under which it was registered on its node.
    pub names: Vec<String>,
    /// The path of its type.
    pub kind: &'static str,
    /// Why it ended.
    pub reason: ExitReason,
    /// The type of the message that it was handling.
    pub handling: Option<&'static str>,
    /// How many messages waited.
    pub queue_len: u64,
    /// Its state, as [`Actor::format_status`](crate::Actor::format_status) described it, up to 4 KiB.
    pub state: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct CrashLog(Mutex<VecDeque<Crash>>);

impl System {
    /// Returns the last 100 processes of this node that ended with a panic or an error, the newest first.
    #[must_use]
    pub fn crashes(&self) -> Vec<Crash> {
        self.crash_log().iter().cloned().collect()
    }

    /// Counts and keeps a crash. Adds the names of its process, which must not be free yet.
    pub(crate) fn record_crash(&self, mut crash: Crash) {
        self.inner.crashes.fetch_add(1, Ordering::Relaxed);
        crash.names = self.names().of(crash.pid);
        if let Some(state) = &mut crash.state {
            truncate_text(state);
        }
        if let ExitReason::Panic(text) | ExitReason::Other(text) = &mut crash.reason {
            truncate_text(text);
        }
        self.report(Incident::Crash(&crash));
        let mut crashes = self.crash_log();
        crashes.truncate(CRASHES_MAX - 1);
        crashes.push_front(crash);
    }

    fn crash_log(&self) -> MutexGuard<'_, VecDeque<Crash>> {
        lock(&self.inner.crash_log.0)
    }
}

fn truncate_text(text: &mut String) {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
}

/// A failure of a process, or the reaction of its supervisor.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum Incident<'a> {
    /// A process has ended abnormally.
    Crash(&'a Crash),
    /// A supervisor restarts a child, which is named by its id, or else by its type.
    Restart { supervisor: Pid, child: &'a str },
    /// A supervisor ends, because the failure of this child exceeds its restart intensity.
    GiveUp { supervisor: Pid, child: &'a str },
}

pub(super) type IncidentObserver = std::sync::OnceLock<Box<dyn Fn(Incident<'_>) + Send + Sync>>;

impl System {
    /// Makes the system call `observer` for each incident. It runs within the turn of the process, and so must not
    /// block. Only the first call has an effect.
    #[doc(hidden)]
    pub fn observe_incidents(&self, observer: impl Fn(Incident<'_>) + Send + Sync + 'static) {
        // An error means that an observer is set already.
        let _ = self.inner.incident_observer.set(Box::new(observer));
    }

    pub(crate) fn report(&self, incident: Incident<'_>) {
        if let Some(observer) = self.inner.incident_observer.get() {
            observer(incident);
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn newest_crashes_are_kept_and_long_states_cut() {
        let system = System::new(NodeId(1), Incarnation(1));
        for serial in 0..150 {
            let pid = Pid { node: NodeId(1), incarnation: Incarnation(1), serial };
            let kind = "Counter";
            let reason = ExitReason::Kill;
            let state = Some("ü".repeat(TEXT_BYTES_MAX));
            let at_ms = 0;
            let names = Vec::new();
            let handling = None;
            let queue_len = 0;
            system.record_crash(Crash { at_ms, pid, names, kind, reason, handling, queue_len, state });
        }
        let crashes = system.crashes();
        let serials: Vec<u64> = crashes.iter().map(|crash| crash.pid.serial).collect();
        assert_eq!(serials, (50..150).rev().collect::<Vec<_>>());
        assert_eq!(crashes[0].state.as_ref().map(String::len), Some(TEXT_BYTES_MAX));
    }
}
