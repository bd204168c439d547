//! Keeps the results that a flow's topics refuse as dead letters, and sends them again on request.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_topics::Topics;
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::ProcessError;
use tiebeam_topics::group::{DeadLetters, Delivery, Letter, REDRIVE_POLL_INTERVAL, dead_letter_topic};
use tiebeam_world::error_chain;

use crate::flow_metrics::FlowCounters;
use crate::node_topics::NodeTopics;

/// Names the topic that has refused a result. It follows the result's own headers.
const TARGET_HEADER: &str = "tiebeam-target-topic";

/// The dead letters of a flow. Each has a result, and the position of the source record that has caused it.
#[derive(Clone)]
pub(super) struct FlowLetters {
    topics: Topics,
    source: Arc<str>,
    letters: DeadLetters,
    counters: Arc<FlowCounters>,
}

impl FlowLetters {
    pub(super) fn new(node: &NodeTopics, source: &Arc<str>, flow: &str) -> Self {
        let topics = node.topics().clone();
        let letters = topics.dead_letters(&dead_letter_topic(source, flow), flow).of_source(source);
        Self { topics, source: Arc::clone(source), letters, counters: node.flows.of(flow) }
    }

    /// Stores a `result` of a partition of the source, which the topic `target` has refused.
    pub(super) async fn publish(&self, partition: u32, target: &str, result: Record, error: &str) {
        let record = result.with_header(TARGET_HEADER, target.to_owned());
        self.letters.publish(&self.source, &Delivery { record, partition, attempt: 1 }, error).await;
        self.counters.dead_letters.fetch_add(1, Ordering::Relaxed);
    }

    /// Publishes each letter at least once after a redrive. One that names none of the flow's `late_topics` goes to
    /// `target`, which may have changed since. Never returns.
    pub(super) async fn redrive(self, target: Arc<str>, late_topics: Vec<Arc<str>>) {
        loop {
            tiebeam_world::sleep(REDRIVE_POLL_INTERVAL).await;
            if let Err(error) = self.send_requested(&target, &late_topics).await {
                let error = error_chain(&*error);
                tracing::warn!(topic = &*self.source, error, "dead letters of a flow can't be sent, trying again");
            }
        }
    }

    async fn send_requested(&self, target: &str, late_topics: &[Arc<str>]) -> Result<(), ProcessError> {
        // After an error, the next poll asks again.
        while let Ok(Some(page)) = self.letters.requested().await {
            for Letter { partition, record, .. } in &page.letters {
                let mut result = record.clone();
                let named = result.headers.pop_if(|header| header.key == TARGET_HEADER).and_then(|header| header.value);
                let late = late_topics.iter().find(|topic| named.as_deref() == Some(topic.as_bytes()));
                let topic = late.map_or(target, |topic| topic);
                let sent = self.topics.publish_each(topic, vec![(None, result.clone())]).await;
                // After any error it is a letter again, so that the letters before it aren't repeated.
                if let Err(error) = sent.and_then(|mut outcomes| outcomes.remove(0)) {
                    self.publish(*partition, topic, result, &error_chain(&error)).await;
                }
            }
            self.letters.finish(&page).await?;
        }
        Ok(())
    }
}
