//! Makes the preferred replicas the leaders of their partitions (KIP-460).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use tiebeam_topics::catalog::{TopicError, TopicMeta};
use tiebeam_wire::{GroupId, NodeId};

use super::refusal::{Refusal, outcome, partition_of, refusal_of, refusal_to_place};
use crate::broker::Broker;

/// The kinds of elections.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// The result of the election in each partition.
type Results = HashMap<GroupId, Result<(), Refusal>>;

impl Broker {
    pub(crate) async fn elect_leaders(&self, request: ElectLeadersRequest, version: i16) -> ElectLeadersResponse {
        let listed = self.listed_topics().await.map_err(|error| refusal_of(&error));
        let topics = listed.as_deref().unwrap_or_default();
        let mut asked: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        match &request.topic_partitions {
            Some(named) => {
                for topic in named {
                    asked.entry(&topic.topic).or_default().extend(&topic.partitions);
                }
            }
            None => {
                asked.extend(topics.iter().map(|topic| (&*topic.name, (0..topic.partitions.len() as i32).collect())))
            }
        }

        let groups =
            asked.iter().flat_map(|(name, all)| all.iter().filter_map(|index| group_of(topics, name, *index).ok()));
        let groups: Vec<GroupId> = groups.collect();
        let results = match (&listed, request.election_type) {
            (Err(refusal), _) => Err(refusal.clone()),
            (_, PREFERRED) => self.elect_preferred(topics, &groups).await,
            (_, UNCLEAN) => Ok(self.elect_unclean(&groups).await),
            (_, other) => Err((ResponseError::InvalidRequest, format!("there are no elections of type {other}"))),
        };

        let answer = |name: &str, index: i32| {
            let result = results.as_ref().map_err(Clone::clone);
            let (code, reason) = outcome(&result.and_then(|all| all[&group_of(topics, name, index)?].clone()));
            // An election in all partitions leaves out those that need none.
            let is_listed = request.topic_partitions.is_some() || code != ResponseError::ElectionNotNeeded.code();
            is_listed.then(|| {
                PartitionResult::default().with_partition_id(index).with_error_code(code).with_error_message(reason)
            })
        };

        let answers = asked.iter().map(|(name, indexes)| {
            let topic = ReplicaElectionResult::default().with_topic(TopicName((*name).to_owned().into()));
            topic.with_partition_result(indexes.iter().filter_map(|index| answer(name, *index)).collect())
        });
        let (code, _) = outcome(&results);
        // Version 0 has error codes for partitions only.
        let code = if version > 0 { code } else { 0 };
        ElectLeadersResponse::default().with_error_code(code).with_replica_election_results(answers.collect())
    }

    async fn elect_preferred(&self, topics: &[TopicMeta], groups: &[GroupId]) -> Result<Results, Refusal> {
        let admin = self.replica_admin()?;
        let assignments = admin.assignments(topics).await.map_err(|error| refusal_of(&error))?;
        let preferred = |group: &GroupId| (*group, assignments[group].nodes.first().copied().unwrap_or_default());
        let wanted: Vec<(GroupId, NodeId)> = groups.iter().map(preferred).collect();
        let leaders = admin.elect(&wanted).await.map_err(|error| refusal_to_place(&error))?;
        let result = |node: NodeId, leaders: [Option<NodeId>; 2]| match leaders.map(|leader| leader == Some(node)) {
            [true, _] => Err((ResponseError::ElectionNotNeeded, format!("node {} leads already", node.0))),
            [false, true] => Ok(()),
            [false, false] => Err((
                ResponseError::PreferredLeaderNotAvailable,
                format!("node {} is down, or hasn't caught up", node.0),
            )),
        };
        Ok(wanted.into_iter().zip(leaders).map(|((group, node), leaders)| (group, result(node, leaders))).collect())
    }

    /// Elects nobody: a majority elects a leader by itself, and a minority may lack acknowledged records.
    async fn elect_unclean(&self, groups: &[GroupId]) -> Results {
        let health = self.topics.replica_sets().await;
        let refusal = |group: &GroupId| {
            if health.get(group).is_some_and(|set| set.is_offline) {
                let reason = "most replicas are down; hint: start them, or give them up by `tiebeam cluster recover`";
                (ResponseError::EligibleLeadersNotAvailable, reason.to_owned())
            } else {
                (ResponseError::ElectionNotNeeded, "most replicas are up, so they elect a leader".to_owned())
            }
        };
        groups.iter().map(|group| (*group, Err(refusal(group)))).collect()
    }
}

/// Finds a partition among `topics`, which are in the order of their names.
fn group_of(topics: &[TopicMeta], name: &str, index: i32) -> Result<GroupId, Refusal> {
    let found = topics.binary_search_by(|topic| topic.name.as_str().cmp(name));
    let found = found.map_err(|_| refusal_of(&TopicError::NotFound(name.to_owned())))?;
    Ok(partition_of(&topics[found], index)?.group)
}
