//! The rules for requests that need a right for the cluster: those about replicas, users, ACLs and quotas.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_replica_log_dirs_response::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{
    self, AlterClientQuotasRequest, AlterClientQuotasResponse, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse,
    DeleteAclsRequest, DeleteAclsResponse, ElectLeadersRequest, ElectLeadersResponse,
};
use tiebeam_rights::Action::{Alter, AlterConfigs, Describe, DescribeConfigs};

use super::check::Check;
use super::verdict::Verdict;
use crate::access::quota_result;

/// Makes the rules of requests whose answers have one error code for the whole request.
macro_rules! rules {
    ($($name:ident: $request:ident -> $answer:ident needs $action:ident;)+) => {$(
        pub(super) fn $name(_: &mut messages::$request, check: &mut Check) -> Verdict<messages::$answer> {
            Verdict::whole(check.cluster($action), messages::$answer::with_error_code)
        }
    )+};
}

rules! {
    describe_log_dirs: DescribeLogDirsRequest -> DescribeLogDirsResponse needs Describe;
    reassign: AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsResponse needs Alter;
    list_reassignments: ListPartitionReassignmentsRequest -> ListPartitionReassignmentsResponse needs Describe;
    describe_quorum: DescribeQuorumRequest -> DescribeQuorumResponse needs Describe;
    list_config_resources: ListConfigResourcesRequest -> ListConfigResourcesResponse needs DescribeConfigs;
    describe_acls: DescribeAclsRequest -> DescribeAclsResponse needs Describe;
    describe_credentials: DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse needs Describe;
    describe_quotas: DescribeClientQuotasRequest -> DescribeClientQuotasResponse needs DescribeConfigs;
}

pub(super) fn alter_log_dirs(
    asked: &mut AlterReplicaLogDirsRequest,
    check: &mut Check,
) -> Verdict<AlterReplicaLogDirsResponse> {
    Verdict::whole(check.cluster(Alter), |answer: AlterReplicaLogDirsResponse, code| {
        let refused = AlterReplicaLogDirPartitionResult::default().with_error_code(code);
        let topics = asked.dirs.iter().flat_map(|dir| &dir.topics).map(|topic| {
            let partitions = topic.partitions.iter().map(|index| refused.clone().with_partition_index(*index));
            let result = AlterReplicaLogDirTopicResult::default().with_topic_name(topic.name.clone());
            result.with_partitions(partitions.collect())
        });
        answer.with_results(topics.collect())
    })
}

pub(super) fn elect_leaders(asked: &mut ElectLeadersRequest, check: &mut Check) -> Verdict<ElectLeadersResponse> {
    Verdict::whole(check.cluster(Alter), |answer: ElectLeadersResponse, code| {
        let refused = PartitionResult::default().with_error_code(code).with_error_message(None);
        let topics = asked.topic_partitions.iter().flatten().map(|topic| {
            let partitions = topic.partitions.iter().map(|index| refused.clone().with_partition_id(*index));
            ReplicaElectionResult::default().with_topic(topic.topic.clone()).with_partition_result(partitions.collect())
        });
        // Version 0 has error codes for partitions only.
        answer.with_replica_election_results(topics.collect()).with_error_code(if check.version > 0 { code } else { 0 })
    })
}

pub(super) fn create_acls(asked: &mut CreateAclsRequest, check: &mut Check) -> Verdict<CreateAclsResponse> {
    Verdict::whole(check.cluster(Alter), |answer: CreateAclsResponse, code| {
        let refused = AclCreationResult::default().with_error_code(code).with_error_message(None);
        answer.with_results(vec![refused; asked.creations.len()])
    })
}

pub(super) fn delete_acls(asked: &mut DeleteAclsRequest, check: &mut Check) -> Verdict<DeleteAclsResponse> {
    Verdict::whole(check.cluster(Alter), |answer: DeleteAclsResponse, code| {
        let refused = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(None);
        answer.with_filter_results(vec![refused; asked.filters.len()])
    })
}

pub(super) fn alter_credentials(
    asked: &mut AlterUserScramCredentialsRequest,
    check: &mut Check,
) -> Verdict<AlterUserScramCredentialsResponse> {
    Verdict::whole(check.cluster(Alter), |answer: AlterUserScramCredentialsResponse, code| {
        let refused = AlterUserScramCredentialsResult::default().with_error_code(code).with_error_message(None);
        let users =
            asked.deletions.iter().map(|change| &change.name).chain(asked.upsertions.iter().map(|change| &change.name));
        let results = BTreeSet::from_iter(users).into_iter().map(|user| refused.clone().with_user(user.clone()));
        answer.with_results(results.collect())
    })
}

pub(super) fn alter_quotas(
    asked: &mut AlterClientQuotasRequest,
    check: &mut Check,
) -> Verdict<AlterClientQuotasResponse> {
    Verdict::whole(check.cluster(AlterConfigs), |answer: AlterClientQuotasResponse, code| {
        answer.with_entries(asked.entries.iter().map(|entry| quota_result(entry).with_error_code(code)).collect())
    })
}
