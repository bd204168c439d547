//! The permit of a running instance, which it gives up while it only waits for descendants of its own definition.

use std::sync::Mutex;
use std::task::{Context, Poll};

use futures::task::AtomicWaker;
use tiebeam_world::lock;

use super::limit::{Subject, Turn};
use super::table::{Permit, Permits};

/// The permit of a running instance. The default is that of an instance to which no limit applies.
#[derive(Debug, Default)]
pub(crate) struct InstancePermit {
    state: Mutex<State>,
    /// Wakes the instance when it no longer needs the permit that it waits for.
    waker: AtomicWaker,
}

#[derive(Debug, Default)]
enum State {
    /// The permit is granted, or will be.
    Requested(Permit),
    Released(Permits, Subject),
    #[default]
    Exempt,
}

impl InstancePermit {
    pub(crate) const fn new(permit: Permit) -> Self {
        Self { state: Mutex::new(State::Requested(permit)), waker: AtomicWaker::new() }
    }

    /// Notes that the instance only waits for its children, until [`Self::request`].
    pub(crate) fn mark_waiting(&self) {
        if let State::Requested(permit) = &*lock(&self.state) {
            permit.mark_waiting();
        }
    }

    /// Lets another instance have the permit.
    pub(crate) fn release(&self) {
        let mut state = lock(&self.state);
        if let State::Requested(permit) = &*state {
            let (permits, subject) = permit.origin();
            *state = State::Released(permits, subject);
            self.waker.wake();
        }
    }

    /// Asks for a released or freed permit again, ahead of the instances that haven't begun.
    pub(crate) fn request(&self) {
        let mut state = lock(&self.state);
        let (permits, subject) = match &*state {
            State::Released(permits, subject) => (permits.clone(), subject.clone()),
            State::Requested(permit) => {
                // This comes first, since the permit can be freed for as long as the instance counts as waiting.
                permit.mark_working();
                if !permit.is_freed() {
                    return;
                }
                permit.origin()
            }
            State::Exempt => return,
        };
        *state = State::Requested(permits.request(subject, Turn::Resume, ""));
    }

    /// Lets the instance go on without the permit, unless it has it.
    pub(crate) fn waive(&self) {
        let mut state = lock(&self.state);
        if let State::Requested(permit) = &mut *state
            && permit.is_granted()
            && !permit.is_freed()
        {
            return;
        }
        *state = State::Exempt;
        self.waker.wake();
    }

    /// Is pending while the permit is requested and not granted.
    pub(crate) fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        let State::Requested(permit) = &mut *state else { return Poll::Ready(()) };
        self.waker.register(cx.waker());
        permit.poll_granted(cx)
    }
}
