use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, Ctx, ExitReason, Info, Starter};
use tiebeam_deployments::InstanceState;
use tiebeam_resilience::Backoff;
use tiebeam_world::{lock, now, random, timeout};
use tracing::Instrument as _;

use crate::command;
use crate::instance::{Instance, Phase};
use crate::run::{self, Exits};

/// The pauses before the restarts of an instance that keeps failing.
pub(crate) const BACKOFF: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

/// A run of this length ends a row of failures.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// Supervises one instance: it is the parent of the port, container or actor, and restarts that.
///
/// A plain supervisor won't do. A start may wait long for a lease, a secret or an image, which would hold up the other
/// instances, and a crash loop below a supervisor of the tree makes the node unready.
pub(crate) struct Runner {
    exits: Exits,
}

impl Actor for Runner {
    type Args = Arc<Instance>;

    async fn init(instance: Arc<Instance>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let starter = ctx.starter();
        let exits = Exits::default();
        let span = tracing::debug_span!("deployment", deployment = %instance.assignment.deployment);
        ctx.spawn_task(Box::pin(restart_until_stopped(instance, starter, exits.clone())).instrument(span));
        Ok(Self { exits })
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        if let Info::Exit { from, reason } = info {
            self.exits.send_replace(Some((from, reason)));
        }
    }
}

async fn restart_until_stopped(instance: Arc<Instance>, starter: Starter, exits: Exits) {
    if let Some(command) = &instance.assignment.terms.command {
        return command::run_once(&instance, command, starter, &exits).await;
    }
    instance.set_state(InstanceState::Starting);

    let mut failures = 0;
    loop {
        let began = now();
        lock(&instance.crashes).record_start(began);
        let Err(error) = run::once(&instance, starter.clone(), &exits).await else { break };
        let reason = error.to_string();

        #[cfg(feature = "wasm")]
        crate::module::note_end(&instance, &reason);
        instance.fail(reason);
        failures = if now().since(began) < STABLE_AFTER { failures + 1 } else { 1 };

        let pause = BACKOFF.delay(failures - 1, random());
        tracing::debug!(%instance, failures, lasted = ?now().since(began), ?pause, "instance restarts after a pause");

        // Another version of a module may fix it.
        let mut versions = instance.versions.subscribe();
        tokio::select! {
            biased;
            () = instance.reached(Phase::Stopping) => break,
            _ = timeout(pause, versions.changed()) => {}
        }
        instance.count_restart();
    }

    run::wait_until_gone(&instance).await;
    instance.note("has stopped");
    instance.advance(Phase::Stopped);
}
