//! The topics of the cluster, as a group sees them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Identifies a topic. A topic that is created again has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TopicId(
    /// The bits of Kafka's UUID.
    pub u128,
);

/// A topic that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The id by which assignments name the topic.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
}

/// A partition: its topic and its number.
pub type Partition = (TopicId, i32);

/// Partitions of any topics.
pub type Partitions = BTreeSet<Partition>;

/// Returns the numbers of the partitions of each topic.
#[must_use]
pub fn by_topic(partitions: &Partitions) -> BTreeMap<TopicId, Vec<i32>> {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for (topic, number) in partitions {
        topics.entry(*topic).or_default().push(*number);
    }
    topics
}

/// The topics of the cluster at one moment.
pub trait Catalog {
    /// Returns a number that changes whenever a topic is created, deleted or gets partitions.
    fn version(&self) -> u64;
    /// Returns the topic with this name.
    fn find(&self, name: &str) -> Option<Topic>;
    /// Returns the names that a pattern may match.
    fn names(&self) -> impl Iterator<Item = &str>;
    /// Returns whether a partition is unavailable. Members get it when it is back.
    fn is_offline(&self, partition: Partition) -> bool;
}
