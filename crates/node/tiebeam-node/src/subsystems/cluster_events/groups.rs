//! Records new leaders of Raft groups.

use serde_json::json;
use tiebeam_subsystem::{Context, Occurrence, Replicas};
use tiebeam_wire::GroupId;

use super::membership::name_of;

/// The core has become the leader of Raft groups. The group `meta` gets an event of its own.
///
/// Gathered data: `groups`; `previous`: the former leader, if known.
const LEADER_CHANGED_EVENT: &str = "leader.changed";

/// Records the groups of which this node has become the leader. Never returns.
pub(super) async fn observe_leaders(context: &Context, replicas: &Replicas) {
    loop {
        let won = replicas.groups().elections_won().await;
        let members = context.cluster.members();
        for (group, previous) in won {
            let name = replicas.name(group).unwrap_or_else(|| group.to_string());
            let previous = previous.map(|node| name_of(&members, node));
            // The key store gets an event of its own, since everything else depends on it.
            let series = format!("{} {previous:?}", group == GroupId::META);
            let occurrence = Occurrence::new(LEADER_CHANGED_EVENT, "groups", &name).in_series(&series);
            context.aggregator.add(occurrence, json!({ "previous": previous }));
        }
    }
}
