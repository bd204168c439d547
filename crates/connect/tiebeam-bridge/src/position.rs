//! Makes an outbound bridge a known reader of a topic.

use futures::future::try_join_all;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::{CommitError, Topics};

use crate::context::group;
use crate::error::BridgeError;

/// Why one partition has no position.
#[derive(Debug, thiserror::Error)]
enum PositionError {
    #[error("{reason}")]
    Unanswered { reason: String },
    #[error(transparent)]
    Commit(#[from] CommitError),
}

/// Puts `bridge` at the oldest record of each partition of `topic` in which it has no position. Records that are deleted
/// from then on are reported as lost, even if the bridge has never reached the other system.
///
/// # Errors
/// If the topic or one of its partitions doesn't answer.
pub async fn ensure_position(topics: &Topics, bridge: &str, topic: &str) -> Result<(), BridgeError> {
    let meta = topics.find_latest(topic).await.map_err(|error| BridgeError::new("topic can't be read", &error))?;
    let group = group(bridge);
    let each: Vec<_> = meta.partitions.iter().map(|partition| ensure_offset(topics, partition, &group)).collect();
    let stored = try_join_all(each).await;
    stored.map(drop).map_err(|reason| BridgeError(format!("position in topic {topic} can't be stored: {reason}")))
}

async fn ensure_offset(topics: &Topics, partition: &PartitionMeta, group: &str) -> Result<(), PositionError> {
    let unanswered = |reason| PositionError::Unanswered { reason };
    if topics.committed_offset(partition, group).await.map_err(unanswered)?.is_none() {
        let start = topics.watermarks(partition).await.map_err(unanswered)?.start;
        topics.commit_offset_if(partition, group, None, start).await?;
    }
    Ok(())
}
