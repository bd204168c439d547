//! Decides which member should read which partition.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::catalog::{Partition, Partitions, Topic, TopicId};

/// A way to spread partitions over members. Each partition goes to one member that subscribes to its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Assignor {
    /// Gives all members about the same number of partitions, and moves as few as that allows.
    #[default]
    Uniform,
    /// Gives each member a range of each topic. Topics with the same number of partitions and the same subscribers are
    /// split alike, so that a member can join their records by key.
    Range,
}

/// A member as an assignor sees it.
#[derive(Debug)]
pub(super) struct Subscriber<'a> {
    pub(super) topics: BTreeSet<TopicId>,
    /// Its last target assignment.
    pub(super) before: &'a Partitions,
}

impl Assignor {
    /// All assignors.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the partitions of each member, in the order of `members`.
    pub(super) fn assign(self, topics: &[Topic], members: &[Subscriber<'_>]) -> Vec<Partitions> {
        match self {
            Self::Uniform => Uniform::assign(topics, members),
            Self::Range => ranges(topics, members),
        }
    }
}

fn ranges(topics: &[Topic], members: &[Subscriber<'_>]) -> Vec<Partitions> {
    let mut assigned = vec![Partitions::new(); members.len()];
    for topic in topics {
        let subscribers: Vec<usize> = (0..members.len()).filter(|at| members[*at].topics.contains(&topic.id)).collect();
        let mut left = (0..topic.partitions).map(|number| (topic.id, number));
        for (served, member) in subscribers.iter().enumerate() {
            let share = left.len().div_ceil(subscribers.len() - served);
            assigned[*member].extend(left.by_ref().take(share));
        }
    }
    assigned
}

/// The uniform assignor at work. It knows members by their position.
struct Uniform<'a> {
    members: &'a [Subscriber<'a>],
    /// The partitions of each member, by topic. No list is empty.
    assigned: Vec<BTreeMap<TopicId, Vec<i32>>>,
    /// The number of partitions of each member.
    loads: Vec<usize>,
    /// The same as pairs of load and member, least load first.
    by_load: BTreeSet<(usize, usize)>,
}

impl<'a> Uniform<'a> {
    fn assign(topics: &[Topic], members: &'a [Subscriber<'a>]) -> Vec<Partitions> {
        let assigned = vec![BTreeMap::new(); members.len()];
        let loads = vec![0; members.len()];
        let mut this = Self { members, assigned, loads, by_load: (0..members.len()).map(|at| (0, at)).collect() };

        let all = topics.iter().flat_map(|topic| (0..topic.partitions).map(|number| (topic.id, number)));
        let mut free: Partitions = all.collect();
        for (index, member) in members.iter().enumerate() {
            for partition in member.before {
                let (topic, _) = partition;
                if member.topics.contains(topic) && free.remove(partition) {
                    this.add(index, *partition);
                }
            }
        }

        for partition in free {
            if let Some(&(_, at)) = this.by_load.iter().find(|(_, at)| members[*at].topics.contains(&partition.0)) {
                this.add(at, partition);
            }
        }

        // This ends, since each move lowers the sum of the squared loads.
        while this.balance() {}
        let flatten = |(topic, numbers): (TopicId, Vec<i32>)| numbers.into_iter().map(move |number| (topic, number));
        this.assigned.into_iter().map(|topics| topics.into_iter().flat_map(flatten).collect()).collect()
    }

    /// Lets each member give partitions away until it can't, always the one with the most. Returns whether any moved.
    fn balance(&mut self) -> bool {
        let mut is_done = vec![false; self.members.len()];
        let mut has_moved = false;
        while let Some(&(_, giver)) = self.by_load.iter().rev().find(|(_, at)| !is_done[*at]) {
            match self.best_move(giver).and_then(|(taker, topic)| Some((taker, self.remove(giver, topic)?))) {
                Some((taker, partition)) => {
                    self.add(taker, partition);
                    has_moved = true;
                }
                None => is_done[giver] = true,
            }
        }
        has_moved
    }

    /// Finds the member with the least load that can relieve `giver`, and the topic that they share least evenly.
    fn best_move(&self, giver: usize) -> Option<(usize, TopicId)> {
        let mut takers = self.by_load.iter().take_while(|(load, _)| load + 1 < self.loads[giver]);
        takers.find_map(|&(_, taker)| {
            let shared = self.assigned[giver].iter().filter(|(topic, _)| self.members[taker].topics.contains(*topic));
            let of_taker = |topic: &TopicId| self.assigned[taker].get(topic).map_or(0, Vec::len);
            let (topic, _) = shared.max_by_key(|(topic, numbers)| numbers.len().saturating_sub(of_taker(topic)))?;
            Some((taker, *topic))
        })
    }

    fn add(&mut self, member: usize, (topic, number): Partition) {
        self.assigned[member].entry(topic).or_default().push(number);
        self.set_load(member, self.loads[member] + 1);
    }

    /// Takes the partition of `topic` that `member` got last.
    fn remove(&mut self, member: usize, topic: TopicId) -> Option<Partition> {
        let numbers = self.assigned[member].get_mut(&topic)?;
        let number = numbers.pop()?;
        if numbers.is_empty() {
            self.assigned[member].remove(&topic);
        }
        self.set_load(member, self.loads[member] - 1);
        Some((topic, number))
    }

    fn set_load(&mut self, member: usize, load: usize) {
        self.by_load.remove(&(std::mem::replace(&mut self.loads[member], load), member));
        self.by_load.insert((load, member));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn topics(sizes: &[i32]) -> Vec<Topic> {
        (0..).zip(sizes).map(|(id, partitions)| Topic { id: TopicId(id), partitions: *partitions }).collect()
    }

    /// Assigns topics of these sizes. Members beyond those of `before` are new.
    fn assign(assignor: Assignor, sizes: &[i32], wanted: &[BTreeSet<u128>], before: &[Partitions]) -> Vec<Partitions> {
        let none = Partitions::new();
        let members = wanted.iter().enumerate().map(|(at, wanted)| Subscriber {
            topics: wanted.iter().copied().map(TopicId).collect(),
            before: before.get(at).unwrap_or(&none),
        });
        assignor.assign(&topics(sizes), &members.collect::<Vec<_>>())
    }

    #[test]
    fn ranges_split_equal_topics_alike() {
        let assigned = assign(Assignor::Range, &[5, 5], &vec![BTreeSet::from([0, 1]); 3], &[]);
        let of_both = |numbers: &[i32]| numbers.iter().flat_map(|n| [(TopicId(0), *n), (TopicId(1), *n)]).collect();
        let expected: [Partitions; 3] = [of_both(&[0, 1]), of_both(&[2, 3]), of_both(&[4])];
        assert_eq!(assigned, expected);
    }

    #[test]
    fn largest_group_takes_over_many_partitions_from_its_first_member() {
        let sizes = [1_000; 20];
        let wanted = vec![(0..20).collect::<BTreeSet<_>>(); crate::MEMBERS_MAX];
        let before = assign(Assignor::Uniform, &sizes, &wanted[..1], &[]);
        assert!(assign(Assignor::Uniform, &sizes, &wanted, &before).iter().all(|assigned| assigned.len() == 20));
    }

    proptest! {
        #[test]
        fn each_partition_goes_to_one_subscriber(
            sizes in vec(1..12, 4),
            earlier in vec(btree_set(0..5_u128, 0..4), 0..6),
            wanted in vec(btree_set(0..5_u128, 0..4), 0..6),
        ) {
            let before = assign(Assignor::Range, &[9; 5], &earlier, &[]);
            let is_wanted = |topic: &Topic| wanted.iter().any(|wanted| wanted.contains(&topic.id.0));
            let all = topics(&sizes).into_iter().filter(is_wanted);
            let all: Vec<Partition> = all.flat_map(|topic| (0..topic.partitions).map(move |n| (topic.id, n))).collect();
            for assignor in Assignor::ALL {
                let assigned = assign(assignor, &sizes, &wanted, &before);
                let mut found: Vec<Partition> = assigned.iter().flatten().copied().collect();
                found.sort_unstable();
                prop_assert_eq!(&found, &all);
                for (own, topics) in assigned.iter().zip(&wanted) {
                    prop_assert!(own.iter().all(|(topic, _)| topics.contains(&topic.0)));
                    let could_relieve = |(other, topics): (&Partitions, &BTreeSet<u128>)| {
                        other.len() + 1 < own.len() && own.iter().any(|(topic, _)| topics.contains(&topic.0))
                    };
                    prop_assert!(assignor == Assignor::Range || !assigned.iter().zip(&wanted).any(could_relieve));
                }
            }
        }

        /// Fails if a partition moves between two members that stay.
        #[test]
        fn uniform_assignor_moves_only_what_it_must(sizes in vec(1..30, 3), members in 1..8_usize) {
            let wanted = vec![BTreeSet::from([0, 1, 2]); members + 1];
            let few = assign(Assignor::Uniform, &sizes, &wanted[..members], &[]);
            let more = assign(Assignor::Uniform, &sizes, &wanted, &few);
            prop_assert!(few.iter().zip(&more).all(|(before, after)| after.is_subset(before)));
            let fewer = assign(Assignor::Uniform, &sizes, &wanted[1..], &more[1..]);
            prop_assert!(more[1..].iter().zip(&fewer).all(|(before, after)| before.is_subset(after)));
        }
    }
}
