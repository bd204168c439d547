//! The ids of topics (KIP-516), by which clients tell a topic from an earlier one with the same name.
//!
//! Nothing is stored for them: the Raft group of a topic's first partition is never used again.

mod lookup;

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_wire::Instant;
use tiebeam_world::ReadMostly;
use uuid::Uuid;

/// Returns the id of `topic`. It is never the nil UUID, which means that a topic has none.
pub(crate) fn topic_id(topic: &TopicMeta) -> Uuid {
    let hash = Sha256::digest(&topic.name).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte));
    // Kafka's tools print ids in base64. With the first bit set, one could begin with a hyphen, like an option.
    Uuid::from_u64_pair(hash >> 1, topic.partitions.first().map_or(0, |partition| partition.group.0))
}

/// The names of all topics by their ids, as they were last listed.
#[derive(Default)]
pub(crate) struct TopicNames {
    by_id: ReadMostly<HashMap<Uuid, String>>,
    /// When the last listing began. Locked during a listing, so that concurrent lookups share one.
    listed_at: tokio::sync::Mutex<Option<Instant>>,
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::catalog::{PartitionMeta, Retention};
    use tiebeam_wire::GroupId;

    use super::*;

    /// Brokers of different releases must agree, or clients would take a topic for a new one.
    #[test]
    fn id_matches_golden_bytes() {
        let partitions = [1_000, 1_001].map(|group| PartitionMeta { group: GroupId(group), replicas: Vec::new() });
        let topic =
            TopicMeta { name: "orders".to_owned(), partitions: partitions.into(), retention: Retention::default() };
        assert_eq!(topic_id(&topic).as_u64_pair(), (0x0e0b_456d_8069_0472, 1_000));
    }
}
