//! The readers of a node. They start from the beginning whenever the node starts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tiebeam_cluster::Cluster;
use tiebeam_node::Handle;
use tiebeam_topics::batch::{Record, RecordBatch};
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::fetch::{FetchClient, FetchTransport};
use tiebeam_topics::{Cursor, Offset, ReadOptions};
use tiebeam_wire::NodeId;

use super::partition_log::RecordId;
use super::records::{AGE_MS_MAX, Client, EVENTS, Extent, resuming_producer};
use crate::node_context::{pick, sleep_ms_in};

/// Reads each partition through the interface that applications use.
pub(super) async fn read(client: &Client, handle: &Handle) {
    join_all((0..client.topic.partitions).map(|partition| read_partition(client, handle, partition))).await;
}

async fn read_partition(client: &Client, handle: &Handle, partition: u32) {
    let mut next = Offset::ZERO;
    loop {
        client.partition(partition, |partition| partition.readers.insert(client.node_ctx.node(), next.get()));
        pause(client, partition, next, 4_000).await;

        let wait = Duration::from_millis(pick(&[0, 2_000]));
        let options = ReadOptions { records_max: pick(&[7, 1_000, 1_000]), wait, ..ReadOptions::default() };

        let acknowledged = client.partition(partition, |partition| partition.acknowledged);
        let cursor = Cursor([(partition, next)].into());
        let Ok(page) = handle.topics().read(client.topic.name, &cursor, &options).await else { continue };
        for (_, record) in &page.records {
            advance(client, partition, &mut next, record);
        }
        skip(client, partition, &mut next, page.next.0[&partition]);
        // Records of the other topic may be deleted during the read.
        if client.topic != EVENTS && page.records.is_empty() && next.get() < acknowledged {
            client.fail(partition, &format!("a read from {next} finds nothing, but {acknowledged} were acknowledged"));
        }
    }
}

/// Reads the replicas that this node holds, whether they lead or not.
pub(super) async fn read_replicas(client: &Client, handle: &Handle, topic: &TopicMeta) {
    join_all((0..).zip(&topic.partitions).map(|(number, meta)| read_replica(client, handle, number, meta))).await;
}

async fn read_replica(client: &Client, handle: &Handle, partition: u32, meta: &PartitionMeta) {
    let node = client.node_ctx.node();
    let transport = Arc::new(OwnReplica(handle.cluster().clone()));
    let mut reader = FetchClient::new(transport, handle.client().clone(), meta, pick(&[4 * 1024, 1024 * 1024]));

    let mut next = Offset::ZERO;
    loop {
        if !handle.topics().replicas(meta).0.contains(&node) {
            client.partition(partition, |partition| partition.replicas.remove(&node));
            sleep_ms_in(1_000..2_000).await;
            continue;
        }

        client.partition(partition, |partition| partition.replicas.insert(node, next.get()));
        pause(client, partition, next, 2_000).await;
        let Ok(batches) = reader.fetch(next, Duration::from_secs(2)).await else { continue };

        skip(client, partition, &mut next, reader.trimmed().unwrap_or(Offset::ZERO));
        let from = next;
        for record in batches.iter().flat_map(RecordBatch::records).filter(|record| record.offset >= from) {
            advance(client, partition, &mut next, &record);
        }
    }
}

/// Waits up to `ms_max` between two reads. A read ends with its segment, and there are hundreds, so a reader that is
/// behind hurries once the faults have ended.
async fn pause(client: &Client, partition: u32, next: Offset, ms_max: u64) {
    let is_behind = next.get() < client.partition(partition, |partition| partition.log.end());
    sleep_ms_in(0..if is_behind && client.node_ctx.env.is_healed() { 200 } else { ms_max }).await;
}

/// Sends all fetch requests to the node itself.
struct OwnReplica(Cluster);

impl FetchTransport for OwnReplica {
    fn fetch(&self, _: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        self.0.fetch(self.0.node(), body, timeout)
    }
}

/// Asks the leaders for the ranges of their records.
pub(super) async fn read_extents(client: &Client, handle: &Handle, topic: &TopicMeta) {
    loop {
        for (partition, meta) in (0..).zip(&topic.partitions) {
            sleep_ms_in(0..2_000).await;
            let seen = client.partition(partition, |partition| partition.log.end());
            let Ok(extent) = handle.topics().extent(meta).await else { continue };
            let start = extent.start.get();
            let end = extent.end.get();
            if end < seen {
                client.fail(partition, &format!("the leader's end is {end}, but {seen} records were seen before"));
            }

            skip(client, partition, &mut { Offset::ZERO }, extent.start);
            client.partition(partition, |partition| partition.extent = partition.extent.max(Extent { start, end }));
        }
    }
}

/// Moves a reader past a record that it has read.
fn advance(client: &Client, partition: u32, next: &mut Offset, record: &Record) {
    if record.offset < *next {
        return client.fail(partition, &format!("a read from {next} returns offset {}", record.offset));
    }

    skip(client, partition, next, record.offset);
    *next = record.offset.advance(1);

    let Some(id) = client.observe_read(partition, record) else { return };
    let is_resuming = client.node_ctx.nodes.iter().any(|node| resuming_producer(*node) == id.producer);
    let Some(before) = id.sequence.checked_sub(1).filter(|_| is_resuming) else { return };
    let before = RecordId { sequence: before, ..id };
    if !client.partition(partition, |partition| partition.log.contains(before)) {
        client.fail(partition, &format!("{before} is missing before offset {}", record.offset));
    }
}

/// Moves a reader forward to `to`. The records in between must be old enough to be deleted.
fn skip(client: &Client, partition: u32, next: &mut Offset, to: Offset) {
    if to <= *next {
        return;
    }

    let skipped = std::mem::replace(next, to).get()..to.get();
    if client.topic != EVENTS {
        return client.fail(partition, &format!("offsets {skipped:?} are gone"));
    }

    let env = &client.node_ctx.env;
    let latest_ms = env.wall_clock_ms().saturating_add_unsigned(env.clock_lead_ms_max());
    let ids: Vec<RecordId> = client.partition(partition, |partition| partition.log.range(skipped).collect());
    let is_young = |id: &RecordId| client.records.lock().published[id].saturating_add_unsigned(AGE_MS_MAX) > latest_ms;
    if let Some(id) = ids.into_iter().find(is_young) {
        client.fail(partition, &format!("{id} was deleted before its time"));
    }
}
