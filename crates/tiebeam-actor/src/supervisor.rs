//! Supervisors start other actors and restart them when they crash.

mod addr;
mod child;
mod dynamic;
mod error;
mod intensity;
mod partition;
mod plan;
mod spec;

use std::fmt;

use tiebeam_world::now;

pub use child::{ChildCounts, Shutdown};
pub use dynamic::{DynamicSpec, DynamicSupervisor};
pub use error::ChildError;
pub use intensity::Intensity;
pub use partition::PartitionSupervisor;
pub use plan::{AutoShutdown, Strategy};
pub use spec::{ChildSpec, SupervisorSpec};

use crate::{Actor, ChildInfo, ChildState, Ctx, ExitReason, Info, Restart};
use addr::RetryRestart;
use child::Child;
use intensity::Restarts;
use plan::RestartDecision;

/// The largest number of children of a [`Supervisor`]. For more children, use a [`DynamicSupervisor`].
const CHILDREN_MAX: usize = 1024;

/// Supervises a fixed list of children, each of which is described by a [`ChildSpec`].
///
/// Children start in order, each after the `init` of the previous one, and stop in reverse order. When a child ends,
/// its [`Restart`] policy and the supervisor's [`Strategy`] determine which children restart. A failed restart counts
/// as a restart and is tried again. If there are more restarts than the [`Intensity`] allows, counted over all
/// children, the supervisor stops its children and ends with [`ExitReason::Shutdown`]. Its own supervisor decides what
/// follows.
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
    restarts: Restarts,
    children: Vec<Child>,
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
            RestartDecision::Restart => return self.restart(index, ctx).await,
            RestartDecision::KeepSpec => {}
            RestartDecision::RemoveSpec => drop(self.children.remove(index)),
        }
        let others = self.children.iter().filter(|child| child.spec.is_significant).map(|child| child.state);
        if is_significant && plan::shuts_down(self.auto_shutdown, others) {
            tracing::info!(supervisor = %ctx.pid(), "significant children have ended: the supervisor ends");
            ctx.stop(ExitReason::Shutdown);
        }
    }

    /// Restarts the child at `index`, and the other children that the strategy includes. Ends the supervisor if the
    /// restart intensity is exceeded.
    async fn restart(&mut self, index: usize, ctx: &mut Ctx<Self>) {
        let id = self.children[index].spec.id.clone();
        if !self.restarts.record(now()) {
            tracing::error!(supervisor = %ctx.pid(), child = id, "restart intensity exceeded: the supervisor ends");
            return ctx.stop(ExitReason::Shutdown);
        }
        ctx.system().count_restart();
        self.children[index].state = ChildState::Restarting;
        let scope = plan::scope(self.strategy, index, self.children.len());
        for position in scope.clone().rev() {
            let child = &mut self.children[position];
            if position != index {
                child.stop(ctx.system()).await;
            }
        }
        let first = scope.start;
        let affected: Vec<_> = self.children.drain(scope).collect();
        // Temporary children are stopped with the others but never restarted.
        let affected = affected.into_iter().filter(|child| child.spec.restart != Restart::Temporary);
        let tail = self.children.split_off(first);
        self.children.extend(affected);
        let last = self.children.len();
        self.children.extend(tail);
        for position in first..last {
            let child = &mut self.children[position];
            if let Err(reason) = child.start(ctx.starter()).await
                && reason != ExitReason::Ignore
            {
                tracing::warn!(supervisor = %ctx.pid(), child = child.spec.id, %reason, "child failed to restart");
                child.state = ChildState::Restarting;
                let retry = RetryRestart(child.spec.id.clone());
                return ctx.addr().cast(retry).await;
            }
        }
    }

    /// Keeps the spec of a child whose `init` returned [`ExitReason::Ignore`], for
    /// [`restart_child`](crate::Addr::restart_child).
    fn keep_ignored(&mut self, child: Child) {
        if child.spec.restart != Restart::Temporary {
            self.children.push(child);
        }
    }

    async fn stop_all(&mut self, ctx: &Ctx<Self>) {
        for child in self.children.iter_mut().rev() {
            child.stop(ctx.system()).await;
        }
        self.publish(ctx);
    }

    fn publish(&self, ctx: &Ctx<Self>) {
        ctx.publish_children(self.infos());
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
        let restarts = Restarts::new(spec.intensity);
        let SupervisorSpec { strategy, auto_shutdown, .. } = spec;
        let mut supervisor = Self { strategy, auto_shutdown, restarts, children: Vec::new() };
        for spec in spec.children {
            let mut child = Child::new(spec);
            match child.start(ctx.starter()).await {
                Ok(_) => supervisor.children.push(child),
                Err(ExitReason::Ignore) => supervisor.keep_ignored(child),
                Err(reason) => {
                    supervisor.stop_all(ctx).await;
                    return Err(ExitReason::Other(format!("child {:?} did not start: {reason}", child.spec.id)));
                }
            }
        }
        supervisor.publish(ctx);
        Ok(supervisor)
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        let Info::Exit { from, reason } = info else { return };
        // Ignore exits of children that the supervisor stopped itself, and of processes that are not children.
        let ended = self.children.iter().position(|child| child.state == ChildState::Running(from));
        if let Some(index) = ended {
            self.child_exited(index, &reason, ctx).await;
            self.publish(ctx);
        }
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
