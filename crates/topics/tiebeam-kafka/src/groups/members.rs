//! Names the members of groups, and announces them to the cluster. Tools can show them then, and refuse to move the
//! offsets of an active group.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tiebeam_kafka_groups::Group;
use tiebeam_kafka_groups::embedded::Subscription;
use tiebeam_topics::Topics;
use tiebeam_topics::group::AnnouncedMember;

use crate::broker::Broker;
use crate::coordinator::Coordinator;
use crate::shape::ENTRIES_MAX;

/// How long to collect changes before an announcement, since members that start together join one by one.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// How often unchanged members are announced again. An announcement can expire while the key store is unavailable.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The longest name of a client that is kept, in bytes. A longer one is cut.
const NAME_BYTES_MAX: usize = 128;

pub(super) fn client_name(client: &str) -> String {
    client[..client.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

pub(super) fn new_member_id(client: &str) -> String {
    format!("{}-{:016x}{:016x}", client_name(client), tiebeam_world::random(), tiebeam_world::random())
}

/// Announces the members of all groups whenever they change. Never returns.
pub(crate) async fn announce(topics: Topics, coordinator: Coordinator) {
    let mut announced = BTreeSet::new();
    loop {
        // After a restart there are members that were never announced here.
        if announced.is_empty() && members(&coordinator).is_empty() {
            coordinator.members_changed().await;
        } else {
            // The members are announced whether they have changed or not.
            let _ = tiebeam_world::timeout(REFRESH_INTERVAL, coordinator.members_changed()).await;
        }
        tiebeam_world::sleep(DEBOUNCE).await;

        let members = members(&coordinator);
        if members.is_empty() && announced.is_empty() {
            continue;
        }
        match topics.announce_members(members.clone()).await {
            Ok(()) => announced = members,
            Err(error) => tracing::debug!(%error, "members of Kafka's groups can't be announced, trying again"),
        }
    }
}

impl Broker {
    /// Announces the members without the usual delay, so that those that have just left don't prevent a deletion.
    pub(crate) async fn announce_now(&self) -> Result<(), ResponseError> {
        let announced = self.topics.announce_members(members(&self.coordinator)).await;
        announced.map_err(|_| ResponseError::CoordinatorNotAvailable)
    }

    /// Returns whether a group has members that read `topic`, be they Kafka's clients or Tiebeam's own consumers.
    pub(super) async fn has_announced_members(&self, topic: &str, group: &str) -> Result<bool, ResponseError> {
        let members = self.topics.group_members(topic).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        Ok(members.iter().any(|(joined, _)| joined == group))
    }
}

/// Returns the id of each member with the topics to which it subscribes.
pub(super) fn subscriptions(group: &Group) -> Vec<(String, Vec<String>)> {
    match group {
        Group::Classic(group) => {
            group.members().map(|member| (member.id.to_owned(), subscribed(member.metadata))).collect()
        }
        Group::Consumer(group) => group
            .members()
            .iter()
            .map(|(id, member)| (id.clone(), group.topics_of(member).cloned().collect()))
            .collect(),
    }
}

fn members(coordinator: &Coordinator) -> BTreeSet<AnnouncedMember> {
    let mut members = BTreeSet::new();
    // Keys of members use a slash as separator, so such groups can't be announced.
    for (group, found) in coordinator.list(subscriptions).into_iter().filter(|(group, _)| !group.contains('/')) {
        for (member, topics) in found {
            members.extend(topics.into_iter().map(|topic| AnnouncedMember {
                topic,
                group: group.clone(),
                member: member.clone(),
            }));
        }
    }
    members
}

/// Returns the topics to which a consumer subscribes; none for groups of other programs, whose metadata has another
/// format.
pub(crate) fn subscribed(metadata: Bytes) -> Vec<String> {
    let topics = Subscription::decode(&metadata).map(|subscription| subscription.topics);
    topics.filter(|topics| topics.len() <= ENTRIES_MAX).into_iter().flatten().map(str::to_owned).collect()
}
