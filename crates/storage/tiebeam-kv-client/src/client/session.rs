//! Assigns request ids to the transactions of a handle.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::message::{RequestId, SEQUENCE_WINDOW};

/// The session of a handle and its clones. It is opened when it is first needed, and again after the store has dropped
/// it.
#[derive(Debug, Default)]
pub(super) struct Session {
    window: Mutex<Window>,
    /// Wakes callers that wait for a request id.
    pub(super) slot_freed: Notify,
    /// Locked while a session is opened, so that concurrent callers open only one.
    pub(super) opening: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Window {
    id: Option<u64>,
    next: u64,
    pending: BTreeSet<u64>,
}

/// Why no request id is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoRequestId {
    /// No session is open.
    NoSession,
    /// The oldest pending request is too far behind.
    WindowFull,
}

/// A request id that counts as pending until this value is dropped.
#[derive(Debug)]
pub(super) struct PendingRequest<'a> {
    session: &'a Session,
    pub(super) id: RequestId,
}

impl Session {
    pub(super) fn begin_request(&self) -> Result<PendingRequest<'_>, NoRequestId> {
        let mut window = self.window();
        let session = window.id.ok_or(NoRequestId::NoSession)?;
        let sequence = window.next;
        let lowest_pending = window.pending.first().copied().unwrap_or(sequence);
        if sequence - lowest_pending >= SEQUENCE_WINDOW {
            return Err(NoRequestId::WindowFull);
        }
        window.next += 1;
        window.pending.insert(sequence);
        Ok(PendingRequest { session: self, id: RequestId { session, sequence, lowest_pending } })
    }

    pub(super) fn is_open(&self) -> bool {
        self.window().id.is_some()
    }

    pub(super) fn set_open(&self, id: u64) {
        *self.window() = Window { id: Some(id), ..Window::default() };
    }

    /// Marks a session as dropped by the store.
    pub(super) fn set_expired(&self, id: u64) {
        let mut window = self.window();
        if window.id == Some(id) {
            *window = Window::default();
        }
    }

    /// Gives up a session whose id is below `id_min`. Its pending requests continue.
    pub(super) fn close_below(&self, id_min: u64) {
        let mut window = self.window();
        if window.id.is_some_and(|id| id < id_min) {
            *window = Window::default();
        }
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        lock(&self.window)
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        let mut window = self.session.window();
        if window.id == Some(self.id.session) {
            window.pending.remove(&self.id.sequence);
        }
        drop(window);
        self.session.slot_freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_pending_number_is_sent_with_each_request() {
        let session = Session::default();
        assert_eq!(session.begin_request().unwrap_err(), NoRequestId::NoSession);
        session.set_open(7);
        let a = session.begin_request().unwrap();
        let b = session.begin_request().unwrap();
        assert_eq!((a.id.sequence, b.id.lowest_pending), (0, 0));
        drop(b);
        assert_eq!(session.begin_request().unwrap().id, RequestId { session: 7, sequence: 2, lowest_pending: 0 });
        drop(a);
        assert_eq!(session.begin_request().unwrap().id, RequestId { session: 7, sequence: 3, lowest_pending: 3 });
    }

    #[test]
    fn pending_request_blocks_others_only_beyond_the_window() {
        let session = Session::default();
        session.set_open(7);
        let stuck = session.begin_request().unwrap();
        for _ in 1..SEQUENCE_WINDOW {
            session.begin_request().unwrap();
        }
        assert_eq!(session.begin_request().unwrap_err(), NoRequestId::WindowFull);
        drop(stuck);
        session.begin_request().unwrap();
    }

    /// Numbers start again with each session. Dropping a request of an old session must not free a number of the new
    /// one.
    #[test]
    fn requests_of_an_expired_session_have_no_effect() {
        let session = Session::default();
        session.set_open(7);
        let former = session.begin_request().unwrap();
        session.set_expired(7);
        session.set_open(8);
        let _first = session.begin_request().unwrap();
        drop(former);
        assert_eq!(session.begin_request().unwrap().id, RequestId { session: 8, sequence: 1, lowest_pending: 0 });
    }
}
