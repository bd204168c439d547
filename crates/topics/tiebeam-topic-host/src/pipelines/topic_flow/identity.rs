//! Gives each result the id of an item, so that it keeps its idempotency keys if a restore or a recovery repeats it.

use std::sync::Arc;

use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{TopicEntry, TopicError};
use tiebeam_topics::item::ItemId;
use tiebeam_topics::{Cursor, Offset, ReadError, ReadOptions, Topics};

/// How many offsets before a pause are searched for a record. Markers of transactions have offsets too.
const SEARCHED_OFFSETS: u64 = 16;

/// Identifies the causes of a flow's results.
pub(super) struct Causes<'a> {
    topics: &'a Topics,
    flow: &'a str,
    source: Arc<TopicEntry>,
}

impl<'a> Causes<'a> {
    /// Returns `None` while the cluster's version allows no ids in records.
    pub(super) async fn find(topics: &'a Topics, flow: &'a str, source: &str) -> Result<Option<Self>, TopicError> {
        if !topics.has_item_ids().await? {
            return Ok(None);
        }
        Ok(Some(Self { topics, flow, source: topics.entry(source).await? }))
    }

    /// Writes an id into `result`, which has this `number` among the results of its `cause`.
    pub(super) fn identify(&self, cause: ItemId, number: u64, result: &mut Record) {
        let parts = [self.flow.as_bytes(), self.source.meta.name.as_bytes(), &cause.to_bytes(), &number.to_be_bytes()];
        ItemId::derive_with_content("flow", &parts, result).attach(result);
    }

    /// Returns the id of a record in `partition` of the source.
    pub(super) fn of_record(&self, partition: u32, record: &Record) -> ItemId {
        self.source.item_id(partition, record)
    }

    /// Returns the id of the pause before `offset`. The record before it counts, since offsets are used again.
    pub(super) async fn of_pause(&self, partition: u32, offset: Offset) -> Result<ItemId, ReadError> {
        let topic = &self.source.meta.name;
        let first = Offset::ZERO.advance(offset.get().saturating_sub(SEARCHED_OFFSETS));
        let options = ReadOptions { records_max: SEARCHED_OFFSETS as usize, ..ReadOptions::default() };
        let mut cursor = Cursor([(partition, first)].into());

        let mut last = None;
        while cursor.0.get(&partition).is_some_and(|next| *next < offset) {
            let page = self.topics.read(topic, &cursor, &options).await?;
            if page.records.is_empty() {
                break;
            }
            last = page.records.into_iter().rfind(|(_, record)| record.offset < offset).or(last);
            cursor = page.next;
        }

        let Some((_, last)) = last else {
            tracing::debug!(flow = self.flow, partition, %offset, "no record precedes the pause, so it gets a new id");
            return Ok(ItemId::random());
        };
        Ok(ItemId::derive("pause", &[&self.of_record(partition, &last).to_bytes(), &offset.get().to_be_bytes()]))
    }
}
