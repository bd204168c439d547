//! A node's copy with everything that runs for it, as one child of a supervisor.

use std::sync::Arc;

use tiebeam_actor::{Actor, Ctx, ExitReason, Info};
use tiebeam_world::TaskGuard;
use tokio::sync::watch;

use crate::catch_up::catch_up;
use crate::compaction;
use crate::error::SharedDataError;
use crate::exchange::ReplicaActor;
use crate::flush::{FLUSH_TIMEOUT, Flusher};
use crate::replica::Replica;
use crate::storage::Storage;

pub(crate) struct LocalCopy {
    pub(crate) replica: Arc<Replica>,
    /// Only on a core.
    pub(crate) storage: Option<Arc<Storage>>,
    pub(crate) has_caught_up: watch::Sender<bool>,
    flusher: Flusher,
}

/// Runs a [`LocalCopy`]. It is apart from the actor that talks to peers, which must answer them while this one ends.
pub(crate) struct CopyOwner {
    copy: Arc<LocalCopy>,
    _tasks: Vec<TaskGuard>,
}

impl LocalCopy {
    pub(crate) fn new(replica: Replica, storage: Option<Storage>) -> Self {
        Self {
            replica: Arc::new(replica),
            storage: storage.map(Arc::new),
            has_caught_up: watch::Sender::new(false),
            flusher: Flusher::default(),
        }
    }

    pub(crate) async fn flush(&self) -> Result<(), SharedDataError> {
        self.flusher.flush(&self.replica, self.storage.as_deref()).await
    }

    /// Writes a core's copy to its disk, and gives the last changes of any copy to the cores.
    async fn hand_over(&self) {
        let store = async {
            if let Some(storage) = &self.storage {
                let stored = storage.wait_until_stored(self.replica.revision());
                if tiebeam_world::timeout(FLUSH_TIMEOUT, stored).await.is_err() {
                    tracing::warn!("the last changes of shared data aren't on this node's disk");
                }
            }
        };

        // Below cluster version 5 there is no flush, and this at least sends the changes that wait.
        self.replica.push_now();
        let ((), flushed) = futures::join!(store, self.flush());
        if let Err(error) = flushed {
            tracing::info!(%error, "the node stops before its shared data is confirmed");
        }
    }
}

impl Actor for CopyOwner {
    type Args = Arc<LocalCopy>;

    async fn init(copy: Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        ctx.spawn_link::<ReplicaActor>((Arc::clone(&copy.replica), copy.storage.clone())).await?;

        let catching_up = Arc::clone(&copy);
        ctx.spawn_task(async move {
            catch_up(&catching_up.replica).await;
            catching_up.has_caught_up.send_replace(true);
        });

        let mut tasks = Vec::new();
        if let Some(storage) = &copy.storage {
            let store = Arc::clone(storage).run(Arc::clone(&copy.replica));
            tasks.push(tiebeam_world::spawn("shared_data.store", store).into_guard());
            ctx.spawn_task(compaction::run(Arc::clone(&copy.replica)));
        }
        Ok(Self { copy, _tasks: tasks })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        if let Info::Exit { reason, .. } = info {
            ctx.stop(reason);
        }
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        self.copy.hand_over().await;
    }
}
