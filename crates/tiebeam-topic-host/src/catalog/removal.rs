//! Waits until the nodes have stopped the partitions of a deleted topic.
//!
//! A node learns of a deletion from its own replica of the key store, a moment after the deletion is committed. Until
//! then its partitions would acknowledge the records of producers that looked the topic up before.

use std::collections::BTreeMap;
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

/// Waits until no node that answers has a partition of `topic`. The error is a node that still has one.
pub(super) async fn wait_until_stopped(
    transport: &dyn FetchTransport,
    layout: &Layout,
    topic: &TopicMeta,
) -> Result<(), NodeId> {
    let mut held: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
    for partition in &topic.partitions {
        let (holders, leaving) = layout.locate(partition.group, &partition.replicas);
        for node in holders.into_iter().chain(leaving) {
            held.entry(node).or_default().push(partition.group);
        }
    }
    try_join_all(held.into_iter().map(|(node, groups)| wait_for_node(transport, node, groups))).await.map(drop)
}

async fn wait_for_node(transport: &dyn FetchTransport, node: NodeId, groups: Vec<GroupId>) -> Result<(), NodeId> {
    for group in groups {
        let start = tiebeam_world::now();
        loop {
            match replica_end(transport, node, group).await {
                Ok(None) => break,
                Ok(Some(_)) if tiebeam_world::now().since(start) >= STOP_TIMEOUT => return Err(node),
                Ok(Some(_)) => tiebeam_world::sleep(POLL_INTERVAL).await,
                // A topic can be deleted while a node is down.
                Err(reason) => {
                    tracing::debug!(%node, reason, "node doesn't answer, and removes the deleted topic later");
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
