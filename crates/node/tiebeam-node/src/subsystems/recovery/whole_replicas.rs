//! Finds out whether the other cores have all that a core with damaged data has held.
//!
//! That core can't read which groups it had. So it looks at every group of the cluster, with the requests of a
//! recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_cluster::Cluster;
use tiebeam_kv::Kv;
use tiebeam_layout::workflow_group;
use tiebeam_log::{Client, ReplicaLog, ReplicaLogState, Route};
use tiebeam_net::Tier;
use tiebeam_wire::{GroupId, NodeId, Role};

use super::message::{self, Inventory, Report, Request};
use crate::tier::TIER;

/// How long a core with damaged data waits for the others, which may be starting too. Then its start fails, and nothing
/// is set aside.
const WAIT_TIME_MAX: Duration = Duration::from_secs(30);

/// The pause before it asks them again.
const ASK_PAUSE: Duration = Duration::from_millis(500);

/// How long it waits for a leader of `meta` each time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Why setting the data aside could lose some of it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("the other cores don't answer, or have no majority; hint: start them, and then this core")]
    NoMajority,
    #[error("{0} has no replica on another core")]
    OnlyReplica(String),
    #[error("the whole replicas of {0} on the cores that answer are no majority")]
    TooFewReplicas(String),
}

/// Waits until each group that this core may have held has a majority of whole replicas on other cores.
pub(crate) async fn wait_for(cluster: &Cluster) -> Result<(), Obstacle> {
    let began = tiebeam_world::now();
    loop {
        let Err(obstacle) = check(cluster).await else { return Ok(()) };
        if matches!(obstacle, Obstacle::OnlyReplica(_)) || tiebeam_world::now().since(began) >= WAIT_TIME_MAX {
            return Err(obstacle);
        }
        tracing::debug!(%obstacle, "damaged data can't be set aside yet");
        tiebeam_world::sleep(ASK_PAUSE).await;
    }
}

async fn check(cluster: &Cluster) -> Result<(), Obstacle> {
    let mut members = cluster.members();
    members.retain(|member| member.live && member.role == Role::Core && member.node != cluster.node());
    let cores: Vec<NodeId> = members.iter().map(|core| core.node).filter(|core| !cluster.is_foreign(*core)).collect();

    // After a linearizable read, the leader's inventory has every topic that was ever acknowledged.
    let client = Client::new(Arc::new(cluster.clone()));
    let kv = Kv::new(client.clone(), Route { group: GroupId::META, replicas: cores.clone() });
    if cores.is_empty() || !matches!(tiebeam_world::timeout(LEADER_TIMEOUT, kv.revision()).await, Ok(Ok(_))) {
        return Err(Obstacle::NoMajority);
    }
    let leader = client.leader_hint(GroupId::META).ok_or(Obstacle::NoMajority)?;
    let inventory = message::send(cluster, leader, &Request::Inventory).await;
    let inventory = inventory.map_err(|error| {
        tracing::debug!(%leader, %error, "leader of `meta` hasn't listed the groups");
        Obstacle::NoMajority
    })?;

    let answers = join_all(cores.iter().map(|core| message::send::<Report>(cluster, *core, &Request::Report))).await;
    let reports = cores.into_iter().zip(answers).filter_map(|(core, answer)| Some((core, answer.ok()?))).collect();

    check_all(cluster.node(), &inventory, tiebeam_cluster::workflow_partitions(cluster), &reports)
}

fn check_all(
    damaged: NodeId,
    inventory: &Inventory,
    partitions: u32,
    reports: &BTreeMap<NodeId, Report>,
) -> Result<(), Obstacle> {
    let have_all_answered = inventory.cores.iter().all(|core| *core == damaged || reports.contains_key(core));

    for (group, name) in groups(inventory, partitions) {
        if have_all_answered && reports.values().all(|report| report.log(group).is_none()) {
            return Err(Obstacle::OnlyReplica(name));
        }
        if !is_whole_without(damaged, group, reports) {
            return Err(Obstacle::TooFewReplicas(name));
        }
    }
    Ok(())
}

/// Returns all groups of the cluster, each with the name of what it stores. Workflows have so many `partitions`.
fn groups(inventory: &Inventory, partitions: u32) -> Vec<(GroupId, String)> {
    let mut groups = vec![(GroupId::META, "the key store".to_owned())];
    if TIER == Tier::Cluster {
        return groups;
    }

    for partition in 0..partitions {
        groups.push((workflow_group(partition), "a partition of the workflows".to_owned()));
    }
    for (topic, partitions) in &inventory.topics {
        groups.extend(partitions.iter().map(|group| (*group, format!("a partition of topic {topic}"))));
    }
    groups
}

/// Returns whether `group` needs nothing from the core `damaged`. A committed entry is on a majority of the voters, and
/// so on one member of any other majority.
fn is_whole_without(damaged: NodeId, group: GroupId, reports: &BTreeMap<NodeId, Report>) -> bool {
    let is_whole = |log: &&ReplicaLog| log.state == ReplicaLogState::Open && log.last.is_some();
    let whole: BTreeMap<NodeId, &ReplicaLog> =
        reports.iter().filter_map(|(core, report)| Some((*core, report.log(group).filter(is_whole)?))).collect();

    let newest = whole.values().max_by_key(|log| log.last);
    let Some(newest) = newest.filter(|log| !log.voters.is_empty()) else { return false };
    if !newest.voters.iter().any(|voters| voters.contains(&damaged)) {
        return true;
    }

    let has_majority =
        |voters: &BTreeSet<NodeId>| 2 * voters.iter().filter(|voter| whole.contains_key(voter)).count() > voters.len();
    newest.voters.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use tiebeam_layout::WORKFLOW_PARTITIONS;

    use tiebeam_log::LogPosition;

    use super::*;

    const GROUP: GroupId = GroupId(7);

    /// Returns a replica whose log ends at `index`, with these sets of voters.
    fn replica(index: u64, voters: &[&[u64]]) -> ReplicaLog {
        let last = Some(LogPosition { term: 1, leader: NodeId(2), index });
        let voters = voters.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect();
        ReplicaLog { group: GROUP, last, committed: last, voters, state: ReplicaLogState::Open }
    }

    /// Core 1 is damaged, and the cores from 2 on have `replicas`.
    fn is_whole(replicas: Vec<ReplicaLog>) -> bool {
        let report = |log| Report { logs: vec![log], ..Report::default() };
        let reports = (2..).map(NodeId).zip(replicas.into_iter().map(report)).collect();
        is_whole_without(NodeId(1), GROUP, &reports)
    }

    #[test]
    fn whole_replicas_must_be_a_majority_of_each_set_of_voters() {
        let twice = |voters: &[&[u64]]| is_whole(vec![replica(5, voters), replica(5, voters)]);
        assert!(twice(&[&[1, 2, 3]]));
        assert!(!twice(&[&[1, 2, 3, 4]]));
        assert!(!twice(&[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!is_whole(vec![replica(5, &[&[1, 2]])]));
        assert!(!is_whole(Vec::new()));
    }

    #[test]
    fn empty_outdated_and_stopped_replicas_are_not_whole() {
        let whole = replica(5, &[&[1, 2, 3]]);
        let empty = ReplicaLog { last: None, ..whole.clone() };
        let outdated = ReplicaLog { state: ReplicaLogState::Outdated, ..whole.clone() };
        let stopped = ReplicaLog { state: ReplicaLogState::Stopped, ..whole.clone() };
        for other in [empty, outdated, stopped] {
            assert!(!is_whole(vec![whole.clone(), other]));
        }
    }

    #[test]
    fn newest_log_tells_whether_the_damaged_core_votes() {
        assert!(is_whole(vec![replica(5, &[&[2, 3, 4]])]));
        assert!(!is_whole(vec![replica(5, &[&[2]]), replica(9, &[&[1, 3]])]));
    }

    #[test]
    fn missing_replica_is_final_only_if_all_cores_have_answered() {
        let inventory = Inventory { cores: [1, 2, 3].map(NodeId).into(), ..Inventory::default() };
        let check = |answered: &[u64]| {
            let reports = answered.iter().map(|core| (NodeId(*core), Report::default())).collect();
            check_all(NodeId(1), &inventory, WORKFLOW_PARTITIONS, &reports)
        };
        assert_eq!(check(&[2]), Err(Obstacle::TooFewReplicas("the key store".to_owned())));
        assert_eq!(check(&[2, 3]), Err(Obstacle::OnlyReplica("the key store".to_owned())));
    }
}
