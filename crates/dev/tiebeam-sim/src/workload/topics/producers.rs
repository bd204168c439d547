//! The producers of a node. Each continues until a record is acknowledged after all faults have ended.

use tiebeam_node::Handle;
use tiebeam_topics::Position;
use tiebeam_topics::batch::Record;
use tiebeam_topics::producer::{Producer, ProducerConfig};

use super::partition_log::RecordId;
use super::records::{Client, EVENTS, resuming_producer};
use crate::node_context::{pick, random_in, sleep_ms_in};
use crate::simulation::SECOND;

/// Publishes a few records at a time. Records without an acknowledgement aren't sent again.
pub(super) async fn publish(client: &Client, handle: &Handle) {
    let env = &client.node_ctx.env;
    loop {
        sleep_ms_in(0..3_000).await;
        // Records are deleted in chunks, and only when all of a chunk are old. So this topic gets them in bursts.
        if client.topic == EVENTS && !env.is_healed() && env.now() % (20 * SECOND) > 6 * SECOND {
            continue;
        }
        let is_last = env.is_healed();
        let (ids, records): (Vec<_>, Vec<_>) = (0..random_in(1..6)).map(|_| next_record(client)).unzip();
        let records = records.into_iter().map(|record| (None, record)).collect();
        let Ok(positions) = handle.topics().publish_all(client.topic.name, records).await else { continue };
        ids.into_iter().zip(positions).for_each(|(id, position)| acknowledged(client, id, position));
        if is_last {
            return finish(client, client.node_ctx.node().0);
        }
    }
}

fn next_record(client: &Client) -> (RecordId, Record) {
    let mut records = client.records.lock();
    let timestamp_ms = client.node_ctx.env.wall_clock_ms();
    let id = RecordId { producer: client.node_ctx.node().0, sequence: records.published.len() as u64 };
    records.published.insert(id, timestamp_ms);
    let record = id.to_record(pick(&[1, 1, 1, 10, 300])).with_key(random_in(0..20).to_string());
    (id, Record { timestamp_ms, ..record })
}

/// Writes the numbers from 0 to one partition, each exactly once. After a restart, the partition tells which is next.
pub(super) async fn resume(client: &Client, handle: &Handle) {
    let id = resuming_producer(client.node_ctx.node());
    let config = ProducerConfig { batch_records_max: pick(&[1, 3, 10_000]), ..ProducerConfig::default() };
    loop {
        sleep_ms_in(0..500).await;
        let Ok(producer) = handle.producer(client.topic.name, &id.to_string(), config.clone()).await else { continue };
        // A delayed request of an earlier incarnation may fence this producer.
        match write_numbers(client, &producer, id).await {
            Ok(()) => return finish(client, id),
            Err(error) => client.node_ctx.env.log(client.node_ctx.node(), format!("producer {id} stops: {error:#}")),
        }
    }
}

async fn write_numbers(client: &Client, producer: &Producer, id: u64) -> anyhow::Result<()> {
    let partition = u32::try_from(id)? % client.topic.partitions;
    let seen = client.partition(partition, |partition| partition.log.next_sequence(id));
    let mut next = producer.appended(partition).await?;
    if next < seen {
        client.fail(partition, &format!("producer {id} has appended {next} records, but {seen} were seen"));
    }

    loop {
        let is_last = client.node_ctx.env.is_healed();
        let mut receipts = Vec::new();
        for _ in 0..random_in(1..6) {
            let record = RecordId { producer: id, sequence: next };
            receipts.push((record, producer.send_with_receipt(Some(partition), record.to_record(1)).await?));
            next += 1;
            sleep_ms_in(0..20).await;
        }

        for (record, receipt) in receipts {
            acknowledged(client, record, receipt.wait().await?);
        }

        if is_last {
            return Ok(());
        }
        sleep_ms_in(0..4_000).await;
    }
}

fn acknowledged(client: &Client, id: RecordId, Position { partition, offset }: Position) {
    client.observe(partition, offset.get(), id);
    client.partition(partition, |partition| partition.acknowledged = partition.acknowledged.max(offset.get() + 1));
}

fn finish(client: &Client, producer: u64) {
    client.records.lock().finished.insert((client.topic, producer, client.node_ctx.incarnation()));
}
