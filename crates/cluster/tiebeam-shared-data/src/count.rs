//! The rules of counters, as functions from a shard to a delta.
//!
//! A counter is the sum of its *parts*. Each replica writes only its own part, which holds all that it has added.
//!
//! **Deleting** removes the parts. A replica that hasn't heard of that yet writes its whole part again, so the deletion
//! also leaves a marker. Each part has a generation, and those up to the marker's don't count. A replica that has seen
//! the marker starts a part of the next generation.
//!
//! **Folding** keeps a counter small, although each start of a node is a new replica: one core moves the parts of
//! ended replicas into a single entry. That entry remembers the latest parts that it took. So a last write of such a
//! replica that arrives late, through a node that was cut off, adds only the difference. Its key follows from its first
//! part, so that a restored backup brings its own entry instead of overwriting that of the new cluster.

use std::collections::BTreeMap;

use tiebeam_crdt::{ReplicaId, Timestamp, WriteError};
use tiebeam_wire::Incarnation;

use crate::entry::{Amount, EntryValue, Key, NO_REPLICA, Shard, entries_from};

/// Takes the place of a replica in the key of the marker. The key of a folded entry has the same node.
const MARKER: ReplicaId = NO_REPLICA;

/// How many folded parts a counter remembers.
const RECENT_MAX: usize = 16;

/// Who makes a change, and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writer {
    pub(crate) replica: ReplicaId,
    pub(crate) timestamp: Timestamp,
}

/// The entries of one counter.
#[derive(Debug)]
pub(crate) struct Count<'a> {
    shard: &'a Shard,
    name: &'a str,
    /// The last generation that was deleted.
    deleted: Option<u64>,
    /// The parts that count, with the folded entries.
    parts: BTreeMap<ReplicaId, Part>,
    /// The parts that were deleted, and have arrived again.
    dead: Vec<ReplicaId>,
    /// For each folded entry, the parts that it remembers, the latest last.
    recent: BTreeMap<ReplicaId, &'a [(ReplicaId, Amount)]>,
}

#[derive(Clone, Copy, Debug)]
struct Part {
    amount: Amount,
    generation: u64,
}

impl<'a> Count<'a> {
    pub(crate) fn read(shard: &'a Shard, name: &'a str) -> Self {
        let mut count =
            Self { shard, name, deleted: None, parts: BTreeMap::new(), dead: Vec::new(), recent: BTreeMap::new() };

        // The marker has the first key.
        let first = Key::count(name, MARKER);
        for (key, value) in entries_from(shard, &first) {
            let Key::Count { replica, .. } = *key else { continue };
            let (amount, generation) = match *value {
                EntryValue::Count(amount) => (amount, 0),
                EntryValue::LaterCount { amount, generation } | EntryValue::Folded { amount, generation, .. } => {
                    (amount, generation)
                }
                EntryValue::Deleted { generation } => {
                    count.deleted = Some(generation);
                    continue;
                }
                EntryValue::Element | EntryValue::Value(_) => continue,
            };

            if count.deleted.is_some_and(|deleted| generation <= deleted) {
                count.dead.push(replica);
                continue;
            }
            count.parts.insert(replica, Part { amount, generation });
            if let EntryValue::Folded { recent, .. } = value {
                count.recent.insert(replica, recent);
            }
        }
        count
    }

    /// Returns whether anybody has added to the counter since it was deleted.
    pub(crate) fn exists(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(crate) fn value(&self) -> i64 {
        let unfolded = self.parts.iter().map(|(replica, part)| part.amount.net() - self.folded_of(*replica).net());
        let sum: i128 = unfolded.sum();
        i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
    }

    pub(crate) fn add(&self, writer: Writer, by: i64) -> Result<Shard, WriteError> {
        let own = self.parts.get(&writer.replica).copied();
        // A replica that was cut off may have been taken for ended, and continues where its part was folded.
        let Part { mut amount, generation } =
            own.unwrap_or_else(|| Part { amount: self.folded_of(writer.replica), generation: self.generation() });

        let direction = if by < 0 { &mut amount.down } else { &mut amount.up };
        *direction = direction.saturating_add(by.unsigned_abs());

        let value = match generation {
            0 => EntryValue::Count(amount),
            _ => EntryValue::LaterCount { amount, generation },
        };
        self.put(writer, writer.replica, value)
    }

    pub(crate) fn delete(&self, writer: Writer) -> Result<Shard, WriteError> {
        if !self.exists() {
            return Ok(Shard::new());
        }
        let mut delta = self.put(writer, MARKER, EntryValue::Deleted { generation: self.generation() })?;
        delta.merge(&self.remove(self.parts.keys().chain(&self.dead)));
        Ok(delta)
    }

    /// Moves the parts of ended replicas into the folded one. Only one replica at a time may do this.
    pub(crate) fn fold(&self, writer: Writer, has_ended: &dyn Fn(ReplicaId) -> bool) -> Result<Shard, WriteError> {
        let is_foldable = |replica: &ReplicaId| replica.node != MARKER.node && has_ended(*replica);
        let ended: Vec<ReplicaId> = self.parts.keys().copied().filter(is_foldable).collect();
        let Some(first) = ended.first() else { return Ok(Shard::new()) };

        let empty = Part { amount: Amount::default(), generation: self.parts[first].generation };
        let new_owner =
            ReplicaId::new(MARKER.node, Incarnation((first.node.0.rotate_left(32) ^ first.incarnation.0).max(1)));
        let owner = self.recent.keys().next().copied().unwrap_or(new_owner);
        let Part { mut amount, mut generation } = self.parts.get(&owner).copied().unwrap_or(empty);
        let mut recent = self.recent.get(&owner).copied().unwrap_or_default().to_vec();

        for replica in &ended {
            let part = self.parts[replica];
            amount.grow(self.folded_of(*replica), part.amount);
            generation = generation.min(part.generation);
            recent.retain(|(other, _)| other != replica);
            recent.push((*replica, part.amount));
        }

        // Forget the oldest ones, except those whose replica writes again.
        let is_written_again = |replica: &ReplicaId| self.parts.contains_key(replica) && !ended.contains(replica);
        while recent.len() > RECENT_MAX
            && let Some(oldest) = recent.iter().position(|(replica, _)| !is_written_again(replica))
        {
            recent.remove(oldest);
        }

        let mut delta = self.put(writer, owner, EntryValue::Folded { amount, generation, recent })?;
        delta.merge(&self.remove(&ended));
        Ok(delta)
    }

    /// Removes the marker, and the parts that it hides, if the counter was deleted before `wall_ms`.
    pub(crate) fn forget_deletion(&self, wall_ms: u64) -> Shard {
        match self.shard.get(&Key::count(self.name, MARKER)) {
            Some(marker) if marker.timestamp.wall_ms < wall_ms => self.remove(self.dead.iter().chain([&MARKER])),
            _ => Shard::new(),
        }
    }

    /// Returns whether the counter has a marker.
    pub(crate) const fn was_deleted(&self) -> bool {
        self.deleted.is_some()
    }

    /// Returns the generation of new parts.
    fn generation(&self) -> u64 {
        let first = self.deleted.map_or(0, |deleted| deleted.saturating_add(1));
        self.parts.values().map(|part| part.generation).fold(first, u64::max)
    }

    fn folded_of(&self, replica: ReplicaId) -> Amount {
        let found = self.recent.values().copied().flatten().filter(|(other, _)| *other == replica);
        found.map(|(_, amount)| *amount).max_by_key(|amount| (amount.up, amount.down)).unwrap_or_default()
    }

    fn put(&self, writer: Writer, owner: ReplicaId, value: EntryValue) -> Result<Shard, WriteError> {
        self.shard.put(writer.replica, writer.timestamp, Key::count(self.name, owner), value)
    }

    fn remove<'r>(&self, owners: impl IntoIterator<Item = &'r ReplicaId>) -> Shard {
        let mut delta = Shard::new();
        for owner in owners {
            delta.merge(&self.shard.remove(&Key::count(self.name, *owner)));
        }
        delta
    }
}

impl Amount {
    fn net(self) -> i128 {
        i128::from(self.up) - i128::from(self.down)
    }

    /// Adds what a part has gained from `before` to `after`.
    const fn grow(&mut self, before: Self, after: Self) {
        self.up = self.up.saturating_add(after.up.saturating_sub(before.up));
        self.down = self.down.saturating_add(after.down.saturating_sub(before.down));
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::NodeId;

    use super::*;

    /// The copy of one replica.
    struct Copy {
        writer: Writer,
        shard: Shard,
    }

    impl Copy {
        fn new(node: u64, incarnation: u64) -> Self {
            let replica = ReplicaId::new(NodeId(node), Incarnation(incarnation));
            Self { writer: Writer { replica, timestamp: Timestamp::default() }, shard: Shard::new() }
        }

        fn change(&mut self, change: impl FnOnce(&Count<'_>, Writer) -> Result<Shard, WriteError>) {
            self.writer.timestamp.wall_ms += 1;
            let delta = change(&Count::read(&self.shard, "c"), self.writer).unwrap();
            self.shard.merge(&delta);
        }

        fn add(&mut self, by: i64) {
            self.change(|count, writer| count.add(writer, by));
        }

        fn delete(&mut self) {
            self.change(|count, writer| count.delete(writer));
        }

        fn fold_node(&mut self, node: u64) {
            self.change(|count, writer| count.fold(writer, &|replica| replica.node.0 == node));
        }

        fn meet(&mut self, other: &mut Self) {
            self.shard.merge(&other.shard);
            other.shard.merge(&self.shard);
        }

        fn value(&self) -> i64 {
            Count::read(&self.shard, "c").value()
        }
    }

    #[test]
    fn thousand_restarts_leave_one_entry_of_bounded_size() {
        let mut core = Copy::new(1, 1);
        for incarnation in 1..=1000 {
            let mut edge = Copy::new(2, incarnation);
            edge.meet(&mut core);
            edge.add(3);
            edge.add(-1);
            edge.meet(&mut core);
            core.fold_node(2);
        }
        assert_eq!((core.value(), core.shard.value_count()), (2000, 1));
        assert_eq!(Count::read(&core.shard, "c").recent.values().copied().flatten().count(), RECENT_MAX);
    }

    #[test]
    fn two_cores_that_fold_the_same_part_count_it_once() {
        let mut cores = [Copy::new(1, 1), Copy::new(3, 1)];
        let mut edge = Copy::new(2, 1);
        edge.add(7);
        for core in &mut cores {
            core.shard.merge(&edge.shard);
            core.writer.timestamp.wall_ms = core.writer.replica.node.0;
            core.fold_node(2);
        }
        let [former, next] = &mut cores;
        former.meet(next);
        assert_eq!(former.value(), 7);
    }

    #[test]
    fn restored_sum_is_added_to_that_of_the_new_cluster() {
        let mut clusters = [(1, 1_000_000), (2, 5)].map(|(start, sum)| {
            let mut core = Copy::new(1, start);
            let mut edge = Copy::new(2, start);
            edge.add(sum);
            core.meet(&mut edge);
            core.fold_node(2);
            core
        });
        let [backup, new] = &mut clusters;
        new.meet(backup);
        assert_eq!(new.value(), 1_000_005);
    }

    #[test]
    fn last_write_of_an_ended_replica_counts_once_if_it_arrives_after_the_folding() {
        let mut core = Copy::new(1, 1);
        let mut edge = Copy::new(2, 1);
        edge.add(10);
        edge.meet(&mut core);
        edge.add(1);

        core.fold_node(2);
        core.meet(&mut edge);
        assert_eq!(core.value(), 11);
        core.fold_node(2);
        assert_eq!((core.value(), core.shard.value_count()), (11, 1));
    }

    #[test]
    fn replica_that_was_taken_for_ended_continues_its_part() {
        let mut core = Copy::new(1, 1);
        let mut edge = Copy::new(2, 1);
        edge.add(10);
        edge.meet(&mut core);
        core.fold_node(2);
        core.meet(&mut edge);

        edge.add(1);
        edge.meet(&mut core);
        assert_eq!((edge.value(), core.value()), (11, 11));
    }

    #[test]
    fn concurrent_addition_does_not_bring_back_what_was_deleted() {
        let mut core = Copy::new(1, 1);
        let mut edge = Copy::new(2, 1);
        edge.add(1000);
        edge.meet(&mut core);

        core.delete();
        edge.add(1);
        core.meet(&mut edge);
        assert_eq!((core.value(), Count::read(&core.shard, "c").exists()), (0, false));

        edge.add(2);
        core.add(3);
        core.meet(&mut edge);
        assert_eq!((core.value(), edge.value()), (5, 5));
    }

    #[test]
    fn deletion_wins_over_a_concurrent_folding() {
        let mut core = Copy::new(1, 1);
        let mut edge = Copy::new(2, 1);
        let mut other = Copy::new(3, 1);
        edge.add(7);
        edge.meet(&mut core);
        core.meet(&mut other);

        core.fold_node(2);
        other.delete();
        core.meet(&mut other);
        assert_eq!(core.value(), 0);
    }

    #[test]
    fn deleted_counter_leaves_nothing_once_the_deletion_is_forgotten() {
        let mut core = Copy::new(1, 1);
        let mut edge = Copy::new(2, 1);
        edge.add(7);
        edge.meet(&mut core);
        core.delete();
        edge.add(1);
        core.meet(&mut edge);

        core.change(|count, _| Ok(count.forget_deletion(1)));
        assert_eq!(core.shard.value_count(), 2, "the deletion is too recent");
        core.change(|count, _| Ok(count.forget_deletion(100)));
        assert_eq!(core.shard.value_count(), 0);
    }
}
