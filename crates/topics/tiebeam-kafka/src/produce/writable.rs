//! The partition to which a produce request appends.

use std::sync::Arc;

use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::settings::TopicSettings;

use crate::topic_partition::TopicPartition;

/// A partition that existed and was online when its request looked it up.
pub(super) struct WritablePartition<'a> {
    pub(super) name: TopicPartition<'a>,
    pub(super) meta: PartitionMeta,
    /// The settings by which this broker takes records for it.
    pub(super) settings: Arc<TopicSettings>,
}
