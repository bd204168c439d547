use serde::{Deserialize, Serialize};
use tiebeam_wire::GroupId;

/// The groups of deleted topics.
///
/// A node that is down when a topic is deleted must free its disk space later. It can't remove all groups that are
/// missing from the catalog, because its own copy of the catalog may be outdated after a start, and lack new topics. So
/// deleted groups are recorded. They form a few ranges, because group ids are assigned in order and never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeletedGroups {
    /// The first id of each range and the id after its last, in order. Adjacent ranges are merged.
    ranges: Vec<(u64, u64)>,
}

impl DeletedGroups {
    pub(crate) fn contains(&self, group: GroupId) -> bool {
        let before = self.ranges.partition_point(|(first, _)| *first <= group.0);
        before > 0 && group.0 < self.ranges[before - 1].1
    }

    pub(crate) fn insert(&mut self, group: GroupId) {
        if self.contains(group) {
            return;
        }
        let at = self.ranges.partition_point(|(first, _)| *first <= group.0);
        self.ranges.insert(at, (group.0, group.0 + 1));
        if self.ranges.get(at + 1).is_some_and(|(first, _)| *first == group.0 + 1) {
            self.ranges[at].1 = self.ranges.remove(at + 1).1;
        }
        if at > 0 && self.ranges[at - 1].1 == group.0 {
            self.ranges[at - 1].1 = self.ranges.remove(at).1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tiebeam_wire::codec;

    use super::*;

    /// The key store contains these bytes, so a change of the format needs a new version.
    #[test]
    fn encoding_matches_golden_bytes() {
        let mut deleted = DeletedGroups::default();
        [7, 9, 8, 20].into_iter().map(GroupId).for_each(|group| deleted.insert(group));
        assert_eq!(codec::encode(1, &deleted), [1, 2, 7, 10, 20, 21]);
    }

    /// Fails if ranges are merged wrongly, since a node would then delete the records of an existing topic.
    #[test]
    fn exactly_the_inserted_groups_are_contained() {
        let mut deleted = DeletedGroups::default();
        let mut model = BTreeSet::new();
        for n in 0..400_u64 {
            let group = n * n * 7 % 97;
            deleted.insert(GroupId(group));
            model.insert(group);
            (0..100).for_each(|id| assert_eq!(deleted.contains(GroupId(id)), model.contains(&id), "{id} of {model:?}"));
            assert!(deleted.ranges.windows(2).all(|pair| pair[0].1 < pair[1].0), "{deleted:?}");
        }
    }
}
