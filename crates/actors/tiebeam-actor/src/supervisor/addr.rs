//! Managing the children of a running supervisor.

use std::time::Duration;

use futures::future::BoxFuture;

use super::child::Child;
use super::{CHILDREN_MAX, ChildCounts, ChildError, ChildSpec, Supervisor};
use crate::{Addr, CallError, ChildInfo, ChildState, Ctx, ExitReason, Handler, Pid, Restart};

struct StartChild(ChildSpec);
struct StopChild(String);
struct RestartChild(String);
struct DeleteChild(String);
struct WhichChildren;
/// Tells the supervisor to try a failed restart again. It is a message, so that the supervisor handles other messages
/// in between.
pub(super) struct RetryRestart(pub(super) String);

impl Addr<Supervisor> {
    /// Adds a child after the others and starts it.
    ///
    /// A child that fails to start is not added. If its `init` returns [`ExitReason::Ignore`], the spec is kept unless
    /// the child is temporary, and the error is [`ChildError::Start`] with that reason.
    ///
    /// # Errors
    /// [`ChildError::Exists`], [`ChildError::Significant`], [`ChildError::TooMany`], [`ChildError::Start`] or
    /// [`ChildError::Call`].
    pub fn start_child(&self, spec: ChildSpec) -> BoxFuture<'_, Result<Pid, ChildError>> {
        Box::pin(async move { self.call(StartChild(spec)).await? })
    }

    /// As [`start_child`](Self::start_child), for a child whose `init` may take longer than the five seconds of a call.
    ///
    /// # Errors
    /// As [`start_child`](Self::start_child). After a timeout the child may still start.
    pub fn start_child_within(&self, spec: ChildSpec, timeout: Duration) -> BoxFuture<'_, Result<Pid, ChildError>> {
        Box::pin(async move { self.call(StartChild(spec)).timeout(timeout).await? })
    }

    /// Stops a child. Keeps its spec for [`restart_child`](Self::restart_child), unless the child is temporary.
    ///
    /// # Errors
    /// [`ChildError::Missing`] or [`ChildError::Call`].
    pub fn stop_child<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), ChildError>> {
        Box::pin(async move { self.call(StopChild(id.to_owned())).await? })
    }

    /// Starts a child that is stopped.
    ///
    /// # Errors
    /// [`ChildError::Missing`], [`ChildError::Running`], [`ChildError::Start`] or [`ChildError::Call`].
    pub fn restart_child<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Pid, ChildError>> {
        Box::pin(async move { self.call(RestartChild(id.to_owned())).await? })
    }

    /// Deletes the spec of a child that is stopped.
    ///
    /// # Errors
    /// [`ChildError::Missing`], [`ChildError::Running`] or [`ChildError::Call`].
    pub fn delete_child<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), ChildError>> {
        Box::pin(async move { self.call(DeleteChild(id.to_owned())).await? })
    }

    /// Lists the children in start order.
    ///
    /// # Errors
    /// Those of a call.
    pub fn which_children(&self) -> BoxFuture<'_, Result<Vec<ChildInfo>, CallError>> {
        Box::pin(async move { self.call(WhichChildren).await })
    }

    /// Counts the children.
    ///
    /// # Errors
    /// Those of a call.
    pub async fn count_children(&self) -> Result<ChildCounts, CallError> {
        Ok(ChildCounts::of(&self.which_children().await?))
    }
}

impl Handler<StartChild> for Supervisor {
    type Reply = Result<Pid, ChildError>;

    async fn handle(&mut self, StartChild(spec): StartChild, ctx: &mut Ctx<Self>) -> Self::Reply {
        spec.check(self.auto_shutdown)?;
        if self.position(&spec.id).is_ok() {
            return Err(ChildError::Exists { id: spec.id });
        }
        if self.children.len() >= CHILDREN_MAX {
            tracing::debug!(supervisor = %ctx.pid(), child = spec.id, "refused to start a child: too many children");
            return Err(ChildError::TooMany { limit: CHILDREN_MAX as u64 });
        }
        // The child is in the list only to be published while its `init` runs. It stays there only if it starts.
        let index = self.children.len();
        self.children.push(Child::new(spec));
        self.publish_start(index, ctx);
        let mut child = self.children.remove(index);

        let started = child.start(ctx.starter()).await;
        match &started {
            Ok(_) => self.children.push(child),
            Err(ExitReason::Ignore) => self.keep_ignored(child),
            Err(_) => {}
        }

        self.publish(ctx);
        started.map_err(|reason| ChildError::Start { reason })
    }
}

impl Handler<StopChild> for Supervisor {
    type Reply = Result<(), ChildError>;

    async fn handle(&mut self, StopChild(id): StopChild, ctx: &mut Ctx<Self>) -> Self::Reply {
        let index = self.position(&id)?;
        self.children[index].stop(ctx.system()).await;
        if self.children[index].spec.restart == Restart::Temporary {
            self.children.remove(index);
        }

        self.publish(ctx);
        Ok(())
    }
}

impl Handler<RestartChild> for Supervisor {
    type Reply = Result<Pid, ChildError>;

    async fn handle(&mut self, RestartChild(id): RestartChild, ctx: &mut Ctx<Self>) -> Self::Reply {
        let index = self.position(&id)?;
        let child = &mut self.children[index];
        if child.state != ChildState::Stopped {
            return Err(ChildError::Running { id });
        }

        let started = child.start(ctx.starter()).await;
        self.publish(ctx);
        started.map_err(|reason| ChildError::Start { reason })
    }
}

impl Handler<DeleteChild> for Supervisor {
    type Reply = Result<(), ChildError>;

    async fn handle(&mut self, DeleteChild(id): DeleteChild, ctx: &mut Ctx<Self>) -> Self::Reply {
        let index = self.position(&id)?;
        if self.children[index].state != ChildState::Stopped {
            return Err(ChildError::Running { id });
        }

        self.children.remove(index);
        self.publish(ctx);
        Ok(())
    }
}

impl Handler<WhichChildren> for Supervisor {
    type Reply = Vec<ChildInfo>;

    async fn handle(&mut self, _: WhichChildren, _: &mut Ctx<Self>) -> Vec<ChildInfo> {
        self.infos()
    }
}

impl Handler<RetryRestart> for Supervisor {
    type Reply = ();

    async fn handle(&mut self, RetryRestart(id): RetryRestart, ctx: &mut Ctx<Self>) {
        let Ok(index) = self.position(&id) else { return };
        // The child may have been stopped meanwhile, or wait for the pause of another one.
        if self.children[index].state == ChildState::Restarting && self.children[index].pause_tag.is_none() {
            self.restart(index, ctx).await;
            self.publish(ctx);
        }
    }
}
