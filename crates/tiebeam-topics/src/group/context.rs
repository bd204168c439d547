use std::sync::Arc;

use tiebeam_wire::GroupId;
use tiebeam_world::ClusterClock;

use super::breaker::GroupBreaker;
use super::dead_letter::DeadLetters;
use super::delivery::Handler;
use super::options::ConsumeOptions;
use crate::Topics;
use crate::client::GroupCounters;

/// The state that all workers of a member share.
pub(super) struct Context {
    pub(super) topics: Topics,
    pub(super) clock: ClusterClock,
    pub(super) topic: String,
    pub(super) group: String,
    /// The topic for records that could not be handled.
    pub(super) dead_letters: String,
    pub(super) options: ConsumeOptions,
    pub(super) handler: Handler,
    /// The most records that the handler gets beside the first one.
    pub(super) followers_max: usize,
    pub(super) breaker: Option<Arc<GroupBreaker>>,
    pub(super) counters: Arc<GroupCounters>,
    /// Partitions that the topic had when the group was joined. All records of later ones are new to the group.
    pub(super) partitions: u32,
    /// The Raft group of its first partition then. With another one the topic has begun again, so all records are new.
    pub(super) first_group: Option<GroupId>,
}

impl Context {
    pub(super) fn letters(&self) -> DeadLetters<'_> {
        let Self { topics, topic, group, dead_letters: name, options, .. } = self;
        DeadLetters { topics, topic, group, name, has_default_name: options.dead_letter_topic.is_none() }
    }
}
