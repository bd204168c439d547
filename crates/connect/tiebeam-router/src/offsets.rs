//! Sets, reads and removes the offsets of a route, in its sources and in its dead-letter topic.

use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_api::route::{RouteSpec, RouteStart};
use tiebeam_topics::catalog::TopicError;
use tiebeam_topics::group::DeadLetters;
use tiebeam_topics::{GroupError, ReadError, Topics};
use tiebeam_world::error_chain;

use crate::runner::DRAIN_TIMEOUT;
use crate::stored::{dead_letter_topic, group, source_topics};

/// How long the cores may take to leave a group. The membership of a dead core ends within 10 s.
pub(crate) const LEAVE_TIMEOUT: Duration = DRAIN_TIMEOUT.saturating_add(Duration::from_secs(15));

/// How often a change looks whether the cores have left the group.
pub(crate) const LEAVE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a partition may take to store an offset.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Why the offsets of a route can't be set or read. Its text includes all causes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OffsetError {
    #[error("{}", error_chain(.0))]
    Group(GroupError),
    #[error("{}", error_chain(.0))]
    Topic(TopicError),
    #[error("topic {topic} doesn't answer: {reason}")]
    Unanswered { topic: String, reason: String },
}

/// Sets the offsets with which a route begins to read `source`.
pub(crate) async fn begin(topics: &Topics, spec: &RouteSpec, source: &str) -> Result<(), OffsetError> {
    let group = group(&spec.name);
    // An interrupted change may have left offsets behind.
    remove(topics, source, &group).await.map_err(OffsetError::Group)?;
    move_to(topics, source, &group, spec.start).await
}

/// Returns the dead letters that a route sends again beside `source`. Its first source has those of former ones too.
pub(crate) fn dead_letters(topics: &Topics, spec: &RouteSpec, source: &str) -> DeadLetters {
    let letters = topics.dead_letters(&dead_letter_topic(&spec.name), &group(&spec.name)).of_source(source);
    let sources = Vec::from_iter(source_topics(spec));
    if sources.first() == Some(&source) { letters.with_former_sources(&sources) } else { letters }
}

/// Gives a route the dead letters of its former sources, and of former routes with its name.
pub(crate) async fn inherit_dead_letters(topics: &Topics, spec: &RouteSpec) -> Result<(), GroupError> {
    let sources = Vec::from_iter(source_topics(spec));
    topics.dead_letters(&dead_letter_topic(&spec.name), &group(&spec.name)).pass_to(&sources).await
}

/// Lets a new `source` pass over the dead letters that exist.
pub(crate) async fn skip_dead_letters(topics: &Topics, spec: &RouteSpec, source: &str) -> Result<(), OffsetError> {
    let consumer = dead_letters(topics, spec, source).done_consumer();
    move_to(topics, &dead_letter_topic(&spec.name), &consumer, RouteStart::End).await
}

/// Deletes a group as soon as its members have left.
pub(crate) async fn remove(topics: &Topics, topic: &str, group: &str) -> Result<(), GroupError> {
    let deadline = tiebeam_world::now() + LEAVE_TIMEOUT;
    loop {
        match topics.delete_group(topic, group).await {
            Err(GroupError::Active { .. }) if tiebeam_world::now() < deadline => {
                tracing::debug!(topic, group, "group still has members, waiting to delete it");
            }
            Err(error) if is_missing(&error) => return Ok(()),
            result => return result,
        }
        tiebeam_world::sleep(LEAVE_POLL_INTERVAL).await;
    }
}

/// Returns the number of dead letters that a redrive would send.
pub(crate) async fn count_dead_letters(topics: &Topics, spec: &RouteSpec) -> Result<u64, OffsetError> {
    let mut count = 0;
    for source in source_topics(spec) {
        // The topics of events share the dead letters, so the larger count includes the other.
        let waiting = dead_letters(topics, spec, source).count().await.map_err(OffsetError::Group)?;
        // The offset of a source that doesn't exist never moves.
        if waiting > count && !matches!(topics.find(source).await, Err(TopicError::NotFound(_))) {
            count = waiting;
        }
    }
    Ok(count)
}

pub(crate) const fn is_missing(error: &GroupError) -> bool {
    matches!(error, GroupError::NotFound { .. } | GroupError::Read(ReadError::Topic(TopicError::NotFound(_))))
}

/// Also stores offset 0, so that the partition knows its reader when retention deletes records.
async fn move_to(topics: &Topics, topic: &str, consumer: &str, start: RouteStart) -> Result<(), OffsetError> {
    let meta = match topics.find_latest(topic).await {
        Err(TopicError::NotFound(_)) => return Ok(()),
        found => found.map_err(OffsetError::Topic)?,
    };
    let commits = meta.partitions.iter().map(|partition| async move {
        let marks = topics.watermarks(partition).await?;
        // A transaction that is open now is new as a whole.
        let to = if start == RouteStart::End { marks.stable } else { marks.start };
        topics.commit_offset(partition, consumer, None, to, COMMIT_TIMEOUT).await.map_err(|error| error_chain(&error))
    });
    try_join_all(commits).await.map(drop).map_err(|reason| OffsetError::Unanswered { topic: topic.to_owned(), reason })
}
