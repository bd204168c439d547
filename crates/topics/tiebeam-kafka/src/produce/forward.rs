//! Forwards the batches of a connection to the leader of their partition, several at once.

use std::time::Duration;

use tiebeam_topics::batch::EncodedBatch;
use tiebeam_topics::partition::Produce;
use tokio::sync::oneshot;

use super::writable::WritablePartition;
use crate::broker::Broker;
use crate::forwarding::{Forwarded, Waiting};
use crate::turns::Turn;

impl Broker {
    /// Forwards a batch together with those of the connection's neighbouring requests. Needs cluster version 4.
    pub(super) async fn forward_with_others(
        &self,
        turn: Turn<'_>,
        partition: &WritablePartition<'_>,
        produce: Produce,
        batch: EncodedBatch,
        timeout: Duration,
    ) -> Forwarded {
        let deadline = tiebeam_world::now() + timeout;
        let (outcome, forwarded) = oneshot::channel();
        if let Some(queue) = turn.queue_for_leader(Waiting { produce, batch, outcome }).await {
            turn.wait_for_outcome().await;
            let batches = queue.close().await;
            if batches.len() == 1 {
                return Forwarded::NotAppended;
            }
            self.forward_all(partition, batches, deadline.since(tiebeam_world::now())).await;
        }
        forwarded.await.unwrap_or(Forwarded::Unknown)
    }

    async fn forward_all(&self, partition: &WritablePartition<'_>, batches: Vec<Waiting>, timeout: Duration) {
        // The failures of all earlier requests are known by now.
        let append = |waiting: &Waiting| {
            (self.after_failures(partition.name, waiting.produce, &waiting.batch), waiting.batch.clone())
        };
        let appends: Vec<_> = batches.iter().map(append).collect();

        let lock = self.append_locks.of(partition.meta.group);
        let forward = async {
            let _shared = lock.read().await;
            self.topics.produce_all(&partition.meta, &appends, timeout).await
        };
        let mut replies = match tiebeam_world::timeout(timeout, forward).await {
            Ok(Ok(replies)) => replies.into_iter(),
            Ok(Err(reason)) => return tracing::debug!(reason, "partition doesn't answer a Kafka client"),
            Err(_) => {
                return tracing::debug!(group = %partition.meta.group, ?timeout, "forwarded batches have timed out");
            }
        };

        for waiting in batches {
            // An error means that its request has ended.
            let _ = waiting.outcome.send(replies.next().map_or(Forwarded::NotAppended, Forwarded::Answered));
        }
    }
}
