//! Shows and deletes groups: those that Kafka's clients have used, which keys know, and those with offsets, which
//! partitions know.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use futures::future::{join_all, try_join_all};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
    ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_kafka_groups::Group;
use tiebeam_kafka_groups::classic::{ClassicGroup, MemberView};
use tiebeam_kafka_groups::embedded::CONSUMER;
use tiebeam_topics::GroupError;

use crate::broker::Broker;
use crate::error_code::{code, code_of};
use crate::groups::offset_metadata;
use crate::internal::{check_group_not_internal, is_group_listed};

const EMPTY: &str = "Empty";
const DEAD: &str = "Dead";

impl Broker {
    /// Returns the topics in which each group has an offset or members.
    pub(crate) async fn topics_of_groups(&self) -> Result<BTreeMap<String, Vec<String>>, ResponseError> {
        let topics = self.topics.admin().list().await.map_err(|error| code_of(&error))?;
        let found = join_all(topics.iter().map(|topic| self.topics.groups(&topic.name))).await;
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (topic, found) in topics.iter().zip(found) {
            for group in found.map_err(|_| ResponseError::CoordinatorLoadInProgress)? {
                groups.entry(group.group).or_default().push(topic.name.clone());
            }
        }
        Ok(groups)
    }

    pub(crate) async fn list_groups(&self, request: ListGroupsRequest) -> ListGroupsResponse {
        let groups = match self.coordinated_groups().await {
            Ok(groups) => groups,
            Err(code) => return ListGroupsResponse::default().with_error_code(code.code()),
        };
        let passes = |filter: &[StrBytes], value: &str| {
            filter.is_empty() || filter.iter().any(|asked| asked.eq_ignore_ascii_case(value))
        };
        let listed = groups.into_iter().map(|(name, group)| group.with_group_id(GroupId(StrBytes::from_string(name))));
        let listed = listed.filter(|group| {
            passes(&request.states_filter, &group.group_state) && passes(&request.types_filter, &group.group_type)
        });
        ListGroupsResponse::default().with_groups(listed.collect())
    }

    /// Clients ask all brokers and merge the answers, so each broker lists only the groups that it coordinates.
    async fn coordinated_groups(&self) -> Result<BTreeMap<String, ListedGroup>, ResponseError> {
        let with_offsets = listed(&Group::default()).with_protocol_type(StrBytes::from_static_str(CONSUMER));
        let names = self.topics_of_groups().await?.into_keys();
        let mut groups: BTreeMap<String, ListedGroup> = names.map(|name| (name, with_offsets.clone())).collect();
        for (name, head) in self.stored_groups().await? {
            let group = if head.has_members {
                self.with_group(&name, |group| Ok(listed(group))).await
            } else {
                head.empty_group().map(|group| listed(&group)).map_err(|_| ResponseError::UnknownServerError)
            };
            // The client asks again, since a list without the group would be wrong.
            groups.insert(name, group.map_err(|_| ResponseError::CoordinatorLoadInProgress)?);
        }
        groups.extend(self.coordinator.list(listed));
        groups.retain(|name, _| is_group_listed(name) && self.check_coordinator(name).is_ok());
        Ok(groups)
    }

    pub(crate) async fn describe_groups(&self, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
        let mut described = Vec::with_capacity(request.groups.len());
        // Repeating the name of a group must not multiply the answer.
        let mut seen = HashSet::new();
        for id in request.groups {
            if !seen.insert(id.clone()) {
                continue;
            }
            let group = self.describe_group(&id).await;
            let group = group.unwrap_or_else(|code| DescribedGroup::default().with_error_code(code.code()));
            described.push(group.with_group_id(id));
        }
        DescribeGroupsResponse::default().with_groups(described)
    }

    async fn describe_group(&self, id: &str) -> Result<DescribedGroup, ResponseError> {
        let in_state = |state| DescribedGroup::default().with_group_state(StrBytes::from_static_str(state));
        let hosted = self.load_group(id).await?;
        self.confirm_group(&hosted).await?;
        if hosted.exists() {
            return hosted.view(|group| match group {
                Group::Classic(group) => describe(group),
                // As in Kafka, only the request of the consumer protocol describes such a group.
                Group::Consumer(_) => in_state(DEAD),
            });
        }
        Ok(if self.topics_of_groups().await?.contains_key(id) {
            in_state(EMPTY).with_protocol_type(StrBytes::from_static_str(CONSUMER))
        } else {
            in_state(DEAD)
        })
    }

    pub(crate) async fn delete_groups(&self, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
        let mut results = Vec::with_capacity(request.groups_names.len());
        for id in request.groups_names {
            let deleted = self.delete_group(&id).await;
            let result = DeletableGroupResult::default().with_group_id(id);
            results.push(result.with_error_code(code(deleted)));
        }
        DeleteGroupsResponse::default().with_results(results)
    }

    async fn delete_group(&self, id: &str) -> Result<(), ResponseError> {
        check_group_not_internal(id)?;
        let hosted = self.load_group(id).await?;
        let delete_offsets = async {
            self.announce_now().await?;
            let topics = self.topics_with_offsets(id).await?;
            if topics.is_empty() && !hosted.exists() {
                Err(ResponseError::GroupIdNotFound)
            } else {
                self.delete_offsets_in(id, topics).await
            }
        };
        self.delete_stored_group(&hosted, Box::pin(delete_offsets)).await
    }

    /// Refuses the group of a processor or a flow. It has no members even while it runs, and would lose its state.
    async fn check_stateless(&self, id: &str, topic: &str) -> Result<(), ResponseError> {
        let topic = self.topics.find_latest(topic).await.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        let states = try_join_all(topic.partitions.iter().map(|partition| self.topics.has_state(partition, id))).await;
        let states = states.map_err(|_| ResponseError::CoordinatorNotAvailable)?;
        if states.contains(&true) { Err(ResponseError::NonEmptyGroup) } else { Ok(()) }
    }

    async fn delete_offsets_in(&self, id: &str, topics: BTreeSet<String>) -> Result<(), ResponseError> {
        for topic in &topics {
            self.check_stateless(id, topic).await?;
        }

        for topic in topics {
            match self.topics.delete_group(&topic, id).await {
                Ok(()) | Err(GroupError::NotFound { .. }) => {}
                Err(GroupError::Active { .. }) => return Err(ResponseError::NonEmptyGroup),
                Err(error) => {
                    tracing::warn!(group = id, topic, %error, "group can't be deleted for a Kafka client");
                    return Err(ResponseError::CoordinatorNotAvailable);
                }
            }
        }

        // The metadata that remains has no meaning without its offsets, so the deletion still succeeds.
        if let Err(error) = offset_metadata::delete_all(&self.kv, id).await {
            tracing::debug!(group = id, %error, "metadata of the offsets of a deleted group stays");
        }
        Ok(())
    }
}

fn listed(group: &Group) -> ListedGroup {
    ListedGroup::default()
        .with_protocol_type(StrBytes::from_string(group.protocol_type().to_owned()))
        .with_group_state(StrBytes::from_static_str(group.state_name()))
        .with_group_type(StrBytes::from_static_str(group.type_name()))
}

fn describe(group: &ClassicGroup) -> DescribedGroup {
    let members = group.members().map(|member| {
        let MemberView { id, instance, client, host, metadata, assignment, .. } = member;
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        DescribedGroupMember::default()
            .with_member_id(text(id))
            .with_group_instance_id(instance.map(text))
            .with_client_id(text(client))
            .with_client_host(text(host))
            .with_member_metadata(metadata)
            .with_member_assignment(assignment)
    });
    DescribedGroup::default()
        .with_group_state(StrBytes::from_static_str(group.state_name()))
        .with_protocol_type(StrBytes::from_string(group.protocol_type().to_owned()))
        .with_protocol_data(StrBytes::from_string(group.protocol().to_owned()))
        .with_members(members.collect())
}
