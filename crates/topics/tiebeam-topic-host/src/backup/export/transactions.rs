//! Copies the partitions of a cluster with transactions, so that each transaction is saved whole or not at all.
//!
//! The ends of all partitions are read while no commit is decided, and after the decided ones have all their markers.
//! Any other transaction is open wherever it has records, and is left out everywhere. The copies can't follow the ends
//! then, so compaction waits for them: it would remove records in favour of later ones that the backup lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tiebeam_kv::OPS_MAX;
use tiebeam_subsystem::backup::BackupError;
use tiebeam_topics::kafka::OFFSET_METADATA_PREFIX;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::lock;

use super::queues::has_queues;
use super::{COPIES_MAX, Export, ExportedPartition, QUERIES_MAX, finish_commits, run_all};
use crate::backup::format::{self, KAFKA_OFFSETS};
use crate::backup::hold::{Hold, moved_groups, unavailable};
use crate::backup::records::RecordCopy;
use crate::backup_holds::Held;

/// For how many seconds each attempt may hold commits back. The first ones give way to a failover, and the last one is
/// shorter than producers try.
const HOLD_SECONDS: [u64; 4] = [2, 4, 8, 16];

/// The pause between two attempts, in which the commits that have waited pass.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

impl Export<'_> {
    /// Returns whether there are transactions to keep whole. Before cluster version 4, not all nodes obey a hold.
    pub(super) async fn has_transactions(&self) -> Result<bool, BackupError> {
        if self.node.cluster.version() < ClusterVersion::V4 {
            return Ok(false);
        }
        crate::transactions::are_used(self.node.catalog().kv()).await.map_err(|error| unavailable(&error))
    }

    /// Fails if ends that were read without a hold may divide a transaction.
    pub(super) async fn require_no_transactions(&self) -> Result<(), BackupError> {
        if self.has_transactions().await? {
            let reason = "the cluster's first transactional producer has started during the backup";
            return Err(BackupError::Outdated(reason.to_owned()));
        }
        Ok(())
    }

    /// Writes a piece, or keeps it for later: commits must not wait for the repository.
    pub(super) async fn put(&self, name: String, data: Bytes) -> Result<(), BackupError> {
        if let Some(deferred) = lock(&self.state).deferred.as_mut() {
            deferred.insert(name, data);
            return Ok(());
        }
        self.to.put(name, data).await
    }

    pub(super) async fn copy_between_commits(&mut self) -> Result<(), BackupError> {
        let node = self.node;
        let cleanup = Hold::take(node.catalog().kv(), Held::Cleanup).await?;
        self.choose_ends().boxed().await?;
        let deferred = lock(&self.state).deferred.take().unwrap_or_default();
        for (name, data) in deferred {
            self.to.put(name, data).await?;
        }
        let mut copies = Vec::new();
        for exported in self.durable_partitions() {
            copies.push(self.unless_deleted(exported, self.copy_exactly(exported).boxed()));
        }
        run_all(copies, COPIES_MAX).await?;
        if !cleanup.release().await? {
            let reason = "node has lost the majority, so records may have been compacted unread; hint: run it again";
            return Err(BackupError::Failed(reason.to_owned()));
        }
        Ok(())
    }

    fn durable_partitions(&self) -> Vec<ExportedPartition<'_>> {
        self.partitions().into_iter().filter(|exported| exported.is_durable()).collect()
    }

    async fn choose_ends(&mut self) -> Result<(), BackupError> {
        let node = self.node;
        for seconds in HOLD_SECONDS {
            lock(&self.state).deferred = Some(BTreeMap::new());
            // A partition that hibernates or lacks its leader delays this look, and so no commit.
            let looks = self.partitions().into_iter().map(|exported| self.first_look(exported)).collect();
            run_all(looks, QUERIES_MAX).await?;
            let commits = Hold::take(node.catalog().kv(), Held::Commits).await?;
            let read = tiebeam_world::timeout(Duration::from_secs(seconds), self.read_ends().boxed()).await;
            let has_lasted = commits.release().await?;
            match read {
                Ok(result) if has_lasted => return result,
                _ => tiebeam_world::sleep(RETRY_PAUSE).await,
            }
        }
        let reason = "partitions don't all answer in the time for which commits of transactions may wait; hint: look \
                      for slow or offline ones with `tiebeam qa`, and run it again";
        Err(BackupError::Failed(reason.to_owned()))
    }

    /// Reads all that commits change, while they are held back.
    async fn read_ends(&mut self) -> Result<(), BackupError> {
        finish_commits(self.node).await?;
        self.list_topics_again().await?;
        self.moved_offsets().await?;
        let mut partitions = self.durable_partitions();
        let looks = partitions.iter().map(|exported| self.first_look(*exported)).collect();
        run_all(looks, QUERIES_MAX).await?;
        let levels = self.levels();
        partitions.retain(|exported| levels.contains_key(&exported.topic.meta.name));
        let ascending: BTreeSet<usize> = levels.values().copied().collect();
        for level in ascending {
            let mut looks = Vec::new();
            for exported in partitions.iter().filter(|exported| levels[&exported.topic.meta.name] == level) {
                looks.push(self.later_look(*exported));
            }
            run_all(looks, QUERIES_MAX).await?;
        }
        Ok(())
    }

    /// Finds new topics and partitions, in which a transaction may have records. The queues are copied already.
    async fn list_topics_again(&mut self) -> Result<(), BackupError> {
        let mut current = Export::new(self.node, self.to).await?.topics;
        current.retain(|topic| !has_queues(topic));
        lock(&self.state).deleted.retain(|name| current.iter().all(|topic| topic.meta.name != *name));
        self.topics.retain(has_queues);
        self.topics.extend(current);
        self.topics.sort_by(|one, other| one.meta.name.cmp(&other.meta.name));
        Ok(())
    }

    /// Writes the offsets of the groups that transactions have moved since all offsets were saved.
    async fn moved_offsets(&self) -> Result<(), BackupError> {
        let kv = self.node.catalog().kv();
        let groups = moved_groups(kv).await?;
        if groups.is_empty() {
            return Ok(());
        }

        let mut reads = Vec::new();
        for exported in self.durable_partitions() {
            reads.push(self.unless_deleted(exported, self.offsets_of(exported, &groups).boxed()));
        }
        run_all(reads, QUERIES_MAX).await?;

        let mut metadata: Vec<(String, Bytes)> = Vec::new();
        for group in &groups {
            let pairs = kv.list(&format!("{OFFSET_METADATA_PREFIX}{group}/")).await;
            let pairs = pairs.map_err(|error| BackupError::failed("metadata of offsets can't be read", &error))?;
            metadata.extend(pairs.into_iter().map(|pair| (pair.key, pair.value)));
        }

        for (number, piece) in metadata.chunks(OPS_MAX).enumerate() {
            self.put(format!("{KAFKA_OFFSETS}x{number:08}"), format::encode(&piece)).await?;
        }
        Ok(())
    }

    async fn offsets_of(&self, exported: ExportedPartition<'_>, groups: &BTreeSet<String>) -> Result<(), BackupError> {
        let mut moved = Vec::new();
        let mut after = String::new();
        loop {
            let page =
                self.node.topics().export_consumers(exported.meta(), after).await.map_err(BackupError::Failed)?;
            let Some((last, _)) = page.last() else { break };
            after = last.clone();
            // A transaction can't move a consumer that has a state.
            moved
                .extend(page.into_iter().filter(|(name, consumer)| groups.contains(name) && consumer.state.is_empty()));
        }
        if moved.is_empty() {
            return Ok(());
        }
        self.put(format!("{}+", format::consumers_prefix(exported.meta().group)), format::encode(&moved)).await
    }

    async fn copy_exactly(&self, exported: ExportedPartition<'_>) -> Result<(), BackupError> {
        let group = exported.meta().group;
        let Some(contents) = lock(&self.state).contents.get(&group).cloned() else { return Ok(()) };
        self.to.report(format!("topic {}", exported.topic.meta.name));
        let mut copy = RecordCopy::begin(self.node.topics(), exported.meta(), &contents, self.to).await;
        copy.copy_exactly(&contents).await?;
        if copy.start > contents.start {
            return Err(exported.deleted_before(copy.start));
        }
        self.to.count("records", copy.finish().await?);
        Ok(())
    }
}
