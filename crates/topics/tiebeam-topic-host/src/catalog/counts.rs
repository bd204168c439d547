//! Counts the replicas of partitions on each core, so that a creation needn't list all topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_kv::Revision;
use tiebeam_layout::Layout;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use super::{Catalog, CreateTopicError, DELETED_GROUPS};

/// The replicas of all partitions at one moment.
#[derive(Clone, Debug)]
pub(super) struct ReplicaCounts {
    pub(super) of_cores: BTreeMap<NodeId, usize>,
    /// A move changes the layout, a creation the next id, and a deletion the list of deleted groups.
    pub(super) layout: Arc<Layout>,
    next_group: u64,
    deleted_at: Revision,
}

impl ReplicaCounts {
    /// Adds new partitions, which take the next ids.
    pub(super) fn add(&mut self, partitions: &[PartitionMeta]) {
        self.count(partitions);
        self.next_group += partitions.len() as u64;
    }

    /// Returns the counts without the replicas of `partitions`.
    pub(super) fn without(&self, partitions: &[PartitionMeta]) -> BTreeMap<NodeId, usize> {
        let mut counts = self.of_cores.clone();
        for node in
            partitions.iter().flat_map(|partition| self.layout.replica_nodes(partition.group, &partition.replicas))
        {
            counts.entry(node).and_modify(|count| *count = count.saturating_sub(1));
        }
        counts
    }

    pub(super) fn empty(layout: Arc<Layout>, next_group: u64, deleted_at: Revision) -> Self {
        Self { of_cores: BTreeMap::new(), layout, next_group, deleted_at }
    }

    fn count(&mut self, partitions: &[PartitionMeta]) {
        for node in
            partitions.iter().flat_map(|partition| self.layout.replica_nodes(partition.group, &partition.replicas))
        {
            *self.of_cores.entry(node).or_default() += 1;
        }
    }

    fn is_as_new_as(&self, other: &Self) -> bool {
        (self.next_group, self.deleted_at) == (other.next_group, other.deleted_at) && self.layout == other.layout
    }
}

impl Catalog {
    /// Returns the counts, given the next unused id of a group. Lists the topics unless the last change of any
    /// partition was a creation by this catalog. The counts are exact if `next_group` is still unused afterwards.
    pub(super) async fn count_replicas(&self, next_group: u64) -> Result<ReplicaCounts, CreateTopicError> {
        let deleted_at = self.kv.get(DELETED_GROUPS).await?.map(|pair| pair.revision).unwrap_or_default();
        let mut counts = ReplicaCounts::empty(self.latest_layout().await?, next_group, deleted_at);
        if let Some(kept) = lock(&self.counts).clone().filter(|kept| kept.is_as_new_as(&counts)) {
            return Ok(kept);
        }
        self.list().await?.iter().for_each(|topic| counts.count(&topic.partitions));
        Ok(counts)
    }

    /// Keeps `counts` for the next creation, once the partitions that were added to them are stored.
    pub(super) fn keep_counts(&self, counts: ReplicaCounts) {
        *lock(&self.counts) = Some(counts);
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::GroupId;

    use super::*;

    #[test]
    fn counts_outlast_an_own_creation_but_no_other_change() {
        let at = |cores: u64, next_group, deleted_at| {
            let layout = Arc::new(Layout::founded((1..=cores).map(NodeId).collect()));
            ReplicaCounts::empty(layout, next_group, Revision(deleted_at))
        };
        let partition = |group, node| PartitionMeta { group: GroupId(group), replicas: vec![NodeId(1), NodeId(node)] };
        let mut kept = at(3, 1_000, 7);
        kept.add(&[partition(1_000, 2), partition(1_001, 3)]);
        assert_eq!(kept.of_cores.values().collect::<Vec<_>>(), [&2, &1, &1]);
        assert_eq!(kept.without(&[partition(1_001, 3)]).into_values().collect::<Vec<_>>(), [1, 1, 0]);
        let later = [at(3, 1_002, 7), at(3, 1_003, 7), at(3, 1_002, 8), at(4, 1_002, 7)];
        assert_eq!(later.map(|now| kept.is_as_new_as(&now)), [true, false, false, false]);
    }
}
