use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tiebeam_wire::Instant;

/// The time after which an actor must not run, for example because its lease has expired. It can be extended until it
/// has passed. Clones share one deadline.
///
/// An actor that is started [until](crate::Starter::until) a deadline checks it before each message, and before a
/// handler continues after an await. So an actor whose operating system process was paused notices the deadline before
/// it does anything else. It then ends with [`ExitReason::Other`](crate::ExitReason::Other) of `deadline is over`.
///
/// A handler that computes without awaiting is not interrupted. Tasks and linked actors end with the actor, not before
/// it. The deadline wakes no actor that waits for something else: to end such an actor in time, send it an exit signal.
#[derive(Clone)]
pub struct Deadline(Arc<AtomicU64>);

/// The text of the exit reason of an actor whose deadline has passed.
pub const DEADLINE_EXCEEDED: &str = "deadline is over";

impl Deadline {
    /// Creates a deadline that passes at `moment`.
    #[must_use]
    pub fn new(moment: Instant) -> Self {
        Self(Arc::new(AtomicU64::new(moment.nanos)))
    }

    /// Extends the deadline to `moment`. An earlier moment changes nothing.
    pub fn extend(&self, moment: Instant) {
        self.0.fetch_max(moment.nanos, Ordering::AcqRel);
    }

    /// Returns the moment at which the deadline passes.
    #[must_use]
    pub fn expires_at(&self) -> Instant {
        Instant { nanos: self.0.load(Ordering::Acquire) }
    }

    /// Returns whether the deadline has passed.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        tiebeam_world::now() >= self.expires_at()
    }

    /// Former name of [`extend`](Self::extend).
    #[doc(hidden)]
    #[deprecated(note = "use `extend`")]
    pub fn put_off(&self, moment: Instant) {
        self.extend(moment);
    }

    /// Former name of [`expires_at`](Self::expires_at).
    #[doc(hidden)]
    #[deprecated(note = "use `expires_at`")]
    #[must_use]
    pub fn moment(&self) -> Instant {
        self.expires_at()
    }

    /// Former name of [`has_passed`](Self::has_passed).
    #[doc(hidden)]
    #[deprecated(note = "use `has_passed`")]
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.has_passed()
    }
}

impl fmt::Debug for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Deadline({:?})", self.expires_at())
    }
}
