//! Sends dead letters again, to the reader that failed and to no other.
//!
//! Nothing is copied, so nothing can be lost. The reader has two offsets in each partition of its dead-letter topic:
//!
//! | Consumer | Is moved by | Means |
//! |---|---|---|
//! | `TOPIC:GROUP:redrive` | [`Topics::redrive`], to the end | the letters before it are to be handled again |
//! | `TOPIC:GROUP:redriven` | the member that has partition 0 of the topic, or a discard | the letters before it are done |
//!
//! A record that fails again gets a new letter behind the first offset, so it waits for the next request.
//! A reader that is no group has `*` in place of the topic, and moves the second offset by [`DeadLetters::finish`].

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::future::BoxFuture;

use super::dead_letter::{self, VALUE_OMITTED_HEADER, dead_letter_topic};
use super::letters::{DeadLetters, NO_SOURCE};
use crate::batch::Record;
use crate::catalog::{PartitionMeta, TopicError, TopicMeta};
use crate::partition::{Command, Extent};
use crate::{Cursor, GroupError, Offset, ReadError, ReadOptions, Topics};

/// How often a reader looks for dead letters that it is to handle again.
pub const REDRIVE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The last words in the names of the two offsets.
const REQUESTED: &str = "redrive";
const DONE: &str = "redriven";

/// A record that is sent again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Letter {
    /// The topic in which it failed, or for which it was meant.
    pub topic: String,
    /// The number of the partition in which the record had failed.
    pub partition: u32,
    /// The record as it was when it failed.
    pub record: Record,
}

/// Some of the letters that a reader is to handle again.
#[derive(Clone, Debug)]
pub struct LetterPage {
    /// The letters in order; none if this part of the topic has only those of other readers.
    pub letters: Vec<Letter>,
    partition: LetterPartition,
    next: Offset,
}

/// A partition of a dead-letter topic at one moment.
#[derive(Clone, Debug)]
pub(super) struct LetterPartition {
    pub(super) topic: TopicMeta,
    pub(super) number: u32,
    extent: Extent,
}

impl Topics {
    /// Sends the dead letters of a group to that group again; no other group sees them. Returns how many now wait for
    /// it, including those of other groups if it shares its dead-letter topic.
    ///
    /// `dead_letters` is the group's [`ConsumeOptions::dead_letter_topic`](super::ConsumeOptions::dead_letter_topic).
    /// The request is stored when this returns. A member takes it up within 5 s, or when one joins. Each record has all
    /// its attempts again, and has no order relative to those in the topic. The letters stay in their topic, but only
    /// those of records that fail again are sent by the next call. Deleting that topic cancels the request.
    ///
    /// For a group that reads from other brokers, `topic` is its dead-letter topic in this cluster.
    ///
    /// # Errors
    /// [`GroupError`]. Some letters may be sent then; calling this again sends the rest.
    pub fn redrive<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        dead_letters: Option<&'a str>,
    ) -> BoxFuture<'a, Result<u64, GroupError>> {
        Box::pin(async move { self.letters_of_group(topic, group, dead_letters).await?.redrive().await })
    }

    /// Gives up the present dead letters of a group, so that no redrive sends them and no check reports them. Returns
    /// their number. They stay in their topic until its retention deletes them. The arguments are those of
    /// [`Topics::redrive`].
    ///
    /// # Errors
    /// [`GroupError`]. Some letters may be discarded then; calling this again discards the rest.
    pub fn discard_dead_letters<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        dead_letters: Option<&'a str>,
    ) -> BoxFuture<'a, Result<u64, GroupError>> {
        Box::pin(async move { self.letters_of_group(topic, group, dead_letters).await?.discard().await })
    }

    async fn letters_of_group(&self, topic: &str, group: &str, name: Option<&str>) -> Result<DeadLetters, GroupError> {
        match self.group(topic, group).await {
            Err(error @ GroupError::NotFound { .. }) if name.is_none() => {
                let letters = self.dead_letters(topic, group);
                return if letters.is_reader_registered().await? { Ok(letters) } else { Err(error) };
            }
            found => found?,
        };

        if let Some(name) = name {
            self.find_latest(name).await?;
        }
        let name = name.map_or_else(|| dead_letter_topic(topic, group), str::to_owned);
        Ok(self.dead_letters(&name, group).of_source(topic))
    }
}

impl DeadLetters {
    /// Returns the number of letters that weren't handled again, including those of others in the same topic.
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn count(&self) -> BoxFuture<'_, Result<u64, GroupError>> {
        Box::pin(async move {
            let mut count = 0;
            for partition in self.partitions(self.topics.find(&self.name).await).await? {
                count += self.count_in(&partition).await;
            }
            Ok(count)
        })
    }

    /// Stores the request to handle all present letters again, and returns their [count](Self::count).
    ///
    /// # Errors
    /// [`GroupError`]. Some letters may be sent then; calling this again sends the rest.
    pub fn redrive(&self) -> BoxFuture<'_, Result<u64, GroupError>> {
        Box::pin(async move {
            let mut waiting = 0;
            for partition in self.partitions(self.topics.find_latest(&self.name).await).await? {
                self.set_offset(&partition, self.consumer(&self.source, REQUESTED), partition.extent.end).await?;
                waiting += self.count_in(&partition).await;
            }
            Ok(waiting)
        })
    }

    /// Marks all present letters as done, also those of an unfinished redrive. Returns their [count](Self::count).
    ///
    /// # Errors
    /// [`GroupError`]. Some letters may be discarded then; calling this again discards the rest.
    pub fn discard(&self) -> BoxFuture<'_, Result<u64, GroupError>> {
        Box::pin(async move {
            let mut discarded = 0;
            for partition in self.partitions(self.topics.find_latest(&self.name).await).await? {
                discarded += self.count_in(&partition).await;
                self.set_offset(&partition, self.done_consumer(), partition.extent.end).await?;
            }
            Ok(discarded)
        })
    }

    /// Lets [`Topics::redrive`] find a reader that has no group in this cluster. Call it after a letter was published.
    ///
    /// # Errors
    /// [`GroupError`]. Calling this again does the rest.
    pub fn register_reader(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(async move {
            for partition in self.partitions(self.topics.find_latest(&self.name).await).await? {
                if partition.offset_of(&self.done_consumer()).is_none() {
                    self.set_offset(&partition, self.done_consumer(), partition.extent.start).await?;
                }
            }
            Ok(())
        })
    }

    /// Lets the list of problems recognise a dead-letter topic whose name doesn't tell. After a failure, the next
    /// letter tries again.
    pub(super) async fn mark_topic(&self) {
        if self.name.ends_with(".dead-letter") {
            return;
        }
        match self.register_reader().await {
            Ok(()) | Err(GroupError::Conflict { .. }) => {}
            Err(error) => tracing::warn!(topic = self.name, %error, "the list of problems may lack these dead letters"),
        }
    }

    async fn is_reader_registered(&self) -> Result<bool, GroupError> {
        let partitions = self.partitions(self.topics.find_latest(&self.name).await).await?;
        Ok(partitions.iter().any(|partition| partition.offset_of(&self.done_consumer()).is_some()))
    }

    /// Returns the next letters that a redrive has requested. They come again until [`DeadLetters::finish`].
    ///
    /// # Errors
    /// [`GroupError`].
    pub fn requested(&self) -> BoxFuture<'_, Result<Option<LetterPage>, GroupError>> {
        Box::pin(async move {
            let Some((partition, offsets)) = self.pending().await? else { return Ok(None) };
            let cursor = Cursor([(partition.number, offsets.start)].into());
            let page = self.topics.read(&self.name, &cursor, &ReadOptions::default()).await?;
            let end = page.next.0.get(&partition.number).map_or(offsets.start, |next| offsets.end.min(*next));
            let meta = &partition.topic.partitions[partition.number as usize];
            let (letters, next) =
                self.select(meta, page.records.into_iter().map(|(_, record)| record).collect(), end).await?;
            let letters = letters.into_iter().map(Letter::read).collect();
            // An open transaction in the topic hides the letters behind it.
            Ok((next > offsets.start).then_some(LetterPage { letters, partition, next }))
        })
    }

    /// Marks the letters of `page` as handled.
    ///
    /// # Errors
    /// [`GroupError`]. The letters may come again then.
    pub fn finish<'a>(&'a self, page: &'a LetterPage) -> BoxFuture<'a, Result<(), GroupError>> {
        Box::pin(self.set_offset(&page.partition, self.done_consumer(), page.next))
    }

    /// Lets the reader's `sources` continue where its former ones stand, with an unfinished redrive if there is one.
    /// Changes nothing if they are the same. See [`DeadLetters::with_former_sources`].
    ///
    /// # Errors
    /// [`GroupError`]. No letter is skipped then, and calling this again does the rest.
    pub fn pass_to<'a>(&'a self, sources: &'a [&'a str]) -> BoxFuture<'a, Result<(), GroupError>> {
        Box::pin(async move {
            for partition in self.partitions(self.topics.find_latest(&self.name).await).await? {
                let known = self.progress_by_source(&partition);
                let Some(progress) = combined(known.values()) else { continue };
                let former: Vec<&str> = known.keys().copied().filter(|source| !sources.contains(source)).collect();

                for source in sources {
                    if !former.is_empty() || !known.contains_key(source) {
                        self.set_offset(&partition, self.consumer(source, DONE), progress.start).await?;
                        self.set_offset(&partition, self.consumer(source, REQUESTED), progress.end).await?;
                    }
                }

                for source in former {
                    for ending in [REQUESTED, DONE] {
                        let command = Command::RemoveConsumer { consumer: self.consumer(source, ending) };
                        self.topics.propose_group_change(&partition.topic, partition.number, &command).await?;
                    }
                }
            }
            Ok(())
        })
    }

    /// Returns the name of the offset before which the letters are done.
    #[must_use]
    pub fn done_consumer(&self) -> String {
        self.consumer(&self.source, DONE)
    }

    /// Returns the offsets that are to be handled again, in one partition.
    pub(super) async fn pending(&self) -> Result<Option<(LetterPartition, Range<Offset>)>, GroupError> {
        for partition in self.partitions(self.topics.find(&self.name).await).await? {
            let offsets = self.progress(&partition, &self.source);
            if !offsets.is_empty() {
                return Ok(Some((partition, offsets)));
            }
        }
        Ok(None)
    }

    /// Returns the first of these letters among the `records` before `end`, and the offset at which to continue.
    pub(super) async fn select(
        &self,
        stored_in: &PartitionMeta,
        mut records: Vec<Record>,
        end: Offset,
    ) -> Result<(Vec<Record>, Offset), ReadError> {
        records.retain(|letter| letter.offset < end && self.contains(letter));
        // Without an answer, the letters keep a header that does no harm.
        if self.source != NO_SOURCE
            && let Ok(source) = self.topics.entry(&self.source).await
        {
            records.iter_mut().for_each(|letter| dead_letter::remove_known_incarnation(letter, &source));
        }

        let Some(at) = records.iter().position(|letter| letter.header(VALUE_OMITTED_HEADER).is_some()) else {
            return Ok((records, end));
        };
        // Such a record is large, so the selection ends with the first one.
        let letter = records.swap_remove(at);
        let next = letter.offset.advance(1);
        records.truncate(at);
        records.extend(dead_letter::with_original_value(&self.topics, stored_in, letter).await?);
        Ok((records, next))
    }

    /// Asks each partition of the dead-letter topic for its offsets. A topic that doesn't exist has none.
    async fn partitions(&self, found: Result<TopicMeta, TopicError>) -> Result<Vec<LetterPartition>, GroupError> {
        let topic = match found {
            Err(TopicError::NotFound(_)) => return Ok(Vec::new()),
            found => found?,
        };
        let mut partitions = Vec::new();
        for (number, meta) in (0..).zip(&topic.partitions) {
            let unavailable = |reason| GroupError::Unavailable { topic: self.name.clone(), partition: number, reason };
            let extent = self.topics.unless_offline(meta, self.topics.extent(meta)).await;
            let extent = extent.unwrap_or_else(|| Err("a majority of its replicas is down".to_owned()));
            partitions.push(LetterPartition { topic: topic.clone(), number, extent: extent.map_err(unavailable)? });
        }
        Ok(partitions)
    }

    async fn count_in(&self, partition: &LetterPartition) -> u64 {
        let meta = &partition.topic.partitions[partition.number as usize];
        self.topics.lags(meta, &partition.extent).await.of(&self.done_consumer())
    }

    /// Returns the range from the first letter that isn't done to the end of the request.
    fn progress(&self, partition: &LetterPartition, source: &str) -> Range<Offset> {
        let offset = |ending| partition.offset_of(&self.consumer(source, ending)).unwrap_or_default();
        let done = offset(DONE).max(partition.extent.start);
        done..offset(REQUESTED).max(done)
    }

    fn progress_by_source<'a>(&self, partition: &'a LetterPartition) -> BTreeMap<&'a str, Range<Offset>> {
        let endings = [REQUESTED, DONE].map(|ending| self.consumer("", ending));
        let names = partition.extent.consumers.iter().map(|(name, _)| name);
        let sources = names.filter_map(|name| endings.iter().find_map(|ending| name.strip_suffix(ending)));
        sources.map(|source| (source, self.progress(partition, source))).collect()
    }

    async fn set_offset(&self, partition: &LetterPartition, consumer: String, to: Offset) -> Result<(), GroupError> {
        let command = Command::MoveConsumer { expected: partition.offset_of(&consumer), consumer, to };
        self.topics.propose_group_change(&partition.topic, partition.number, &command).await
    }

    /// No group has a colon in its name, so none has such an offset.
    fn consumer(&self, source: &str, ending: &str) -> String {
        format!("{source}:{}:{ending}", self.reader)
    }
}

impl Letter {
    fn read(letter: Record) -> Self {
        let topic = dead_letter::origin_topic(&letter).unwrap_or_default().to_owned();
        let (partition, record) = dead_letter::original(letter);
        Self { topic, partition, record }
    }
}

impl LetterPartition {
    fn offset_of(&self, consumer: &str) -> Option<Offset> {
        self.extent.consumers.iter().find(|(name, _)| name == consumer).map(|(_, offset)| *offset)
    }
}

/// Returns the progress of the slowest source among those that got the latest request. The others weren't read then.
fn combined<'a>(sources: impl Iterator<Item = &'a Range<Offset>>) -> Option<Range<Offset>> {
    sources.max_by_key(|progress| (progress.end, std::cmp::Reverse(progress.start))).cloned()
}
