//! Copies one partition, and notices when its source is no longer the same.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_bridge::BridgeError;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::item::ItemId;
use tiebeam_wire::Instant;
use tokio::sync::{mpsc, watch};

use super::appender::{Appender, Packed};
use super::checkpoint::{Anchor, Checkpoint, CheckpointKey, Echo};
use super::groups::GroupOffset;
use super::reader::{Chunk, SourcePartition};
use super::run::Run;
use super::translation::{Translation, Translator};
use crate::message::POLL_BYTES_MAX;
use crate::provenance::Provenance;

/// The pause before a partition is read again after its subscription has ended.
const RESUBSCRIBE_PAUSE: Duration = Duration::from_millis(250);

/// The surveys after which a record becomes the anchor. Each makes librdkafka see a topic that was created again, and a
/// record of that one must not replace the anchor before.
const ANCHOR_SURVEYS: usize = 2;

/// The most echoes in a checkpoint, one for each survey; older ones are dropped.
const ECHOES_MAX: usize = 32;

/// The state of a partition at the source.
#[derive(Clone, Debug, Default)]
pub(super) struct Survey {
    /// When its end was asked for, and the answer.
    pub(super) end: Option<(Instant, Offset)>,
    /// How far the consumer has read. That includes the markers of transactions.
    pub(super) polled: Option<Offset>,
    pub(super) groups: Vec<GroupOffset>,
}

pub(super) struct Copier {
    run: Arc<Run>,
    source: SourcePartition,
    appender: Appender,
    key: CheckpointKey,
    checkpoint: Checkpoint,
    translator: Translator,
    has_other_writers: bool,
}

/// What a copier has seen since it subscribed. What it had seen before may be of another topic.
struct Reading {
    since: Instant,
    chunks: mpsc::UnboundedReceiver<Chunk>,
    /// The latest record that is copied, and the latest at each of the last surveys.
    latest: Option<Anchor>,
    surveyed: VecDeque<Option<Anchor>>,
    echo: Option<Echo>,
}

impl Copier {
    /// Copies `source` until the bridge is stopped.
    pub(super) async fn run(
        run: Arc<Run>,
        source: SourcePartition,
        target: PartitionMeta,
        mut surveys: watch::Receiver<Survey>,
    ) -> Result<(), BridgeError> {
        let context = run.context.clone();
        // In this order: the first write of the checkpoint then proves that no other run has stored one or has begun to
        // append since this one fenced the earlier ones.
        let (key, stored) = CheckpointKey::read(&context, &source).await?;
        let appender = Appender::open(&context, &source, run.settings.template.render(&source.topic), target).await?;
        let checkpoint = match stored {
            Some(stored) => appender.recover(stored).await?,
            None => appender.begin().await?,
        };

        let translator = Translator::default();
        let mut copier = Self { run, source, appender, key, checkpoint, translator, has_other_writers: false };

        loop {
            let mut reading = tokio::select! {
                () = context.stopped() => return Ok(()),
                reading = copier.subscribe() => reading?,
            };

            loop {
                tokio::select! {
                    () = context.stopped() => return copier.key.write(&copier.checkpoint).await,
                    Ok(()) = surveys.changed() => {
                        let survey = surveys.borrow_and_update().clone();
                        copier.take_survey(&mut reading, survey).await?;
                    }
                    chunk = reading.chunks.recv() => {
                        let Some(chunk) = chunk else { break };
                        if copier.copy(&mut reading, chunk).await?.is_break() {
                            break;
                        }
                    }
                }
            }

            drop(reading);
            tracing::debug!(
                bridge = context.name,
                source = %copier.source,
                "subscription has ended, checking the partition again"
            );
            tiebeam_world::sleep(RESUBSCRIBE_PAUSE).await;
        }
    }

    /// Checks the position against the range of the source, and reads from the anchor on.
    async fn subscribe(&mut self) -> Result<Reading, BridgeError> {
        let since = tiebeam_world::now();
        let (start, end) = self.run.reader.range(&self.source).await?;
        // Some brokers report an end before their last record, so an end is only compared with an earlier one.
        if self.checkpoint.next.is_some_and(|next| end < next.min(self.checkpoint.source_end)) {
            self.begin_again(&format!("it ends at offset {end}, before records that were copied")).await?;
        }
        if let Some(next) = self.checkpoint.next.filter(|next| *next < start) {
            self.report_loss(&format!("its offsets from {next} up to {start} were deleted before they were read"))
                .await;
        }

        let next = self.checkpoint.next.unwrap_or(start).max(start);
        self.checkpoint.next = Some(next);
        self.checkpoint.source_end = end;
        self.key.write(&self.checkpoint).await?;
        self.report_lag(None);

        let from = self.checkpoint.anchor.map(|anchor| anchor.offset).filter(|offset| *offset >= start).unwrap_or(next);
        tracing::debug!(
            bridge = self.run.context.name,
            source = %self.source,
            %start,
            %end,
            %next,
            %from,
            "subscribing to Kafka partition"
        );
        let chunks = self.run.reader.subscribe(&self.source, from);
        Ok(Reading { since, chunks, latest: None, surveyed: VecDeque::new(), echo: None })
    }

    /// Copies `chunk` and those that wait behind it. Breaks if the source has turned out to be another topic.
    async fn copy(&mut self, reading: &mut Reading, mut chunk: Chunk) -> Result<ControlFlow<()>, BridgeError> {
        while chunk.memory.num_permits() < POLL_BYTES_MAX
            && let Ok(more) = reading.chunks.try_recv()
        {
            chunk.records.extend(more.records);
            chunk.memory.merge(more.memory);
        }
        let Chunk { mut records, memory: _memory } = chunk;

        if let Some(anchor) = self.checkpoint.anchor
            && records.iter().any(|record| record.offset == anchor.offset && Anchor::of(record) != anchor)
        {
            self.begin_again(&format!("it has another record at offset {}", anchor.offset)).await?;
            return Ok(ControlFlow::Break(()));
        }

        records.retain(|record| self.checkpoint.next.is_none_or(|next| record.offset >= next));
        let (Some(first), Some(last)) = (records.first(), records.last()) else { return Ok(ControlFlow::Continue(())) };
        let latest = Anchor::of(last);
        if self.checkpoint.anchor.is_none() {
            self.checkpoint.anchor = Some(Anchor::of(first));
            self.key.write(&self.checkpoint).await?;
        }

        let count = records.len();
        records.retain(|record| self.is_new(record, &mut reading.echo));
        let skipped = count - records.len();
        self.add_headers(&mut records).await?;
        self.store(records).await?;
        self.run.context.progress.skipped(skipped as u64);

        self.checkpoint.next = Some(latest.offset.advance(1));
        reading.latest = Some(latest);
        self.report_lag(None);
        Ok(ControlFlow::Continue(()))
    }

    /// Returns false if a record was copied from the local topic.
    fn is_new(&self, record: &Record, echo: &mut Option<Echo>) -> bool {
        let source = record.offset;
        let timestamp_ms = record.timestamp_ms;
        if let Some(local) = Provenance::within(record, &self.run.context.cluster, &self.appender.topic) {
            if local.partition == self.source.number {
                *echo = Some(Echo { source, local: local.offset, timestamp_ms });
            }
            return false;
        }
        true
    }

    /// Says in each record where it comes from, and which item it is. A restore makes the bridge copy records again.
    async fn add_headers(&self, records: &mut [Record]) -> Result<(), BridgeError> {
        let context = &self.run.context;
        let has_item_ids = context.topics.has_item_ids().await;
        let has_item_ids = has_item_ids.map_err(|error| BridgeError::new("cluster's version is unknown", &error))?;

        for record in records {
            let source = self.provenance(record.offset).to_header();
            if has_item_ids && ItemId::carried_by(record).is_none() {
                // The source may use an offset again before the bridge notices that and begins a generation.
                let position = source.value.as_deref().unwrap_or_default();
                let parts = [&context.id.to_be_bytes(), position, &record.timestamp_ms.to_be_bytes()];
                ItemId::derive_with_content("kafka", &parts, record).attach(record);
            }
            record.headers.push(source);
        }
        Ok(())
    }

    fn provenance(&self, offset: Offset) -> Provenance<'_> {
        let cluster = &self.run.cluster;
        let SourcePartition { topic, number } = &self.source;
        Provenance { cluster, topic, partition: *number, offset, generation: self.checkpoint.generation }
    }

    async fn store(&mut self, records: Vec<Record>) -> Result<(), BridgeError> {
        let context = &self.run.context;
        let Packed { batches, refused } = self.appender.pack(records).await?;
        // These come first, since each append moves the position past them.
        for (record, reason) in refused {
            context.dead_letter(&self.appender.topic, self.source.number, record, &reason).await;
        }

        for (batch, next) in batches {
            let count = u64::from(batch.records_count());
            let base = self.appender.append(batch).await?;
            if base != self.checkpoint.end && !self.has_other_writers {
                self.has_other_writers = true;
                tracing::warn!(
                    bridge = context.name,
                    topic = self.appender.topic,
                    partition = self.source.number,
                    "others write to the copy of a Kafka partition; groups aren't moved past records that Kafka lacks"
                );
            }

            self.checkpoint.note_append(base, count);
            self.checkpoint.next = Some(next);
            context.progress.copied(count);
        }
        Ok(())
    }

    async fn take_survey(&mut self, reading: &mut Reading, mut survey: Survey) -> Result<(), BridgeError> {
        if let Some((_, end)) = survey.end.filter(|(asked_at, _)| *asked_at > reading.since) {
            self.checkpoint.source_end = end;
            reading.surveyed.push_back(reading.latest);
            if reading.surveyed.len() > ANCHOR_SURVEYS {
                self.checkpoint.anchor = reading.surveyed.pop_front().flatten().or(self.checkpoint.anchor);
            }
        }
        self.report_lag(survey.polled.filter(|_| reading.chunks.is_empty()));

        let echoes = &mut self.checkpoint.echoes;
        echoes.extend(reading.echo.take());
        echoes.drain(..echoes.len().saturating_sub(ECHOES_MAX));

        survey.groups.retain(|group| group.asked_at > reading.since);
        let run = &self.run;
        let copies = Provenance {
            cluster: &run.cluster,
            topic: &self.source.topic,
            partition: self.source.number,
            offset: Offset::ZERO,
            generation: self.checkpoint.generation,
        };
        let translation = Translation { topics: &run.context.topics, target: &self.appender, copies };
        self.translator.translate(&translation, &survey.groups, &mut self.checkpoint, &mut self.key).await?;
        self.key.write(&self.checkpoint).await
    }

    fn report_lag(&self, polled: Option<Offset>) {
        let lag = self.checkpoint.source_end.since(self.checkpoint.next.max(polled).unwrap_or_default());
        self.run.context.progress.set_lag(&self.source.to_string(), Some(lag));
    }

    /// Copies the source from its oldest record on, behind the records that the local partition has.
    async fn begin_again(&mut self, evidence: &str) -> Result<(), BridgeError> {
        self.report_loss(&format!("it was created again or truncated, and is copied from its start: {evidence}")).await;
        let groups = std::mem::take(&mut self.checkpoint.groups);
        self.checkpoint = Checkpoint { groups, ..self.appender.begin().await? };
        self.translator = Translator::default();
        Ok(())
    }

    /// Leaves a dead letter without a value, which the bridge's status and metrics count.
    async fn report_loss(&self, what: &str) {
        let offset = self.checkpoint.next.unwrap_or_default();
        let notice = Record { offset, timestamp_ms: -1, ..Record::default() };
        tracing::debug!(bridge = self.run.context.name, source = %self.source, reason = what, "records may be lost");
        let reason = format!("records of the Kafka partition {} may be lost: {what}", self.source);
        self.run.context.dead_letter(&self.appender.topic, self.source.number, notice, &reason).await;
    }
}
