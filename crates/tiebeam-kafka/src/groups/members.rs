//! Announces the members of groups to the cluster. Tools can show them then, and refuse to move the offsets of an
//! active group.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ConsumerProtocolSubscription;
use kafka_protocol::protocol::{Decodable, Message};
use tiebeam_kafka_groups::Group;
use tiebeam_topics::Topics;
use tiebeam_topics::group::AnnouncedMember;

use crate::coordinator::Coordinator;

/// How long to collect changes before an announcement, since members that start together join one by one.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// How often unchanged members are announced again. An announcement can expire while the key store is unavailable.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Announces the members of all groups whenever they change. Never returns.
pub(crate) async fn announce(topics: Topics, coordinator: Coordinator) {
    let mut announced = BTreeSet::new();
    loop {
        match announced.is_empty() {
            true => coordinator.members_changed().await,
            // The members are announced in both cases.
            false => _ = tiebeam_world::timeout(REFRESH_INTERVAL, coordinator.members_changed()).await,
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

fn members(coordinator: &Coordinator) -> BTreeSet<AnnouncedMember> {
    let subscriptions = |group: &Group| -> Vec<(String, Vec<String>)> {
        group.members().map(|member| (member.id.to_owned(), subscribed(member.metadata))).collect()
    };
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
fn subscribed(mut metadata: Bytes) -> Vec<String> {
    let Ok(version) = metadata.try_get_i16() else { return Vec::new() };
    let version = version.clamp(0, ConsumerProtocolSubscription::VERSIONS.max);
    let subscription = ConsumerProtocolSubscription::decode(&mut metadata, version);
    subscription.map(|found| found.topics.iter().map(|topic| topic.to_string()).collect()).unwrap_or_default()
}
