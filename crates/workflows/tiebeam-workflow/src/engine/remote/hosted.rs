//! One instance that runs on a host.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Actor, Addr, Ctx, ExitReason, Handler, Info, MessageTable};
use tiebeam_cluster::Cluster;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::lock;
use tokio::sync::{Notify, watch};
use tracing::Instrument as _;

use super::message::{InboxChanged, Progress, RunInstance, WriteRecord};
use super::relay::Relay;
use crate::continuation::FIRST_RUN;
use crate::engine::code::{begin_code, node_parts, run_code};
use crate::engine::parked::{Parked, Parking};
use crate::partition::{AwaitedTasks, Inbox, LoadedInstance};
use crate::proposer::OutcomeUnknown;
use crate::registry::Registry;
use crate::waiting_parents::WaitingParents;
use crate::wf::{Code, Exit, Record, Run, Write};

/// How long a record may take. The leader proposes it until its term is over, and its loss ends this actor.
const WRITE_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);

/// How often a run that has started its own workflow looks whether the cluster version lets it report that.
const VERSION_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct HostedInstanceArgs {
    pub(super) instance: RunInstance,
    /// The parked run that continues, if any.
    pub(super) code: Option<Code>,
    /// Takes this run when it sleeps.
    pub(super) parking: Option<Parking>,
    pub(super) cluster: Cluster,
    pub(super) registry: Arc<Registry>,
}

#[derive(Debug)]
pub(super) struct HostedInstance {
    inbox: watch::Sender<Inbox>,
}

impl Actor for HostedInstance {
    type Args = HostedInstanceArgs;

    async fn init(args: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let HostedInstanceArgs { instance, code, parking, cluster, registry } = args;
        let mut stopping = registry.dispatcher().watch_stopping();
        if *stopping.borrow() {
            tracing::debug!(instance = instance.id, "instance refused, since this node stops");
            return Err(ExitReason::Ignore);
        }

        let RunInstance { relay, id, term, start, journal, inbox, woken_ms, .. } = instance;
        let journal = journal.unwrap_or_default();
        ctx.monitor(relay);
        let relay = ctx.system().addr::<Relay>(relay);

        let (sender, messages) = watch::channel(inbox.clone());
        let awaited = AwaitedTasks::default();
        let load = LoadedInstance {
            seed_secret: None,
            is_handler: false,
            run_number: FIRST_RUN,
            start,
            journal,
            inbox,
            awaited,
            woken_ms,
            source: None,
        };

        let span = tracing::debug_span!("workflow", workflow = load.start.definition, id);
        let work = async move {
            let parents_changed = Arc::new(Notify::new());
            let parents = WaitingParents::new(Arc::clone(&parents_changed));
            let clock = cluster.clock();
            let version = Arc::new(move || cluster.version());
            clock.wait_while_pending().await;

            let mut code = if let Some(code) = code {
                code.run().wake(load.inbox, parents.clone());
                code
            } else {
                let run = Run::new(id, term, &load, node_parts(&registry), parents.clone(), clock.clone(), version);
                begin_code(&registry, &load, &Arc::new(run))
            };

            let run = Arc::clone(code.run());
            let handed_back = async {
                let _ = stopping.wait_for(|is_stopping| *is_stopping).await;
                tracing::debug!(instance = run.id(), "node stops, handing the instance back after its attempts");
                run.finish_attempts().await;
                Exit::MustReload("its node stops".to_owned())
            };
            let reported = Mutex::new(Progress::Continues);
            let waits = Arc::new(WaitReporter { relay: relay.clone(), parents, run: Arc::clone(&run), reported });
            let exit = tokio::select! {
                biased;
                exit = handed_back => exit,
                exit = run_code(&mut code, messages, write_through(relay.clone(), Arc::clone(&waits))) => exit,
                exit = waits.report_changes(&parents_changed) => exit,
            };

            if let (Exit::Ended, Some((parking, position))) = (&exit, parking.zip(code.paused_at())) {
                parking.park(Parked::Code(code), position, &clock);
            }

            // The relay ends with this message, and so this actor does.
            let end = match exit {
                Exit::Ended => Progress::Ended,
                Exit::MustReload(why) => Progress::MustReload(why),
            };
            relay.cast(end).await;
        };
        ctx.spawn_task(work.instrument(span));
        Ok(Self { inbox: sender })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if matches!(info, Info::Down { .. }) {
            ctx.stop(ExitReason::Normal);
        }
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<InboxChanged>(1).unchecked()
    }
}

impl Handler<InboxChanged> for HostedInstance {
    type Reply = ();

    async fn handle(&mut self, InboxChanged(inbox): InboxChanged, _: &mut Ctx<Self>) {
        self.inbox.send_replace(inbox);
    }
}

fn write_through(relay: Addr<Relay>, waits: Arc<WaitReporter>) -> Write {
    Box::new(move |Record { position, events, received, sleep }| {
        let relay = relay.clone();
        let waits = Arc::clone(&waits);
        Box::pin(async move {
            // The relay holds back the record of a parent that continues, until it has its permit again.
            waits.report().await;
            let written = relay.call(WriteRecord { position, events, received, sleep }).timeout(WRITE_TIMEOUT).await;
            written.unwrap_or_else(|error| Err(error.to_string())).map_err(OutcomeUnknown)
        })
    })
}

/// Tells the relay whether the code waits for children.
struct WaitReporter {
    relay: Addr<Relay>,
    parents: WaitingParents,
    run: Arc<Run>,
    reported: Mutex<Progress>,
}

impl WaitReporter {
    async fn report(&self) {
        let progress = if self.parents.extra_instances() == 0 {
            Progress::Continues
        } else if self.run.is_recursive() && self.run.cluster_version() >= ClusterVersion::V4 {
            Progress::WaitsForOwnWorkflow
        } else {
            Progress::WaitsForChildren
        };
        let before = std::mem::replace(&mut *lock(&self.reported), progress.clone());
        if before != progress {
            self.relay.cast(progress).await;
        }
    }

    /// Never returns.
    async fn report_changes(&self, changed: &Notify) -> Exit {
        loop {
            if self.run.is_recursive() && self.run.cluster_version() < ClusterVersion::V4 {
                let _ = tiebeam_world::timeout(VERSION_INTERVAL, changed.notified()).await;
            } else {
                changed.notified().await;
            }
            self.report().await;
        }
    }
}
