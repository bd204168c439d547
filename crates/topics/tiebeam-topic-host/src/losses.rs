//! Turns the losses that partitions have noted into events and a metric.
//!
//! A partition learns of an event only after it is stored, so a crash repeats an event and never drops it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tiebeam_api::LossView;
use tiebeam_events::{Event, EventRecorder};
use tiebeam_metrics::Scrape;
use tiebeam_topics::fetch::FetchServer;
use tiebeam_topics::loss::{Loss, Reader};
use tiebeam_wire::{GroupId, Instant};

use crate::hosted_partition::HostedPartition;
use crate::node_topics::NodeTopics;
use crate::pace::paced;

/// How often the node looks for losses without an event.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after the first event about a reader in a partition. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The longest such pause. It begins with the shortest again once no event was due for this long.
const PAUSE_MAX: Duration = Duration::from_hours(1);

/// How many events are stored at a time.
const REPORTS_MAX: usize = 64;

/// How long a partition without a quorum may hold up the others.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Records an event for each loss in the partitions that the node leads. Never returns.
pub(crate) async fn report(node: NodeTopics, replicas: FetchServer, events: EventRecorder) {
    let mut throttle = Throttle::default();
    loop {
        tiebeam_world::tick(paced(CHECK_INTERVAL, &replicas)).await;
        let mut led = node.consumers.partitions();
        led.retain(|partition| partition.group.leader() == Some(node.cluster.node()));
        let now = tiebeam_world::now();
        throttle.expire(now);
        let mut reports = Vec::new();
        for partition in &led {
            for (loss, reported) in partition.group.read(|state| state.unreported_losses(partition.name.partition)) {
                if throttle.admit(partition.group.id(), &loss.reader, now) {
                    reports.push(record(&events, partition, loss, reported));
                }
            }
        }
        stream::iter(reports).buffer_unordered(REPORTS_MAX).count().await;
    }
}

/// Stores the event of `loss`, and then proposes `reported`. After a failure, a later check finds the loss again.
async fn record(events: &EventRecorder, partition: &HostedPartition, loss: Loss, reported: Bytes) {
    let loss = crate::loss_views::view(&partition.name.topic, &loss);
    tracing::warn!(kind = loss.kind, reader = loss.reader, %loss, "reader has lost records");
    let event = Event::new(LossView::EVENT).correlation(&loss.topic).data(&loss);
    if events.store_system(event).await.is_ok() {
        let _ = tiebeam_world::timeout(PROPOSE_TIMEOUT, partition.group.propose(reported)).await;
    }
}

/// Writes the losses in the `led` partitions.
pub(crate) fn measure(led: impl Iterator<Item = HostedPartition>, scrape: &mut Scrape) {
    let mut rows = Vec::new();
    for HostedPartition { name, group } in led {
        for Loss { partition, reader, records, .. } in group.read(|state| state.losses(name.partition)) {
            let labels = [name.topic.to_string(), partition.to_string(), reader.kind.as_str().to_owned(), reader.name];
            rows.push((labels, records));
        }
    }
    let help = "Records that were deleted before the reader had finished them, on leaders.";
    scrape.counters("tiebeam_topics_lost_records_total", help, ["topic", "partition", "kind", "reader"], rows);
}

/// Spaces the events about each reader. An abandoned group loses records at each deletion, and its events would
/// displace all others.
#[derive(Default)]
struct Throttle(BTreeMap<(GroupId, Reader), NextEvent>);

struct NextEvent {
    not_before: Instant,
    pause_after: Duration,
}

impl Throttle {
    /// Returns whether an event may be recorded `now`, and begins the next pause if so.
    fn admit(&mut self, partition: GroupId, reader: &Reader, now: Instant) -> bool {
        let first = NextEvent { not_before: now, pause_after: PAUSE_MIN };
        let next = self.0.entry((partition, reader.clone())).or_insert(first);
        if now < next.not_before {
            return false;
        }
        next.not_before = now + next.pause_after;
        next.pause_after = PAUSE_MAX.min(next.pause_after * 2);
        true
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, next| now < next.not_before + PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_about_one_reader_become_rare_until_its_losses_end() {
        let mut throttle = Throttle::default();
        let mut admitted = |group: &str, seconds: std::ops::Range<u64>| -> Vec<u64> {
            let is_admitted = |second: &u64| {
                let now = Instant::default() + Duration::from_secs(*second);
                throttle.expire(now);
                throttle.admit(GroupId(7), &Reader::group(group), now)
            };
            seconds.filter(is_admitted).collect()
        };
        assert_eq!(admitted("a", 0..20), [0, 2, 6, 14]);
        assert_eq!(admitted("b", 20..21), [20]);
        assert!(admitted("a", 21..12_000).ends_with(&[4_094, 7_694, 11_294]));
        assert_eq!(admitted("a", 20_000..20_003), [20_000, 20_002]);
    }
}
