//! Sets, reads and removes the offsets of a route, in its sources and in its dead-letter topic.

use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_api::route::{RouteSpec, RouteStart};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::{GroupError, Offset, ReadError, Topics};
use tiebeam_world::error_chain;

use crate::runner::DRAIN_TIMEOUT;
use crate::stored::{dead_letter_topic, group, source_topics};

/// How long the cores may take to leave a group. The membership of a dead core ends within 10 s.
pub(crate) const LEAVE_TIMEOUT: Duration = DRAIN_TIMEOUT.saturating_add(Duration::from_secs(15));

/// How often a change looks whether the cores have left the group.
pub(crate) const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a partition may take to store an offset.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Sets the offsets with which a route begins to read `source`. The dead letters that exist by then belong to another
/// source, or to a former route with this name, so it skips them.
pub(crate) async fn begin(topics: &Topics, spec: &RouteSpec, source: &str) -> Result<(), String> {
    let group = group(&spec.name);
    // An interrupted change may have left offsets behind.
    remove(topics, source, &group).await.map_err(|error| error_chain(&error))?;
    if spec.start == RouteStart::End {
        move_to_end(topics, source, &group).await?;
    }
    move_to_end(topics, &dead_letter_topic(&spec.name), &redriven(spec, source)).await
}

/// Deletes a group as soon as its members have left.
pub(crate) async fn remove(topics: &Topics, topic: &str, group: &str) -> Result<(), GroupError> {
    let deadline = tiebeam_world::now() + LEAVE_TIMEOUT;
    loop {
        match topics.delete_group(topic, group).await {
            Err(GroupError::Active { .. }) if tiebeam_world::now() < deadline => {}
            Err(error) if is_missing(&error) => return Ok(()),
            result => return result,
        }
        tiebeam_world::sleep(LEAVE_POLL_INTERVAL).await;
    }
}

/// Returns the number of dead letters that a redrive would send.
pub(crate) async fn count_dead_letters(topics: &Topics, spec: &RouteSpec) -> Result<u64, String> {
    let mut count = 0;
    for source in source_topics(spec) {
        // The topics of events share the dead letters, so the larger count includes the other.
        let waiting = topics.backlog(&dead_letter_topic(&spec.name), &redriven(spec, source)).await?;
        // The offset of a source that doesn't exist never moves.
        if waiting > Some(count) && !matches!(topics.find(source).await, Err(TopicError::NotFound(_))) {
            count = waiting.unwrap_or(count);
        }
    }
    Ok(count)
}

pub(crate) const fn is_missing(error: &GroupError) -> bool {
    matches!(error, GroupError::NotFound { .. } | GroupError::Read(ReadError::Topic(TopicError::NotFound(_))))
}

/// Names the offset in the dead-letter topic before which the letters of `source` are done; see [`Topics::redrive`].
fn redriven(spec: &RouteSpec, source: &str) -> String {
    format!("{source}:{}:redriven", group(&spec.name))
}

async fn move_to_end(topics: &Topics, topic: &str, consumer: &str) -> Result<(), String> {
    let meta = match topics.find_latest(topic).await {
        Err(TopicError::NotFound(_)) => return Ok(()),
        found => found.map_err(|error| error_chain(&error))?,
    };
    let commits = meta.partitions.iter().map(|partition| async move {
        // A transaction that is open now is new as a whole.
        let end = topics.watermarks(partition).await?.stable;
        if end == Offset::ZERO {
            return Ok(());
        }
        topics.commit_offset(partition, consumer, None, end, COMMIT_TIMEOUT).await.map_err(|error| error_chain(&error))
    });
    try_join_all(commits).await.map(drop).map_err(|reason| format!("topic {topic} doesn't answer: {reason}"))
}
