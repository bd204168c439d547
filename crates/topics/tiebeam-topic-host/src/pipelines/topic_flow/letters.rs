//! Keeps refused results and records that cause a panic as dead letters, and sends them again on request.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_topics::Topics;
use tiebeam_topics::batch::{HEADERS_MAX, Record};
use tiebeam_topics::consumer::ProcessError;
use tiebeam_topics::group::{DeadLetters, Delivery, Letter, REDRIVE_POLL_INTERVAL, dead_letter_topic};
use tiebeam_world::error_chain;

use super::identity::Causes;
use super::operators::{CreateOperator, Input, try_apply};
use crate::flow_metrics::FlowCounters;
use crate::node_topics::NodeTopics;
use crate::pipelines::state_format::StateFormat;

/// Names the topic that has refused a result. It follows the result's own headers. A letter without it has a
/// record of the source.
const TARGET_HEADER: &str = "tiebeam-target-topic";

/// Leaves room for the headers of a letter, which would displace [`TARGET_HEADER`] otherwise.
const RESULT_HEADERS_MAX: usize = HEADERS_MAX as usize - 16;

/// The dead letters of a flow. Each has the position of the source record that has caused it.
#[derive(Clone)]
pub(super) struct FlowLetters {
    topics: Topics,
    source: Arc<str>,
    flow: Arc<str>,
    letters: DeadLetters,
    counters: Arc<FlowCounters>,
}

impl FlowLetters {
    pub(super) fn new(node: &NodeTopics, source: &Arc<str>, flow: &str) -> Self {
        let topics = node.topics().clone();
        let letters = topics.dead_letters(&dead_letter_topic(source, flow), flow).of_source(source);
        Self { topics, source: Arc::clone(source), flow: flow.into(), letters, counters: node.flows.of(flow) }
    }

    /// Stores a `result` of a partition of the source, which the topic `target` has refused.
    pub(super) async fn publish(&self, partition: u32, target: &str, mut result: Record, error: &str) {
        result.headers.truncate(RESULT_HEADERS_MAX);
        self.publish_record(partition, result.with_header(TARGET_HEADER, target.to_owned()), error).await;
    }

    /// Stores a `record` of a partition of the source, which the functions can't process.
    pub(super) async fn publish_record(&self, partition: u32, record: Record, error: &str) {
        self.letters.publish(&self.source, &Delivery { record, partition, attempt: 1 }, error).await;
        self.counters.dead_letters.fetch_add(1, Ordering::Relaxed);
    }

    /// Publishes each letter at least once after a redrive. One that names none of the flow's `late_topics` goes to
    /// `target`, which may have changed since. Never returns.
    pub(super) async fn redrive(self, target: Arc<str>, late_topics: Vec<Arc<str>>, create: CreateOperator<Record>) {
        loop {
            tiebeam_world::sleep(REDRIVE_POLL_INTERVAL).await;
            if let Err(error) = self.send_requested(&target, &late_topics, &create).await {
                let error = error_chain(&*error);
                tracing::warn!(topic = &*self.source, error, "dead letters of a flow can't be sent, trying again");
            }
        }
    }

    async fn send_requested(
        &self,
        target: &str,
        late_topics: &[Arc<str>],
        create: &CreateOperator<Record>,
    ) -> Result<(), ProcessError> {
        // After an error, the next poll asks again.
        while let Ok(Some(page)) = self.letters.requested().await {
            let causes = Causes::find(&self.topics, &self.flow, &self.source).await?;
            for Letter { partition, record, .. } in &page.letters {
                let mut record = record.clone();
                if let Some(named) = record.headers.pop_if(|header| header.key == TARGET_HEADER) {
                    let late = late_topics.iter().find(|topic| named.value.as_deref() == Some(topic.as_bytes()));
                    self.send_result(*partition, late.map_or(target, |topic| topic), record).await;
                    continue;
                }

                match results_of(create, &record) {
                    Ok(results) => {
                        for (number, mut result) in (0..).zip(results) {
                            if let Some(causes) = &causes {
                                causes.identify(causes.of_record(*partition, &record), number, &mut result);
                            }
                            self.send_result(*partition, target, result).await;
                        }
                    }
                    Err(error) => self.publish_record(*partition, record, &error.to_string()).await,
                }
            }

            self.letters.finish(&page).await?;
        }
        Ok(())
    }

    async fn send_result(&self, partition: u32, topic: &str, result: Record) {
        let sent = self.topics.publish_each(topic, vec![(None, result.clone())]).await;
        // After any error it is a letter again, so that the letters before it aren't repeated.
        if let Err(error) = sent.and_then(|mut outcomes| outcomes.remove(0)) {
            self.publish(partition, topic, result, &error_chain(&error)).await;
        }
    }
}

/// Applies the functions of a flow without state to a record of its source.
fn results_of(create: &CreateOperator<Record>, record: &Record) -> Result<Vec<Record>, ProcessError> {
    let mut operator = create();
    let mut states = Vec::new();
    operator.save(StateFormat::SelfDescribing, &mut states)?;
    if !states.is_empty() {
        return Err("state of the flow changes only through its source; hint: publish the record there again".into());
    }
    let mut results = Vec::new();
    try_apply(&mut *operator, Input::Record(record.clone()), &mut |result| {
        let timestamp_ms = if result.timestamp_ms > 0 { result.timestamp_ms } else { record.timestamp_ms };
        results.push(Record { offset: record.offset, timestamp_ms, ..result });
    })?;
    Ok(results)
}
