use std::collections::BTreeMap;
use std::sync::Mutex;

use tiebeam_topics::Topics;
use tiebeam_topics::producer::{OpenError, Producer, ProducerConfig};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

/// The producers that all modules on a node share, by topic. A partition remembers each producer's name for good, so
/// there can't be one for each instance.
#[derive(Default)]
pub(crate) struct Producers {
    open: Mutex<BTreeMap<String, Producer>>,
    /// Held while one opens, since a producer fences earlier ones with its name.
    opening: tokio::sync::Mutex<()>,
}

impl Producers {
    pub(crate) async fn get(&self, topics: &Topics, node: NodeId, topic: &str) -> Result<Producer, OpenError> {
        let find = || lock(&self.open).get(topic).cloned();
        if let Some(producer) = find() {
            return Ok(producer);
        }

        let _turn = self.opening.lock().await;
        if let Some(producer) = find() {
            return Ok(producer);
        }

        let config = ProducerConfig { batch_bytes_max: usize::MAX, ..ProducerConfig::default() };
        let producer = topics.named_producer(topic, &format!("tiebeam.modules/{node}"), config).await?;
        lock(&self.open).insert(topic.to_owned(), producer.clone());
        Ok(producer)
    }

    /// Lets the next record of a topic open a new producer.
    pub(crate) fn forget(&self, topic: &str) {
        lock(&self.open).remove(topic);
    }
}
