//! Reads topics and events into the ledger, and describes what the cluster shows of a link.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Error, ensure};
use serde::Deserialize;
use tiebeam_admin_client::api::LossView;
use tiebeam_admin_client::operations::{GetRoute, ListEvents};
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::partition::Extent;
use tiebeam_topics::{Cursor, ReadOptions, Start};
use tiebeam_workflow::{InstanceFilter, Status};
use tiebeam_world::lock;

use super::ledger::{Item, Location, Time};
use super::link::{Link, LinkKind, Reader, link_name, topic_name};
use super::operator::Operator;

const TRIM_TIMEOUT: Duration = Duration::from_secs(5);

/// The committed records of a topic.
pub(super) struct Contents {
    pub(super) items: BTreeSet<Item>,
    end: Cursor,
}

/// The value of a record that a route has copied.
#[derive(Deserialize)]
struct RoutedValue {
    /// The partition and the offset of the original.
    origin: (u32, u64),
}

impl Operator {
    /// Reads a whole topic, and tells the ledger where its items are.
    pub(super) async fn scan(self, topic: usize) -> anyhow::Result<Contents> {
        let (records, end) = self.read_all(&topic_name(topic)).await?;
        let refusals = match topic.checked_sub(1) {
            Some(link) => self.first_refusals(link).await?,
            None => BTreeMap::new(),
        };

        let mut items = BTreeSet::new();
        for (partition, record) in &records {
            let item = self.client.item(record)?;
            let location = Location { topic, partition: *partition, offset: record.offset.get() };
            self.client.ledger().locate(self.client.now(), item, location);
            self.confirm_copy(item, location, record, refusals.get(&item).copied());
            items.insert(item);
        }
        Ok(Contents { items, end })
    }

    /// Returns the records of a topic with their partitions, and the position after them.
    async fn read_all(&self, topic: &str) -> anyhow::Result<(Vec<(u32, Record)>, Cursor)> {
        self.topics().find_latest(topic).await?;
        let mut cursor = self.topics().cursor(topic, Start::Beginning, None).await?;
        let mut records = Vec::new();
        loop {
            let page = self.topics().read(topic, &cursor, &ReadOptions::default()).await?;
            records.extend(page.records);
            if page.next == cursor {
                return Ok((records, cursor));
            }
            cursor = page.next;
        }
    }

    /// Returns when the route of a link has first made a dead letter of each item. Other links note that themselves.
    async fn first_refusals(&self, link: usize) -> anyhow::Result<BTreeMap<Item, Time>> {
        let topic = format!("route.{}.dead-letter", link_name(link));
        if let Err(TopicError::NotFound(_)) = self.topics().find_latest(&topic).await {
            return Ok(BTreeMap::new());
        }

        let (letters, _) = self.read_all(&topic).await?;
        let mut refusals = BTreeMap::new();
        for (_, letter) in &letters {
            refusals.entry(self.client.item(letter)?).or_insert_with(|| self.time_of(letter));
        }
        Ok(refusals)
    }

    /// Counts a record that a route has published at `location` as the confirmation of its original.
    fn confirm_copy(&self, item: Item, location: Location, record: &Record, refused_at: Option<Time>) {
        let value = record.value.as_deref().unwrap_or_default();
        let Ok(RoutedValue { origin: (partition, offset) }) = serde_json::from_slice(value) else { return };
        if !lock(&self.client.shared.copies).insert((location, item)) {
            return;
        }

        let original = Location { topic: location.topic - 1, partition, offset };
        if let Some(refused_at) = refused_at {
            lock(&self.client.shared.confirmations).refuse(refused_at, item, original);
        }
        self.client.confirm(self.time_of(record), item, original);
    }

    /// Returns the true time at which a record was published.
    fn time_of(&self, record: &Record) -> Time {
        let age_ms = self.client.handle.cluster().clock().now_ms() - record.timestamp_ms;
        Time(self.client.now().0.saturating_add_signed(-age_ms * 1_000_000))
    }

    /// Deletes the records of a link's source, once the ledger knows their offsets.
    pub(super) async fn trim(self, link: Link) -> anyhow::Result<()> {
        let Contents { end, .. } = self.clone().scan(link.index).await?;
        let topic = self.topics().find_latest(&link.source()).await?;
        let readers = self.topics().readers(&topic).await;
        for (partition, before) in topic.partitions.iter().zip(end.0.into_values()) {
            self.topics()
                .delete_and_note_losses(partition, before, &readers, TRIM_TIMEOUT)
                .await
                .map_err(Error::msg)?;
        }
        Ok(())
    }

    /// Tells the ledger what events report as lost for a link. Fails while the status has a loss that no event has.
    pub(super) async fn read_losses(self, link: Link) -> anyhow::Result<()> {
        let locate = |partition, offset| Location { topic: link.index, partition, offset };

        let query = ListEvents::new().kind("topic.records-lost").correlation(link.source());
        for event in self.admin.send(query).await?.events {
            let is_new = lock(&self.client.shared.events).insert((event.at_ms, event.data.to_string()));
            let loss: LossView = serde_json::from_value(event.data)?;
            if is_new && loss.cause.is_none() && loss.reader.ends_with(&link.name()) {
                for offset in loss.offsets.iter().flat_map(|range| range.first..=range.last) {
                    self.client.ledger().report_lost(locate(loss.partition, offset));
                }
            }
        }

        for loss in self.topics().losses(&link.source()).await? {
            for offset in loss.offsets.iter().flat_map(|range| range.start.get()..range.end.get()) {
                let location = locate(loss.partition, offset);
                ensure!(self.client.ledger().is_reported(location), "no event reports {location}, of {loss:?}");
            }
        }

        Ok(())
    }

    /// Fails until the link's group has an offset. Without one, a group that has no members doesn't exist.
    pub(super) async fn expect_offset(self, link: Link) -> anyhow::Result<()> {
        let extents = self.extents(link).await?;
        let mut consumers = extents.iter().flat_map(|extent| &extent.consumers);
        ensure!(consumers.any(|(name, _)| *name == link.name()), "{} has committed nothing", link.name());
        Ok(())
    }

    /// Fails while the link's source has records.
    pub(super) async fn expect_empty(self, link: Link) -> anyhow::Result<()> {
        let extents = self.extents(link).await?;
        ensure!(extents.iter().all(|extent| extent.start == extent.end), "records are left: {extents:?}");
        Ok(())
    }

    async fn extents(&self, link: Link) -> anyhow::Result<Vec<Extent>> {
        let mut extents = Vec::new();
        for partition in &self.topics().find_latest(&link.source()).await?.partitions {
            extents.push(self.topics().extent(partition).await.map_err(Error::msg)?);
        }
        Ok(extents)
    }

    /// Returns what an operator can see of a link, in lines.
    pub(super) async fn describe(self, link: Link) -> anyhow::Result<Vec<String>> {
        let handle = &self.client.handle;
        let mut lines = vec![format!("{:?}", self.extents(link).await?)];
        lines.push(format!("dead letters: {:?}", self.count_dead_letters(link).await));

        lines.push(match link.reader() {
            Reader::Group => format!("{:?}", self.topics().group(&link.source(), &link.name()).await),
            Reader::Queue => format!("{:?}", self.queue(link).status().await.map(|status| status.partitions)),
            Reader::Route => format!("{:?}", self.admin.send(GetRoute::new(link.name())).await),
        });
        if link.kind == LinkKind::Actor {
            lines.push(format!("{:?}", handle.durable_actors().overview().await));
        }

        let filter = InstanceFilter { definition: Some(link.name()), ..InstanceFilter::default() };
        for instance in handle.workflows().list(&filter, 1_000).await? {
            if instance.view.status != Status::Completed {
                lines.push(format!("{:?}", instance.view));
            }
        }

        Ok(lines)
    }
}
