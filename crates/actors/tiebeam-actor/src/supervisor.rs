//! Supervisors start other actors and restart them when they crash.
//!
//! A supervisor is an actor that traps exits and is linked to its children, so the end of a child arrives as
//! [`Info::Exit`]. `Supervisor::child_exited` begins there. The decisions are pure logic in `plan`, `intensity` and
//! `failures`; `child` starts and stops one child; `addr` has the requests that other actors can make.

mod addr;
mod child;
mod dynamic;
mod error;
mod failures;
mod intensity;
mod partition;
mod plan;
mod spec;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_world::now;

pub use child::{ChildCounts, Shutdown};
pub use dynamic::{DynamicSpec, DynamicSupervisor};
pub use error::ChildError;
pub use intensity::Intensity;
pub use partition::PartitionSupervisor;
pub use plan::{AutoShutdown, Strategy};
pub use spec::{ChildSpec, SupervisorSpec};

use crate::{Actor, ChildInfo, ChildState, ChildStatus, Ctx, ExitReason, Incident, Info, Restart};
use addr::RetryRestart;
use child::Child;
use intensity::Restarts;
use plan::RestartDecision;
use spec::RestartLimit;

/// The largest number of children of a [`Supervisor`]. For more children, use a [`DynamicSupervisor`].
const CHILDREN_MAX: usize = 1024;

/// Supervises a fixed list of children, each of which is described by a [`ChildSpec`].
///
/// Children start in order, each after the `init` of the previous one, and stop in reverse order. When a child ends,
/// its [`Restart`] policy and the supervisor's [`Strategy`] determine which children restart. A failed restart counts
/// as a restart and is tried again. If there are more restarts than the [`Intensity`] allows, counted over all
/// children, the supervisor stops its children and ends with [`ExitReason::Shutdown`]. Its own supervisor decides what
/// follows. A supervisor with [`backoff`](SupervisorSpec::backoff) never ends this way, and pauses between restarts.
///
/// When a [significant](ChildSpec::significant) child ends and is not restarted, the supervisor may end too, depending
/// on its [`AutoShutdown`]. It first stops the other children and then ends with [`ExitReason::Shutdown`]. Children
/// that the supervisor stopped itself, or that never started, don't count.
///
/// ```
/// # use std::time::Duration;
/// # use tiebeam_actor::{Agent, ChildSpec, ExitReason, Supervisor, SupervisorSpec, System};
/// # async fn example(system: System) -> Result<(), ExitReason> {
/// let spec = SupervisorSpec::one_for_one()
///     .intensity(5, Duration::from_secs(10))
///     .child(ChildSpec::actor::<Agent<u64>>("hits", 0))
///     .child(ChildSpec::actor::<Agent<u64>>("misses", 0).transient());
/// let supervisor = system.spawn::<Supervisor>(spec).await?;
/// # Ok(())
/// # }
/// ```
///
/// Further reading: `supervisor.erl` of OTP 24 and later; "Supervisor Behaviour" in its design principles.
pub struct Supervisor {
    strategy: Strategy,
    auto_shutdown: AutoShutdown,
    limiter: Limiter,
    /// In the order in which they start.
    children: Vec<Child>,
}

/// The state of a [`RestartLimit`].
enum Limiter {
    Intensity(Restarts),
    Backoff {
        backoff: Backoff,
        /// The number of pauses so far. It is the tag of the last timer.
        pauses: u64,
    },
}

/// A wait before a restart.
#[derive(Clone, Copy)]
struct Pause {
    duration: Duration,
    /// The tag of the timer that ends it. The children that wait for it store the same tag.
    tag: u64,
}

impl Supervisor {
    fn position(&self, id: &str) -> Result<usize, ChildError> {
        let found = self.children.iter().position(|child| child.spec.id == id);
        found.ok_or_else(|| ChildError::Missing { id: id.to_owned() })
    }

    /// Handles the end of the child at `index`.
    async fn child_exited(&mut self, index: usize, reason: &ExitReason, ctx: &mut Ctx<Self>) {
        let child = &mut self.children[index];
        tracing::info!(supervisor = %ctx.pid(), child = child.spec.id, %reason, "child ended");
        child.state = ChildState::Stopped;
        let is_significant = child.spec.is_significant;

        match plan::restart_decision(child.spec.restart, reason) {
            RestartDecision::Restart => {
                child.record_failure(reason.clone());
                return self.restart(index, ctx).await;
            }
            RestartDecision::KeepSpec => {
                tracing::debug!(supervisor = %ctx.pid(), child = child.spec.id, "transient child stays stopped");
            }
            RestartDecision::RemoveSpec => {
                tracing::debug!(supervisor = %ctx.pid(), child = child.spec.id, "temporary child is removed");
                self.children.remove(index);
            }
        }

        let others = self.children.iter().filter(|child| child.spec.is_significant).map(|child| child.state);
        if is_significant && plan::shuts_down(self.auto_shutdown, others) {
            tracing::info!(supervisor = %ctx.pid(), "significant children have ended: the supervisor ends");
            ctx.stop(ExitReason::Shutdown);
        }
    }

    /// Restarts the child at `index`, and the other children that the strategy includes, now or after a pause. Ends the
    /// supervisor if the restart intensity is exceeded.
    async fn restart(&mut self, index: usize, ctx: &mut Ctx<Self>) {
        let child = &mut self.children[index];
        let pause = match &mut self.limiter {
            Limiter::Intensity(restarts) => {
                if !restarts.record(now()) {
                    let child = child.spec.id.as_str();
                    tracing::error!(supervisor = %ctx.pid(), child, "restart intensity exceeded: the supervisor ends");
                    ctx.system().report(Incident::GiveUp { supervisor: ctx.pid(), child });
                    return ctx.stop(ExitReason::Shutdown);
                }
                None
            }
            Limiter::Backoff { backoff, pauses } => {
                *pauses += 1;
                let tag = *pauses;
                child.failures.pause(*backoff, tiebeam_world::random()).map(|duration| Pause { duration, tag })
            }
        };

        ctx.system().count_restart(ctx.pid(), &child.spec.id);
        child.failures.restarts += 1;
        tracing::debug!(
            supervisor = %ctx.pid(),
            child = child.spec.id,
            strategy = ?self.strategy,
            restarts = child.failures.restarts,
            pause = ?pause.map(|pause| pause.duration),
            "restarting a child"
        );
        let scope = self.stop_scope(index, ctx).await;
        match pause {
            None => self.start_scope(scope, ctx).await,
            Some(pause) => self.start_scope_after(pause, scope, ctx),
        }
    }

    /// Stops the children that restart together with the one at `index`. Returns the positions of all of them.
    async fn stop_scope(&mut self, index: usize, ctx: &Ctx<Self>) -> Range<usize> {
        let scope = plan::scope(self.strategy, index, self.children.len());
        for position in scope.clone().rev().filter(|position| *position != index) {
            self.children[position].stop(ctx.system()).await;
        }

        // Temporary children are stopped with the others but never restarted.
        let removed = self.children.extract_if(scope.clone(), |child| child.spec.restart == Restart::Temporary).count();
        scope.start..scope.end - removed
    }

    /// Starts the children at `positions` in order, up to the first one that fails.
    async fn start_scope(&mut self, positions: impl IntoIterator<Item = usize>, ctx: &mut Ctx<Self>) {
        let mut positions = positions.into_iter();
        while let Some(position) = positions.next() {
            self.publish_start(position, ctx);
            let child = &mut self.children[position];
            let reason = match child.start(ctx.starter()).await {
                Ok(_) | Err(ExitReason::Ignore) => continue,
                Err(reason) => reason,
            };

            tracing::warn!(supervisor = %ctx.pid(), child = child.spec.id, %reason, "child failed to restart");
            child.record_failure(reason);
            let retry = RetryRestart(child.spec.id.clone());

            // The retry starts the others, too.
            for later in positions {
                self.children[later].state = ChildState::Stopped;
                self.children[later].pause_tag = None;
            }

            // The retry goes through the mailbox, so that the supervisor handles other requests in between.
            return ctx.addr().cast(retry).await;
        }
    }

    /// Lets the children in `scope` wait for `pause`. [`Self::pause_ended`] starts them.
    fn start_scope_after(&mut self, pause: Pause, scope: Range<usize>, ctx: &mut Ctx<Self>) {
        // The timer of a child that was stopped meanwhile finds nothing to do.
        ctx.send_after(pause.duration, pause.tag);
        for child in &mut self.children[scope] {
            child.state = ChildState::Restarting;
            child.pause_tag = Some(pause.tag);
        }
    }

    /// Starts the children that waited for the timer `tag`.
    async fn pause_ended(&mut self, tag: u64, ctx: &mut Ctx<Self>) {
        let is_waiting = |position: &usize| self.children[*position].pause_tag == Some(tag);
        let waiting: Vec<usize> = (0..self.children.len()).filter(is_waiting).collect();
        self.start_scope(waiting, ctx).await;
    }

    /// Starts the children of a supervisor that backs off. Those that fail are tried again.
    async fn start_with_retries(&mut self, specs: Vec<ChildSpec>, ctx: &mut Ctx<Self>) {
        self.children = specs.into_iter().map(Child::new).collect();

        let all = 0..self.children.len();
        match self.strategy {
            Strategy::OneForOne => {
                for position in all {
                    self.start_scope([position], ctx).await;
                }
            }
            Strategy::OneForAll | Strategy::RestForOne => self.start_scope(all, ctx).await,
        }

        // As without backoff, a temporary child that isn't needed is forgotten.
        self.children.retain(|child| child.spec.restart != Restart::Temporary || child.state != ChildState::Stopped);
    }

    /// Starts the children of a supervisor without backoff. If one fails, stops the others and returns the reason.
    async fn start_or_fail(&mut self, specs: Vec<ChildSpec>, ctx: &mut Ctx<Self>) -> Result<(), ExitReason> {
        for spec in specs {
            let mut child = Child::new(spec);
            match child.start(ctx.starter()).await {
                Ok(_) => self.children.push(child),
                Err(ExitReason::Ignore) => self.keep_ignored(child),
                Err(reason) => {
                    let id = child.spec.id.as_str();
                    tracing::debug!(supervisor = %ctx.pid(), child = id, "child did not start, stopping the others");
                    self.stop_all(ctx).await;
                    return Err(ExitReason::Other(format!("child {:?} did not start: {reason}", child.spec.id)));
                }
            }
        }
        Ok(())
    }

    /// Keeps the spec of a child whose `init` returned [`ExitReason::Ignore`], for
    /// [`restart_child`](crate::Addr::restart_child).
    fn keep_ignored(&mut self, child: Child) {
        if child.spec.restart != Restart::Temporary {
            self.children.push(child);
        }
    }

    /// Stops the children in reverse order, each after the end of the one before.
    async fn stop_all(&mut self, ctx: &Ctx<Self>) {
        for child in self.children.iter_mut().rev() {
            child.stop(ctx.system()).await;
        }
        self.publish(ctx);
    }

    /// Stores the state of the children where [`System::children`](crate::System::children) reads it without a call.
    fn publish(&self, ctx: &Ctx<Self>) {
        ctx.publish_children(self.children.iter().map(Child::status).collect());
    }

    /// Publishes that the child at `index` begins to start, so that an `init` that hangs can be seen. Other supervisors
    /// than those with backoff skip this, which keeps their restarts cheap.
    fn publish_start(&self, index: usize, ctx: &Ctx<Self>) {
        if matches!(self.limiter, Limiter::Backoff { .. }) {
            let mut children: Vec<ChildStatus> = self.children.iter().map(Child::status).collect();
            children[index].info.state = ChildState::Restarting;
            children[index].starting = Some(now());
            ctx.publish_children(children);
        }
    }

    fn infos(&self) -> Vec<ChildInfo> {
        self.children.iter().map(Child::info).collect()
    }
}

impl Actor for Supervisor {
    type Args = SupervisorSpec;

    async fn init(spec: SupervisorSpec, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        spec.check()?;
        let SupervisorSpec { strategy, auto_shutdown, limit, children } = spec;
        let limiter = match limit {
            RestartLimit::Intensity(intensity) => Limiter::Intensity(Restarts::new(intensity)),
            RestartLimit::Backoff(backoff) => Limiter::Backoff { backoff, pauses: 0 },
        };
        let mut supervisor = Self { strategy, auto_shutdown, limiter, children: Vec::new() };

        match limit {
            RestartLimit::Intensity(_) => supervisor.start_or_fail(children, ctx).await?,
            RestartLimit::Backoff(_) => supervisor.start_with_retries(children, ctx).await,
        }

        supervisor.publish(ctx);
        Ok(supervisor)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        match info {
            Info::Exit { from, reason } => {
                // Ignore exits of children that the supervisor stopped itself, and of processes that are not children.
                let ended = self.children.iter().position(|child| child.state == ChildState::Running(from));
                let Some(index) = ended else { return };
                self.child_exited(index, &reason, ctx).await;
            }
            Info::Timer(tag) => self.pause_ended(tag, ctx).await,
            _ => return,
        }
        self.publish(ctx);
    }

    async fn terminate(&mut self, _reason: &ExitReason, ctx: &mut Ctx<Self>) {
        self.stop_all(ctx).await;
    }
}

impl fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Supervisor").field("strategy", &self.strategy).field("children", &self.infos()).finish()
    }
}
