//! Leaves offline partitions out of the assignments of consumers until they are back.
//!
//! A partition stores the offsets of its groups. A consumer asks for the offsets of all its partitions at once, and
//! some clients read none of them while one offset is unavailable. An answer of "no offset" would make them skip or
//! repeat records.
//!
//! The group keeps the leader's whole assignment. A member that joins again gets what has been left out.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::classic::Synced;
use tiebeam_kafka_groups::embedded::{Assignment, CONSUMER};
use tiebeam_kafka_groups::{Caller, Group};
use tiebeam_wire::GroupId;

use crate::broker::Broker;
use crate::coordinator::HostedGroup;

/// The strategies whose assignments mean only their partitions. Kafka Streams repeats these in data of its own.
const STRATEGIES: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

impl Broker {
    /// Returns the assignment of `caller` without its offline partitions, and notes those in the group.
    pub(super) async fn withhold_offline(&self, hosted: &HostedGroup, caller: Caller<'_>, synced: &Synced) -> Bytes {
        // A coordinator that assigns the partitions itself has left them out already.
        if hosted.view(|group| matches!(group, Group::Classic(_))) != Ok(true) {
            return synced.assignment.clone();
        }
        let mut withheld = BTreeSet::new();
        let assignment = self.without_offline(synced, &mut withheld).await;
        if !withheld.is_empty() {
            let group = hosted.name();
            let member = caller.member;
            let partitions = withheld.len();
            tracing::warn!(group, member, partitions, "member gets its offline partitions when they are back");
        }
        // After an error the member is no longer here, which its next heartbeat tells it.
        let _ = hosted.change(|group| group.classic().map(|group| group.withhold(caller, withheld)));
        assignment.unwrap_or_else(|| synced.assignment.clone())
    }

    /// Returns `None` if the assignment stays as it is.
    async fn without_offline(&self, synced: &Synced, withheld: &mut BTreeSet<GroupId>) -> Option<Bytes> {
        if synced.protocol_type != CONSUMER || !STRATEGIES.contains(&synced.protocol.as_str()) {
            return None;
        }
        let health = self.topics.replica_sets().await;
        health.values().find(|set| set.is_offline)?;
        let mut assignment = Assignment::decode(&synced.assignment)?;
        for (topic, partitions) in &mut assignment.topics {
            let Ok(entry) = self.topics.entry(topic).await else { continue };
            partitions.retain(|number| {
                let partition = usize::try_from(*number).ok().and_then(|number| entry.meta.partitions.get(number));
                let offline =
                    partition.filter(|partition| health.get(&partition.group).is_some_and(|set| set.is_offline));
                withheld.extend(offline.map(|partition| partition.group));
                offline.is_none()
            });
        }
        assignment.topics.retain(|(_, partitions)| !partitions.is_empty());
        (!withheld.is_empty()).then(|| assignment.encode())
    }

    /// Asks a member to join again if one of its `withheld` partitions is back, or deleted.
    pub(super) async fn check_still_offline(&self, withheld: &BTreeSet<GroupId>) -> Result<(), ResponseError> {
        if withheld.is_empty() {
            return Ok(());
        }
        let health = self.topics.replica_sets().await;
        let are_offline = withheld.iter().all(|group| health.get(group).is_some_and(|set| set.is_offline));
        if are_offline { Ok(()) } else { Err(ResponseError::RebalanceInProgress) }
    }
}
