//! Replaces the partitions of a topic in memory that has lost its records.

use std::sync::Arc;

use tiebeam_kv::{Compare, Op, Txn};
use tiebeam_wire::{GroupId, codec};

use super::NEXT_GROUP;
use crate::catalog::cache::Cached;
use crate::catalog::{Catalog, CreateTopicError, DELETED_GROUPS, VERSION, decode};

impl Catalog {
    /// Gives `topic` as many new partitions as it has, and deletes these, if `lost` is still one of them.
    ///
    /// All are replaced, because clients and settings tell the lives of a topic apart by its first partition.
    pub(crate) async fn renew(&self, topic: &str, lost: GroupId) -> Result<(), CreateTopicError> {
        let layout = self.layout().await?;
        loop {
            let has_lost = |found: &Cached| found.entry.meta.partitions.iter().any(|partition| partition.group == lost);
            let Some(Cached { entry, revision, .. }) = self.read(topic).await?.filter(has_lost) else { return Ok(()) };
            let Some(ids) = self.kv.get(NEXT_GROUP).await? else { return Ok(()) };
            let first = self.group_id_in_epoch(decode(topic, &ids.value)?).await?;
            let next = first + entry.meta.partitions.len() as u64;

            let (mut deleted, deleted_at) = self.read_deleted(topic).await?;
            let count = self.wanted_replicas(&layout, &entry.meta).await?.min(layout.cores.len());
            let mut entry = Arc::unwrap_or_clone(entry);
            entry.meta.partitions.iter().for_each(|partition| deleted.insert(partition.group));
            let counts = self.count_replicas(first).await?;
            entry.meta.partitions = self.place(&layout, &entry, first..next, count, &counts).await?;

            let txn = Txn {
                compare: vec![Compare::changed(NEXT_GROUP, ids.revision), Compare::changed(DELETED_GROUPS, deleted_at)],
                ..Txn::of(vec![
                    Op::put(NEXT_GROUP, codec::encode(VERSION, &next)),
                    Op::put(DELETED_GROUPS, codec::encode(VERSION, &deleted)),
                ])
            };
            if self.write(entry, revision, txn).await?.is_some() {
                tracing::warn!(
                    topic,
                    "topic in memory has lost its records in a restart, and begins again at offset 0"
                );
                return Ok(());
            }
        }
    }
}
