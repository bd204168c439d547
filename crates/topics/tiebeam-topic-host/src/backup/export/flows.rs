//! Saves the checkpoints and the dead letters that belong to the saved results of flows.
//!
//! A flow stores a dead letter, then a checkpoint, and then later results. The backup reads them in the opposite order.

use std::collections::BTreeMap;

use futures::FutureExt;
use tiebeam_kv::OPS_MAX;
use tiebeam_subsystem::backup::BackupError;
use tiebeam_topics::partition::Contents;
use tiebeam_world::lock;

use super::{Export, ExportedPartition};
use crate::backup::format::{self, FLOW_CHECKPOINTS, SavedProducer};
use crate::pipelines::Checkpoint;

/// How often the end of a partition is read, because a checkpoint has passed it in the meantime.
const END_READS_MAX: usize = 100;

/// Checkpoints with their keys.
type Checkpoints = Vec<(String, Checkpoint)>;

impl Export<'_> {
    /// Returns the contents of a partition, and the checkpoints that hold at its end.
    pub(super) async fn contents_with_checkpoints(
        &self,
        exported: ExportedPartition<'_>,
    ) -> Result<(Contents, Checkpoints), BackupError> {
        let mut earlier = Checkpoints::new();
        for _ in 0..END_READS_MAX {
            let contents = self.node.topics().contents(exported.meta()).await.map_err(BackupError::Failed)?;
            let mut appended: BTreeMap<String, u64> = contents.producers.iter().cloned().collect();
            appended.retain(|name, _| matches!(self.producer(name.clone()), SavedProducer::Flow { .. }));
            if appended.is_empty() || !exported.is_durable() {
                return Ok((contents, Vec::new()));
            }

            let found = Checkpoint::list(&self.node.kv).await;
            let mut found = found.map_err(|error| BackupError::failed("checkpoints of flows can't be read", &error))?;
            found.retain(|(_, checkpoint)| checkpoint.group == exported.meta().group);
            if !has_passed(&found, &earlier, &appended) {
                return Ok((contents, found));
            }
            earlier = found;
        }

        let reason = "flows that write to it make dead letters faster than its end can be read; hint: remove the cause \
                      that their letters name, or try again";
        Err(BackupError::Failed(reason.to_owned()))
    }

    /// Writes the checkpoints, once the ends of all partitions are final.
    pub(super) async fn flow_checkpoints(&self) -> Result<(), BackupError> {
        let by_target = std::mem::take(&mut lock(&self.state).checkpoints);
        let saved: Vec<_> = by_target.into_values().flatten().collect();
        for (number, piece) in saved.chunks(OPS_MAX).enumerate() {
            self.to.put(format!("{FLOW_CHECKPOINTS}{number:08}"), format::encode(&piece)).await?;
        }
        Ok(())
    }

    /// Writes the topics among `names` that were created for their first dead letters during the backup.
    pub(super) async fn new_letter_topics(&self, names: &[String]) -> Result<(), BackupError> {
        if names.is_empty() {
            return Ok(());
        }
        let mut later = Export::new(self.node, self.to).await?;
        later.topics.retain(|topic| names.contains(&topic.meta.name));
        later.topics.retain(|topic| self.topics.iter().all(|known| known.meta.name != topic.meta.name));
        for topic in &later.topics {
            for number in 0..topic.meta.partitions.len() {
                let exported = ExportedPartition { topic, number };
                later.first_look(exported).await?;
                later.unless_deleted(exported, later.copy(exported).boxed()).await?;
            }
            later.describe(topic).await?;
        }
        Ok(())
    }
}

/// Returns whether a checkpoint counts results that were written after the counts in `appended` were read. One that was
/// found `earlier` can't: if it counts more, it is outdated, and its flow ignores it.
fn has_passed(
    found: &[(String, Checkpoint)],
    earlier: &[(String, Checkpoint)],
    appended: &BTreeMap<String, u64>,
) -> bool {
    found.iter().any(|entry| {
        let (_, checkpoint) = entry;
        appended.get(&checkpoint.producer).is_some_and(|count| checkpoint.written > *count) && !earlier.contains(entry)
    })
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    #[test]
    fn end_is_read_again_only_if_a_new_checkpoint_has_passed_it() {
        let after_five: Checkpoint = codec::decode(1, b"\x01\x01p\x28\x09\x07\x01\x02\x05").unwrap();
        let found = [("key".to_owned(), after_five)];
        let appended = |count: u64| BTreeMap::from([("p".to_owned(), count)]);
        assert_eq!([4, 5, 6].map(|count| has_passed(&found, &[], &appended(count))), [true, false, false]);
        assert!(!has_passed(&found, &found, &appended(4)));
        assert!(!has_passed(&found, &[], &BTreeMap::new()));
    }
}
