//! Copies topics of other brokers into this cluster.
//!
//! ```text
//!             Reader ─ records ─▶ Copier of a partition ─▶ Appender ─▶ the local partition
//! Mirror::refresh ─ survey ───┘          └─ Checkpoint, in a key
//! ```

mod appender;
mod checkpoint;
mod copier;
mod groups;
mod reader;
mod run;
mod translation;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use tiebeam_bridge::{BridgeContext, BridgeError};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::{PartitionMeta, TopicError, TopicMeta};
use tiebeam_topics::internal::InternalTopic;
use tiebeam_world::TaskGuard;
use tokio::sync::{mpsc, watch};
use tracing::Instrument as _;

use self::copier::{Copier, Survey};
use self::groups::GroupOffsets;
use self::reader::{Reader, SourcePartition, offsets_of};
use self::run::Run;
use crate::client::{blocking, cluster_id, partition_counts, topic_settings};
use crate::retention;
use crate::settings::Settings;

/// The most partitions that an inbound bridge copies.
const PARTITIONS_MAX: usize = 4_096;

/// Keeps one [`Copier`] running for each partition at the source.
struct Mirror {
    run: Arc<Run>,
    groups: Arc<GroupOffsets>,
    copiers: BTreeMap<SourcePartition, Running>,
    /// Each copier holds a clone, and sends its error.
    failures: mpsc::Sender<BridgeError>,
}

struct Running {
    target: PartitionMeta,
    surveys: watch::Sender<Survey>,
    _task: TaskGuard,
}

pub(crate) async fn run(settings: Arc<Settings>, context: BridgeContext) -> Result<(), BridgeError> {
    let brokers = settings.brokers(&context.secrets)?;
    let (reader, polling) = Reader::open(&brokers, &tiebeam_bridge::group(&context.name)).await?;

    let copy = async {
        let cluster = reader.client.call("no broker answers", |native, left| cluster_id(native.client(), left));
        let cluster = tokio::select! {
            () = context.stopped() => return Ok(()),
            cluster = cluster => cluster?,
        };

        let run = Arc::new(Run { settings, context: context.clone(), reader, cluster });
        let groups = Arc::new(GroupOffsets::default());
        let (failures, mut failed) = mpsc::channel(1);
        let copiers = BTreeMap::new();
        let mut mirror = Mirror { run: Arc::clone(&run), groups: Arc::clone(&groups), copiers, failures };

        tokio::select! {
            () = context.stopped() => {}
            Some(error) = failed.recv() => return Err(error),
            error = mirror.follow() => return Err(error),
            error = groups.follow(&run) => return Err(error),
        }

        // Each copier finishes its append and stores its checkpoint.
        drop(mirror.failures);
        failed.recv().await.map_or(Ok(()), Err)
    };

    tokio::select! {
        result = Box::pin(copy) => result,
        error = polling.run() => Err(error),
    }
}

impl Mirror {
    async fn follow(&mut self) -> BridgeError {
        loop {
            if let Err(error) = self.refresh().await {
                return error;
            }
            self.run.context.progress.connected();
            tiebeam_world::sleep(self.run.settings.refresh).await;
        }
    }

    /// Starts and ends copiers as the topics have changed, and tells each the state of its partition at the source.
    async fn refresh(&mut self) -> Result<(), BridgeError> {
        let run = Arc::clone(&self.run);
        let counts = self.source_topics().await?;
        self.copiers.retain(|source, _| {
            let exists = counts.get(&*source.topic).is_some_and(|count| source.number < *count);
            if !exists {
                tracing::warn!(bridge = run.context.name, partition = %source, "Kafka partition no longer exists");
            }
            exists
        });

        for (topic, count) in counts {
            let target = self.local_topic(&topic, count).await?;
            let topic = Arc::<str>::from(topic);
            for (number, partition) in (0..count).zip(target.partitions) {
                let source = SourcePartition { topic: Arc::clone(&topic), number };
                if self.copiers.get(&source).is_none_or(|running| running.target.group != partition.group) {
                    self.start(source, partition);
                }
            }
        }

        self.groups.set_partitions(self.copiers.keys().cloned().collect());
        let lags = run.context.progress.counts().lags.into_keys();
        let names: BTreeSet<String> = self.copiers.keys().map(ToString::to_string).collect();
        for name in lags.filter(|name| !names.contains(name)) {
            run.context.progress.set_lag(&name, None);
        }

        self.survey().await
    }

    /// Returns the number of partitions of each topic that is copied.
    async fn source_topics(&self) -> Result<BTreeMap<String, u32>, BridgeError> {
        let Settings { selection, template, .. } = &*self.run.settings;
        let client = &self.run.reader.client;
        let only = selection.name().map(str::to_owned);
        let listed = client.call("topics can't be listed", move |native, left| {
            partition_counts(native.client(), only.as_deref(), left)
        });
        let mut counts = listed.await?;
        selection.retain(&mut counts, template);

        match counts.values().map(|count| *count as usize).sum() {
            0 if selection.name().is_some() => {
                Err(BridgeError(format!("there is no {selection} at {}", client.brokers.addresses)))
            }
            ..=PARTITIONS_MAX => Ok(counts),
            count => {
                Err(BridgeError(format!("{count} partitions match, limit {PARTITIONS_MAX}; hint: use several bridges")))
            }
        }
    }

    /// Returns the copy of `source`, which gets at least `count` partitions.
    async fn local_topic(&self, source: &str, count: u32) -> Result<TopicMeta, BridgeError> {
        let topics = &self.run.context.topics;
        let name = self.run.settings.template.render(source);
        if InternalTopic::of(&name).is_some() {
            return Err(BridgeError(format!("the topic {name} belongs to the cluster")));
        }

        let found = match topics.find(&name).await {
            Ok(topic) if topic.partitions.len() >= count as usize => return Ok(topic),
            // The answer may be a few seconds old.
            _ => topics.find_latest(&name).await,
        };

        let changed = match found {
            Ok(topic) if topic.partitions.len() < count as usize => {
                tracing::debug!(
                    bridge = self.run.context.name,
                    topic = name,
                    count,
                    "source has more partitions, growing its copy"
                );
                topics.admin().add_partitions(&name, count).await
            }
            Err(TopicError::NotFound(_)) => return self.create_copy(source, &name, count).await,
            found => found,
        };
        changed.map_err(|error| BridgeError::new(format!("topic {name} can't get {count} partitions"), &error))
    }

    /// Creates the topic `name` with the compaction and the retention of `source`.
    async fn create_copy(&self, source: &str, name: &str, partitions: u32) -> Result<TopicMeta, BridgeError> {
        let topics = &self.run.context.topics;
        let brokers = &self.run.reader.client.brokers;
        tracing::debug!(
            bridge = self.run.context.name,
            topic = name,
            partitions,
            "Kafka topic has no copy, creating it"
        );
        let settings = topic_settings(brokers, source).await?;
        let created = if settings.is_empty() {
            // An error would stop the bridge's other topics, while their sources delete records.
            tracing::warn!(
                bridge = self.run.context.name,
                topic = name,
                "Kafka tells no settings of a topic, so its copy keeps all records; hint: allow DescribeConfigs"
            );
            topics.create(name, partitions).await
        } else {
            topics.create(name, partitions).settings(retention::for_local_copy(&settings)).await
        };

        created.map_err(|error| BridgeError::new(format!("topic {name} can't get {partitions} partitions"), &error))
    }

    fn start(&mut self, source: SourcePartition, target: PartitionMeta) {
        let is_replacement = self.copiers.contains_key(&source);
        tracing::debug!(bridge = self.run.context.name, %source, is_replacement, "starting to copy Kafka partition");

        let (surveys, surveyed) = watch::channel(Survey::default());
        let copy = Copier::run(Arc::clone(&self.run), source.clone(), target.clone(), surveyed);
        let failures = self.failures.clone();
        let panicked = BridgeError(format!("copying {source} has panicked"));
        let task = async move {
            let result = AssertUnwindSafe(Box::pin(copy)).catch_unwind().await;
            if let Err(error) = result.unwrap_or(Err(panicked)) {
                // The first error ends the run.
                let _ = failures.try_send(error);
            }
        };

        let span = tracing::debug_span!("partition", topic = &*source.topic, partition = source.number);
        let task = tiebeam_world::spawn("kafka.copier", task.instrument(span)).into_guard();
        self.copiers.insert(source, Running { target, surveys, _task: task });
    }

    async fn survey(&self) -> Result<(), BridgeError> {
        let client = Arc::clone(&self.run.reader.client);
        let asked_at = tiebeam_world::now();
        let partitions: Vec<SourcePartition> = self.copiers.keys().cloned().collect();
        let ask = move || -> KafkaResult<[BTreeMap<SourcePartition, Offset>; 2]> {
            let mut ends = TopicPartitionList::new();
            for source in &partitions {
                ends.add_partition_offset(&source.topic, source.number.cast_signed(), rdkafka::Offset::End)?;
            }
            let ends = client.offsets_for_times(ends, reader::END_TIMEOUT)?;
            Ok([offsets_of(&ends), offsets_of(&client.position()?)])
        };

        // One partition without a leader fails the whole question, and must not stop the others.
        let [ends, positions] = blocking(ask).await?.unwrap_or_else(|error| {
            tracing::debug!(bridge = self.run.context.name, %error, "ends of Kafka partitions aren't known");
            Default::default()
        });

        for (source, running) in &self.copiers {
            running.surveys.send_replace(Survey {
                end: ends.get(source).map(|end| (asked_at, *end)),
                polled: positions.get(source).copied(),
                groups: self.groups.in_partition(source),
            });
        }
        Ok(())
    }
}
