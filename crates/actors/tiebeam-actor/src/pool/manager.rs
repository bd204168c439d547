use std::fmt;
use std::time::Duration;

use super::Pool;
use crate::{Actor, Addr, Ctx, ExitReason, Handler, Info, Supervisor};

/// How long the manager waits after a worker failed to start.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The process that adjusts the number of workers of a pool.
pub struct PoolManager<W: Actor> {
    pool: Pool<W>,
    supervisor: Addr<Supervisor>,
}

/// Asks the manager to adjust the number of workers.
pub(super) struct Rescale;

impl<W: Actor> PoolManager<W> {
    async fn rescale(&self, ctx: &mut Ctx<Self>) {
        let Self { pool, supervisor } = self;
        let mut retry_delay = None;

        loop {
            let Some(number) = pool.state().next_missing() else { break };
            tracing::debug!(pool = pool.shared.name, worker = number, "starting a worker that the pool lacks");
            if let Err(error) = supervisor.start_child(pool.worker_spec(number)).await {
                tracing::warn!(pool = pool.shared.name, %error, "pool worker failed to start");
                retry_delay = Some(RETRY_DELAY);
                break;
            }
        }

        loop {
            let Some(number) = pool.state().take_surplus(tiebeam_world::now()) else { break };
            tracing::debug!(pool = pool.shared.name, worker = number, "stopping a surplus worker");
            let id = number.to_string();
            // An error means that the supervisor is ending, or has already lost the child.
            let _ = supervisor.stop_child(&id).await;
            let _ = supervisor.delete_child(&id).await;
            pool.state().stopped(number);
        }

        if let Some(pause) = retry_delay.or_else(|| pool.state().next_surplus_in(tiebeam_world::now())) {
            ctx.set_timeout(pause);
        }
    }
}

impl<W: Actor> Actor for PoolManager<W> {
    type Args = (Pool<W>, Addr<Supervisor>);

    async fn init((pool, supervisor): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let is_alive = |pid| ctx.system().is_alive(pid);
        pool.state().attach_manager(&pool.shared.name, ctx.addr(), is_alive);
        // Not in `init`, because the supervisor waits for it and could not start workers meanwhile.
        ctx.continue_with(Rescale);
        Ok(Self { pool, supervisor })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if info == Info::Timeout {
            self.rescale(ctx).await;
        }
    }
}

impl<W: Actor> Handler<Rescale> for PoolManager<W> {
    type Reply = ();

    async fn handle(&mut self, _: Rescale, ctx: &mut Ctx<Self>) {
        self.rescale(ctx).await;
    }
}

impl<W: Actor> fmt::Debug for PoolManager<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolManager").field("pool", &self.pool).finish_non_exhaustive()
    }
}
