use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use tiebeam_wire::UpgradeNeeded;

use super::{Start, TopicStatus, Topics};
use crate::catalog::{TopicError, TopicMeta};
use crate::group::{AnnouncedMember, JoinError};
use crate::internal::{GroupUse, InternalError};
use crate::loss::Reader;
use crate::partition::{Command, CommitReply, Extent, decode_reply};
use crate::{Offset, Position, ReadError};

/// How long a partition may take to reset or delete a group.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// A group of a topic, with its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    /// The topic that the group reads.
    pub topic: String,
    /// The group's name, which is unique within the topic.
    pub group: String,
    /// The names of its members.
    pub members: Vec<String>,
    /// Its progress in each partition in which it has committed an offset, or in which records wait for it.
    pub partitions: BTreeMap<u32, GroupOffset>,
}

/// The progress of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    /// The next record that it handles. If it has never committed here, that is the oldest one.
    pub offset: Offset,
    /// The offset that the next record of the partition will get.
    pub end: Offset,
    /// Records that are kept and that the group has not handled.
    pub lag: u64,
}

/// Why a group can't be seen or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// The topic can't be looked up or read, or there is none.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// There is no such group of the topic.
    #[error("topic {topic} has no group {group:?}")]
    NotFound {
        /// The topic in which the group was looked for.
        topic: String,
        /// The name that no group of the topic has.
        group: String,
    },
    /// The group has members, whose next commit would undo the change.
    #[error("group {group} has members: {}; hint: stop them first", members.join(", "))]
    Active {
        /// The group that was to be changed.
        group: String,
        /// The names of the members.
        members: Vec<String>,
    },
    /// The group's members can't be read. Trying again can help.
    #[error("members of the group can't be read")]
    Members(#[from] JoinError),
    /// A partition gave no answer. It and other partitions may be changed.
    #[error("partition {partition} of {topic} doesn't answer: {reason}")]
    Unavailable {
        /// The topic that the group reads.
        topic: String,
        /// The number of the partition that gave no answer.
        partition: u32,
        /// The error of the last attempt.
        reason: String,
    },
    /// Somebody else moved the group at the same time. Partitions before this one are changed.
    #[error(
        "partition {partition} of {topic} doesn't change the group: its offset is {offset} by now; hint: try again"
    )]
    Conflict {
        /// The topic that the group reads.
        topic: String,
        /// The number of the partition in which the offset has moved.
        partition: u32,
        /// The group's offset there.
        offset: Offset,
    },
    /// A partition refused the change. Other partitions may be changed.
    #[error("partition {partition} of {topic} doesn't change the group: {reason}")]
    Partition {
        /// The topic that the group reads.
        topic: String,
        /// The number of the partition that refused.
        partition: u32,
        /// Why the partition refused, in words for the user.
        reason: String,
    },
    /// A route, a bridge or a redrive keeps its position in the group. Nothing was changed.
    #[error(transparent)]
    Internal(#[from] InternalError),
    /// The record can't be made a dead letter. Nothing was changed.
    #[error("group {group} can't skip offset {} of partition {}: {reason}", position.offset, position.partition)]
    NotSkipped {
        /// The group that was to skip the record.
        group: String,
        /// The place of the record in the group's topic.
        position: Position,
        /// Why it can't, in words for the user.
        reason: &'static str,
    },
    /// The operation needs a newer cluster version. Nothing was changed.
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
}

impl GroupError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Read(error) => error.is_retryable(),
            Self::Members(_) | Self::Unavailable { .. } | Self::Conflict { .. } => true,
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        self.is_retryable() || matches!(self, Self::Partition { .. })
    }
}

impl From<TopicError> for GroupError {
    fn from(error: TopicError) -> Self {
        Self::Read(ReadError::Topic(error))
    }
}

impl Topics {
    /// Returns the groups of a topic that have committed an offset or have members, in order of name.
    ///
    /// # Errors
    /// [`GroupError`]. Partitions that don't answer are left out.
    pub fn groups<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<GroupStatus>, GroupError>> {
        Box::pin(async move { self.groups_in(self.status(topic).await?).await })
    }

    /// As [`Topics::groups`], for a caller that needs to know which partitions have answered.
    #[doc(hidden)]
    pub fn groups_in(&self, status: TopicStatus) -> BoxFuture<'_, Result<Vec<GroupStatus>, GroupError>> {
        Box::pin(async move {
            let TopicStatus { topic, partitions } = status;
            let meta = self.find(&topic).await?;

            let mut answered = Vec::new();
            let mut lags = Vec::new();
            for ((number, partition), status) in (0..).zip(&meta.partitions).zip(&partitions) {
                let Ok(extent) = &status.extent else { continue };
                answered.push((number, extent));
                lags.push(self.lags(partition, extent));
            }
            let lags = join_all(lags).await;

            let mut groups: BTreeMap<String, BTreeMap<u32, GroupOffset>> = BTreeMap::new();
            let mut unread = Vec::new();
            for ((partition, extent), lags) in answered.into_iter().zip(lags) {
                let Extent { start, end, .. } = *extent;
                if start < end {
                    unread.push((partition, GroupOffset { offset: start, end, lag: end.since(start) }));
                }
                for (group, offset) in &extent.consumers {
                    let progress = GroupOffset { offset: *offset, end, lag: lags.at(group, *offset) };
                    groups.entry(group.clone()).or_default().insert(partition, progress);
                }
            }

            let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for (group, member) in self.inner.coordinator.members(&topic).await? {
                groups.entry(group.clone()).or_default();
                members.entry(group).or_default().push(member);
            }

            let status = |(group, committed): (String, BTreeMap<u32, GroupOffset>)| GroupStatus {
                topic: topic.clone(),
                members: members.remove(&group).unwrap_or_default(),
                group,
                partitions: unread.iter().copied().chain(committed).collect(),
            };
            Ok(groups.into_iter().map(status).collect())
        })
    }

    /// Moves a group without members to `start`, forwards or back, in all partitions or only in `partition`. An offset
    /// outside of the stored records becomes the nearest one inside. Returns the new status of the group.
    ///
    /// # Errors
    /// [`GroupError`]; some partitions may be changed then.
    pub fn reset_group<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        start: Start,
        partition: Option<u32>,
    ) -> BoxFuture<'a, Result<GroupStatus, GroupError>> {
        Box::pin(async move {
            if let Some((internal, GroupUse::Running)) = self.foreign_use(topic, group).await? {
                return Err(InternalError::group_in_use(group, internal, &internal.how_to_pause()).into());
            }
            self.require_inactive(topic, group).await?;
            let meta = self.find(topic).await?;
            for (partition, to) in self.cursor(topic, start, partition).await?.0 {
                let at = &meta.partitions[partition as usize];
                let unavailable = |reason| GroupError::Unavailable { topic: topic.to_owned(), partition, reason };
                let Extent { start, end, consumers, .. } = self.extent(at).await.map_err(unavailable)?;
                let expected = consumers.into_iter().find_map(|(name, offset)| (name == group).then_some(offset));
                let command = Command::MoveConsumer { consumer: group.to_owned(), expected, to: to.clamp(start, end) };
                self.propose_group_change(&meta, partition, &command).await?;
            }
            self.group(topic, group).await
        })
    }

    /// Deletes a group without members: its offsets, its losses, and the state of a processor that runs on the nodes.
    ///
    /// # Errors
    /// [`GroupError`]; some partitions may have deleted it then.
    pub fn delete_group<'a>(&'a self, topic: &'a str, group: &'a str) -> BoxFuture<'a, Result<(), GroupError>> {
        Box::pin(async move {
            if let Some((internal, GroupUse::Running | GroupUse::Paused)) = self.foreign_use(topic, group).await? {
                return Err(InternalError::group_in_use(group, internal, &internal.how_to_delete()).into());
            }

            match self.require_inactive(topic, group).await {
                // A reader that has never committed leaves only its losses behind.
                Err(missing @ GroupError::NotFound { .. }) => {
                    let reader = Reader::group(group);
                    let losses = self.losses(topic).await?;
                    losses.iter().find(|loss| loss.reader == reader).ok_or(missing)?;
                }
                result => result?,
            }

            let meta = self.find(topic).await?;
            let command = Command::RemoveConsumer { consumer: group.to_owned() };
            let partitions = (0..).take(meta.partitions.len());
            let removed = join_all(partitions.map(|partition| self.propose_group_change(&meta, partition, &command)));
            removed.await.into_iter().collect()
        })
    }

    /// Announces members of groups that assign their partitions themselves; see [`Coordinator::announce`].
    ///
    /// # Errors
    /// [`JoinError`]. Trying again can help.
    ///
    /// [`Coordinator::announce`]: crate::group::Coordinator::announce
    #[doc(hidden)]
    pub async fn announce_members(&self, members: BTreeSet<AnnouncedMember>) -> Result<(), JoinError> {
        self.inner.coordinator.announce(members).await
    }

    /// Returns one group of a topic.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn group(&self, topic: &str, group: &str) -> Result<GroupStatus, GroupError> {
        let found = self.groups(topic).await?.into_iter().find(|found| found.group == group);
        found.ok_or_else(|| GroupError::NotFound { topic: topic.to_owned(), group: group.to_owned() })
    }

    async fn require_inactive(&self, topic: &str, group: &str) -> Result<(), GroupError> {
        let found = self.group(topic, group).await?;
        if found.members.is_empty() {
            Ok(())
        } else {
            Err(GroupError::Active { group: found.group, members: found.members })
        }
    }

    pub(crate) async fn propose_group_change(
        &self,
        meta: &TopicMeta,
        partition: u32,
        command: &Command,
    ) -> Result<(), GroupError> {
        let route = meta.partitions[partition as usize].route();
        let answer = self.inner.client.propose(&route, command.encode(), ANSWER_TIMEOUT).await;
        let topic = meta.name.clone();
        match answer.map(|answer| decode_reply(&answer)) {
            Ok(Ok(CommitReply::Committed)) => Ok(()),
            Ok(Ok(CommitReply::Conflict { offset })) => Err(GroupError::Conflict { topic, partition, offset }),
            Ok(Ok(CommitReply::Invalid { reason })) => Err(GroupError::Partition { topic, partition, reason }),
            Ok(Err(error)) => {
                let reason = format!("answer can't be decoded, perhaps of another version: {error}");
                Err(GroupError::Partition { topic, partition, reason })
            }
            Err(error) => Err(GroupError::Unavailable { topic, partition, reason: error.to_string() }),
        }
    }
}
