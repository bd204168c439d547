//! The interface of a group's coordinator, which the node that embeds this crate implements.

use std::collections::BTreeSet;
use std::error::Error;

use futures::future::BoxFuture;
use tokio::sync::mpsc;

use crate::internal::{GroupUse, InternalGroup};

/// Assigns the partitions of topics to the members of groups.
pub trait Coordinator: Send + Sync + 'static {
    /// Joins `group` as a new member, which gets its share of the `partitions` of `topic`.
    fn join<'a>(&'a self, topic: &'a str, group: &'a str, partitions: u32) -> BoxFuture<'a, Result<Member, JoinError>>;

    /// Announces members that assign their partitions themselves, such as clients of another protocol. They stay until
    /// the next call replaces them, or this process ends.
    fn announce(&self, members: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>>;

    /// Returns the members of all groups of `topic`, as pairs of the group's and the member's name.
    fn members<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>>;

    /// Returns the groups of the routes and bridges whose source is `topic`. By default there are none.
    #[doc(hidden)]
    fn declared_groups<'a>(&'a self, _topic: &'a str) -> BoxFuture<'a, Result<Vec<String>, JoinError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns whether the owner of `group` needs its offsets in `topic`. By default it does.
    #[doc(hidden)]
    fn group_use<'a>(
        &'a self,
        _topic: &'a str,
        _group: InternalGroup<'a>,
    ) -> BoxFuture<'a, Result<GroupUse, JoinError>> {
        Box::pin(async { Ok(GroupUse::Paused) })
    }

    /// Returns whether a group has members of [`Coordinator::announce`]. Default: it has none.
    #[doc(hidden)]
    fn has_announced_members<'a>(&'a self, topic: &'a str, group: &'a str) -> BoxFuture<'a, Result<bool, JoinError>> {
        let _ = (topic, group);
        Box::pin(async { Ok(false) })
    }
}

/// A member of a group that joined through another protocol.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AnnouncedMember {
    /// The topic that it consumes.
    pub topic: String,
    /// Its group; a name without `/`.
    pub group: String,
    /// Its name, unique in its group.
    pub member: String,
}

/// A group that could not be joined. Trying again can help.
#[derive(Debug, thiserror::Error)]
#[error("members of the group can't be reached")]
pub struct JoinError(#[source] pub Box<dyn Error + Send + Sync>);

/// The connection of a member to its coordinator. Dropping `released` leaves the group. `assignments` ends when that is
/// done.
#[derive(Debug)]
pub struct Member {
    /// Which partitions the member gets and gives up, in order.
    pub assignments: mpsc::Receiver<Assignment>,
    /// Reports revoked partitions on which the member no longer works, so that another one can begin.
    pub released: mpsc::Sender<u32>,
}

/// A message of the coordinator to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignment {
    /// This partition is the member's until it is revoked.
    Assigned(u32),
    /// The member is to finish its work on this partition, and release it.
    Revoked(u32),
    /// The member's session expired, so other members may have all of its partitions.
    Lost,
}
