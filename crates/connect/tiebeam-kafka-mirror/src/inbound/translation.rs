//! Moves groups to the local offsets that correspond to theirs at the source.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_bridge::BridgeError;
use tiebeam_topics::batch::Record;
use tiebeam_topics::internal::InternalGroup;
use tiebeam_topics::partition::NAME_BYTES_MAX;
use tiebeam_topics::{CommitError, Cursor, Offset, ReadOptions, Topics};

use super::appender::Appender;
use super::checkpoint::{Checkpoint, CheckpointKey, Translated};
use super::groups::{GROUPS_MAX, GroupOffset};
use crate::provenance::Provenance;

/// The records of one read. Longer ranges that have only copies are bisected.
const PAGE_RECORDS_MAX: usize = 2_000;

/// The most pages that are read for a group at one survey. The next survey continues from there.
const PAGES_MAX: usize = 64;

/// Remembers which offsets are translated.
#[derive(Default)]
pub(super) struct Translator {
    /// For each group its offset at the source, and how much of what it had read was copied then.
    done: BTreeMap<Arc<str>, (Offset, Offset)>,
}

/// The local partition in which offsets are looked for.
pub(super) struct Translation<'a> {
    pub(super) topics: &'a Topics,
    pub(super) target: &'a Appender,
    /// The header of the copies, with any offset.
    pub(super) copies: Provenance<'a>,
}

/// The result of a search.
#[derive(Clone, Copy)]
enum Found {
    /// The first record that the group hasn't read, or the end of the copies.
    Exact(Offset),
    /// The group has read all records before this offset, and perhaps more.
    AtLeast(Offset),
}

impl Translator {
    /// Moves each of `groups` that doesn't run in this cluster.
    pub(super) async fn translate(
        &mut self,
        translation: &Translation<'_>,
        groups: &[GroupOffset],
        checkpoint: &mut Checkpoint,
        key: &mut CheckpointKey,
    ) -> Result<(), BridgeError> {
        let Translation { topics, target, .. } = translation;
        let next = checkpoint.next.unwrap_or_default();
        let state = |remote: &GroupOffset| (remote.offset, remote.offset.min(next));
        // The routes and bridges of the source aren't those of this cluster.
        let is_translated = |group: &str| group.len() <= NAME_BYTES_MAX && InternalGroup::of(group).is_none();
        let is_due = |remote: &&GroupOffset| {
            is_translated(&remote.group) && self.done.get(&remote.group) != Some(&state(remote))
        };
        let due: Vec<&GroupOffset> = groups.iter().filter(is_due).collect();
        if due.is_empty() {
            return Ok(());
        }

        if checkpoint.groups.len().max(self.done.len()) > GROUPS_MAX {
            checkpoint.groups.retain(|name, _| groups.iter().any(|remote| *remote.group == **name));
            self.done.clear();
        }

        let members = topics.group_members(&target.topic).await;
        let members = members.map_err(|error| BridgeError::new(format!("groups of {}", target.topic), &error))?;

        let mut moves = Vec::new();
        for remote in due.into_iter().filter(|remote| members.iter().all(|(group, _)| **group != *remote.group)) {
            let from = topics.committed_offset(&target.partition, &remote.group).await;
            let from = from.map_err(|reason| target.failure("doesn't answer", reason))?;
            let last = checkpoint.groups.get(&*remote.group).filter(|last| from == last.from || from == Some(last.to));
            if from.is_some() && last.is_none() {
                tracing::debug!(
                    group = &*remote.group,
                    topic = target.topic,
                    partition = target.number,
                    "group has committed here by itself, so it isn't moved"
                );
                checkpoint.groups.remove(&*remote.group);
                self.done.insert(Arc::clone(&remote.group), state(remote));
                continue;
            }

            // A group that was reset at the source is to read those records again.
            let known = from.filter(|from| last.is_some_and(|last| last.source <= remote.offset && *from <= last.to));
            let found = translation.find(checkpoint, remote.offset, known.unwrap_or_default()).await?;
            let (Found::Exact(to) | Found::AtLeast(to)) = found;
            checkpoint.groups.insert(remote.group.to_string(), Translated { source: remote.offset, from, to });
            moves.push((remote, from, found));
        }

        key.write(checkpoint).await?;
        for (remote, from, found @ (Found::Exact(to) | Found::AtLeast(to))) in moves {
            translation.move_group(checkpoint, &remote.group, from, to).await?;
            if matches!(found, Found::Exact(_)) {
                self.done.insert(Arc::clone(&remote.group), state(remote));
            }
        }
        Ok(())
    }
}

impl Translation<'_> {
    /// Commits `to` for a group that is still at `from`, and notes the result in `checkpoint`.
    async fn move_group(
        &self,
        checkpoint: &mut Checkpoint,
        group: &str,
        from: Option<Offset>,
        to: Offset,
    ) -> Result<(), BridgeError> {
        let Appender { topic, number, partition, .. } = self.target;
        match self.topics.commit_offset_if(partition, group, from, to).await {
            Ok(true) => {
                if let Some(moved) = checkpoint.groups.get_mut(group) {
                    moved.from = Some(to);
                }
            }
            Ok(false) => {
                tracing::debug!(group, topic, partition = number, "group has committed meanwhile, so it isn't moved");
                checkpoint.groups.remove(group);
            }
            Err(CommitError::Refused(reason)) => tracing::warn!(group, topic, reason, "offset isn't translated"),
            Err(error) => return Err(self.target.failure("takes no offset", error)),
        }
        Ok(())
    }

    /// Finds the first local record from `from` on that a group at the offset `source` hasn't read there.
    async fn find(&self, checkpoint: &Checkpoint, source: Offset, mut from: Offset) -> Result<Found, BridgeError> {
        let echoed_end = self.echoed_end(checkpoint, source).await?;
        let is_read = |record: &Record| match Provenance::of(record).next().filter(|copy| self.is_from_source(copy)) {
            Some(copy) if copy.generation == self.copies.generation => copy.offset < source,
            // The source has it in this generation as well, or no longer.
            Some(_) if record.offset < checkpoint.start => true,
            _ => record.offset < echoed_end,
        };

        let end = checkpoint.end.max(echoed_end);
        for _ in 0..PAGES_MAX {
            let mut high = if from >= checkpoint.start { checkpoint.copies_end } else { from };
            while high.since(from) > PAGE_RECORDS_MAX as u64 {
                let middle = from.advance(high.since(from) / 2);
                match self.read(middle, 1).await?.0.first() {
                    Some(record) if record.offset < high && is_read(record) => from = record.offset.advance(1),
                    _ => high = middle,
                }
            }

            let (records, next) = self.read(from, PAGE_RECORDS_MAX).await?;
            match records.iter().find(|record| !is_read(record)) {
                Some(unread) => return Ok(Found::Exact(unread.offset)),
                None if next >= end => return Ok(Found::Exact(next)),
                // An open transaction holds up the reader.
                None if next == from => break,
                None => from = next,
            }
        }
        Ok(Found::AtLeast(from))
    }

    fn is_from_source(&self, copy: &Provenance<'_>) -> bool {
        let Provenance { cluster, topic, partition, generation, .. } = self.copies;
        copy.generation == generation || (copy.cluster, copy.topic, copy.partition) == (cluster, topic, partition)
    }

    /// Returns the offset before which the records of local applications are at the source, before the offset `source`.
    async fn echoed_end(&self, checkpoint: &Checkpoint, source: Offset) -> Result<Offset, BridgeError> {
        let Some(echo) = checkpoint.echoes.iter().rfind(|echo| echo.source < source) else { return Ok(Offset::ZERO) };
        let (records, _) = self.read(echo.local, 1).await?;
        let is_same = records
            .first()
            .is_some_and(|record| (record.offset, record.timestamp_ms) == (echo.local, echo.timestamp_ms));
        Ok(if is_same { echo.local.advance(1) } else { Offset::ZERO })
    }

    /// Returns committed records from an offset on, and the offset after them.
    async fn read(&self, from: Offset, records_max: usize) -> Result<(Vec<Record>, Offset), BridgeError> {
        let Appender { topic, number, .. } = self.target;
        let options = ReadOptions { records_max, ..Default::default() };
        let page = self.topics.read(topic, &Cursor([(*number, from)].into()), &options).await;
        let page = page.map_err(|error| BridgeError::new("offsets of groups can't be translated", &error))?;
        let next = page.next.0.get(number).copied().unwrap_or(from);
        Ok((page.records.into_iter().map(|(_, record)| record).collect(), next))
    }
}
