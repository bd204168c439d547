//! Writes refusals and the changes of administrators to the audit log.

use bytes::Bytes;
use kafka_protocol::messages::{self, ApiKey};
use tiebeam_rights::AuditEntry;

use super::request::{ApiError, Request};
use crate::access::{created_acl, deleted_acl, quota_subject};
use crate::broker::Broker;

/// The most characters of the description of a request.
const DESCRIPTION_CHARS_MAX: usize = 500;

/// The outcome of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome<'a> {
    /// This user has changed something.
    Changed(&'a str),
    /// This user lacks a right.
    Forbidden(&'a str),
    Unauthenticated,
}

impl Broker {
    /// Adds an entry to the audit log, which has the statuses of HTTP for all listeners.
    pub(crate) async fn audit(&self, outcome: Outcome<'_>, description: String) {
        let (by, status) = match outcome {
            Outcome::Changed(user) => (user, 200),
            Outcome::Forbidden(user) => (user, 403),
            Outcome::Unauthenticated => ("unknown", 401),
        };
        let path = description.chars().filter(|letter| !letter.is_control()).take(DESCRIPTION_CHARS_MAX).collect();
        let at_ms = tiebeam_world::wall_clock_ms();
        let method = "Kafka".to_owned();
        self.audit.record(AuditEntry { at_ms, by: by.to_owned(), method, path, status }).await;
    }
}

/// Returns what an answered request has changed. Records and the offsets of consumers are data, and don't count.
pub(super) fn changes(request: &Request, answer: &Bytes) -> Result<Vec<String>, ApiError> {
    /// Names the entries of the answer's `$list` for which `$is_done` holds.
    macro_rules! done {
        ($answer:ident.$list:ident, |$entry:ident| $is_done:expr => $name:expr) => {{
            let list = request.decode_answer::<messages::$answer>(answer)?.$list;
            list.iter().filter(|$entry| $is_done).map(|$entry| $name.to_string()).collect()
        }};
    }

    Ok(match request.key {
        ApiKey::CreateTopics if !request.decode::<messages::CreateTopicsRequest>()?.validate_only => {
            done!(CreateTopicsResponse.topics, |topic| topic.error_code == 0 => topic.name)
        }
        ApiKey::CreatePartitions if !request.decode::<messages::CreatePartitionsRequest>()?.validate_only => {
            done!(CreatePartitionsResponse.results, |topic| topic.error_code == 0 => topic.name)
        }
        ApiKey::AlterConfigs if !request.decode::<messages::AlterConfigsRequest>()?.validate_only => {
            done!(AlterConfigsResponse.responses, |result| result.error_code == 0 => result.resource_name)
        }
        ApiKey::IncrementalAlterConfigs
            if !request.decode::<messages::IncrementalAlterConfigsRequest>()?.validate_only =>
        {
            done!(IncrementalAlterConfigsResponse.responses, |result| result.error_code == 0 => result.resource_name)
        }
        ApiKey::DeleteTopics => {
            done!(DeleteTopicsResponse.responses, |topic| topic.error_code == 0
                => topic.name.clone().unwrap_or_default())
        }
        ApiKey::DeleteRecords => {
            done!(DeleteRecordsResponse.topics, |topic| topic.partitions.iter().any(|result| result.error_code == 0)
                => topic.name)
        }
        ApiKey::DeleteGroups => done!(DeleteGroupsResponse.results, |group| group.error_code == 0 => group.group_id),
        ApiKey::OffsetDelete => {
            let group = request.decode::<messages::OffsetDeleteRequest>()?.group_id;
            done!(OffsetDeleteResponse.topics, |topic| topic.partitions.iter().any(|result| result.error_code == 0)
                => format!("{} in {}", group.0, topic.name.0))
        }
        ApiKey::AlterPartitionReassignments => done!(AlterPartitionReassignmentsResponse.responses,
            |topic| topic.partitions.iter().any(|result| result.error_code == 0) => topic.name),
        ApiKey::ElectLeaders => done!(ElectLeadersResponse.replica_election_results,
            |topic| topic.partition_result.iter().any(|result| result.error_code == 0) => topic.topic),
        ApiKey::WriteTxnMarkers => done!(WriteTxnMarkersResponse.markers,
            |marker| marker.topics.iter().flat_map(|topic| &topic.partitions).any(|result| result.error_code == 0)
            => format!("of producer {}", marker.producer_id.0)),
        ApiKey::AlterUserScramCredentials => {
            let deletions = request.decode::<messages::AlterUserScramCredentialsRequest>()?.deletions;
            let verb = |user| if deletions.iter().any(|deletion| deletion.name == user) { "delete" } else { "set" };
            done!(AlterUserScramCredentialsResponse.results, |result| result.error_code == 0
                => format!("{} password of {}", verb(result.user.clone()), result.user))
        }
        ApiKey::AlterClientQuotas if !request.decode::<messages::AlterClientQuotasRequest>()?.validate_only => {
            done!(AlterClientQuotasResponse.entries, |entry| entry.error_code == 0
                => quota_subject(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)))
                    .unwrap_or_default())
        }
        ApiKey::CreateAcls => {
            let results = request.decode_answer::<messages::CreateAclsResponse>(answer)?.results;
            let creations = request.decode::<messages::CreateAclsRequest>()?.creations.into_iter().zip(results);
            let done = creations.filter(|(_, result)| result.error_code == 0);
            done.filter_map(|(creation, _)| Some(created_acl(&creation).ok()?.to_string())).collect()
        }
        ApiKey::DeleteAcls => {
            let results = request.decode_answer::<messages::DeleteAclsResponse>(answer)?.filter_results;
            let done = results.into_iter().flat_map(|result| result.matching_acls).filter(|acl| acl.error_code == 0);
            done.filter_map(|acl| Some(deleted_acl(&acl).ok()?.to_string())).collect()
        }
        _ => Vec::new(),
    })
}
