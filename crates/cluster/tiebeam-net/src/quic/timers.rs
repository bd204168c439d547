//! The timers of connections.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Instant;

use quinn_proto::ConnectionHandle;
use tiebeam_world::lock;
use tokio::sync::Notify;

/// The deadlines of some connections, at most one for each.
#[derive(Debug, Default)]
pub(super) struct Timers {
    armed: Mutex<BTreeSet<(Instant, usize)>>,
    first_changed: Notify,
}

impl Timers {
    /// Replaces the `previous` deadline of a connection.
    pub(super) fn arm(&self, connection: ConnectionHandle, previous: Option<Instant>, deadline: Instant) {
        let mut armed = lock(&self.armed);
        let first = armed.first().copied();
        if let Some(previous) = previous {
            armed.remove(&(previous, connection.0));
        }
        armed.insert((deadline, connection.0));

        let has_changed = armed.first() != first.as_ref();
        drop(armed);
        if has_changed {
            self.first_changed.notify_one();
        }
    }

    /// Waits until timers have expired, and returns their connections.
    pub(super) async fn due(&self) -> Vec<(Instant, ConnectionHandle)> {
        loop {
            let (due, next) = self.take(tiebeam_world::std_now());
            if !due.is_empty() {
                return due;
            }
            let changed = self.first_changed.notified();
            match next {
                Some(next) => drop(tiebeam_world::timeout_at(next, changed).await),
                None => changed.await,
            }
        }
    }

    fn take(&self, now: Instant) -> (Vec<(Instant, ConnectionHandle)>, Option<Instant>) {
        let mut armed = lock(&self.armed);
        let mut due = Vec::new();
        while let Some((deadline, connection)) = armed.first().copied() {
            if deadline > now {
                return (due, Some(deadline));
            }
            armed.pop_first();
            due.push((deadline, ConnectionHandle(connection)));
        }
        (due, None)
    }
}
