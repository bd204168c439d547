//! Reports the records that still wait for a reader when it is deleted, or gets another source.
//!
//! The partitions forget the reader with its losses, so only the caller's warning and the events tell of these.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_api::LossView;
use tiebeam_events::{Event, EventRecorder};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::loss::Reader;
use tiebeam_topics::queue::{JobCounts, QueuePartition};
use tiebeam_topics::{Offset, Topics};

/// How long a change waits until its events are stored. After that, they stay in the node's buffer.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// The most topics that a warning names, since clients limit the size of headers.
const WARNED_TOPICS_MAX: usize = 5;

/// The records that a reader hasn't finished. Count them before its offsets are removed.
#[derive(Debug, Default)]
#[must_use = "a backlog that isn't reported is dropped silently"]
pub struct DroppedBacklog {
    losses: Vec<LossView>,
    /// Whether a topic or a partition didn't answer, so that more records may wait.
    is_partial: bool,
}

impl DroppedBacklog {
    /// Adds the records of `topic` that wait for `group`. In a partition without its offset, all of them do.
    pub async fn add_group(&mut self, topics: &Topics, topic: &str, group: &str) {
        let partitions = match topics.status(topic).await {
            Ok(status) => status.partitions,
            Err(error) => {
                self.is_partial |= !matches!(error, TopicError::NotFound(_));
                return;
            }
        };

        for (number, partition) in (0..).zip(partitions) {
            let Ok(extent) = partition.extent else {
                self.is_partial = true;
                continue;
            };
            let committed = extent.consumers.iter().find(|(name, _)| name == group);
            let first = committed.map_or(extent.start, |(_, offset)| extent.start.max(*offset));
            self.add(topic, number, Reader::group(group), extent.end.since(first), first..extent.end);
        }
    }

    /// Counts the jobs of a queue that are neither acknowledged nor dead letters.
    pub(crate) async fn of_queue(topics: &Topics, topic: &str, queue: &str) -> Self {
        let Ok(status) = topics.queue(topic, queue).status().await else {
            return Self { losses: Vec::new(), is_partial: true };
        };

        let mut backlog = Self::default();
        // The dead letters stay, for the next queue with this name.
        let of_topic = status.partitions.into_iter().filter(|partition| partition.topic == topic);
        for QueuePartition { partition, counts, unfinished, .. } in of_topic {
            backlog.is_partial |= counts.is_err();
            if let (Ok(JobCounts { ready, leased, delayed, failed, .. }), Some(offsets)) = (counts, unfinished) {
                backlog.add(topic, partition, Reader::queue(queue), ready + leased + delayed + failed, offsets);
            }
        }
        backlog
    }

    /// Records an event for each partition with waiting records, and returns the warning for the caller. `cause` is a
    /// clause such as `route ship was deleted`.
    pub async fn report(self, events: &EventRecorder, cause: &str) -> Option<String> {
        let warning = self.warning(cause)?;
        tracing::warn!(warning, "backlog of a reader is dropped");

        let stores: Vec<_> = self.losses.into_iter().map(|loss| store_event(events, loss, cause)).collect();
        join_all(stores).await;
        Some(warning)
    }

    fn add(&mut self, topic: &str, partition: u32, reader: Reader, records: u64, offsets: Range<Offset>) {
        if records == 0 {
            return;
        }

        let mut loss = LossView::default();
        topic.clone_into(&mut loss.topic);
        loss.partition = partition;
        reader.kind.as_str().clone_into(&mut loss.kind);
        loss.reader = reader.name;
        loss.records = records;
        loss.offsets = vec![(offsets.start.get()..offsets.end.get()).into()];
        self.losses.push(loss);
    }

    fn warning(&self, cause: &str) -> Option<String> {
        if self.losses.is_empty() {
            return self.is_partial.then(|| format!("{cause}, and the records that waited for it can't be counted"));
        }

        let topics: BTreeSet<&str> = self.losses.iter().map(|loss| loss.topic.as_str()).collect();
        let mut names: Vec<&str> = topics.iter().copied().take(WARNED_TOPICS_MAX).collect();
        if topics.len() > WARNED_TOPICS_MAX {
            names.push("other topics");
        }

        let at_least = if self.is_partial { "at least " } else { "" };
        Some(format!(
            "{cause}, and leaves {at_least}{} records of {} unfinished; hint: tiebeam events --kind {} has their offsets",
            LossView::total(&self.losses),
            names.join(", "),
            LossView::EVENT
        ))
    }
}

async fn store_event(events: &EventRecorder, mut loss: LossView, cause: &str) {
    loss.cause = Some(cause.to_owned());
    let event = Event::new(LossView::EVENT).correlation(&loss.topic).data(&loss);
    if !matches!(tiebeam_world::timeout(STORE_TIMEOUT, events.store_system(event)).await, Ok(Ok(()))) {
        tracing::warn!(loss.topic, loss.partition, loss.records, cause, "event of a loss isn't stored yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_that_is_unknown_in_part_never_looks_complete() {
        let mut backlog = DroppedBacklog::default();
        backlog.add("orders", 0, Reader::group("a"), 0, Offset::ZERO..Offset::ZERO);
        assert_eq!(backlog.warning("a was deleted"), None);

        backlog.is_partial = true;
        assert!(backlog.warning("a was deleted").unwrap().ends_with("can't be counted"));

        backlog.add("orders", 1, Reader::group("a"), 3, Offset::ZERO..Offset::ZERO.advance(3));
        assert!(backlog.warning("a was deleted").unwrap().contains("leaves at least 3 records of orders unfinished"));
    }
}
