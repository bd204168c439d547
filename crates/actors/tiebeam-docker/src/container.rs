mod follow;
mod launch;
mod removal;
mod watch;

use std::fmt;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Handler, Info};
use tiebeam_world::{lock, timeout};

use self::removal::Removal;
use self::watch::Watch;
use crate::engine::REQUEST_TIMEOUT;
use crate::exit::ContainerExit;
use crate::handle::Running;
use crate::spec::ContainerSpec;

/// How long an ending actor waits for the container's last output, which often says why it ended.
const LAST_OUTPUT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Runs or adopts one container, and ends when the container does.
///
/// Start it with a [`ContainerSpec`], usually through [`ContainerSpec::child`]. The start returns when the container
/// runs and has passed its health check, if it has one. Exit code 0 ends the actor with [`ExitReason::Normal`]; each
/// other [`ContainerExit`] ends it with a reason such as `container web: out of memory`.
///
/// Stopping the actor stops and removes the container. If the actor is killed, the container is killed and removed in
/// the background, and a successor waits for that.
pub struct Container {
    spec: ContainerSpec,
    removal: Removal,
    /// Completes when all output of the ended container has been read.
    output_end: oneshot::Receiver<()>,
}

struct Ended(ContainerExit);

/// The reason why a container that was started or adopted never became healthy.
#[derive(Debug, thiserror::Error)]
enum NotHealthy {
    #[error("{0}, before it was healthy")]
    Ended(ContainerExit),
    #[error("not healthy within {0:?}")]
    TimedOut(Duration),
}

impl ContainerSpec {
    /// Returns a permanent child whose id is the container's name, and which gets enough time to stop.
    #[must_use]
    pub fn child(self) -> ChildSpec {
        ChildSpec::actor::<Container>(self.name().to_owned(), self)
    }
}

impl Container {
    async fn start(spec: ContainerSpec, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        spec.check().map_err(ExitReason::other)?;
        let mut removal = Removal::claim(&spec.handle).await.map_err(ExitReason::other)?;
        let running = launch::adopt_or_create(&spec, &mut removal).await.map_err(ExitReason::other)?;

        let (output_sender, output_end) = oneshot::channel();
        let output = follow::follow_output(spec.handle(), running.clone());
        ctx.spawn_task(output.map(|()| _ = output_sender.send(())));

        let mut watch = Watch::new(spec.handle(), running.id.clone());
        let mut container = Self { spec, removal, output_end };
        if let Err(problem) = Self::wait_until_healthy(&container.spec, &mut watch).await {
            container.remove(Duration::ZERO).await;
            return Err(ExitReason::Other(format!("container {}: {problem}", container.spec.name())));
        }

        let Running { id, is_adopted, .. } = &running;
        tracing::info!(container = container.spec.name(), id, is_adopted, "container runs");
        container.spec.handle.0.running.send_replace(Some(running));

        let addr = ctx.addr();
        ctx.spawn_task(async move { _ = addr.cast(Ended(watch.until_exit().await)).await });
        // Not earlier, so that a shutdown interrupts the start.
        ctx.trap_exit();
        Ok(container)
    }

    async fn wait_until_healthy(spec: &ContainerSpec, watch: &mut Watch) -> Result<(), NotHealthy> {
        match timeout(spec.start_timeout, watch.until_healthy()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(exit)) => {
                *lock(&spec.handle.0.last_exit) = Some(exit.clone());
                Err(NotHealthy::Ended(exit))
            }
            Err(_) => Err(NotHealthy::TimedOut(spec.start_timeout)),
        }
    }

    async fn remove(&mut self, grace: Duration) {
        // The removal deletes the output.
        let last_output = timeout(LAST_OUTPUT_WAIT_MAX, &mut self.output_end).map(drop);
        self.removal.remove(grace, last_output).await;
    }
}

impl Actor for Container {
    type Args = ContainerSpec;

    fn time_to_stop(spec: &ContainerSpec) -> Option<Duration> {
        Some(spec.stop_timeout.saturating_add(REQUEST_TIMEOUT))
    }

    fn init(spec: ContainerSpec, ctx: &mut Ctx<Self>) -> impl Future<Output = Result<Self, ExitReason>> + Send {
        Self::start(spec, ctx).boxed()
    }

    /// Exits are trapped only to stop the container in an orderly way.
    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Info::Exit { reason, .. } = info
            && reason != ExitReason::Normal
        {
            ctx.stop(reason);
        }
    }

    fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) -> impl Future<Output = ()> + Send {
        self.remove(self.spec.stop_timeout).boxed()
    }

    fn format_status(&self) -> Option<String> {
        Some(format!("container {} of the image {}", self.spec.name(), self.spec.image))
    }
}

impl Handler<Ended> for Container {
    type Reply = ();

    async fn handle(&mut self, Ended(exit): Ended, ctx: &mut Ctx<Self>) {
        ctx.stop(exit.reason(self.spec.name()));
        *lock(&self.spec.handle.0.last_exit) = Some(exit);
    }
}

impl fmt::Debug for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Container").field("spec", &self.spec).finish_non_exhaustive()
    }
}
