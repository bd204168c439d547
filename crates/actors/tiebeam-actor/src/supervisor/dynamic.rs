use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_world::now;

use super::child::stop;
use super::intensity::Restarts;
use super::plan::{self, RestartDecision};
use super::{ChildCounts, ChildError, Intensity, Shutdown};
use crate::relations::RemoteSpawner;
use crate::{Actor, Addr, CallError, ChildInfo, ChildState, Ctx, ExitReason, Handler, Incident, Info, Pid, Restart};

/// Configures a [`DynamicSupervisor`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicSpec {
    /// The largest number of children. Further starts fail. Default 65,536.
    pub children_max: u32,
    /// When children are restarted. Default [`Restart::Temporary`].
    pub restart: Restart,
    /// How children are stopped. Default: after a timeout of 5 s they are killed.
    pub shutdown: Shutdown,
    /// How many restarts are allowed.
    pub intensity: Intensity,
}

impl Default for DynamicSpec {
    fn default() -> Self {
        Self {
            children_max: 65_536,
            restart: Restart::Temporary,
            shutdown: Shutdown::Timeout(Duration::from_secs(5)),
            intensity: Intensity::default(),
        }
    }
}

/// Supervises any number of children of one actor type, which are started on demand.
///
/// The children are independent and have no order. A child that ends is restarted alone, with the arguments of its
/// first start. When the supervisor ends, it stops all children at the same time. A failed restart counts as a restart
/// and is tried again.
///
/// ```
/// # use tiebeam_actor::{Agent, ChildError, DynamicSpec, DynamicSupervisor, System};
/// # async fn example(system: System) -> Result<(), Box<dyn std::error::Error>> {
/// let sessions = system.spawn::<DynamicSupervisor<Agent<String>>>(DynamicSpec::default()).await?;
/// let session = sessions.start_child("alice".to_owned()).await?;
/// sessions.stop_child(session.pid()).await?;
/// # Ok(())
/// # }
/// ```
pub struct DynamicSupervisor<A: Actor> {
    spec: DynamicSpec,
    restarts: Restarts,
    /// The running children, with the arguments for their restart unless they were started as temporary ones.
    children: BTreeMap<Pid, Option<KeptArgs<A::Args>>>,
    /// Arguments of children whose restart failed and will be tried again.
    restarting: BTreeMap<u64, KeptArgs<A::Args>>,
    /// The number of failed restarts so far. It is the latest key of `restarting`.
    retries: u64,
}

/// Arguments that are kept for restarts. Only the caller that has brought them knows that they can be cloned.
struct KeptArgs<Args> {
    args: Args,
    clone: fn(&Args) -> Args,
}

impl<Args> KeptArgs<Args> {
    fn copy(&self) -> Args {
        (self.clone)(&self.args)
    }
}

struct StartChild<Args> {
    args: Args,
    /// `None` for a child that is never restarted.
    kept: Option<KeptArgs<Args>>,
    /// The process on another node that requested the child, if any.
    remote_spawner: Option<Box<RemoteSpawner>>,
}

struct StopChild(Pid);
struct WhichChildren;
struct RetryRestart(u64);

impl<A: Actor> Addr<DynamicSupervisor<A>>
where
    A::Args: Clone + Sync,
{
    /// Starts a child and waits until its `init` returns. A child that fails to start is not restarted.
    ///
    /// # Errors
    /// [`ChildError::TooMany`], [`ChildError::Start`] or [`ChildError::Call`].
    pub async fn start_child(&self, args: A::Args) -> Result<Addr<A>, ChildError> {
        self.start_child_for(args, None).await
    }

    /// Starts a child as [`Addr::start_child`] does, and attaches it to the process on another node that requested it.
    pub(crate) async fn start_child_for(
        &self,
        args: A::Args,
        remote_spawner: Option<Box<RemoteSpawner>>,
    ) -> Result<Addr<A>, ChildError> {
        let kept = KeptArgs { args: args.clone(), clone: A::Args::clone };
        self.call(StartChild { args, kept: Some(kept), remote_spawner }).await?
    }
}

impl<A: Actor> Addr<DynamicSupervisor<A>> {
    /// Starts a child that is never restarted, whatever [`DynamicSpec::restart`] says. The supervisor keeps no copy of
    /// its arguments, so they may be something that exists once, such as a socket.
    ///
    /// # Errors
    /// As [`Addr::start_child`].
    pub async fn start_temporary_child(&self, args: A::Args) -> Result<Addr<A>, ChildError> {
        self.call(StartChild { args, kept: None, remote_spawner: None }).await?
    }

    /// Stops a child and removes it.
    ///
    /// # Errors
    /// [`ChildError::Missing`] if the process is not a child, [`ChildError::Call`].
    pub async fn stop_child(&self, pid: Pid) -> Result<(), ChildError> {
        self.call(StopChild(pid)).await?
    }

    /// Lists the children by pid.
    ///
    /// # Errors
    /// Those of a call.
    pub async fn which_children(&self) -> Result<Vec<ChildInfo>, CallError> {
        self.call(WhichChildren).await
    }

    /// Counts the children.
    ///
    /// # Errors
    /// Those of a call.
    pub async fn count_children(&self) -> Result<ChildCounts, CallError> {
        Ok(ChildCounts::of(&self.which_children().await?))
    }
}

impl<A: Actor> DynamicSupervisor<A> {
    /// Starts a new child with the arguments of one that has ended. Ends the supervisor if the intensity is exceeded.
    async fn restart(&mut self, args: KeptArgs<A::Args>, ctx: &mut Ctx<Self>) {
        let child = std::any::type_name::<A>();
        if !self.restarts.record(now()) {
            tracing::error!(supervisor = %ctx.pid(), "restart intensity exceeded: the supervisor ends");
            ctx.system().report(Incident::GiveUp { supervisor: ctx.pid(), child });
            return ctx.stop(ExitReason::Shutdown);
        }
        ctx.system().count_restart(ctx.pid(), child);

        match ctx.spawn_link::<A>(args.copy()).await {
            Ok(child) => {
                tracing::debug!(supervisor = %ctx.pid(), child = %child.pid(), "child restarted");
                self.children.insert(child.pid(), Some(args));
            }
            Err(ExitReason::Ignore) => tracing::debug!(supervisor = %ctx.pid(), child, "child is no longer needed"),
            Err(reason) => {
                tracing::warn!(supervisor = %ctx.pid(), %reason, "child failed to restart");
                self.retries += 1;
                self.restarting.insert(self.retries, args);
                ctx.addr().cast(RetryRestart(self.retries)).await;
            }
        }
    }

    fn infos(&self) -> Vec<ChildInfo> {
        let info = |id, state, restart| ChildInfo { id, state, restart, is_supervisor: false };
        let running = self.children.iter().map(|(pid, kept)| {
            let restart = if kept.is_some() { self.spec.restart } else { Restart::Temporary };
            info(pid.to_string(), ChildState::Running(*pid), restart)
        });
        let restarting =
            self.restarting.keys().map(|_| info("restarting".to_owned(), ChildState::Restarting, self.spec.restart));
        running.chain(restarting).collect()
    }
}

impl<A: Actor> Actor for DynamicSupervisor<A> {
    type Args = DynamicSpec;

    async fn init(spec: DynamicSpec, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let restarts = Restarts::new(spec.intensity);
        Ok(Self { spec, restarts, children: BTreeMap::new(), restarting: BTreeMap::new(), retries: 0 })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        let Info::Exit { from, reason } = info else { return };
        let Some(kept) = self.children.remove(&from) else { return };

        tracing::debug!(supervisor = %ctx.pid(), child = %from, %reason, "child ended");
        let Some(args) = kept else { return };
        match plan::restart_decision(self.spec.restart, &reason) {
            RestartDecision::Restart => self.restart(args, ctx).await,
            RestartDecision::KeepSpec | RestartDecision::RemoveSpec => {}
        }
    }

    async fn terminate(&mut self, _reason: &ExitReason, ctx: &mut Ctx<Self>) {
        let children = std::mem::take(&mut self.children);
        join_all(children.into_keys().map(|pid| stop(ctx.system(), pid, self.spec.shutdown))).await;
    }
}

impl<A: Actor> Handler<StartChild<A::Args>> for DynamicSupervisor<A> {
    type Reply = Result<Addr<A>, ChildError>;

    async fn handle(
        &mut self,
        StartChild { args, kept, remote_spawner }: StartChild<A::Args>,
        ctx: &mut Ctx<Self>,
    ) -> Self::Reply {
        if self.children.len() + self.restarting.len() >= self.spec.children_max as usize {
            let limit = u64::from(self.spec.children_max);
            tracing::debug!(supervisor = %ctx.pid(), limit, "refused to start a child: too many children");
            return Err(ChildError::TooMany { limit });
        }

        let child = ctx.starter().requested_by(remote_spawner).spawn::<A>(args).await;
        let child = child.map_err(|reason| ChildError::Start { reason })?;
        self.children.insert(child.pid(), kept);
        Ok(child)
    }
}

impl<A: Actor> Handler<StopChild> for DynamicSupervisor<A> {
    type Reply = Result<(), ChildError>;

    async fn handle(&mut self, StopChild(pid): StopChild, ctx: &mut Ctx<Self>) -> Self::Reply {
        if self.children.remove(&pid).is_none() {
            return Err(ChildError::Missing { id: pid.to_string() });
        }

        stop(ctx.system(), pid, self.spec.shutdown).await;
        Ok(())
    }
}

impl<A: Actor> Handler<WhichChildren> for DynamicSupervisor<A> {
    type Reply = Vec<ChildInfo>;

    async fn handle(&mut self, _: WhichChildren, _: &mut Ctx<Self>) -> Vec<ChildInfo> {
        self.infos()
    }
}

impl<A: Actor> Handler<RetryRestart> for DynamicSupervisor<A> {
    type Reply = ();

    async fn handle(&mut self, RetryRestart(number): RetryRestart, ctx: &mut Ctx<Self>) {
        if let Some(args) = self.restarting.remove(&number) {
            self.restart(args, ctx).await;
        }
    }
}

impl<A: Actor> fmt::Debug for DynamicSupervisor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DynamicSupervisor").field("spec", &self.spec).field("children", &self.children.len()).finish()
    }
}
