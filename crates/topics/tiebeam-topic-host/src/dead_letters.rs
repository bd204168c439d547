//! Gives each dead-letter topic at least as many replicas as the topics from which its letters come.
//!
//! Its name doesn't always say which these are. So the leader of each partition takes them from the queues that have
//! state there, and from the newest letter.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_kv::KvState;
use tiebeam_layout::{Layout, LayoutManager};
use tiebeam_log::Group;
use tiebeam_subsystem::Replicas;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::RecordBatch;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::fetch::read_batches;
use tiebeam_topics::group::origin_topic;
use tiebeam_topics::partition::{Partition, redriven_queue};
use tiebeam_wire::{ClusterVersion, GroupId};
use tiebeam_world::error_chain;

use crate::catalog::{self, Replication};
use crate::hosted_partition::HostedPartition;
use crate::node_topics::NodeTopics;

/// How often the numbers are compared. That takes no request to another node.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The newest letter of a partition. It is read once, since it may be large.
#[derive(Default)]
struct NewestLetter {
    /// The offset after it.
    end: Offset,
    origin: Option<String>,
}

/// Never returns.
pub(crate) async fn follow_replicas(node: NodeTopics, replicas: Replicas, layout: LayoutManager) {
    let meta: Group<KvState> = replicas.wait_for(GroupId::META).await;
    let mut newest: BTreeMap<GroupId, NewestLetter> = BTreeMap::new();
    loop {
        tiebeam_world::tick(CHECK_INTERVAL).await;
        if meta.cluster_version() < ClusterVersion::V3 || !meta.has_caught_up() {
            continue;
        }

        let mut known = std::mem::take(&mut newest);
        for HostedPartition { name, group } in node.consumers.partitions() {
            if !name.topic.ends_with(".dead-letter") || group.leader() != Some(node.cluster.node()) {
                continue;
            }

            let mut letter = known.remove(&group.id()).unwrap_or_default();
            letter.update(&group).await;
            let queues = group.read(|state| state.queues(0));
            let of_queues = queues.iter().filter_map(|(queue, _)| Some(redriven_queue(queue)?.0));
            let origins: Vec<&str> = of_queues.chain(letter.origin.as_deref()).collect();

            let layout = layout.layout();
            if let Some(count) = meta.read(|keys| raised_count(keys, &layout, &name.topic, &origins))
                && let Err(error) = node.topics().admin().set_replicas(&name.topic, count).await
            {
                let error = error_chain(&error);
                tracing::warn!(
                    topic = &*name.topic,
                    count,
                    error,
                    "replicas of dead letters can't be raised, trying again"
                );
            }
            newest.insert(group.id(), letter);
        }
    }
}

impl NewestLetter {
    async fn update(&mut self, group: &Group<Partition>) {
        let end = group.read(Partition::end);
        if end <= self.end {
            return;
        }
        // After an error, the next check tries again.
        let Ok(batches) = read_batches(group, Offset::ZERO.advance(end.get() - 1), 1).await else { return };
        let letter = batches.iter().flat_map(RecordBatch::records).last();
        self.origin = letter.as_ref().and_then(origin_topic).map(str::to_owned);
        self.end = end;
    }
}

/// Returns the highest number of replicas among `origins`, if the topic `letters` is to have fewer.
fn raised_count(keys: &KvState, layout: &Layout, letters: &str, origins: &[&str]) -> Option<usize> {
    let wanted = |topic: &str| {
        let topic = TopicMeta::decode(&keys.get(&catalog::key(topic))?.value).ok()?;
        Some(Replication::read(keys, layout, &topic).wanted(0).min(layout.cores.len()))
    };
    let count = origins.iter().filter_map(|origin| wanted(origin)).max()?;
    (count > wanted(letters)?).then_some(count)
}
