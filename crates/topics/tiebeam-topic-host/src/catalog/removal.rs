//! Waits until the nodes have stopped the partitions of a deleted topic.
//!
//! A node learns of a deletion from its own replica of the key store, a moment after the deletion is committed. Until
//! then its partitions would acknowledge the records of producers that looked the topic up before. A node that is cut
//! off from the key store does so for any time, if it can reach a majority of a partition's replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_layout::Layout;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::fetch::{FetchTransport, replica_end};
use tiebeam_wire::{GroupId, NodeId};

/// How long a node may take to stop one partition.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause between two questions to a node.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause before nodes that didn't answer are asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until no node that answers has a partition of `topic`, and those that don't answer are no majority of any
/// partition. The error is a node that prevents this.
pub(super) async fn wait_until_stopped(
    transport: &dyn FetchTransport,
    layout: &Layout,
    topic: &TopicMeta,
) -> Result<(), NodeId> {
    let mut held: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
    // The nodes of each partition, and how many of them are no majority.
    let mut partitions: Vec<(Vec<NodeId>, usize)> = Vec::new();
    for partition in &topic.partitions {
        let (holders, leaving) = layout.locate(partition.group, &partition.replicas);
        let minority = holders.len() / 2;
        let nodes = [holders, leaving].concat();
        nodes.iter().for_each(|node| held.entry(*node).or_default().push(partition.group));
        partitions.push((nodes, minority));
    }

    let start = tiebeam_world::now();
    loop {
        let answers = try_join_all(held.iter().map(|(node, groups)| wait_for_node(transport, *node, groups))).await?;
        let silent: BTreeSet<NodeId> = answers.into_iter().flatten().collect();
        let in_majority = partitions
            .iter()
            .find_map(|(nodes, minority)| nodes.iter().filter(|node| silent.contains(node)).nth(*minority));

        match in_majority {
            None => return Ok(()),
            Some(node) if tiebeam_world::now().since(start) >= STOP_TIMEOUT => return Err(*node),
            Some(_) => tiebeam_world::sleep(RETRY_INTERVAL).await,
        }
        held.retain(|node, _| silent.contains(node));
    }
}

/// Waits until `node` has none of `groups`. Returns the node if it doesn't answer, and fails if it keeps one.
async fn wait_for_node(
    transport: &dyn FetchTransport,
    node: NodeId,
    groups: &[GroupId],
) -> Result<Option<NodeId>, NodeId> {
    for group in groups {
        let start = tiebeam_world::now();
        loop {
            match replica_end(transport, node, *group).await {
                Ok(None) => break,
                Ok(Some(_)) if tiebeam_world::now().since(start) >= STOP_TIMEOUT => return Err(node),
                Ok(Some(_)) => tiebeam_world::sleep(POLL_INTERVAL).await,
                Err(reason) => {
                    tracing::debug!(%node, reason, "node doesn't answer, and removes the deleted topic later");
                    return Ok(Some(node));
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::future::BoxFuture;
    use tiebeam_layout::FIRST_TOPIC_GROUP;
    use tiebeam_topics::catalog::{PartitionMeta, Retention};
    use tiebeam_topics::fetch::FetchServer;
    use tiebeam_wire::Instant;

    use super::*;

    /// Nodes without replicas, of which 4 and 5 can't be reached before this time.
    struct SplitUntil(Instant);

    impl FetchTransport for SplitUntil {
        fn fetch(&self, to: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
            if to.0 >= 4 && tiebeam_world::now() < self.0 {
                return Box::pin(std::future::ready(Err("no connection".to_owned())));
            }
            FetchServer::default().answer(body)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn deletion_fails_while_a_majority_of_a_partition_may_not_know_of_it() {
        let layout = Layout::founded((1..=5).map(NodeId).collect());
        for (replicas, split_seconds, expected) in [
            (&[2, 3, 4][..], 60, Ok(())),
            (&[3, 4], 60, Ok(())),
            (&[3, 4, 5], 60, Err(NodeId(5))),
            (&[4], 60, Err(NodeId(4))),
            (&[3, 4, 5], 3, Ok(())),
        ] {
            let partition =
                PartitionMeta { group: FIRST_TOPIC_GROUP, replicas: replicas.iter().copied().map(NodeId).collect() };
            let topic =
                TopicMeta { name: "t".to_owned(), partitions: vec![partition], retention: Retention::default() };
            let transport = SplitUntil(tiebeam_world::now() + Duration::from_secs(split_seconds));
            assert_eq!(wait_until_stopped(&transport, &layout, &topic).await, expected, "{replicas:?}");
        }
    }
}
