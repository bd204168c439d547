use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, Instant};

use super::Ticket;

/// An assignment strategy that a member supports, with its metadata for the leader.
pub type Protocol = (String, Bytes);

/// A member's request to join.
#[derive(Clone, Debug, Default)]
pub struct Join {
    /// Empty for a new member.
    pub member: String,
    /// The name of a static member, which keeps its partitions when it restarts.
    pub instance: Option<String>,
    /// The client's id, which it chooses itself.
    pub client: String,
    /// The address of the client's machine.
    pub host: String,
    /// How long the member may be silent.
    pub session_timeout: Duration,
    /// How long the member may take to join again.
    pub rebalance_timeout: Duration,
    /// The protocol type, `consumer` for consumers.
    pub protocol_type: String,
    /// In the order of preference.
    pub protocols: Vec<Protocol>,
    /// The id that a new member gets.
    pub new_id: String,
    /// Whether a new member must join a second time with its id, so that one that retries isn't counted twice.
    pub must_know_id: bool,
}

/// A new generation, as one member learns of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAnswer {
    /// The number of the generation.
    pub generation: i32,
    /// What kind of group it is.
    pub protocol_type: String,
    /// The assignment strategy that all members support.
    pub protocol: String,
    /// The id of the member that assigns the partitions.
    pub leader: String,
    /// The id of the member that gets this answer.
    pub member: String,
    /// All members if this one is the leader, else empty.
    pub members: Vec<JoinedMember>,
}

/// A member as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    /// The id by which the leader addresses the member's assignment.
    pub id: String,
    /// The name of a static member.
    pub instance: Option<String>,
    /// Its metadata for the assignment strategy.
    pub metadata: Bytes,
}

/// A member as administrators see it.
#[derive(Clone, Debug)]
pub struct MemberView<'a> {
    /// The id that the coordinator gave the member. A static member gets a new one with each restart.
    pub id: &'a str,
    /// The name of a static member.
    pub instance: Option<&'a str>,
    /// The client's id, which it chooses itself.
    pub client: &'a str,
    /// The address of the client's machine.
    pub host: &'a str,
    /// How long it may be silent.
    pub session_timeout: Duration,
    /// How long it may take to join again.
    pub rebalance_timeout: Duration,
    /// Its metadata for the assignment strategy.
    pub metadata: Bytes,
    /// The assignment that it got from the leader.
    pub assignment: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) instance: Option<String>,
    pub(super) client: String,
    pub(super) host: String,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) protocols: Vec<Protocol>,
    #[serde(skip)]
    pub(super) last_contact: Instant,
    /// The join request that waits for the next generation.
    #[serde(skip)]
    pub(super) joining: Option<Ticket>,
    /// The sync request that waits for the leader's assignment.
    #[serde(skip)]
    pub(super) syncing: Option<Ticket>,
    pub(super) assignment: Bytes,
    /// The partitions of its assignment that it wasn't told of, since they were offline.
    pub(super) withheld: BTreeSet<GroupId>,
}

impl Member {
    pub(super) fn new(now: Instant, join: Join) -> Self {
        let Join { instance, client, host, session_timeout, rebalance_timeout, protocols, .. } = join;
        Self {
            instance,
            client,
            host,
            session_timeout,
            rebalance_timeout,
            protocols,
            last_contact: now,
            joining: None,
            syncing: None,
            assignment: Bytes::new(),
            withheld: BTreeSet::new(),
        }
    }

    pub(super) const fn record_contact(&mut self, now: Instant) {
        self.last_contact = now;
    }

    /// Returns when the session expires. It can't expire while a request of the member waits.
    pub(super) fn session_end(&self) -> Option<Instant> {
        let waits = self.joining.is_some() || self.syncing.is_some();
        (!waits).then(|| self.last_contact + self.session_timeout)
    }

    /// Before the group has chosen a protocol that this member supports, it is that for its favourite.
    pub(super) fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol).or_else(|| self.protocols.first());
        found.map(|(_, metadata)| metadata.clone()).unwrap_or_default()
    }

    pub(super) fn view<'a>(&'a self, id: &'a str, protocol: &str) -> MemberView<'a> {
        MemberView {
            id,
            instance: self.instance.as_deref(),
            client: &self.client,
            host: &self.host,
            session_timeout: self.session_timeout,
            rebalance_timeout: self.rebalance_timeout,
            metadata: self.metadata(protocol),
            assignment: self.assignment.clone(),
        }
    }
}
