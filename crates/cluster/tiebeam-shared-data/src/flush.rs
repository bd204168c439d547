//! Waits until a majority of the voting cores has stored this node's copy.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_wire::{ClusterVersion, NodeId};
use tokio::sync::Mutex;

use crate::error::SharedDataError;
use crate::replica::Replica;
use crate::storage::Storage;

/// How long a flush waits for the cores.
pub(crate) const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Lets concurrent flushes share their requests.
#[derive(Default)]
pub(crate) struct Flusher {
    /// The latest revision that a majority has stored. It is locked while the cores are asked.
    flushed: Mutex<u64>,
}

impl Flusher {
    pub(crate) async fn flush(&self, replica: &Replica, storage: Option<&Storage>) -> Result<(), SharedDataError> {
        let wanted = replica.revision();
        let mut needed = replica.cluster.voters().majority();
        let mut stored = 0;

        let flush = async {
            let mut flushed = self.flushed.lock().await;
            if *flushed >= wanted {
                return Ok(true);
            }
            replica.cluster.known_version().await.require(ClusterVersion::V5, "storing shared data")?;

            let revision = replica.revision();
            // An edge that has just started may have learned of the voters only during these waits.
            let voters = replica.cluster.voters();
            needed = voters.majority();
            let mut answers = ask_voters(replica, storage, &voters.nodes, revision);
            while stored < needed {
                let Some(has_stored) = answers.next().await else { return Ok(false) };
                stored += usize::from(has_stored);
            }
            *flushed = revision;
            Ok(true)
        };

        match tiebeam_world::timeout(FLUSH_TIMEOUT, flush).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Err(error)) => Err(error),
            Ok(Ok(false)) | Err(_) => Err(SharedDataError::NotStored { stored, needed }),
        }
    }
}

/// Asks the reachable voters to store `revision`, and yields for each whether it has.
fn ask_voters<'a>(
    replica: &Replica,
    storage: Option<&'a Storage>,
    voters: &BTreeSet<NodeId>,
    revision: u64,
) -> FuturesUnordered<BoxFuture<'a, bool>> {
    let digests = replica.push_now();
    let answers = FuturesUnordered::new();

    for (id, peer) in replica.peers() {
        if voters.contains(&id.node) {
            answers.push(peer.store(digests.clone(), FLUSH_TIMEOUT));
        }
    }
    if let Some(storage) = storage.filter(|_| voters.contains(&replica.me.node)) {
        answers.push(storage.wait_until_stored(revision).map(|()| true).boxed());
    }
    answers
}
