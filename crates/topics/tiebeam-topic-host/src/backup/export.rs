//! Writes all topics to a backup, in the order that the parent module describes.

mod flows;
mod queues;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tiebeam_kv::{Keys, OPS_MAX};
use tiebeam_subsystem::backup::{BackupError, BackupWriter};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::{PartitionMeta, TopicAdmin, TopicEntry, TopicError};
use tiebeam_topics::delay;
use tiebeam_topics::group::dead_letter_topic;
use tiebeam_topics::internal::InternalTopic;
use tiebeam_topics::kafka::OFFSET_METADATA_PREFIX;
use tiebeam_topics::partition::Contents;
use tiebeam_topics::settings::Storage;
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use self::queues::has_queues;
use super::format::{self, KAFKA_OFFSETS, SavedCheckpoint, SavedPartition, SavedProducer, SavedTopic, TOPICS};
use super::records::{Missed, RecordCopy};
use crate::node_topics::NodeTopics;

/// How many partitions are asked at a time.
const QUERIES_MAX: usize = 64;
/// How many partitions are copied at a time. Each copy takes about 16 MiB.
const COPIES_MAX: usize = 4;

/// How often the copy of a partition follows its end, because records were gone before they were read.
const ROUNDS_MAX: usize = 8;

/// The longest chain of flows whose order is kept. It ends the search in a cycle.
const CHAIN_MAX: usize = 32;

/// How often the catalog is read while a partition is being worked on, since a deleted one never answers.
const DELETION_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Export<'a> {
    node: &'a NodeTopics,
    to: &'a dyn BackupWriter,
    /// In the order of their names.
    topics: Vec<TopicEntry>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The partitions as they were last seen, without their producers.
    contents: BTreeMap<GroupId, Contents>,
    /// By source: each flow with a topic that it writes to.
    flows: BTreeMap<GroupId, BTreeSet<(String, String)>>,
    /// By target: the checkpoints that hold at the end that was last seen.
    checkpoints: BTreeMap<GroupId, Vec<SavedCheckpoint>>,
    /// The first record of each partition that a saved consumer has yet to read.
    unread: BTreeMap<GroupId, Offset>,
    /// Topics that were deleted during the backup.
    deleted: BTreeSet<String>,
    /// Whether a copy of the current level has gone beyond the end that was read for it.
    has_followed: bool,
    /// The pieces that are written after commits are released; `None` while pieces are written at once.
    deferred: Option<BTreeMap<String, Bytes>>,
}

/// A partition that the backup saves, with its topic as the catalog had it.
#[derive(Clone, Copy)]
struct ExportedPartition<'a> {
    topic: &'a TopicEntry,
    number: usize,
}

impl<'a> ExportedPartition<'a> {
    fn all(topic: &'a TopicEntry) -> impl Iterator<Item = Self> {
        (0..topic.meta.partitions.len()).map(move |number| Self { topic, number })
    }

    fn meta(self) -> &'a PartitionMeta {
        &self.topic.meta.partitions[self.number]
    }

    fn is_durable(self) -> bool {
        self.topic.settings.storage != Storage::Memory
    }

    /// Returns the error for records that were deleted although the backup holds deletions back.
    fn deleted_before(self, start: Offset) -> BackupError {
        BackupError::Outdated(format!(
            "records before offset {start} in partition {} of topic {} were deleted before they were copied; hint: \
             limits don't wait for a backup while a disk or a partition is full, see `tiebeam qa`",
            self.number, self.topic.meta.name
        ))
    }
}

/// Work on one partition or topic.
type Job<'a> = BoxFuture<'a, Result<(), BackupError>>;

/// Runs `jobs`, at most `limit` at a time, until the first error.
pub(super) async fn run_all(jobs: Vec<Job<'_>>, limit: usize) -> Result<(), BackupError> {
    stream::iter(jobs).buffer_unordered(limit).try_collect().await
}

/// Takes all commits that are decided to their partitions.
pub(super) async fn finish_commits(node: &NodeTopics) -> Result<(), BackupError> {
    let finished = node.topics().transaction_coordinator(None).finish_commits().await;
    finished.map_err(|error| BackupError::failed("committed transactions can't be finished", &error))
}

impl<'a> Export<'a> {
    pub(super) async fn new(node: &'a NodeTopics, to: &'a dyn BackupWriter) -> Result<Self, BackupError> {
        let topics = node.catalog().entries().await;
        let mut topics = topics.map_err(|error| BackupError::failed("topics can't be listed", &error))?;
        // A topic that is being restored has nothing of its own yet.
        topics.retain(|topic| topic.meta.name != InternalTopic::TRANSACTIONS && topic.settings.restore.is_none());
        // The topics of events have a source of their own.
        topics.retain(|topic| !tiebeam_topics::catalog::is_hidden_topic(&topic.meta.name));
        Ok(Self { node, to, topics, state: Mutex::default() })
    }

    /// Writes the offsets and states of all consumers and queues. Returns the first record of each partition that a
    /// consumer has yet to read.
    pub(super) async fn consumers(&self) -> Result<BTreeMap<GroupId, Offset>, BackupError> {
        self.to.report("offsets of groups".to_owned());
        let durable = self
            .topics
            .iter()
            .filter(|topic| !has_queues(topic))
            .flat_map(ExportedPartition::all)
            .filter(|exported| exported.is_durable());
        run_all(
            durable.map(|exported| self.unless_deleted(exported, self.consumers_of(exported).boxed())).collect(),
            QUERIES_MAX,
        )
        .await?;
        let keys = Keys::Prefix(OFFSET_METADATA_PREFIX.to_owned());
        let mut after = String::new();
        for number in 0_u64.. {
            let page = self.node.catalog().kv().range(&keys, &after, OPS_MAX as u32).await;
            let page = page.map_err(|error| BackupError::failed("metadata of offsets can't be read", &error))?;
            let pairs: Vec<(String, Bytes)> = page.pairs.into_iter().map(|pair| (pair.key, pair.value)).collect();
            let Some((last, _)) = pairs.last() else { break };
            after.clone_from(last);
            self.to.put(format!("{KAFKA_OFFSETS}{number:08}"), format::encode(&pairs)).await?;
        }
        Ok(std::mem::take(&mut lock(&self.state).unread))
    }

    /// Fails if the copy of a partition begins after its offset in `unread`.
    pub(super) fn require_records(&self, unread: &BTreeMap<GroupId, Offset>) -> Result<(), BackupError> {
        let state = lock(&self.state);
        for exported in self.partitions() {
            let Some(contents) = state.contents.get(&exported.meta().group) else { continue };
            if unread.get(&exported.meta().group).is_some_and(|first| *first < contents.start) {
                return Err(exported.deleted_before(contents.start));
            }
        }
        Ok(())
    }

    /// Notes the lowest of the `offsets` of consumers, but for those that the start of the partition has passed
    /// already.
    async fn note_unread(
        &self,
        exported: ExportedPartition<'_>,
        offsets: &BTreeSet<Offset>,
    ) -> Result<(), BackupError> {
        let start = self.node.topics().contents(exported.meta()).await.map_err(BackupError::Failed)?.start;
        if let Some(first) = offsets.range(start..).next() {
            let mut state = lock(&self.state);
            let unread = state.unread.entry(exported.meta().group).or_insert(*first);
            *unread = (*unread).min(*first);
        }
        Ok(())
    }

    async fn consumers_of(&self, exported: ExportedPartition<'_>) -> Result<(), BackupError> {
        let prefix = format::consumers_prefix(exported.meta().group);
        let mut after = String::new();
        for number in 0_u64.. {
            let page =
                self.node.topics().export_consumers(exported.meta(), after).await.map_err(BackupError::Failed)?;
            let Some((last, _)) = page.last() else { break };
            after = last.clone();
            let offsets: BTreeSet<Offset> = page.iter().map(|(_, consumer)| consumer.offset).collect();
            self.note_unread(exported, &offsets).await?;
            self.to.put(format!("{prefix}{number:04}"), format::encode(&page)).await?;
        }

        let prefix = format::queues_prefix(exported.meta().group);
        let mut after = String::new();
        for number in 0_u64.. {
            let queue = self.node.topics().export_queue(exported.meta(), after).await.map_err(BackupError::Failed)?;
            let Some(queue) = queue else { break };
            self.to.put(format!("{prefix}{number:04}"), format::encode(&queue)).await?;
            (after, _) = queue;
        }
        Ok(())
    }

    /// Writes the records, producers and settings of all topics.
    pub(super) async fn topics(&mut self) -> Result<(), BackupError> {
        let queues: Vec<&TopicEntry> = self.topics.iter().filter(|topic| has_queues(topic)).collect();
        run_all(queues.into_iter().map(|topic| self.copy_queues(topic).boxed()).collect(), COPIES_MAX).await?;
        self.to.report("ends of partitions".to_owned());
        if self.has_transactions().await? {
            self.copy_between_commits().boxed().await?;
        } else {
            self.copy_by_levels().boxed().await?;
        }
        self.flow_checkpoints().await?;

        let delayed = self.topics.iter().filter_map(|topic| delay::target_of(&topic.meta.name));
        let letter_topics: Vec<String> = delayed.map(delay::letter_topic).chain(self.levels().into_keys()).collect();
        self.new_letter_topics(&letter_topics).await?;

        run_all(self.topics.iter().map(|topic| self.describe(topic).boxed()).collect(), QUERIES_MAX).await
    }

    /// Returns all partitions but the queues of delayed records. Those with a limit of size come first, since they lose
    /// records if a disk fills.
    fn partitions(&self) -> Vec<ExportedPartition<'_>> {
        let mut all: Vec<ExportedPartition<'_>> =
            self.topics.iter().filter(|topic| !has_queues(topic)).flat_map(ExportedPartition::all).collect();
        all.sort_by_key(|exported| exported.topic.settings.retention.max_bytes.is_none());
        all
    }

    /// Copies the partitions of a cluster without transactions. A copy may follow the end of its partition, so the
    /// sources of flows wait until their targets are complete.
    async fn copy_by_levels(&self) -> Result<(), BackupError> {
        let partitions = self.partitions();
        run_all(partitions.iter().map(|exported| self.first_look(*exported)).collect(), QUERIES_MAX).await?;
        let levels = self.levels();
        for level in 0..=levels.values().copied().max().unwrap_or(0) {
            let is_due = |exported: &&ExportedPartition<'_>| {
                exported.is_durable() && levels.get(&exported.topic.meta.name).copied().unwrap_or(0) == level
            };
            let due = || partitions.iter().filter(is_due).copied();
            if level > 0 {
                run_all(due().map(|exported| self.later_look(exported)).collect(), QUERIES_MAX).await?;
            }
            self.require_no_transactions().await?;
            lock(&self.state).has_followed = false;
            run_all(
                due().map(|exported| self.unless_deleted(exported, self.copy(exported).boxed())).collect(),
                COPIES_MAX,
            )
            .await?;
        }
        let has_followed = lock(&self.state).has_followed;
        if has_followed { self.require_no_transactions().await } else { Ok(()) }
    }

    fn later_look<'b>(&'b self, exported: ExportedPartition<'b>) -> Job<'b> {
        self.unless_deleted(exported, self.look(exported, Flows::Known).map(|seen| seen.map(drop)).boxed())
    }

    fn first_look<'b>(&'b self, exported: ExportedPartition<'b>) -> Job<'b> {
        let look = self.unless_deleted(exported, self.look(exported, Flows::Any).map(|seen| seen.map(drop)).boxed());
        // A topic in memory is only asked for the flows that write to it, and may have lost its partitions.
        look.map(move |result| if exported.is_durable() { result } else { Ok(()) }).boxed()
    }

    /// Notes the range of a partition's records and the checkpoints of flows, and writes the producers that belong to
    /// it.
    async fn look(&self, exported: ExportedPartition<'_>, flows: Flows) -> Result<Contents, BackupError> {
        let (mut contents, mut checkpoints) = self.contents_with_checkpoints(exported).await?;

        let mut saved = Vec::new();
        let mut producers = Vec::new();
        for (name, appended) in std::mem::take(&mut contents.producers) {
            let producer = self.producer(name.clone());
            if let SavedProducer::Flow { flow, source } = &producer {
                let mut state = lock(&self.state);
                let output = (flow.clone(), exported.topic.meta.name.clone());
                let known = state.flows.entry(*source).or_default();
                if flows == Flows::Known && !known.contains(&output) {
                    continue;
                }
                known.insert(output);
                for (key, checkpoint) in checkpoints.extract_if(.., |(_, checkpoint)| checkpoint.producer == name) {
                    saved.push(SavedCheckpoint { key, flow: flow.clone(), source: *source, checkpoint });
                }
            }
            producers.push((producer, appended));
        }

        if exported.is_durable() {
            lock(&self.state).contents.insert(exported.meta().group, contents.clone());
            lock(&self.state).checkpoints.insert(exported.meta().group, saved);
            if !producers.is_empty() {
                self.put(format::producers_name(exported.meta().group), format::encode(&producers)).await?;
            }
        }
        Ok(contents)
    }

    /// Recognises the producers of flows: `flow/NAME/#GROUP`, or `flow/NAME/TOPIC-PARTITION` from older releases.
    fn producer(&self, name: String) -> SavedProducer {
        let group_of = |source: &str| match source.strip_prefix('#') {
            Some(group) => group.parse().ok().map(GroupId),
            None => {
                let (topic, number) = source.rsplit_once('-')?;
                let found = self.topics.binary_search_by(|entry| entry.meta.name.as_str().cmp(topic)).ok()?;
                Some(self.topics[found].meta.partitions.get(number.parse::<usize>().ok()?)?.group)
            }
        };
        let parts = name.strip_prefix("flow/").and_then(|rest| rest.rsplit_once('/'));
        match parts.and_then(|(flow, source)| Some((flow.to_owned(), group_of(source)?))) {
            Some((flow, source)) => SavedProducer::Flow { flow, source },
            None => SavedProducer::Named(name),
        }
    }

    /// Returns the sources of flows, each with the length of the longest chain of flows that begins with it. A flow's
    /// dead-letter topic counts as a source, whether it exists or not.
    fn levels(&self) -> BTreeMap<String, usize> {
        let state = lock(&self.state);
        let mut levels = BTreeMap::<String, usize>::new();
        for _ in 0..CHAIN_MAX {
            let before = levels.clone();
            for exported in self.topics.iter().flat_map(ExportedPartition::all) {
                for (flow, target) in state.flows.get(&exported.meta().group).into_iter().flatten() {
                    for topic in [exported.topic.meta.name.clone(), dead_letter_topic(&exported.topic.meta.name, flow)]
                    {
                        let level = levels.entry(topic).or_default();
                        *level = (*level).max(before.get(target).unwrap_or(&0) + 1);
                    }
                }
            }
            if levels == before {
                break;
            }
        }
        levels
    }

    /// Copies the records up to the end that was seen last. If some are gone, what replaces them may lie beyond it.
    async fn copy(&self, exported: ExportedPartition<'_>) -> Result<(), BackupError> {
        let group = exported.meta().group;
        let Some(mut contents) = lock(&self.state).contents.get(&group).cloned() else { return Ok(()) };
        self.to.report(format!("topic {}", exported.topic.meta.name));

        let mut copy = RecordCopy::begin(self.node.topics(), exported.meta(), &contents, self.to).await;
        for round in 1.. {
            match copy.copy_to(&contents).await? {
                Missed::Nothing => break,
                Missed::Deleted if round >= ROUNDS_MAX => break,
                Missed::Compacted if round >= ROUNDS_MAX => {
                    let reason = "records are compacted faster than they are read; hint: set min.compaction.lag.ms";
                    return Err(BackupError::Failed(reason.to_owned()));
                }
                Missed::Deleted | Missed::Compacted => contents = self.look(exported, Flows::Known).await?,
            }
            lock(&self.state).has_followed = true;
            copy.start = copy.start.max(contents.start);
        }

        contents.start = copy.start;
        lock(&self.state).contents.insert(group, contents);
        self.to.count("records", copy.finish().await?);
        Ok(())
    }

    /// Writes the piece without which a restore ignores all others of the topic.
    async fn describe(&self, topic: &TopicEntry) -> Result<(), BackupError> {
        let name = topic.meta.name.clone();
        if topic.settings.storage != Storage::Memory && lock(&self.state).deleted.contains(&name) {
            return Ok(());
        }

        let replicas = match self.node.catalog().replication(&name).await {
            Ok(replicas) => replicas,
            Err(TopicError::NotFound(_)) => return Ok(()),
            Err(error) => return Err(BackupError::failed(format!("topic {name} can't be read"), &error)),
        };

        let describe = |partition: &PartitionMeta| {
            let state = lock(&self.state);
            let group = partition.group;
            let (start, end) =
                state.contents.get(&group).map_or((Offset::ZERO, Offset::ZERO), |kept| (kept.start, kept.end));
            let flows = state.flows.get(&group).into_iter().flatten().map(|(flow, _)| flow.clone()).collect();
            SavedPartition { group, start, end, flows }
        };
        let partitions = topic.meta.partitions.iter().map(describe).collect();
        let saved = SavedTopic { name, config: topic.config.clone(), replicas, partitions };

        self.to.count("topics", 1);
        self.to.put(format!("{TOPICS}{}", saved.name), format::encode(&saved)).await
    }

    /// Runs `job`, and leaves the topic out of the backup if it is deleted meanwhile.
    fn unless_deleted<'b>(&'b self, exported: ExportedPartition<'b>, job: Job<'b>) -> Job<'b> {
        Box::pin(async move {
            let name = &exported.topic.meta.name;
            if lock(&self.state).deleted.contains(name) {
                return Ok(());
            }

            let deletion = async {
                loop {
                    tiebeam_world::sleep(DELETION_INTERVAL).await;
                    self.to.report(format!("waiting for partition {} of topic {name}", exported.number));
                    if self.is_deleted(exported).await {
                        return;
                    }
                }
            };

            match select(job, pin!(deletion)).await {
                Either::Left((Ok(()), _)) => return Ok(()),
                Either::Left((Err(error), _)) if !self.is_deleted(exported).await => {
                    if matches!(error, BackupError::Outdated(_)) {
                        return Err(error);
                    }
                    return Err(BackupError::Failed(format!("partition {} of topic {name}: {error}", exported.number)));
                }
                _ => lock(&self.state).deleted.insert(name.clone()),
            };
            Ok(())
        })
    }

    async fn is_deleted(&self, exported: ExportedPartition<'_>) -> bool {
        let has_partition =
            |now: &TopicEntry| now.meta.partitions.iter().any(|partition| partition.group == exported.meta().group);
        self.node
            .catalog()
            .stored(&exported.topic.meta.name)
            .await
            .is_ok_and(|now| !now.is_some_and(|now| has_partition(&now)))
    }
}

/// The flows whose producers are saved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flows {
    Any,
    /// One that began after the order of topics was chosen repeats its results after a restore. With its producer it
    /// could skip some.
    Known,
}
