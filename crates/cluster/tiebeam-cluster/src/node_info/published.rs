//! Publishes what this node reports about itself, and reads what others report.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_actor::Pid;
use tiebeam_crdt::ReplicaId;
use tiebeam_registry::replicated::{ClusterRegistryError, RegistrySchema, ReplicatedRegistry};

use super::{
    LOAD_PERCENT_MAX, NOT_READY_REASON_BYTES_MAX, NodeInfo, Readiness, VERSION_BYTES_MAX, ZONE_BYTES_MAX, truncate,
};
use crate::node::Node;
use crate::quorum::{QuorumStatus, SplitStrategy};

/// Returns what this node reports now. A node without a majority isn't ready, whatever the program has set.
pub(crate) fn current(node: &Node) -> NodeInfo {
    let mut info = node.info.0.borrow().clone();
    let needs_majority = node.config.quorum.strategy == SplitStrategy::Majority && !node.voters.now().nodes.is_empty();
    if needs_majority {
        match node.quorum.now() {
            QuorumStatus::Majority => {}
            QuorumStatus::Unknown => {
                info.readiness = Readiness::NotReady("no majority of voters reached yet".to_owned())
            }
            QuorumStatus::CutOff { .. } => info.readiness = Readiness::NotReady("cut off from the majority".to_owned()),
        }
    }
    info
}

/// The replicated form of [`NodeInfo`]. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfoEntry {
    version: String,
    zone: String,
    ready: String,
    load_percent: u32,
}

/// Describes the registry of node information.
pub(crate) struct NodeInfoSchema;

impl RegistrySchema for NodeInfoSchema {
    type Key = ReplicaId;
    type Value = NodeInfoEntry;
    type Topic = ReplicaId;
    type Entry = ();
    type Node = Node;

    const LANE: u8 = 4;
    const NAME: &'static str = "node_info";

    fn locate(key: &ReplicaId) -> (ReplicaId, ()) {
        (*key, ())
    }

    fn owner(key: &ReplicaId, _: &NodeInfoEntry) -> Pid {
        Pid { node: key.node, incarnation: key.incarnation, serial: 0 }
    }

    fn registry(node: &Node) -> &ReplicatedRegistry<Self> {
        &node.registries.node_info
    }
}

/// Returns what an incarnation of a node reports, as far as it was received.
pub(crate) fn of_incarnation(node: &Node, replica: ReplicaId) -> NodeInfo {
    node.registries.node_info.read(|state| state.entries.get(&replica, &()).map(decode).unwrap_or_default())
}

fn encode(info: &NodeInfo) -> NodeInfoEntry {
    let ready = match &info.readiness {
        Readiness::Unknown => String::new(),
        Readiness::Ready => READY.to_owned(),
        Readiness::NotReady(why) => format!("{NOT_READY}{why}"),
    };
    NodeInfoEntry { version: info.version.clone(), zone: info.zone.clone(), ready, load_percent: info.load_percent }
}

/// Decodes replicated information. Text beyond its limit is truncated; unknown readiness counts as not reported.
fn decode(entry: &NodeInfoEntry) -> NodeInfo {
    let readiness = match entry.ready.strip_prefix(NOT_READY) {
        Some(why) => Readiness::NotReady(truncate(why, NOT_READY_REASON_BYTES_MAX)),
        None if entry.ready == READY => Readiness::Ready,
        None => Readiness::Unknown,
    };
    NodeInfo {
        version: truncate(&entry.version, VERSION_BYTES_MAX),
        zone: truncate(&entry.zone, ZONE_BYTES_MAX),
        readiness,
        load_percent: entry.load_percent.min(LOAD_PERCENT_MAX),
    }
}

const READY: &str = "yes";

const NOT_READY: &str = "no ";

/// Publishes this node's information whenever it changes. Runs for ever.
pub(crate) async fn publish(node: Arc<Node>) {
    let mut info = node.info.0.subscribe();
    let mut quorum = node.quorum.watch();
    let mut voters = node.voters.watch();
    let me = ReplicaId::new(node.me.node, node.me.incarnation);
    let mut last = None;

    loop {
        // Mark all values as seen before reading them, so that a concurrent change triggers another read.
        info.borrow_and_update();
        quorum.borrow_and_update();
        voters.borrow_and_update();

        let encoded = encode(&current(&node));
        if last.as_ref() != Some(&encoded) {
            let holder = NodeInfoSchema::owner(&me, &encoded);
            let published = node
                .registries
                .node_info
                .change(&node, holder, &me, |_| Ok::<_, ClusterRegistryError>(Some(encoded.clone())));
            if let Err(error) = published {
                tracing::warn!(%error, "node information can't be published");
            }
            last = Some(encoded);
        }

        tokio::select! {
            // The senders live as long as the node.
            _ = info.changed() => {}
            _ = quorum.changed() => {}
            _ = voters.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_info_round_trips() {
        let not_ready = Readiness::NotReady("disk is full".to_owned());
        for readiness in [Readiness::Unknown, Readiness::Ready, not_ready] {
            let version = "1.2.3".to_owned();
            let zone = "eu-1".to_owned();
            let info = NodeInfo { version, zone, readiness, load_percent: 70 };
            assert_eq!(decode(&encode(&info)), info);
        }
    }

    #[test]
    fn node_info_entry_is_golden() {
        let why = Readiness::NotReady("x".to_owned());
        let info = NodeInfo { version: "1".to_owned(), zone: "z".to_owned(), readiness: why, load_percent: 70 };
        let bytes = tiebeam_wire::codec::encode(1, &encode(&info));
        assert_eq!(bytes, [1, 1, b'1', 1, b'z', 4, b'n', b'o', b' ', b'x', 70]);
    }

    /// A member must not make others store more than they would publish themselves.
    #[test]
    fn oversized_fields_are_truncated_when_decoded() {
        let version = "ä".repeat(1_000);
        let ready = format!("no {}", "ä".repeat(1_000));
        let info = decode(&NodeInfoEntry { zone: version.clone(), version, ready, load_percent: 99_999 });
        let Readiness::NotReady(why) = &info.readiness else { panic!("{info:?}") };
        assert_eq!((info.version.len(), info.zone.len(), why.len(), info.load_percent), (32, 64, 100, 1_000));
    }
}
