//! What a bridge gets from its node for one run.

use std::fmt;
use std::time::Duration;

use tiebeam_kv_client::Kv;
use tiebeam_topics::Topics;
use tiebeam_topics::batch::Record;
use tiebeam_topics::group::{DeadLetters, Delivery};
use tiebeam_topics::internal::{InternalGroup, InternalTopic};
use tokio::sync::watch;

use crate::progress::Progress;
use crate::secrets::Secrets;

/// How long a bridge that is stopped may take for its records in progress. Then it stops waiting for them.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The node's side of a bridge. Cheap to clone.
#[derive(Clone)]
pub struct BridgeContext {
    /// The name of the bridge.
    pub name: String,
    /// A random number that distinguishes the bridge from others with its name, earlier ones and those of other
    /// clusters. While it exists, the bridge keeps its kind, its direction, and its topic or template.
    pub id: u64,
    /// The name of this cluster.
    pub cluster: String,
    /// The topics of this cluster.
    pub topics: Topics,
    /// The keys of this cluster. A bridge writes only below [`BridgeContext::key_prefix`].
    pub kv: Kv,
    /// The credentials, as they were when the run began.
    pub secrets: Secrets,
    /// Where the bridge reports its counts.
    pub progress: Progress,
    /// Becomes true, or is closed, when the run is to end.
    pub stop: watch::Receiver<bool>,
}

impl BridgeContext {
    /// Completes when the bridge is to take no new records. It then has [`DRAIN_TIMEOUT`] for those in progress.
    pub async fn stopped(&self) {
        // An error means that the supervisor is gone.
        let _ = self.stop.clone().wait_for(|is_stopped| *is_stopped).await;
    }

    /// Returns the prefix of the keys that the bridge may write. They are deleted with the bridge.
    #[must_use]
    pub fn key_prefix(&self) -> String {
        format!("tiebeam/bridge-state/{}/{}/", self.name, self.id)
    }

    /// Stores a record that can't be copied from or to the local `topic` in the bridge's dead-letter topic. It retries
    /// until that succeeds.
    pub async fn dead_letter(&self, topic: &str, partition: u32, record: Record, reason: &str) {
        // The reason may quote the record, so only the letter has it.
        tracing::debug!(bridge = self.name, topic, partition, offset = %record.offset, "record becomes a dead letter");

        let failed = Delivery { record, partition, attempt: 1 };
        let reason = self.secrets.redact(reason);
        dead_letters(&self.topics, &self.name).publish(topic, &failed, &reason).await;
        self.progress.dead_letter();
    }
}

impl fmt::Debug for BridgeContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BridgeContext").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Returns the group that holds the offsets of the bridge `name`. They are deleted with the bridge.
#[must_use]
pub fn group(name: &str) -> String {
    format!("{}{name}", InternalGroup::BRIDGE_PREFIX)
}

/// Returns the dead letters of the bridge `name`.
#[must_use]
pub fn dead_letters(topics: &Topics, name: &str) -> DeadLetters {
    topics.dead_letters(&dead_letter_topic(name), &group(name))
}

/// Returns the topic with the records that the bridge `name` could not copy.
#[must_use]
pub fn dead_letter_topic(name: &str) -> String {
    format!("bridge.{name}.dead-letter")
}

/// Returns whether the cluster itself acts on the records of `topic`, which may not be due or committed. No bridge
/// reads or writes such a topic.
#[must_use]
pub fn is_internal(topic: &str) -> bool {
    InternalTopic::of(topic).is_some_and(InternalTopic::holds_waiting_records)
}
