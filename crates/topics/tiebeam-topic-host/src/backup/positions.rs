//! Decides where routes and bridges continue in a restored topic.
//!
//! The saved offsets are right only for a reader that had the topic as its source when they were read. Any other one
//! would find no offset and send all records, or would continue where an earlier reader with its name had stopped.

use std::time::Duration;

use tiebeam_subsystem::backup::{BackupError, BackupReader, Restore, RestoreScope};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_world::error_chain;

use super::format::SavedTopic;
use crate::coordinator::Declaration;
use crate::node_topics::NodeTopics;
use crate::seek::cursor_at;

/// How long a partition may take to store an offset.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Where a reader begins if the saved offsets aren't its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Beginning,
    End,
    /// The first record from this time on, in milliseconds since 1970.
    Since(i64),
}

/// The routes and bridges around one restore.
pub(super) struct Positions {
    /// Those that the cluster has after the restore.
    present: Vec<Declaration>,
    saved: Vec<Declaration>,
    /// When the backup began.
    started_ms: i64,
}

impl Positions {
    /// Returns none if the readers of the backup aren't known.
    pub(super) async fn read(node: &NodeTopics, restore: &Restore) -> Result<Option<Self>, BackupError> {
        let Some(readers) = &restore.readers else { return Ok(None) };
        let saved = || readers.keys.iter().filter_map(|(key, value)| Declaration::decode(key, value)).collect();

        let present = if restore.scope == RestoreScope::Everything {
            saved()
        } else {
            let listed = Declaration::list(&node.kv).await;
            listed.map_err(|error| BackupError::failed("routes and bridges can't be listed", &error))?
        };
        Ok(Some(Self { present, saved: saved(), started_ms: readers.started_ms }))
    }

    /// Sets the offsets of the readers that are new to `topic`, which holds the records of `saved` and is still closed.
    pub(super) async fn set(
        &self,
        node: &NodeTopics,
        from: &dyn BackupReader,
        saved: &SavedTopic,
        topic: &TopicMeta,
    ) -> Result<(), BackupError> {
        let name = &topic.name;
        let mut at_end = Vec::new();
        for (group, position) in self.new_readers(&saved.name, name) {
            tracing::debug!(topic = name, group, ?position, "saved offsets aren't those of this reader");
            let failed =
                |reason: String| BackupError::Failed(format!("group {group} of topic {name} can't be set: {reason}"));

            let offsets: Vec<Offset> = match position {
                Position::Beginning => saved.partitions.iter().map(|partition| partition.start).collect(),
                Position::End => saved.partitions.iter().map(|partition| partition.end).collect(),
                Position::Since(at_ms) => {
                    let numbers = (0..).take(topic.partitions.len()).collect();
                    let cursor = cursor_at(node.topics(), topic, numbers, at_ms).await;
                    cursor.map_err(|error| failed(error.to_string()))?.0.into_values().collect()
                }
            };
            for (partition, offset) in topic.partitions.iter().zip(offsets) {
                let committed = node.topics().commit_offset(partition, group, None, offset, COMMIT_TIMEOUT).await;
                committed.map_err(|error| failed(error_chain(&error)))?;
            }
            at_end.extend((position == Position::End).then_some(group));
        }

        if !at_end.is_empty() {
            from.warn(format!(
                "topic {name} wasn't their source when the backup was made, so these readers get none of the restored \
                 records: {}; hint: to send them, pause the reader and run tiebeam group reset",
                at_end.join(", ")
            ));
        }
        Ok(())
    }

    /// Returns the groups that can't use the offsets of the saved topic `name` when it is restored as `target`.
    fn new_readers(&self, name: &str, target: &str) -> Vec<(&str, Position)> {
        let reads_target = |reader: &&Declaration| !reader.sources(&[target.to_owned()]).is_empty();

        let mut found = Vec::new();
        for reader in self.present.iter().filter(reads_target) {
            let is_same = |saved: &&Declaration| name == target && saved.group == reader.group && saved.id == reader.id;
            let saved = self.saved.iter().filter(reads_target).find(is_same);

            // The offsets are read first and the keys last, so a backup may have a new reader without its offsets.
            let created_ms = saved.and_then(|saved| saved.created_ms).filter(|at_ms| *at_ms >= self.started_ms);
            let position = match created_ms {
                None if saved.is_some() => continue,
                _ if !reader.starts_at_end() => Position::Beginning,
                None => Position::End,
                Some(at_ms) => Position::Since(at_ms),
            };
            found.push((reader.group.as_str(), position));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn route(id: u64, created_ms: i64, source: &str, start: &str) -> Declaration {
        let spec = json!({ "from": { "topic": source }, "start": start });
        let stored = json!({ "id": id, "version": 1, "at_ms": created_ms, "spec": spec });
        Declaration::decode("tiebeam/routes/ship", stored.to_string().as_bytes()).unwrap()
    }

    /// Restores the topic `name` of a backup that began at 100 as `orders`.
    fn position(saved: Option<Declaration>, present: Declaration, name: &str) -> Option<Position> {
        let positions = Positions { present: vec![present], saved: Vec::from_iter(saved), started_ms: 100 };
        positions.new_readers(name, "orders").first().map(|(_, position)| *position)
    }

    #[test]
    fn reader_that_the_backup_has_on_the_topic_keeps_its_saved_offsets() {
        assert_eq!(position(Some(route(1, 50, "orders", "end")), route(1, 50, "orders", "end"), "orders"), None);
        assert_eq!(position(None, route(1, 200, "returns", "end"), "orders"), None);
    }

    #[test]
    fn reader_that_is_new_to_the_records_begins_at_its_own_start() {
        for (start, expected) in [("end", Position::End), ("beginning", Position::Beginning)] {
            for (saved, name) in [
                (None, "orders"),
                (Some(route(2, 50, "orders", start)), "orders"),
                (Some(route(1, 50, "returns", start)), "orders"),
                (Some(route(1, 50, "orders", start)), "returns"),
            ] {
                assert_eq!(position(saved, route(1, 50, "orders", start), name), Some(expected), "{start} {name}");
            }
        }
    }

    #[test]
    fn reader_that_was_created_during_the_backup_begins_at_that_time() {
        let new = || route(1, 120, "orders", "end");
        assert_eq!(position(Some(new()), new(), "orders"), Some(Position::Since(120)));
    }
}
