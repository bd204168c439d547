//! Sends dead letters again, to the group that failed and to no other.
//!
//! Nothing is copied, so nothing can be lost. The group has two offsets in each partition of its dead-letter topic:
//!
//! | Consumer | Is moved by | Means |
//! |---|---|---|
//! | `TOPIC:GROUP:redrive` | [`Topics::redrive`], to the end | the letters before it are to be handled again |
//! | `TOPIC:GROUP:redriven` | the member that has partition 0 of the topic | the letters before it are done |
//!
//! A record that fails again gets a new letter behind the first offset, so it waits for the next request.

use std::time::Duration;

use futures::future::BoxFuture;

use super::context::Context;
use super::dead_letter::dead_letter_topic;
use super::source::Source;
use crate::catalog::TopicError;
use crate::partition::{Command, Extent};
use crate::{GroupError, Offset, Topics};

/// How often a group looks for dead letters that it is to handle again.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(5);

impl Topics {
    /// Sends the dead letters of a group to that group again; no other group sees them. Returns how many now wait for
    /// it, including those of other groups if it shares its dead-letter topic.
    ///
    /// `dead_letters` is the group's [`ConsumeOptions::dead_letter_topic`](super::ConsumeOptions::dead_letter_topic).
    /// The request is stored when this returns. A member takes it up within 5 s, or when one joins. Each record has all
    /// its attempts again, and has no order relative to those in the topic. The letters stay in their topic, but only
    /// those of records that fail again are sent by the next call. Deleting that topic cancels the request.
    ///
    /// # Errors
    /// [`GroupError`]. Some letters may be sent then; calling this again sends the rest.
    pub fn redrive<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        dead_letters: Option<&'a str>,
    ) -> BoxFuture<'a, Result<u64, GroupError>> {
        Box::pin(async move {
            self.group(topic, group).await?;
            let name = dead_letters.map_or_else(|| dead_letter_topic(topic, group), str::to_owned);
            let meta = match self.find_latest(&name).await {
                Err(TopicError::NotFound(_)) if dead_letters.is_none() => return Ok(0),
                found => found?,
            };
            let (requested, done) = consumers(topic, group);
            let mut waiting = 0;
            for (partition, at) in (0..).zip(&meta.partitions) {
                let unavailable = |reason| GroupError::Unavailable { topic: name.clone(), partition, reason };
                let extent = self.extent(at).await.map_err(unavailable)?;
                let expected = offset_of(&extent, &requested);
                let command = Command::MoveConsumer { consumer: requested.clone(), expected, to: extent.end };
                self.propose_group_change(&meta, partition, &command).await?;
                waiting += extent.end.since(first_unhandled(&extent, &done));
            }
            Ok(waiting)
        })
    }
}

/// Returns dead letters that the group is to handle again, from one partition of their topic.
pub(super) async fn pending(context: &Context) -> Option<Source> {
    let Context { topics, topic, group, dead_letters, .. } = context;
    // After an error, the next poll tries again.
    let meta = topics.find(dead_letters).await.ok()?;
    let (requested, done) = consumers(topic, group);
    for partition in meta.partitions {
        if let Ok(extent) = topics.extent(&partition).await
            && let Some(end) = offset_of(&extent, &requested)
            && end > first_unhandled(&extent, &done)
        {
            return Some(Source::dead_letters(dead_letters.clone(), partition, done, end));
        }
    }
    None
}

/// Names the two offsets of a group in its dead-letter topic. Neither a topic nor a group has a colon in its name.
fn consumers(topic: &str, group: &str) -> (String, String) {
    (format!("{topic}:{group}:redrive"), format!("{topic}:{group}:redriven"))
}

fn offset_of(extent: &Extent, consumer: &str) -> Option<Offset> {
    extent.consumers.iter().find(|(name, _)| name == consumer).map(|(_, offset)| *offset)
}

fn first_unhandled(extent: &Extent, done: &str) -> Offset {
    offset_of(extent, done).unwrap_or_default().max(extent.start)
}
