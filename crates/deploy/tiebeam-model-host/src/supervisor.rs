//! The process that owns the replicas of a node, and lets them finish their requests when the node stops.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Shutdown};
use tiebeam_models::declaration::Declaration;
use tiebeam_world::{lock, tick};
use tokio::sync::{mpsc, oneshot};
use tracing::Instrument as _;

use crate::calls::Calls;
use crate::life_cycle::LifeCycle;
use crate::replicas::{Owner, Replicas};
use crate::stored::MODELS;

/// How long a stopping node waits for the requests of its models.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a node with replicas or files compares them with the declarations.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(5);

/// The part of a node that loads models. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Local {
    pub(crate) life_cycle: Arc<LifeCycle>,
    pub(crate) replicas: Replicas,
    pub(crate) calls: Calls,
    /// Passes new replicas to the process, while it runs and isn't stopping.
    starts: Arc<Mutex<Option<mpsc::UnboundedSender<Owner>>>>,
}

pub(crate) struct ReplicaSupervisor {
    local: Local,
    /// Is closed when all replicas have ended.
    ended: oneshot::Receiver<()>,
}

impl Local {
    pub(crate) fn new(life_cycle: LifeCycle) -> Self {
        let replicas = Replicas::default();
        Self { life_cycle: Arc::new(life_cycle), calls: Calls::new(replicas.clone()), replicas, starts: Arc::default() }
    }

    pub(crate) fn child(&self) -> ChildSpec {
        ChildSpec::actor::<ReplicaSupervisor>("replicas", self.clone()).shutdown(Shutdown::Timeout(DRAIN_TIMEOUT))
    }

    pub(crate) fn is_running(&self) -> bool {
        lock(&self.starts).as_ref().is_some_and(|starts| !starts.is_closed())
    }

    /// Runs a replica. If the process doesn't, the replica ends at once.
    pub(crate) fn start(&self, owner: Owner) {
        let starts = lock(&self.starts).clone();
        if let Some(starts) = starts {
            drop(starts.send(owner));
        }
    }

    /// Runs each replica in a task of its own, until no new ones come and all have ended.
    async fn run(self, mut starts: mpsc::UnboundedReceiver<Owner>) {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(()) = running.next() => {}
                owner = starts.recv() => {
                    let Some(owner) = owner else { break };
                    let life_cycle = Arc::clone(&self.life_cycle);
                    let (sender, ended) = oneshot::channel::<()>();
                    let span = tracing::debug_span!("model", model = %owner.declaration.spec.name);
                    let replica = async move {
                        Box::pin(life_cycle.run(owner)).await;
                        drop(sender);
                    };
                    let guard = tiebeam_world::spawn("models.replica", replica.instrument(span)).into_guard();
                    running.push(async move { drop((ended.await, guard)) });
                }
            }
        }

        tracing::debug!("the node is stopping, so all replicas drain");
        self.replicas.drain(|_| true);
        running.count().await;
    }

    /// Ends what nobody needs any longer: calls, replicas and files. Never returns.
    async fn reconcile(self) {
        let store = self.life_cycle.context.store(&MODELS);
        let files = &self.life_cycle.files;
        let mut has_files = true;
        loop {
            tick(RECONCILE_INTERVAL).await;
            self.calls.expire();
            if self.replicas.is_empty() && !has_files {
                continue;
            }

            let last_id = self.replicas.last_id();
            let listing = match store.list::<Declaration>().await {
                Ok(listing) => listing,
                Err(error) => {
                    tracing::debug!(%error, "models can't be read, so replicas and files stay as they are");
                    continue;
                }
            };
            let declared: Vec<Declaration> = listing.readable.into_values().collect();
            self.replicas.reconcile(&declared, &listing.unreadable, last_id);

            if !listing.unreadable.is_empty() {
                // Any file may belong to an unreadable model.
                has_files = true;
                continue;
            }
            let commits = declared.iter().filter_map(|declaration| Some(declaration.snapshot.as_ref()?.commit.clone()));
            has_files = files.retain(|| commits.chain(self.replicas.commits()).collect()).await;
        }
    }
}

impl Actor for ReplicaSupervisor {
    type Args = Local;

    async fn init(local: Local, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        let (sender, starts) = mpsc::unbounded_channel();
        let (running, ended) = oneshot::channel();
        *lock(&local.starts) = Some(sender);

        let run = local.clone().run(starts);
        ctx.spawn_task(async move {
            run.await;
            drop(running);
        });
        ctx.spawn_task(local.clone().reconcile());
        Ok(Self { local, ended })
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        lock(&self.local.starts).take();
        drop((&mut self.ended).await);
    }
}
