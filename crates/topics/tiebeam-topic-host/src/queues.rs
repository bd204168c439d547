//! Looks after the queues in the partitions that this node leads: moves their failed jobs to the dead letters, and
//! measures their depth and age.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_topics::batch::RecordBatch;
use tiebeam_topics::fetch::{FetchServer, read_batches};
use tiebeam_topics::partition::{Partition, QueueSummary, redriven_queue};
use tiebeam_topics::queue::JobCounts;
use tiebeam_topics::{Offset, Topics};
use tiebeam_wire::GroupId;
use tiebeam_world::{Task, error_chain, lock};

use crate::hosted_partition::HostedPartition;
use crate::node_topics::NodeTopics;
use crate::pace::paced;

/// How often the node looks for failed jobs.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// After how many checks the timestamps of the oldest jobs are read again.
const CHECKS_PER_READ: u64 = 5;

/// A partition, and the name of a queue's state in it.
type Key = (GroupId, String);

/// The offset of a job, and its timestamp if it has one.
type Oldest = (Offset, Option<i64>);

/// The oldest job of each queue. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct OldestJobs(Arc<Mutex<BTreeMap<Key, Oldest>>>);

/// Moves the failed jobs of one queue in one partition, until it is dropped.
struct Mover(Task<()>);

impl Drop for Mover {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Never returns.
pub(crate) async fn tend(node: NodeTopics, replicas: FetchServer, oldest: OldestJobs) {
    let mut movers: BTreeMap<Key, Mover> = BTreeMap::new();
    for check in 0..=u64::MAX {
        tiebeam_world::tick(paced(CHECK_INTERVAL, &replicas)).await;
        let queues = led_queues(&node);
        let mut before = std::mem::take(&mut movers);
        for (partition, name, _) in queues.iter().filter(|(.., queue)| queue.counts.failed > 0) {
            let key = (partition.group.id(), name.clone());
            let running = before.remove(&key).filter(|mover| !mover.0.is_finished());
            movers.insert(key, running.unwrap_or_else(|| start_mover(node.topics().clone(), partition, name.clone())));
        }
        drop(before);
        if check % CHECKS_PER_READ == 0 {
            oldest.update(&queues).await;
        }
    }
}

/// Lets the counters of the queues exist on each node that may come to move their failed jobs. Prometheus sees no
/// increase in a series that begins at 1.
pub(crate) fn register_counters(node: &NodeTopics) {
    for HostedPartition { name, group } in node.consumers.partitions() {
        for state in group.read(Partition::queue_names) {
            let (topic, queue) = redriven_queue(&state).unwrap_or((&name.topic, &state));
            node.topics().queue(topic, queue).register_counters();
        }
    }
}

fn led_queues(node: &NodeTopics) -> Vec<(HostedPartition, String, QueueSummary)> {
    let me = node.cluster.node();
    let now_ms = node.cluster.clock().now_ms();
    let mut found = Vec::new();
    for partition in node.consumers.partitions().into_iter().filter(|hosted| hosted.group.leader() == Some(me)) {
        let queues = partition.group.read(|state| state.queues(now_ms));
        if !queues.is_empty() && partition.group.read(|state| state.settings().get().restore.is_none()) {
            found.extend(queues.into_iter().map(|(name, queue)| (partition.clone(), name, queue)));
        }
    }
    found
}

fn start_mover(topics: Topics, partition: &HostedPartition, queue: String) -> Mover {
    let topic = partition.name.topic.to_string();
    let group = partition.group.id();
    Mover(tiebeam_world::spawn("topics.failed_jobs", async move {
        if let Err(error) = topics.move_failed_jobs(&topic, group, &queue).await {
            let error = error_chain(&error);
            tracing::warn!(topic, queue, error, "failed jobs can't be moved to the dead letters, trying again");
        }
    }))
}

impl OldestJobs {
    async fn update(&self, queues: &[(HostedPartition, String, QueueSummary)]) {
        let mut all = BTreeMap::new();
        for (partition, name, queue) in queues {
            let (Some(offset), key) = (queue.oldest, (partition.group.id(), name.clone())) else { continue };
            let known = lock(&self.0).get(&key).copied().filter(|(known, _)| *known == offset);
            if let Some(known) = known {
                all.insert(key, known);
            } else if let Ok(batches) = read_batches(&partition.group, offset, 1).await {
                let record = batches.iter().flat_map(RecordBatch::records).find(|record| record.offset >= offset);
                all.insert(key, (offset, record.map(|record| record.timestamp_ms).filter(|at_ms| *at_ms > 0)));
            }
        }
        *lock(&self.0) = all;
    }

    /// Returns the timestamp of `job`, if that was the oldest one of `queue` at the last look.
    pub(crate) fn timestamp_ms(&self, partition: GroupId, queue: &str, job: Offset) -> Option<i64> {
        let (oldest, timestamp_ms) = *lock(&self.0).get(&(partition, queue.to_owned()))?;
        timestamp_ms.filter(|_| oldest == job)
    }

    /// Writes the depth and the age of each queue, over the partitions that this node leads.
    pub(crate) fn measure(&self, node: &NodeTopics, scrape: &mut Scrape) {
        let now_ms = node.cluster.clock().now_ms();
        let oldest = lock(&self.0).clone();

        let mut queues: BTreeMap<[String; 2], (JobCounts, i64)> = BTreeMap::new();
        for (partition, name, queue) in led_queues(node) {
            let (topic, queue_name) = redriven_queue(&name).unwrap_or((&partition.name.topic, &name));
            let (counts, age_ms) = queues.entry([topic.to_owned(), queue_name.to_owned()]).or_default();
            *counts += queue.counts;
            let at_ms = queue.oldest.and_then(|_| oldest.get(&(partition.group.id(), name))?.1);
            *age_ms = at_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms)).max(*age_ms);
        }

        let rows = queues.iter().flat_map(|([topic, queue], (counts, _))| {
            let JobCounts { ready, leased, delayed, failed, dead_letters, .. } = *counts;
            [("ready", ready), ("leased", leased), ("delayed", delayed), ("failed", failed), ("dead", dead_letters)]
                .map(|(state, count)| ([topic.clone(), queue.clone(), state.to_owned()], count))
        });
        let help = "Jobs in partitions led by this node: `ready`, `leased`, `delayed`, `failed` or `dead`.";
        scrape.gauges("tiebeam_topics_queue_jobs", help, ["topic", "queue", "state"], rows);

        let rows = queues.iter().map(|(labels, (_, age_ms))| (labels.clone(), *age_ms as f64 / 1_000.0));
        let help = "Age of the queue's oldest job that isn't finished, in the partitions that this node leads.";
        scrape.gauges("tiebeam_topics_queue_oldest_job_age_seconds", help, ["topic", "queue"], rows);
    }
}
