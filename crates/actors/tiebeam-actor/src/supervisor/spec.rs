use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_resilience::Backoff;
use tiebeam_world::lock;

use super::{AutoShutdown, CHILDREN_MAX, ChildError, Intensity, Shutdown, Strategy, Supervisor};
use crate::{Actor, Addr, ExitReason, Pid, Restart, Starter};

/// Starts a child, and returns its pid once its `init` has returned.
pub(super) type Start = Arc<dyn Fn(Starter) -> BoxFuture<'static, Result<Pid, ExitReason>> + Send + Sync>;

/// How long a child has to stop by default.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The [`Actor::time_to_stop`] of a child whose arguments are made anew for each start.
type TimeToStop = Arc<Mutex<Option<Duration>>>;

/// Gives a child the time that it asks for, but at least [`STOP_TIMEOUT`].
fn shutdown_for(time_to_stop: Option<Duration>) -> Shutdown {
    Shutdown::Timeout(time_to_stop.unwrap_or_default().max(STOP_TIMEOUT))
}

/// Describes a child of a supervisor: its id, how it starts, when it restarts, and how it is stopped.
#[derive(Clone)]
pub struct ChildSpec {
    pub(super) id: String,
    pub(super) start: Start,
    pub(super) restart: Restart,
    pub(super) shutdown: Shutdown,
    /// Takes the place of `shutdown`.
    time_to_stop: Option<TimeToStop>,
    pub(super) is_supervisor: bool,
    pub(super) is_significant: bool,
}

impl ChildSpec {
    /// Describes a permanent child that gets 5 s to stop. `start` must start the child with the given [`Starter`],
    /// which links it to the supervisor.
    pub fn new<F, T>(id: impl Into<String>, start: impl Fn(Starter) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<T, ExitReason>> + Send + 'static,
        T: Into<Pid>,
    {
        let start: Start = Arc::new(move |starter| {
            let started = start(starter);
            Box::pin(async move { started.await.map(Into::into) })
        });
        Self {
            id: id.into(),
            start,
            restart: Restart::Permanent,
            shutdown: Shutdown::Timeout(STOP_TIMEOUT),
            time_to_stop: None,
            is_supervisor: false,
            is_significant: false,
        }
    }

    /// Describes a child of type `A`. Each start gets a clone of `args`.
    pub fn actor<A: Actor>(id: impl Into<String>, args: A::Args) -> Self
    where
        A::Args: Clone + Sync,
    {
        let shutdown = shutdown_for(A::time_to_stop(&args));
        Self::new(id, move |starter| starter.spawn::<A>(args.clone())).shutdown(shutdown)
    }

    /// Gives the child the time that its last start has stored in `time_to_stop`.
    pub(crate) fn stopping_within(self, time_to_stop: TimeToStop) -> Self {
        Self { time_to_stop: Some(time_to_stop), ..self }
    }

    /// Returns how the running child is stopped.
    pub(super) fn current_shutdown(&self) -> Shutdown {
        match &self.time_to_stop {
            Some(time_to_stop) => shutdown_for(*lock(time_to_stop)),
            None => self.shutdown,
        }
    }

    /// Describes a child that is a supervisor. It gets unlimited time to stop.
    pub fn supervisor(id: impl Into<String>, spec: SupervisorSpec) -> Self {
        Self::new(id, move |starter| spec.clone().start(starter)).is_supervisor()
    }

    /// Returns the child's id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns when the child is restarted.
    #[must_use]
    pub const fn restart(&self) -> Restart {
        self.restart
    }

    /// Marks the child as a supervisor, which gets unlimited time to stop. For specs that were created with
    /// [`ChildSpec::new`].
    #[must_use]
    pub fn is_supervisor(self) -> Self {
        Self { is_supervisor: true, shutdown: Shutdown::Infinity, ..self }
    }

    /// Always restarts the child. The default.
    #[must_use]
    pub fn permanent(self) -> Self {
        Self { restart: Restart::Permanent, ..self }
    }

    /// Restarts the child only after an abnormal end.
    #[must_use]
    pub fn transient(self) -> Self {
        Self { restart: Restart::Transient, ..self }
    }

    /// Never restarts the child.
    #[must_use]
    pub fn temporary(self) -> Self {
        Self { restart: Restart::Temporary, ..self }
    }

    /// Makes the child significant: its end may end the supervisor. For a transient child only a normal end or a
    /// shutdown counts, for a temporary child any end.
    ///
    /// The supervisor refuses the spec if the child is permanent, or if the supervisor's [`AutoShutdown`] is
    /// [`Never`](AutoShutdown::Never).
    #[must_use]
    pub fn significant(self) -> Self {
        Self { is_significant: true, ..self }
    }

    /// Sets how the child is stopped.
    #[must_use]
    pub fn shutdown(self, shutdown: Shutdown) -> Self {
        Self { shutdown, ..self }
    }
}

impl ChildSpec {
    /// # Errors
    /// [`ChildError::Significant`] if the child is significant and must not be.
    pub(super) fn check(&self, auto_shutdown: AutoShutdown) -> Result<(), ChildError> {
        let may_be_significant = self.restart != Restart::Permanent && auto_shutdown != AutoShutdown::Never;
        if self.is_significant && !may_be_significant {
            return Err(ChildError::Significant { id: self.id.clone() });
        }
        Ok(())
    }
}

impl fmt::Debug for ChildSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("ChildSpec");
        debug.field("id", &self.id).field("restart", &self.restart).field("shutdown", &self.shutdown);
        debug.finish_non_exhaustive()
    }
}

/// Describes a [`Supervisor`].
#[derive(Clone, Debug)]
pub struct SupervisorSpec {
    pub(super) strategy: Strategy,
    pub(super) auto_shutdown: AutoShutdown,
    pub(super) limit: RestartLimit,
    pub(super) children: Vec<ChildSpec>,
}

/// How a supervisor deals with children that fail again and again.
#[derive(Clone, Copy, Debug)]
pub(super) enum RestartLimit {
    Intensity(Intensity),
    Backoff(Backoff),
}

impl SupervisorSpec {
    /// Describes a supervisor without children.
    #[must_use]
    pub fn new(strategy: Strategy) -> Self {
        let auto_shutdown = AutoShutdown::Never;
        let limit = RestartLimit::Intensity(Intensity::default());
        Self { strategy, auto_shutdown, limit, children: Vec::new() }
    }

    /// Restarts only the child that ended.
    #[must_use]
    pub fn one_for_one() -> Self {
        Self::new(Strategy::OneForOne)
    }

    /// Restarts all children when one of them ends.
    #[must_use]
    pub fn one_for_all() -> Self {
        Self::new(Strategy::OneForAll)
    }

    /// Restarts the child that ended and the children after it.
    #[must_use]
    pub fn rest_for_one() -> Self {
        Self::new(Strategy::RestForOne)
    }

    /// Allows this many restarts within `period`, counted over all children. One more ends the supervisor.
    #[must_use]
    pub fn intensity(self, restarts: u32, period: Duration) -> Self {
        Self { limit: RestartLimit::Intensity(Intensity { restarts, period }), ..self }
    }

    /// Makes a supervisor that never gives up. This replaces the [`intensity`](Self::intensity).
    ///
    /// A child is restarted at once, unless it has failed more than three times in a row without running for a second.
    /// Then each restart waits: at first between half and all of `first`, then twice as long each time, up to `max`.
    /// A child that can't start is tried again in the same way, and doesn't fail the start of the supervisor.
    #[must_use]
    pub fn backoff(self, first: Duration, max: Duration) -> Self {
        Self { limit: RestartLimit::Backoff(Backoff { first, max }), ..self }
    }

    /// Sets whether the supervisor ends with its significant children.
    #[must_use]
    pub fn auto_shutdown(self, auto_shutdown: AutoShutdown) -> Self {
        Self { auto_shutdown, ..self }
    }

    /// Adds a child after the others.
    #[must_use]
    pub fn child(mut self, spec: ChildSpec) -> Self {
        self.children.push(spec);
        self
    }

    /// Starts the supervisor and its children with `starter`, as [`Starter::spawn`] would. This compiles faster,
    /// because the supervisor's code is not compiled again.
    ///
    /// # Errors
    /// Returns the reason why a child did not start. The others were stopped.
    pub fn start(self, starter: Starter) -> BoxFuture<'static, Result<Addr<Supervisor>, ExitReason>> {
        Box::pin(starter.spawn::<Supervisor>(self))
    }

    /// # Errors
    /// The reason to report to the starter: duplicate ids, a child that can't be significant, or too many children.
    pub(super) fn check(&self) -> Result<(), ExitReason> {
        if self.children.len() > CHILDREN_MAX {
            return Err(ExitReason::Other(format!("more than {CHILDREN_MAX} children")));
        }
        let mut ids = BTreeSet::new();
        for child in &self.children {
            if !ids.insert(&child.id) {
                return Err(ExitReason::Other(format!("two children have the id {:?}", child.id)));
            }
        }

        for child in &self.children {
            child.check(self.auto_shutdown).map_err(|error| ExitReason::Other(error.to_string()))?;
        }
        Ok(())
    }
}
