//! Measures publishing, reading, and the time from a publisher to a waiting reader.

use std::cell::{Cell, RefCell};

use anyhow::{Result, ensure};
use clap::value_parser;
use futures::future::try_join_all;
use tiebeam_api::operations::{CreateTopic, DeleteTopic, PublishRecords, ReadRecords};
use tiebeam_api::{Data, NewRecord, NewRecords, NewTopic, RetentionView};

use super::load::{Load, Moved};
use super::value;
use crate::http::Node;
use crate::output::warn;

/// How much the topic keeps, so that a long measurement doesn't fill a disk.
const TOPIC_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// How long the topic keeps records, so that those of a killed measurement don't stay on the disk.
const TOPIC_AGE_MS_MAX: u64 = 4 * 3_600_000;

/// The most bytes of values in one request.
const REQUEST_BYTES_MAX: usize = 4 * value::BYTES_MAX;

/// How long the reader waits for a record that was published.
const DELIVERY_WAIT_MS: u64 = 10_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The size of each value, at most 1MiB: a number of bytes, or a number with KB, MB, KiB or MiB.
    #[arg(long, default_value = "100", value_parser = value::size)]
    size: usize,
    /// Records in each request, at most 10,000 and 4MiB. Default: 100, or as many as have 1MiB.
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000))]
    batch: Option<u32>,
    /// The partitions of the topic. Requests go to each in turn.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=1_000))]
    partitions: u32,
    /// How many core nodes keep each partition; without it three, or all while there are fewer.
    #[arg(long)]
    replicas: Option<usize>,
}

impl Args {
    /// Refuses options that don't fit together.
    pub(super) fn check(&self) -> Result<()> {
        let batch = self.batch();
        let size = self.size;
        ensure!(batch * size <= REQUEST_BYTES_MAX, "{batch} records of {size} bytes exceed 4MiB; hint: lower --batch");
        Ok(())
    }

    fn batch(&self) -> usize {
        self.batch.map_or_else(|| (value::BYTES_MAX / self.size.max(1)).min(100), |batch| batch as usize)
    }
}

struct Topic<'a> {
    node: &'a Node,
    name: &'a str,
    partitions: u32,
    value: String,
}

pub(super) async fn measure(node: &Node, name: &str, args: &Args, load: &mut Load) -> Result<()> {
    let Args { size, partitions, replicas, .. } = *args;
    let max_bytes = Some(TOPIC_BYTES_MAX / u64::from(partitions));
    let retention = RetentionView { max_bytes, max_age_ms: Some(TOPIC_AGE_MS_MAX), compact: false };
    let mut create = CreateTopic::new(name, NewTopic { partitions, replicas, retention });
    create.options.settings.insert("max.message.bytes".to_owned(), (2 * value::BYTES_MAX).into());
    node.ask(create).await?;
    let measured = Topic { node, name, partitions, value: value::text(size) }.measure(args.batch(), load).await;
    if let Err(error) = node.ask(DeleteTopic::new(name)).await {
        warn(&format!("the topic stays until you run tiebeam topic delete {name}: {error}"));
    }
    measured
}

impl Topic<'_> {
    async fn measure(&self, batch: usize, load: &mut Load) -> Result<()> {
        let requests = Cell::new(0_u32);
        let next_partition = || requests.replace(requests.get().wrapping_add(1)) % self.partitions;
        // This opens the connections, and waits for the leaders of all partitions.
        while requests.get() < self.partitions {
            try_join_all((0..load.callers()).map(|_| self.publish(next_partition(), 1))).await?;
        }
        load.measure("publish", async |_| self.publish(next_partition(), batch).await.map(Some)).await;
        self.measure_reading(load).await;
        self.measure_delivery(load).await;
        Ok(())
    }

    /// Reads each partition in order, from its beginning to its end.
    async fn measure_reading(&self, load: &mut Load) {
        let unread =
            RefCell::new((0..self.partitions).map(|partition| (partition, "beginning".to_owned())).collect::<Vec<_>>());
        let read = async |_| loop {
            let Some((partition, from)) = unread.borrow_mut().pop() else { return Ok(None) };
            let page = self.read(partition, &from, 0).await;
            let (count, next) = page.inspect_err(|_| unread.borrow_mut().push((partition, from)))?;
            if count > 0 {
                unread.borrow_mut().push((partition, next));
                return Ok(Some(Moved::new(count, self.value.len())));
            }
        };
        load.measure_unpaced("read", self.partitions, read).await;
    }

    /// Publishes one record after the other while a reader waits for it.
    async fn measure_delivery(&self, load: &mut Load) {
        // Unknown after a failure, because that record may have been stored.
        let end = Cell::new(None);
        let deliver = async |_| {
            let from = match end.take() {
                Some(end) => end,
                None => self.read(0, "end", 0).await?.1,
            };
            let ((count, next), moved) = tokio::try_join!(self.read(0, &from, DELIVERY_WAIT_MS), self.publish(0, 1))?;
            ensure!(count > 0, "a record was acknowledged, but not read within {DELIVERY_WAIT_MS} ms");
            end.set(Some(next));
            Ok(Some(moved))
        };
        load.measure_unpaced("deliver", 1, deliver).await;
    }

    async fn publish(&self, partition: u32, count: usize) -> Result<Moved> {
        let value = Some(Data::Text(self.value.clone()));
        let records = vec![NewRecord { partition: Some(partition), value, ..NewRecord::default() }; count];
        let positions = self.node.ask(PublishRecords::new(self.name, NewRecords { records })).await?;
        Ok(Moved::new(positions.len(), self.value.len()))
    }

    /// Reads a page. Returns the number of its records, and where the next one begins.
    async fn read(&self, partition: u32, from: &str, wait_ms: u64) -> Result<(usize, String)> {
        let read = ReadRecords::new(self.name).partition(partition).from(from).limit(10_000_usize).wait_ms(wait_ms);
        let page = self.node.ask(read).await?;
        let is_written = |value: &Option<Data>| matches!(value, Some(Data::Text(text)) if *text == self.value);
        ensure!(page.records.iter().all(|record| is_written(&record.value)), "a record differs from what was written");
        Ok((page.records.len(), page.next))
    }
}
