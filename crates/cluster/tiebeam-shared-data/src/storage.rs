//! Keeps a core's copy on its disk: each shard is written as a whole, soon after it has changed.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_crdt::replicator::ShardId;
use tiebeam_world::lock;
use tokio::sync::{Notify, watch};

use crate::entry::{Shard, all_shards};
use crate::pieces::Snapshot;
use crate::replica::Replica;

/// The shortest pause between two writes that nobody waits for.
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// The pause is this many times as long as the last write, so that large shards take a tenth of the disk's time.
const PAUSE_FACTOR: u32 = 9;

/// The pause after a write has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The place where a core stores its shards.
pub trait ShardFiles: Send + Sync + 'static {
    /// Replaces the stored shard, durably and atomically. It may block.
    ///
    /// # Errors
    /// If the disk fails. The write is repeated then.
    fn write(&self, id: ShardId, shard: &Snapshot) -> io::Result<()>;
}

pub(crate) struct Storage {
    files: Arc<dyn ShardFiles>,
    /// The digests of the stored shards. Its lock keeps the writes of a restarted task after those of the former one.
    digests: Arc<Mutex<BTreeMap<ShardId, u64>>>,
    /// The latest revision that is on the disk.
    revision: watch::Sender<u64>,
    /// Ends the pause, because somebody waits.
    hurry: Notify,
    failure: Mutex<Option<String>>,
}

impl Storage {
    /// The files must hold what `replica` has now.
    pub(crate) fn new(files: Arc<dyn ShardFiles>, replica: &Replica) -> Self {
        let digests = all_shards().map(|id| (id, replica.read_shard(id, Shard::digest)));
        Self {
            files,
            digests: Arc::new(Mutex::new(digests.collect())),
            revision: watch::Sender::new(replica.revision()),
            hurry: Notify::new(),
            failure: Mutex::default(),
        }
    }

    /// Returns why the last write has failed, if it has.
    pub(crate) fn failure(&self) -> Option<String> {
        lock(&self.failure).clone()
    }

    pub(crate) async fn wait_until_stored(&self, revision: u64) {
        if *self.revision.borrow() < revision {
            self.hurry.notify_one();
        }
        // The sender lives as long as `self`.
        let _ = self.revision.subscribe().wait_for(|stored| *stored >= revision).await;
    }

    /// Writes the changes of `replica`. Never returns.
    pub(crate) async fn run(self: Arc<Self>, replica: Arc<Replica>) {
        let mut revisions = replica.watch_revision();
        loop {
            let stored = *self.revision.borrow();
            let Ok(revision) = revisions.wait_for(|revision| *revision > stored).await.map(|found| *found) else {
                return;
            };

            let began = tiebeam_world::now();
            if let Err(error) = self.write_changed_shards(&replica).await {
                if lock(&self.failure).replace(error.to_string()).is_none() {
                    tracing::error!(%error, "shared data can't be stored; trying again each second");
                }
                tiebeam_world::sleep(RETRY_PAUSE).await;
                continue;
            }
            *lock(&self.failure) = None;
            self.revision.send_replace(revision);

            let pause = PAUSE_MIN.max(tiebeam_world::now().since(began) * PAUSE_FACTOR);
            let _ = tiebeam_world::timeout(pause, self.hurry.notified()).await;
        }
    }

    async fn write_changed_shards(&self, replica: &Arc<Replica>) -> io::Result<()> {
        let files = Arc::clone(&self.files);
        let digests = Arc::clone(&self.digests);
        let replica = Arc::clone(replica);

        let write = move || {
            for (id, stored) in lock(&digests).iter_mut() {
                let changed = replica.read_shard(*id, |shard| (shard.digest() != *stored).then(|| shard.clone()));
                let Some(shard) = changed else { continue };
                let digest = shard.digest();
                files.write(*id, &Snapshot(shard))?;
                *stored = digest;
            }
            Ok(())
        };
        tiebeam_world::blocking_io(write).await
    }
}
