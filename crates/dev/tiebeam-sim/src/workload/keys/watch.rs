//! Watchers of all keys. The records compare what they receive.

use std::time::Duration;

use tiebeam_kv::{Keys, Kv, KvError};
use tiebeam_world::lock;

use super::records::SharedRecords;
use crate::node_context::{NodeContext, random_in};

/// Watches all keys repeatedly, each time for a while and from some revision on.
pub(super) async fn watch(node_ctx: NodeContext, kv: Kv, records: SharedRecords) {
    let mut last = None;
    loop {
        // Sometimes continues where the last watch ended, sometimes starts from now.
        if last.is_some() && random_in(0..3) == 0 {
            last = None;
        }
        let Ok(mut watcher) = kv.watch(Keys::Prefix("keys/".to_owned()), last).await else { continue };

        let duration = Duration::from_millis(random_in(100..20_000));
        let watched = tiebeam_world::timeout(duration, async {
            loop {
                match watcher.next().await {
                    Ok(changes) => {
                        if let Err(broken) = lock(&records).watched.record(last, &changes) {
                            node_ctx.env.fail(format!("watcher on {}: {broken}", node_ctx.node()));
                        }
                        last = Some(changes.revision);
                    }
                    Err(KvError::Compacted { .. }) => last = None,
                    Err(error) => return error,
                }
            }
        });

        if let Ok(error) = watched.await {
            node_ctx.env.fail(format!("watch on {} ends: {error}", node_ctx.node()));
        }
    }
}
