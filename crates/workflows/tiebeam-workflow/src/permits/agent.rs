//! The actor that gets a core's limited permits from the limiter.

use std::time::Duration;

use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, MessageTable, Pid};
use tiebeam_cluster::Cluster;

use super::cycles::{ChildWaits, WaitGraph};
use super::ledger::REPORT_INTERVAL;
use super::limiter::{LIMITER, PermitsReserved, Report};
use super::table::Permits;

/// How long a report may take. A new limiter must get the next one while it still listens.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after a report has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A restart loses nothing, because the permits are counted outside of it.
#[derive(Debug)]
pub(crate) struct LimitAgent(Permits);

impl Actor for LimitAgent {
    type Args = (Cluster, Permits, ChildWaits);

    async fn init((cluster, permits, child_waits): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let agent = ctx.pid();
        let announce = child_waits.announce(cluster.clone(), ctx.addr());
        ctx.spawn_task(announce);
        ctx.spawn_task(report(agent, cluster, permits.clone()));
        Ok(Self(permits))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<PermitsReserved>(1).unchecked()
    }
}

impl Handler<PermitsReserved> for LimitAgent {
    type Reply = ();

    async fn handle(&mut self, _: PermitsReserved, _: &mut Ctx<Self>) {
        self.0.report_due().notify_one();
    }
}

/// Reports after each change, one report at a time, and periodically while the node holds or wants limited permits.
async fn report(agent: Pid, cluster: Cluster, permits: Permits) {
    let singletons = cluster.singletons();
    let limiter = singletons.actor_ref(&LIMITER);
    singletons.withdraw(&LIMITER).await;

    let mut is_hosted = false;
    let mut is_known = false;
    for number in 1..=u64::MAX {
        // Without limits there is no limiter, whose lease would keep an idle cluster busy.
        if permits.has_limits() && !is_hosted {
            let hosted = singletons.host(&LIMITER, None, |_| ()).await;
            is_hosted =
                hosted.inspect_err(|error| tracing::warn!(%error, "limiter of workflows can't run here")).is_ok();
        } else if !permits.has_limits() && is_hosted {
            tracing::debug!("no limit is left, withdrawing the limiter of workflows");
            singletons.withdraw(&LIMITER).await;
            is_hosted = false;
            is_known = false;
        }

        free_places_in_cycles(&cluster, &permits);
        let demands = permits.demands();
        if demands.is_empty() && !is_known {
            permits.report_due().notified().await;
            continue;
        }

        is_known = !demands.is_empty();
        match limiter.call(Report { agent, number, demands }).timeout(REPORT_TIMEOUT).await {
            Ok(granted) => {
                permits.grant(granted);
                for definition in permits.take_stalled(tiebeam_world::now()) {
                    tracing::warn!(
                        definition,
                        "queued workflows get no place, and parents that wait for children may hold all of them; \
                         hint: look why their children don't end, or raise the concurrency"
                    );
                }
                let _ = tiebeam_world::timeout(REPORT_INTERVAL, permits.report_due().notified()).await;
            }
            Err(error) => {
                tracing::debug!(%error, "limiter of workflows gave no answer, reporting again");
                tiebeam_world::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Frees the places of waiting parents whose descendants may need them.
fn free_places_in_cycles(cluster: &Cluster, permits: &Permits) {
    let definitions = permits.limited_by_waiting_parents();
    if definitions.is_empty() {
        return;
    }

    let graph = WaitGraph::of(cluster);
    for definition in definitions.iter().filter(|definition| graph.is_in_cycle(definition)) {
        tracing::debug!(definition, "definition waits for itself through others, freeing the places of its parents");
        permits.free_waiting_parents(definition);
    }
}
