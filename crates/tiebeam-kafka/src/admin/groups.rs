//! Shows and deletes groups: those with members, which their coordinator knows, and those with offsets, which
//! partitions know.

use std::collections::{BTreeMap, HashSet};

use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
    ListGroupsRequest, ListGroupsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_kafka_groups::{Group, MemberView};
use tiebeam_topics::GroupError;

use crate::broker::Broker;
use crate::error_code::{code, code_of};
use crate::groups::delete_offset_metadata;

/// The protocol type of consumer groups.
const CONSUMER: &str = "consumer";
const EMPTY: &str = "Empty";
const DEAD: &str = "Dead";

impl Broker {
    /// Returns the topics in which each group has an offset or members.
    async fn topics_of_groups(&self) -> Result<BTreeMap<String, Vec<String>>, ResponseError> {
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
        let mut groups: BTreeMap<String, (String, &'static str)> = match self.topics_of_groups().await {
            Ok(groups) => groups.into_keys().map(|group| (group, (CONSUMER.to_owned(), EMPTY))).collect(),
            Err(code) => return ListGroupsResponse::default().with_error_code(code.code()),
        };
        // Clients ask all brokers and merge the answers, so each broker lists only the groups that it coordinates.
        groups.retain(|group, _| self.check_coordinator(group).is_ok());
        groups.extend(self.coordinator.list(|group| (group.protocol_type().to_owned(), group.state_name())));
        let is_requested = |state: &str| {
            request.states_filter.is_empty()
                || request.states_filter.iter().any(|asked| asked.eq_ignore_ascii_case(state))
        };
        let listed = groups.into_iter().filter(|(_, (_, state))| is_requested(state)).map(|(group, (kind, state))| {
            let listed = ListedGroup::default().with_group_id(GroupId(StrBytes::from_string(group)));
            listed.with_protocol_type(StrBytes::from_string(kind)).with_group_state(StrBytes::from_static_str(state))
        });
        ListGroupsResponse::default().with_groups(listed.collect())
    }

    pub(crate) async fn describe_groups(&self, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
        let mut described = Vec::with_capacity(request.groups.len());
        // Repeating the name of a group must not multiply the answer.
        let mut seen = HashSet::new();
        for id in request.groups {
            if !seen.insert(id.clone()) {
                continue;
            }
            let group = match self.check_coordinator(&id) {
                Err(code) => DescribedGroup::default().with_error_code(code.code()),
                Ok(()) => match self.coordinator.with_group(&id, |group| describe(group)) {
                    Some(group) => group,
                    None => self.describe_empty(&id).await,
                },
            };
            described.push(group.with_group_id(id));
        }
        DescribeGroupsResponse::default().with_groups(described)
    }

    async fn describe_empty(&self, id: &str) -> DescribedGroup {
        match self.topics_of_groups().await {
            Ok(groups) if groups.contains_key(id) => {
                let group = DescribedGroup::default().with_group_state(StrBytes::from_static_str(EMPTY));
                group.with_protocol_type(StrBytes::from_static_str(CONSUMER))
            }
            Ok(_) => DescribedGroup::default().with_group_state(StrBytes::from_static_str(DEAD)),
            Err(code) => DescribedGroup::default().with_error_code(code.code()),
        }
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
        self.check_coordinator(id)?;
        if self.coordinator.with_group(id, |group| group.has_members()) == Some(true) {
            return Err(ResponseError::NonEmptyGroup);
        }
        let topics = self.topics_of_groups().await?.remove(id).ok_or(ResponseError::GroupIdNotFound)?;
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
        if let Err(error) = delete_offset_metadata(&self.kv, id).await {
            tracing::debug!(group = id, %error, "metadata of the offsets of a deleted group stays");
        }
        Ok(())
    }
}

fn describe(group: &Group) -> DescribedGroup {
    let members = group.members().map(|member| {
        let MemberView { id, instance, client, host, metadata, assignment } = member;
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
