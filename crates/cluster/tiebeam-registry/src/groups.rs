//! Process groups: which actors of all connected nodes belong together.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::message_types::describe_for;
use tiebeam_actor::{Actor, Addr, Dest, Handler, MessageTable, Pid, RemoteSignal};
use tiebeam_crdt::ReplicaId;
use tiebeam_wire::NodeId;

use crate::context::NodeContext;
use crate::multicast::Multicast;
use crate::replicated::{
    ClusterRegistryError, RegistryOperations, RegistrySchema, RegistryState, ReplicatedRegistry, check_name,
};
use crate::visible_entries::TopicFilter;
use crate::watch::{ChangeOf, MonitorHandle, RegistryWatch, WatchError};

/// The scope of groups that [`Groups::group`] returns.
pub const DEFAULT_SCOPE: &str = "default";

/// The scope of the groups that list the nodes with subscribers.
pub(crate) const PUBSUB_SCOPE: &str = "tiebeam.pubsub";

/// A message that a group can [broadcast](Group::broadcast): any type that is `Clone`, and the message of a `#[cast]`
/// method whose arguments are.
#[diagnostic::on_unimplemented(
    message = "a group can't broadcast `{Self}`, since it can't be cloned",
    note = "the message must be `Clone`, or belong to a `#[cast]` method whose arguments are all `Clone`"
)]
pub trait Broadcastable {
    /// Returns the copy that one member on this node gets.
    #[must_use]
    fn copy_for_member(&self) -> Self;
}

impl<M: Clone> Broadcastable for M {
    fn copy_for_member(&self) -> Self {
        self.clone()
    }
}

/// Gives access to the process groups of all connected nodes.
#[derive(Clone)]
pub struct Groups {
    node: Arc<dyn GroupsContext>,
}

/// Gives access to the groups of one scope.
#[derive(Clone)]
pub struct Scope {
    node: Arc<dyn GroupsContext>,
    name: String,
}

/// Addresses a group of actors of type `A`. Dropping it doesn't affect the group.
///
/// The type isn't checked: a member of another type doesn't receive the messages.
pub struct Group<A: Actor> {
    node: Arc<dyn GroupsContext>,
    scope: String,
    name: String,
    actor: PhantomData<fn() -> A>,
}

/// Counts the members and nodes to which a broadcast was sent. It doesn't say whether they handled it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Broadcast {
    /// Members on this node whose mailboxes accepted the message.
    pub here: usize,
    /// Members on this node that had a full mailbox, had ended or are of another type.
    pub missed_here: usize,
    /// Other nodes to which the message was sent, one frame each.
    pub nodes: usize,
    /// Other nodes to which the message could not be sent, because the members' table doesn't contain it, it is too
    /// large, or the connection was just lost.
    pub missed_nodes: usize,
}

/// Describes a change of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// An actor joined, or its node is connected again.
    Joined {
        /// The namespace of the group.
        scope: String,
        /// The name of the group within its scope.
        group: String,
        /// The actor that is a member now.
        member: Pid,
        /// How many times it joined since the last event about it.
        times: u32,
    },
    /// An actor left or ended, or its node was lost.
    Left {
        /// The namespace of the group.
        scope: String,
        /// The name of the group within its scope.
        group: String,
        /// The actor that was a member.
        member: Pid,
        /// How many times it left since the last event about it.
        times: u32,
    },
}

/// Yields the changes of a group or scope: first a join for each current member, then each change once.
///
/// For a slow reader, changes of the same member are merged. It doesn't see members that joined and left in between; a
/// member that left and rejoined is reported as left, then joined.
pub struct GroupEvents {
    watch: RegistryWatch<GroupsSchema>,
}

/// Describes why an actor could not leave a group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// The actor is not a member, or belongs to another node.
    #[error("{pid} is not a member of group {group:?} on this node")]
    NotMember {
        /// The actor that was to leave.
        pid: Pid,
        /// The name of the group within its scope.
        group: String,
    },
    /// The registry refused the change.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl LeaveError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            _ => false,
        }
    }
}

impl Groups {
    /// Gives access to the groups of a node.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn GroupsContext>) -> Self {
        Self { node }
    }

    /// Returns a scope. Scopes need not be created.
    #[must_use]
    pub fn scope(&self, name: impl Into<String>) -> Scope {
        Scope { node: Arc::clone(&self.node), name: name.into() }
    }

    /// Returns a group of [`DEFAULT_SCOPE`].
    #[must_use]
    pub fn group<A: Actor>(&self, name: impl Into<String>) -> Group<A> {
        self.scope(DEFAULT_SCOPE).group(name)
    }
}

impl Scope {
    /// Returns a group of this scope.
    #[must_use]
    pub fn group<A: Actor>(&self, name: impl Into<String>) -> Group<A> {
        Group { node: Arc::clone(&self.node), scope: self.name.clone(), name: name.into(), actor: PhantomData }
    }

    /// Returns the names of the groups that have members, in order.
    #[must_use]
    pub fn groups(&self) -> Vec<String> {
        let of_scope = |topic: &&(String, String)| topic.0 == self.name;
        let groups = |state: &mut RegistryState<GroupsSchema>| {
            state.entries.topics().filter(of_scope).map(|(_, group)| group.clone()).collect()
        };
        self.node.groups().read(groups)
    }

    /// Subscribes to the changes of all groups of this scope.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if this node already has 524,288 monitors and streams of groups.
    pub fn events(&self) -> Result<GroupEvents, WatchError> {
        let name = self.name.clone();
        let of_scope = TopicFilter::Matching(Box::new(move |(scope, _): &(String, String)| *scope == name));
        Ok(GroupEvents { watch: RegistryWatch::new(&self.node, of_scope)? })
    }

    /// Sends the changes of all groups of this scope to an actor of this node, as messages, until the actor ends.
    /// While its mailbox is full, changes wait and are merged as for [`GroupEvents`].
    ///
    /// # Errors
    /// As [`Scope::events`].
    pub fn monitor<B: Handler<GroupEvent, Reply = ()>>(&self, watcher: &Addr<B>) -> Result<MonitorHandle, WatchError> {
        Ok(self.events()?.watch.notify(watcher, event))
    }
}

impl<A: Actor> Group<A> {
    /// Adds an actor of this node to the group. An actor that is a member already is counted once more.
    ///
    /// # Errors
    /// [`ClusterRegistryError`]; then nothing was changed.
    pub fn join(&self, member: &Addr<A>) -> Result<(), ClusterRegistryError> {
        let pid = member.pid();
        let key = self.key(member.pid());
        check_name("scope", &self.scope)?;
        check_name("group", &self.name)?;
        if !self.node.system().is_alive(pid) {
            return Err(ClusterRegistryError::NoProc { pid });
        }
        self.node.groups().change(&self.node, pid, &key, |state| {
            let times = state.entries.get(&self.topic(), &pid).copied().unwrap_or(0);
            Ok(Some(times.saturating_add(1)))
        })
    }

    /// Removes one membership of an actor of this node.
    ///
    /// # Errors
    /// [`LeaveError::NotMember`] if the actor isn't a member.
    pub fn leave(&self, member: &Addr<A>) -> Result<(), LeaveError> {
        let pid = member.pid();
        let key = self.key(member.pid());
        self.node.groups().change(&self.node, pid, &key, |state| {
            let times = state.entries.get(&self.topic(), &pid).filter(|_| state.owner(&key).is_some());
            match times {
                Some(times) => Ok(Some(times - 1).filter(|times| *times > 0)),
                None => Err(LeaveError::NotMember { pid, group: self.name.clone() }),
            }
        })
    }

    /// Returns the members in order of their pids, each as often as it joined.
    #[must_use]
    pub fn members(&self) -> Vec<Addr<A>> {
        self.members_matching(|_| true)
    }

    /// Returns the members on this node, like [`Group::members`].
    #[must_use]
    pub fn local_members(&self) -> Vec<Addr<A>> {
        let me = self.node.me().node;
        self.members_matching(|pid| pid.node == me)
    }

    /// Sends a message once to every member, however often it joined. Never waits.
    ///
    /// The message is encoded once and sent as one frame to each other node with members. Members on this node get
    /// clones. A member whose mailbox is full misses the message.
    pub fn broadcast<M>(&self, message: M) -> Broadcast
    where
        A: Handler<M>,
        M: Broadcastable + Send + 'static,
    {
        let me = self.node.me().node;
        let system = &self.node.system();
        let pids = self.pids();
        let mut sent = Broadcast::default();

        let nodes: BTreeSet<ReplicaId> = pids
            .iter()
            .filter(|(pid, _)| pid.node != me)
            .map(|(pid, _)| ReplicaId::new(pid.node, pid.incarnation))
            .collect();
        if !nodes.is_empty() {
            let receivers: Vec<NodeId> = nodes.iter().map(|to| to.node).collect();
            let format = system.format_for(receivers.iter().copied());
            sent.nodes = MessageTable::<A>::encode_as(format, &message).map_or(0, |(tag, body)| {
                let (scope, group) = self.topic();
                let mut body = Bytes::from(body);
                describe_for(system, &receivers, &mut body);
                let frame = Multicast::Broadcast { from: system.sender(), scope, group, tag, body };
                self.node.multicast(nodes.iter().copied().collect(), system.sender(), &frame)
            });
            sent.missed_nodes = nodes.len() - sent.nodes;
        }

        for (pid, _) in pids.iter().filter(|(pid, _)| pid.node == me) {
            match system.addr::<A>(*pid).try_cast(message.copy_for_member()) {
                Ok(()) => sent.here += 1,
                Err(_) => sent.missed_here += 1,
            }
        }
        sent
    }

    /// Subscribes to the changes of this group.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if this node already has 524,288 monitors and streams of groups.
    pub fn events(&self) -> Result<GroupEvents, WatchError> {
        Ok(GroupEvents { watch: RegistryWatch::new(&self.node, TopicFilter::One(self.topic()))? })
    }

    /// Sends the changes of this group to an actor of this node, as [`Scope::monitor`] does.
    ///
    /// # Errors
    /// As [`Group::events`].
    pub fn monitor<B: Handler<GroupEvent, Reply = ()>>(&self, watcher: &Addr<B>) -> Result<MonitorHandle, WatchError> {
        Ok(self.events()?.watch.notify(watcher, event))
    }

    /// Returns the group's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    fn topic(&self) -> (String, String) {
        (self.scope.clone(), self.name.clone())
    }

    fn key(&self, member: Pid) -> Membership {
        Membership { scope: self.scope.clone(), group: self.name.clone(), member }
    }

    fn pids(&self) -> Vec<(Pid, u32)> {
        members(&*self.node, &self.topic())
    }

    fn members_matching(&self, is_wanted: impl Fn(&Pid) -> bool) -> Vec<Addr<A>> {
        let pids = self.pids().into_iter().filter(|(pid, _)| is_wanted(pid));
        pids.flat_map(|(pid, times)| (0..times).map(move |_| pid)).map(|pid| self.node.system().addr(pid)).collect()
    }
}

impl GroupEvents {
    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<GroupEvent> {
        self.watch.next().await.map(event)
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Scope({:?})", self.name)
    }
}

impl<A: Actor> fmt::Debug for Group<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Group({:?} of {:?})", self.name, self.scope)
    }
}

impl fmt::Debug for GroupEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupEvents").finish_non_exhaustive()
    }
}

impl<A: Actor> Clone for Group<A> {
    fn clone(&self) -> Self {
        Self { node: Arc::clone(&self.node), scope: self.scope.clone(), name: self.name.clone(), actor: PhantomData }
    }
}

/// A node with process groups.
pub trait GroupsContext: NodeContext {
    /// Returns the registry of memberships.
    fn groups(&self) -> &ReplicatedRegistry<GroupsSchema>;
}

/// A membership of one actor in one group. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Membership {
    /// The namespace of the group.
    pub scope: String,
    /// The name of the group within its scope.
    pub group: String,
    /// The actor that has joined.
    pub member: Pid,
}

/// Describes the registry of memberships; its values count how often an actor joined.
#[derive(Debug)]
pub struct GroupsSchema;

/// The operations of the registry of memberships.
pub static OPERATIONS: RegistryOperations<dyn GroupsContext> = RegistryOperations::of::<GroupsSchema>();

impl RegistrySchema for GroupsSchema {
    type Key = Membership;
    type Value = u32;
    type Topic = (String, String);
    type Entry = Pid;
    type Node = dyn GroupsContext;

    const LANE: u8 = 0;
    const NAME: &'static str = "groups";

    fn locate(key: &Membership) -> ((String, String), Pid) {
        ((key.scope.clone(), key.group.clone()), key.member)
    }

    fn owner(key: &Membership, _: &u32) -> Pid {
        key.member
    }

    fn registry(node: &dyn GroupsContext) -> &ReplicatedRegistry<Self> {
        node.groups()
    }

    /// A node that drains still serves its clients, who would otherwise hear nothing. It also still changes
    /// shared data.
    fn outlasts_drain(key: &Membership) -> bool {
        key.scope == PUBSUB_SCOPE || (key.scope == "tiebeam" && key.group == "shared-data")
    }
}

/// Returns the members of a group and how often each joined.
#[must_use]
pub fn members(node: &dyn GroupsContext, topic: &(String, String)) -> Vec<(Pid, u32)> {
    node.groups().read(|state| state.entries.of_topic(topic).map(|(pid, times)| (*pid, *times)).collect())
}

/// Delivers a message of another node to this node's members of a group.
pub fn deliver(node: &dyn GroupsContext, from: Pid, topic: (String, String), tag: u32, body: &Bytes) {
    for (pid, _) in members(node, &topic).into_iter().filter(|(pid, _)| pid.node == node.me().node) {
        let to = Dest::Pid(pid);
        let body = body.clone();
        node.system().deliver(from.node, RemoteSignal::Message { from, to, tag, body, reply: None, deadline_ms: 0 });
    }
}

fn event(change: ChangeOf<GroupsSchema>) -> GroupEvent {
    let (scope, group) = change.topic;
    let member = change.key;
    let before = change.before.unwrap_or(0);
    let after = change.after.unwrap_or(0);
    if after > before {
        GroupEvent::Joined { scope, group, member, times: after - before }
    } else {
        GroupEvent::Left { scope, group, member, times: before - after }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId, codec};

    use super::*;

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn membership_is_golden() {
        let member = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };
        let membership = Membership { scope: "s".into(), group: "g".into(), member };
        assert_eq!(codec::encode(1, &membership), [1, 1, b's', 1, b'g', 2, 3, 4]);
    }
}
