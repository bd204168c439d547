//! Asks the members that are up what they know of the cluster.

use std::collections::BTreeSet;

use futures::future::join_all;
use tiebeam_cluster::{Cluster, Member, RequestError};
use tiebeam_log::Groups;
use tiebeam_net::Identity;
use tiebeam_wire::{GroupId, NodeId, Role};

use super::message::Request;
use crate::probes::ADMINISTRATORS_ONLY;

/// What one member knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Knowledge {
    /// It has never seen the cluster founded.
    Nothing,
    /// It has been a member of the cluster, but has no log of `meta`.
    Memory,
    /// It has the log of `meta`, with these voters.
    Log(BTreeSet<NodeId>),
    /// It is starting, or didn't answer.
    Unknown,
    /// It can't be asked, because it has another number of partitions of workflows.
    OtherPartitions,
}

#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) node: NodeId,
    pub(super) name: String,
    pub(super) knowledge: Knowledge,
}

/// Returns the other members that are up.
pub(super) fn others_up(cluster: &Cluster) -> Vec<Member> {
    let mut members = cluster.members();
    members.retain(|member| member.live && member.node != cluster.node());
    members
}

/// Returns the answers of all other members that are up, or that would be with this core's number of partitions.
pub(super) async fn ask_all(cluster: &Cluster, groups: &Groups) -> Vec<Answer> {
    let answers = others_up(cluster).into_iter().map(|member| async move {
        let knowledge = ask(cluster, groups, &member).await;
        Answer { node: member.node, name: member.name, knowledge }
    });
    let mut answers = join_all(answers).await;

    for other in tiebeam_cluster::nodes_with_other_partitions(cluster) {
        let Identity { node, name, .. } = other.peer;
        answers.push(Answer { node, name, knowledge: Knowledge::OtherPartitions });
    }
    answers
}

async fn ask(cluster: &Cluster, groups: &Groups, member: &Member) -> Knowledge {
    // This comes first: a core that answers it has opened its replica of `meta`.
    let knowledge = match Request::KnowsCluster.send::<bool>(cluster, member.node).await {
        Ok(true) => Knowledge::Memory,
        Ok(false) => Knowledge::Nothing,
        // An earlier release doesn't know the request.
        Err(RequestError::Failed(reason)) if reason.contains(ADMINISTRATORS_ONLY) => Knowledge::Nothing,
        Err(_) => Knowledge::Unknown,
    };
    if member.role != Role::Core {
        return knowledge;
    }

    match groups.voters_known_to(member.node, GroupId::META).await {
        Ok(voters) if voters.is_empty() => knowledge,
        Ok(voters) => Knowledge::Log(voters.into_iter().collect()),
        Err(_) => Knowledge::Unknown,
    }
}
