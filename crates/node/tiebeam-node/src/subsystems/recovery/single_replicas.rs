//! Reports the data that a recovery has left with one replica. Without further cores nothing else would: a cluster of
//! one core counts as fully replicated.

use std::future::ready;
use std::sync::Arc;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::{GroupHealth, ProblemKind};
use tiebeam_subsystem::{Check, ClusterState};

use crate::lost_cores::LostCores;

/// After `tiebeam cluster recover`, a Raft group that should have more voters has only one.
const SINGLE_REPLICA: ProblemType = ProblemType::warning("single_replica", "cluster", Area::Groups);

pub(super) fn check(lost: Arc<LostCores>) -> Check {
    Check::of_cluster("recovery", &[SINGLE_REPLICA], move |state: ClusterState| {
        let was_recovered = !lost.watch().borrow().is_empty();
        let problem = if was_recovered { find(&state.view.cluster, &state.health.groups) } else { None };
        ready(Ok(Vec::from_iter(problem)))
    })
}

fn find(cluster: &str, groups: &[GroupHealth]) -> Option<ClusterProblem> {
    let has_one_voter = |group: &&GroupHealth| group.replicas.iter().filter(|replica| replica.votes).count() == 1;
    // A topic may have one replica on purpose.
    let wants_more = |group: &&GroupHealth| group.topic.is_none() || group.is(ProblemKind::UnderReplicated);
    let example = &groups.iter().filter(has_one_voter).find(wants_more)?.name;
    let what = format!("since a recovery, data such as {example} has one replica, and would be lost with its disk");
    Some(SINGLE_REPLICA.of(cluster, what, "start cores with new ids, and add them with tiebeam cluster add"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn is_reported(topic: Option<&str>, votes: &[bool], conditions: &[&str]) -> bool {
        let replica = |votes: &bool| json!({ "node": 1, "state": "in_sync", "votes": votes, "stays": true });
        let replicas: Vec<_> = votes.iter().map(replica).collect();
        let group = json!({ "group": 1, "name": "a", "topic": topic, "replicas": replicas, "conditions": conditions });
        find("shop", &[serde_json::from_value(group).unwrap()]).is_some()
    }

    #[test]
    fn group_is_reported_until_a_second_replica_votes_unless_it_wants_only_one() {
        assert!(is_reported(None, &[true], &[]));
        assert!(is_reported(Some("orders"), &[true, false], &["under_replicated"]));
        assert!(!is_reported(None, &[true, true], &[]));
        assert!(!is_reported(Some("scratch"), &[true], &[]));
    }
}
