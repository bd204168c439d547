//! All nodes produce, read and consume records of two topics: one keeps everything, the other deletes by age.
//! Both have small segments, so that replicas write, delete, copy and repair many.
//!
//! Invariants: an offset has one record and a record has one offset, for producers, readers, replicas and consumers
//! alike. The records of a producer keep their order, also across restarts of its node. A read sees all records that
//! were acknowledged before it, and skips only those that are old enough to be deleted. The state of a consumer results
//! from exactly the records before its offset. At the end every reader, replica, consumer and consumer group has
//! reached the end of each partition, and the old records are gone.

mod consumers;
mod partition_log;
mod producers;
mod readers;
mod records;

use std::time::Duration;

use futures::future::join5;
use tiebeam_node::{ConsumerSpec, Handle};
use tiebeam_topics::catalog::{Retention, TopicMeta};
use tiebeam_topics::settings::SettingChanges;
use tiebeam_wire::NodeId;

use self::records::{AGE_MS_MAX, EVENTS, ORDERS, SharedRecords, Topic};
use super::FinalState;
use crate::node_context::{NodeContext, pick};

/// Checks topics on whole nodes. Clones share their records.
#[derive(Clone, Debug, Default)]
pub(super) struct Topics {
    records: SharedRecords,
}

impl Topics {
    /// Starts the producers, readers and the member of a consumer group on a node.
    pub(super) fn begin(&self, node_ctx: &NodeContext, handle: &Handle) {
        for topic in [ORDERS, EVENTS] {
            let client = self.records.client(node_ctx, topic);
            let handle = handle.clone();
            drop(tiebeam_world::spawn("sim.topics", async move {
                let meta = create(&handle, topic).await;
                drop(tiebeam_world::spawn("sim.segments", use_small_segments(handle.clone(), topic)));

                let only_for_orders = async {
                    if topic == ORDERS {
                        let resuming = producers::resume(&client, &handle);
                        let group = consumers::join_group(&client, &handle);
                        let committed = consumers::read_states(&client, &handle, &meta);
                        futures::future::join3(resuming, group, committed).await;
                    }
                };

                let all = readers::read(&client, &handle);
                let own = readers::read_replicas(&client, &handle, &meta);
                let extents = readers::read_extents(&client, &handle, &meta);
                Box::pin(join5(producers::publish(&client, &handle), all, own, extents, only_for_orders)).await;
            }));
        }
    }

    /// Returns the consumer that runs beside the leaders of partitions.
    pub(super) fn consumer(&self, node_ctx: &NodeContext) -> ConsumerSpec {
        consumers::spec(self.records.client(node_ctx, ORDERS))
    }

    /// Describes a producer, reader or consumer that hasn't finished.
    pub(super) fn unfinished(&self, end: &FinalState) -> Option<String> {
        self.records.lock().unfinished(end)
    }

    pub(super) fn check(&self, end: &FinalState) {
        end.env.log(NodeId(0), self.records.lock().to_string());
    }
}

/// Creates a topic, as all nodes do at the same time.
async fn create(handle: &Handle, topic: Topic) -> TopicMeta {
    let retention = Retention { max_age_ms: (topic == EVENTS).then_some(AGE_MS_MAX), ..Retention::default() };
    loop {
        match handle.topics().create(topic.name, topic.partitions).replicas(3).retention(retention).await {
            Ok(meta) => return meta,
            Err(_) => tiebeam_world::sleep(Duration::from_millis(500)).await,
        }
    }
}

/// Makes the replicas move their records to segments all the time. This needs the newest cluster version.
async fn use_small_segments(handle: Handle, topic: Topic) {
    let changes = SettingChanges::new().set("segment.bytes", 4_096).set("segment.ms", pick(&[500, 5_000]));
    while handle.topics().update(topic.name).settings(changes.clone()).await.is_err() {
        tiebeam_world::sleep(Duration::from_secs(1)).await;
    }
}
