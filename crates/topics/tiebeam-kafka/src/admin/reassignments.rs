//! Moves the replicas of partitions to other nodes (KIP-455).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, TopicName,
};
use tiebeam_topics::kafka::Assignment;
use tiebeam_wire::NodeId;

use super::refusal::{Refusal, nodes_of, outcome, partition_of, refusal_of, refusal_to_place};
use crate::broker::Broker;
use crate::brokers::broker_ids;

/// Whether a reassignment may change the number of a partition's replicas (KIP-860).
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplicaCount {
    MayChange,
    MustStay,
}

impl Broker {
    pub(crate) async fn alter_reassignments(
        &self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let may_change = request.allow_replication_factor_change;
        let count = if may_change { ReplicaCount::MayChange } else { ReplicaCount::MustStay };
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let results = self.reassign(&topic, count).await;
            let results = results.unwrap_or_else(|refusal| vec![Err(refusal); topic.partitions.len()]);
            let partitions = topic.partitions.iter().zip(results).map(|(asked, result)| {
                let (code, reason) = outcome(&result);
                let answer = ReassignablePartitionResponse::default().with_partition_index(asked.partition_index);
                answer.with_error_code(code).with_error_message(reason)
            });
            let answer = ReassignableTopicResponse::default().with_partitions(partitions.collect());
            responses.push(answer.with_name(topic.name));
        }
        let answer = AlterPartitionReassignmentsResponse::default().with_error_message(None);
        answer.with_allow_replication_factor_change(may_change).with_responses(responses)
    }

    /// Returns the result for each partition that is `asked` for.
    async fn reassign(
        &self,
        asked: &ReassignableTopic,
        count: ReplicaCount,
    ) -> Result<Vec<Result<(), Refusal>>, Refusal> {
        let admin = self.replica_admin()?;
        let topic = self.topics.find_latest(&asked.name).await.map_err(|error| refusal_of(&error))?;
        let present = admin.assignments(std::slice::from_ref(&topic)).await.map_err(|error| refusal_of(&error))?;
        let change = |asked: &ReassignablePartition| {
            let group = partition_of(&topic, asked.partition_index)?.group;
            Ok((group, next_assignment(&present[&group], asked, count)?))
        };
        let changes: Vec<Result<_, Refusal>> = asked.partitions.iter().map(change).collect();
        let stored = admin.reassign(&topic.name, changes.iter().flatten().cloned().collect()).await;
        let mut stored = stored.map_err(|error| refusal_to_place(&error))?.into_iter();
        let mut next = || stored.next().unwrap_or(Ok(())).map_err(|why| (ResponseError::InvalidReplicaAssignment, why));
        Ok(changes.into_iter().map(|change| change.and_then(|_| next())).collect())
    }

    /// Lists the partitions that move, also those that the cluster moves by itself.
    pub(crate) async fn list_reassignments(
        &self,
        request: ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        let ongoing = self.ongoing_reassignments(request.topics.as_deref()).await;
        let (code, reason) = outcome(&ongoing);
        let answer = ListPartitionReassignmentsResponse::default().with_error_code(code).with_error_message(reason);
        answer.with_topics(ongoing.unwrap_or_default())
    }

    async fn ongoing_reassignments(
        &self,
        asked: Option<&[ListPartitionReassignmentsTopics]>,
    ) -> Result<Vec<OngoingTopicReassignment>, Refusal> {
        let topics = self.listed_topics().await.map_err(|error| refusal_of(&error))?;
        let assignments = self.replica_admin()?.assignments(&topics).await.map_err(|error| refusal_of(&error))?;
        let is_asked = |topic: &str, index: i32| {
            asked.is_none_or(|asked| {
                asked.iter().any(|wanted| **wanted.name == *topic && wanted.partition_indexes.contains(&index))
            })
        };
        let mut found = Vec::new();
        for topic in topics {
            let moves = (0..).zip(&topic.partitions).filter_map(|(index, at)| ongoing(index, &assignments[&at.group]));
            let partitions: Vec<_> = moves.filter(|moving| is_asked(&topic.name, moving.partition_index)).collect();
            if !partitions.is_empty() {
                let answer = OngoingTopicReassignment::default().with_name(TopicName(topic.name.into()));
                found.push(answer.with_partitions(partitions));
            }
        }
        Ok(found)
    }
}

/// Returns what becomes of the `present` assignment. A request without replicas cancels a move.
fn next_assignment(
    present: &Assignment,
    asked: &ReassignablePartition,
    count: ReplicaCount,
) -> Result<Assignment, Refusal> {
    let Some(replicas) = &asked.replicas else {
        let not_moving = || (ResponseError::NoReassignmentInProgress, "the partition doesn't move".to_owned());
        return Ok(Assignment { nodes: present.moves_from.clone().ok_or_else(not_moving)?, moves_from: None });
    };
    let nodes = nodes_of(replicas)?;
    if count == ReplicaCount::MustStay && nodes.len() != present.nodes.len() {
        let reason = format!("the number of replicas would change from {} to {}", present.nodes.len(), nodes.len());
        return Err((ResponseError::InvalidReplicationFactor, reason));
    }
    Ok(Assignment { nodes, moves_from: Some(present.moves_from.as_ref().unwrap_or(&present.nodes).clone()) })
}

fn ongoing(index: i32, Assignment { nodes, moves_from }: &Assignment) -> Option<OngoingPartitionReassignment> {
    let without = |all: &[NodeId], others: &[NodeId]| broker_ids(all.iter().filter(|node| !others.contains(node)));
    let from = moves_from.as_deref()?;
    let adding = without(nodes, from);
    let removing = without(from, nodes);
    let answer = OngoingPartitionReassignment::default().with_partition_index(index);
    let answer = answer.with_replicas([broker_ids(nodes), removing.clone()].concat());
    Some(answer.with_adding_replicas(adding).with_removing_replicas(removing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_move_returns_to_the_nodes_before_the_first_of_several_requests() {
        let nodes = |ids: [u64; 3]| ids.map(NodeId).to_vec();
        let ask = |present: &Assignment, ids: Option<[u64; 3]>| {
            let asked = ReassignablePartition::default().with_replicas(ids.map(|ids| broker_ids(&nodes(ids))));
            next_assignment(present, &asked, ReplicaCount::MustStay).map_err(|(code, _)| code)
        };
        let at_rest = Assignment { nodes: nodes([3, 1, 2]), moves_from: None };
        assert_eq!((ask(&at_rest, None), ongoing(0, &at_rest)), (Err(ResponseError::NoReassignmentInProgress), None));
        let moving = ask(&ask(&at_rest, Some([4, 1, 2])).unwrap(), Some([5, 1, 2])).unwrap();
        let listed = ongoing(0, &moving).unwrap();
        assert_eq!(listed.replicas, [5, 1, 2, 3]);
        assert_eq!((listed.adding_replicas, listed.removing_replicas), (vec![5.into()], vec![3.into()]));
        assert_eq!(ask(&moving, None), Ok(at_rest));
    }
}
