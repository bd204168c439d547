//! Copies topics of this cluster to other brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Producer as _;
use tiebeam_bridge::{
    BridgeContext, BridgeError, DRAIN_TIMEOUT, Outbound, Rejection, Sink, ensure_position, export, group,
};
use tiebeam_topics::catalog::TopicError;
use tiebeam_world::TaskGuard;
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::client::{Client, cluster_id, partition_counts};
use crate::provenance::Provenance;
use crate::reports::Reports;
use crate::retention;
use crate::settings::Settings;
use crate::sink::{Entry, Writer};

/// The most topics that an outbound bridge copies.
const TOPICS_MAX: usize = 500;

/// The pause between two looks at a topic that was just created or has grown.
const CREATION_PAUSE: Duration = Duration::from_millis(100);

/// What the exports of all topics share.
struct Run {
    settings: Arc<Settings>,
    context: BridgeContext,
    writer: Writer,
    /// The id of the other cluster.
    cluster: String,
}

/// The topic at the other brokers to which one topic is copied.
struct Target {
    run: Arc<Run>,
    /// The topic of this cluster.
    source: String,
    topic: String,
    /// How many partitions it is known to have.
    partitions: AtomicU32,
}

pub(crate) async fn run(settings: Arc<Settings>, context: BridgeContext) -> Result<(), BridgeError> {
    // This comes first, since the brokers may be down for longer than the topics keep their records.
    for topic in local_topics(&settings, &context).await?.into_keys() {
        ensure_position(&context.topics, &context.name, &topic).await?;
    }

    let writer = Writer::open(&settings.brokers(&context.secrets)?).await?;
    let producer = writer.producer().await?;
    let cluster = tokio::select! {
        () = context.stopped() => return Ok(()),
        cluster = producer.call("no broker answers", |native, left| cluster_id(native.client(), left)) => cluster?,
    };
    drop(producer);

    let (stop_exports, stop) = watch::channel(false);
    let run = Arc::new(Run { settings, context: BridgeContext { stop, ..context.clone() }, writer, cluster });
    let mut targets = BTreeMap::<String, (Arc<Target>, TaskGuard)>::new();
    let mut exports = FuturesUnordered::new();
    let mut pause = Duration::ZERO;

    let result = loop {
        let refreshed = async {
            tiebeam_world::sleep(pause).await;
            run.refresh(&targets).await
        };
        tokio::select! {
            biased;
            () = context.stopped() => break Ok(()),
            Some(ended) = exports.next() => {
                let (topic, result): (String, Result<(), BridgeError>) = ended;
                tracing::debug!(bridge = context.name, topic, has_failed = result.is_err(), "export has ended");
                targets.remove(&topic);
                if result.is_err() {
                    break result;
                }
            }
            new = refreshed => {
                let new = match new {
                    Ok(new) => new,
                    Err(error) => break Err(error),
                };
                for (topic, target) in new {
                    tracing::debug!(bridge = context.name, topic, remote = target.topic, "starting to export topic");
                    let (ended, end) = tokio::sync::oneshot::channel();
                    let sink = Arc::clone(&target);
                    let task = async move { drop(ended.send(sink.export().await)) }.in_current_span();
                    targets.insert(topic.clone(), (target, tiebeam_world::spawn("kafka.export", task).into_guard()));
                    let panicked = BridgeError(format!("export of {topic} has panicked"));
                    exports.push(async move { (topic, end.await.unwrap_or(Err(panicked))) });
                }
                run.context.progress.connected();
                pause = run.settings.refresh;
            }
        }
    };

    // Each export finishes its records in progress. Otherwise a topic that fails in each run would multiply them.
    stop_exports.send_replace(true);
    let drained = exports.fold(Ok(()), async |all, (_, result)| all.and(result));
    let drained = tiebeam_world::timeout(run.writer.brokers.timeout + DRAIN_TIMEOUT, drained).await;
    result?;
    drained.unwrap_or_else(|_| Err(BridgeError("records in progress weren't finished in time".to_owned())))
}

/// Returns the topics to copy, with the numbers of their partitions.
async fn local_topics(settings: &Settings, context: &BridgeContext) -> Result<BTreeMap<String, u32>, BridgeError> {
    let Settings { selection, template, .. } = settings;
    let local = match selection.name() {
        Some(topic) => context.topics.find(topic).await.map(|topic| vec![topic]),
        None => context.topics.list().await,
    };
    let local = local.map_err(|error| BridgeError::new("topics of this cluster can't be looked up", &error))?;

    let mut local: BTreeMap<_, _> =
        local.into_iter().map(|topic| (topic.name, topic.partitions.len() as u32)).collect();
    selection.retain(&mut local, template);
    if local.len() > TOPICS_MAX {
        let count = local.len();
        return Err(BridgeError(format!("{count} topics match, limit {TOPICS_MAX}; hint: use several bridges")));
    }
    Ok(local)
}

impl Run {
    /// Checks that the brokers answer and have all topics and partitions, and reports the lags. Returns the topics that
    /// are new.
    async fn refresh(
        self: &Arc<Self>,
        known: &BTreeMap<String, (Arc<Target>, TaskGuard)>,
    ) -> Result<Vec<(String, Arc<Target>)>, BridgeError> {
        let Settings { selection, template, .. } = &*self.settings;
        let local = local_topics(&self.settings, &self.context).await?;
        let lags = self.context.progress.counts().lags.into_keys();
        for topic in lags.filter(|topic| !local.contains_key(topic)) {
            self.context.progress.set_lag(&topic, None);
        }

        let producer = self.writer.producer().await?;
        let only = selection.name().map(|topic| template.render(topic));
        let list = move |native: &rdkafka::producer::FutureProducer<Reports>, left| {
            partition_counts(native.client(), only.as_deref(), left)
        };
        let remote = producer.call("topics can't be listed", list).await?;

        let mut new = Vec::new();
        for (topic, partitions) in local {
            let target = if let Some((target, _)) = known.get(&topic) {
                Arc::clone(target)
            } else {
                let target = Arc::new(Target {
                    run: Arc::clone(self),
                    source: topic.clone(),
                    topic: template.render(&topic),
                    partitions: 0.into(),
                });
                new.push((topic.clone(), Arc::clone(&target)));
                target
            };

            target.partitions.store(remote.get(&target.topic).copied().unwrap_or(0), Ordering::Relaxed);
            target.grow(partitions).await?;
            if selection.name().is_none() {
                self.report_lag(&topic).await;
            }
        }
        Ok(new)
    }

    /// Partitions that don't answer are left out.
    async fn report_lag(&self, topic: &str) {
        let Ok(status) = self.context.topics.status(topic).await else { return };
        let group = group(&self.context.name);
        let lags = status.partitions.into_iter().filter_map(|partition| partition.extent.ok()).map(|extent| {
            let offset = extent.consumers.iter().find_map(|(name, offset)| (*name == group).then_some(*offset));
            extent.end.since(offset.unwrap_or_default().max(extent.start))
        });
        self.context.progress.set_lag(topic, Some(lags.sum()));
    }
}

impl Target {
    /// Copies the source until the bridge is stopped, or until the topic of a pattern is deleted.
    async fn export(&self) -> Result<(), BridgeError> {
        let source = &self.source;
        let Run { settings, context, .. } = &*self.run;
        let Err(error) = export(context, source, self).await else { return Ok(()) };
        match context.topics.find_latest(source).await {
            Err(TopicError::NotFound(_)) if settings.selection.name().is_none() => {
                tracing::debug!(bridge = context.name, topic = source, "topic was deleted, so only its export ends");
                Ok(())
            }
            _ => Err(error),
        }
    }

    /// Creates the topic with the retention of its source, or adds partitions to it, unless it has `wanted` of them.
    async fn grow(&self, wanted: u32) -> Result<(), BridgeError> {
        let topic = &self.topic;
        let writer = &self.run.writer;
        if self.partitions.load(Ordering::Relaxed) >= wanted {
            return Ok(());
        }

        let what = format!("topic {topic} can't get {wanted} partitions");
        let mut found = writer.partitions(topic).await?;
        if found < wanted {
            let admin = Client::<AdminClient<Reports>>::open(&writer.brokers, writer.brokers.config()).await?;
            let options = AdminOptions::new().request_timeout(Some(writer.brokers.timeout));
            let config = self.run.context.topics.config(&self.source).await;
            let config = config.map_err(|error| BridgeError::new(&what, &error))?;
            // -1 selects the brokers' default.
            let mut new = NewTopic::new(topic, wanted.cast_signed(), TopicReplication::Fixed(-1));
            for (name, value) in retention::for_remote_copy(&config) {
                new = new.set(name, value);
            }

            let results = match found {
                0 => admin.create_topics([&new], &options).await,
                _ => admin.create_partitions([&NewPartitions::new(topic, wanted as usize)], &options).await,
            };
            match results.map_err(|error| admin.failure(&what, &error))?.pop() {
                Some(Err((_, RDKafkaErrorCode::TopicAlreadyExists | RDKafkaErrorCode::InvalidPartitions))) => {
                    tracing::debug!(
                        bridge = self.run.context.name,
                        topic,
                        "somebody else has created or grown the topic"
                    );
                }
                Some(Err((_, code))) => return Err(admin.failure(&what, &KafkaError::AdminOp(code))),
                _ => tracing::info!(bridge = self.run.context.name, topic, wanted, "Kafka topic got its partitions"),
            }
        }

        let deadline = tiebeam_world::now() + writer.brokers.timeout;
        while found < wanted {
            if tiebeam_world::now() > deadline {
                return Err(BridgeError(format!("{what} at {}: it still has {found}", writer.brokers.addresses)));
            }
            tiebeam_world::sleep(CREATION_PAUSE).await;
            found = writer.partitions(topic).await?;
        }
        self.partitions.store(found, Ordering::Relaxed);
        Ok(())
    }
}

impl Sink for Target {
    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>> {
        Box::pin(async move {
            let Run { context, writer, cluster, .. } = &*self.run;
            let mut entries = Vec::with_capacity(records.len());
            for (index, Outbound { origin, record }) in records.iter().enumerate() {
                if Provenance::within(record, cluster, &self.topic).is_some() {
                    continue;
                }

                let mut record = record.clone();
                if let Some(origin) = origin {
                    let provenance = Provenance {
                        cluster: &context.cluster,
                        topic: &origin.topic,
                        partition: origin.partition,
                        offset: record.offset,
                        generation: origin.incarnation,
                    };
                    record.headers.push(provenance.to_header());
                }
                entries.push(Entry { index, partition: origin.as_ref().map(|origin| origin.partition), record });
            }

            let skipped = records.len() - entries.len();
            self.grow(entries.iter().filter_map(|entry| entry.partition).max().map_or(0, |last| last + 1)).await?;
            let rejections = writer.write(&self.topic, entries).await?;
            context.progress.skipped(skipped as u64);
            Ok(rejections)
        })
    }
}
