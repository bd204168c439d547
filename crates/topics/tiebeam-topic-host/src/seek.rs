//! Finds the offsets to which a consumer group is reset by time.

use futures::{StreamExt as _, TryStreamExt as _};
use tiebeam_topics::catalog::TopicMeta;
use tiebeam_topics::{Cursor, Offset, Topics};

/// The number of partitions that look for the offset of a time at once.
const SEEKS_MAX: usize = 16;

/// A partition didn't answer which offset a time has.
#[derive(Debug, thiserror::Error)]
#[error("partition {partition} can't be read, so nothing was reset: {reason}")]
pub(crate) struct SeekError {
    partition: u32,
    reason: String,
}

/// Finds the first record at or after a time in each partition, or else its end.
pub(crate) async fn cursor_at(
    topics: &Topics,
    topic: &TopicMeta,
    partitions: Vec<u32>,
    at_ms: i64,
) -> Result<Cursor, SeekError> {
    let seek = |partition: u32| async move {
        let found = topics.offset_at(&topic.partitions[partition as usize], at_ms).await;
        let found = found.map_err(|reason| SeekError { partition, reason })?;
        Ok::<_, SeekError>((partition, found.map_or(Offset::MAX, |(offset, _)| offset)))
    };
    futures::stream::iter(partitions).map(seek).buffer_unordered(SEEKS_MAX).try_collect().await.map(Cursor)
}
