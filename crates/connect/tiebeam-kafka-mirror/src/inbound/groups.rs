//! Reads the offsets of groups at the other brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use tiebeam_bridge::{BridgeError, Pattern};
use tiebeam_topics::Offset;
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use super::reader::{SourcePartition, offsets_of, partition_list};
use super::run::Run;
use crate::client::{Client, ConsumerClient, blocking};

/// The most groups that a bridge's pattern may match.
pub(super) const GROUPS_MAX: usize = 1_000;

/// A consumer can ask only for the offsets of its own group. This many stay connected; the others connect each time.
const CONSUMERS_MAX: usize = 32;

/// The most rounds in a row that may fail before the bridge does.
const FAILED_ROUNDS_MAX: u32 = 3;

/// The offset of a group at the source.
#[derive(Clone, Debug)]
pub(super) struct GroupOffset {
    pub(super) group: Arc<str>,
    pub(super) offset: Offset,
    pub(super) asked_at: Instant,
}

/// The latest offsets of the groups that the bridge translates.
#[derive(Default)]
pub(super) struct GroupOffsets {
    partitions: Mutex<Arc<[SourcePartition]>>,
    offsets: Mutex<BTreeMap<SourcePartition, Vec<GroupOffset>>>,
}

impl GroupOffsets {
    pub(super) fn set_partitions(&self, partitions: Arc<[SourcePartition]>) {
        *lock(&self.partitions) = partitions;
    }

    pub(super) fn in_partition(&self, source: &SourcePartition) -> Vec<GroupOffset> {
        lock(&self.offsets).get(source).cloned().unwrap_or_default()
    }

    /// Reads the offsets again and again.
    pub(super) async fn follow(&self, run: &Run) -> BridgeError {
        let Some(pattern) = &run.settings.groups else { return std::future::pending().await };
        let mut consumers = BTreeMap::new();
        let mut failed_rounds = 0;
        loop {
            match self.read(run, pattern, &mut consumers).await {
                Ok(()) => failed_rounds = 0,
                Err(error) if failed_rounds == FAILED_ROUNDS_MAX => return error,
                Err(error) => {
                    tracing::warn!(bridge = run.context.name, %error, "offsets of Kafka groups aren't current");
                    failed_rounds += 1;
                }
            }
            tiebeam_world::sleep(run.settings.refresh).await;
        }
    }

    /// A group that fails doesn't hold up the others.
    async fn read(
        &self,
        run: &Run,
        pattern: &Pattern,
        consumers: &mut BTreeMap<Arc<str>, Arc<ConsumerClient>>,
    ) -> Result<(), BridgeError> {
        let groups = list(run, pattern).await?;
        let partitions = Arc::clone(&lock(&self.partitions));
        consumers.retain(|group, _| groups.contains(group));

        let mut offsets = BTreeMap::<_, Vec<_>>::new();
        let mut result = Ok(());
        for group in groups.into_iter().filter(|_| !partitions.is_empty()) {
            let brokers = &run.reader.client.brokers;
            let asked_at = tiebeam_world::now();
            let consumer = match consumers.remove(&group) {
                Some(consumer) => consumer,
                None => Client::open(brokers, brokers.consumer_config(&group)).await?,
            };

            match committed(&consumer, &group, Arc::clone(&partitions)).await {
                Ok(found) => {
                    for (source, offset) in found {
                        let group = Arc::clone(&group);
                        offsets.entry(source).or_default().push(GroupOffset { group, offset, asked_at });
                    }
                }
                Err(error) => {
                    tracing::debug!(
                        bridge = run.context.name,
                        group = &*group,
                        %error,
                        "skipping the group in this round"
                    );
                    result = Err(error);
                }
            }
            if consumers.len() < CONSUMERS_MAX && result.is_ok() {
                consumers.insert(group, consumer);
            }
        }

        *lock(&self.offsets) = offsets;
        result
    }
}

async fn list(run: &Run, pattern: &Pattern) -> Result<BTreeSet<Arc<str>>, BridgeError> {
    let listed = run.reader.client.call("groups can't be listed", |native, left| {
        Ok(native.fetch_group_list(None, left)?.groups().iter().map(|group| group.name().into()).collect())
    });
    let named: Option<BTreeSet<Arc<str>>> = pattern.names().map(|names| names.map(Arc::from).collect());
    let mut groups = if let Some(named) = named { named } else { listed.await? };
    // Another cluster's bridge must not move the position of one of this cluster.
    groups.retain(|group| pattern.matches(group) && !group.starts_with(&tiebeam_bridge::group("")));
    match groups.len() {
        ..=GROUPS_MAX => Ok(groups),
        count => Err(BridgeError(format!("{count} groups match, limit {GROUPS_MAX}; hint: narrow `groups`"))),
    }
}

async fn committed(
    consumer: &Arc<ConsumerClient>,
    group: &str,
    partitions: Arc<[SourcePartition]>,
) -> Result<BTreeMap<SourcePartition, Offset>, BridgeError> {
    let polled = Arc::clone(consumer);
    // Its log lines and errors would pile up.
    blocking(move || while polled.poll(Duration::from_millis(1)).is_some() {}).await?;
    let what = format!("offsets of group {group} can't be read");
    consumer
        .call(&what, move |native, left| Ok(offsets_of(&native.committed_offsets(partition_list(&partitions), left)?)))
        .await
}
