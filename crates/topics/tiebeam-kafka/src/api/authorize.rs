//! Checks the rights of a client before any handler sees its request.
//!
//! ```text
//! request ──▶ rule ──allowed parts──▶ handler ──▶ answer
//!              └───────refused parts, and what the client may not see───────┘
//! ```
//!
//! Each request has one rule, which asks for the same rights and answers with the same codes as Kafka. A request
//! without a rule ends the connection, unless the client may do everything.

mod admin;
mod check;
mod cluster;
mod groups;
mod metadata;
mod records;
mod transactions;
mod verdict;

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use tiebeam_rights::{Baseline, Permissions, Policy, Principal, UserRole};

use self::check::Check;
use self::verdict::{Decision, apply};
use super::audit::{self, Outcome};
use super::request::{ApiError, Request};
use crate::broker::Broker;
use crate::sasl::ANONYMOUS;

/// The most changes of one request that get an entry of their own in the audit log. The others share one.
const AUDITED_CHANGES_MAX: usize = 100;

/// Decides about a request.
type Rule = for<'a> fn(&'a Broker, &'a Request, &'a mut Check) -> BoxFuture<'a, Result<Decision, ApiError>>;

/// Makes a [`Rule`] of a function that takes the decoded request. With `await`, it also gets the broker.
macro_rules! rule {
    ($rule:path) => {
        |_, request, check| {
            Box::pin(async move {
                let mut asked = request.decode()?;
                let verdict = $rule(&mut asked, check);
                apply(request, &asked, verdict)
            })
        }
    };
    ($rule:path, await) => {
        |broker, request, check| {
            Box::pin(async move {
                let mut asked = request.decode()?;
                let verdict = $rule(broker, &mut asked, check).await;
                apply(request, &asked, verdict)
            })
        }
    };
}

/// Returns the rule of a request. Versions that name their resources in another way have none.
fn rule_of(key: ApiKey, version: i16) -> Option<Rule> {
    let rule: Rule = match key {
        ApiKey::Produce if version <= 12 => rule!(records::produce),
        ApiKey::Fetch if version <= 12 => rule!(records::fetch),
        ApiKey::ListOffsets => rule!(records::list_offsets),
        ApiKey::OffsetForLeaderEpoch => rule!(records::leader_epochs),
        ApiKey::DescribeProducers => rule!(records::describe_producers),

        ApiKey::Metadata => rule!(metadata::metadata, await),
        ApiKey::DescribeTopicPartitions => rule!(metadata::describe_partitions, await),
        ApiKey::DescribeCluster => rule!(metadata::describe_cluster),
        ApiKey::FindCoordinator => rule!(metadata::find_coordinator),

        ApiKey::JoinGroup => rule!(groups::join),
        ApiKey::SyncGroup => rule!(groups::sync),
        ApiKey::Heartbeat => rule!(groups::heartbeat),
        ApiKey::LeaveGroup => rule!(groups::leave),
        ApiKey::ConsumerGroupHeartbeat => rule!(groups::consumer_heartbeat),
        ApiKey::OffsetCommit if version <= 9 => rule!(groups::commit_offsets),
        ApiKey::OffsetFetch if version <= 7 => rule!(groups::fetch_offsets),
        ApiKey::OffsetFetch if version <= 9 => rule!(groups::fetch_offsets_of_groups),
        ApiKey::OffsetDelete => rule!(groups::delete_offsets),
        ApiKey::ListGroups => rule!(groups::list),
        ApiKey::DescribeGroups => rule!(groups::describe),
        ApiKey::ConsumerGroupDescribe => rule!(groups::describe_consumers),
        ApiKey::DeleteGroups => rule!(groups::delete),

        ApiKey::InitProducerId => rule!(transactions::init_producer),
        ApiKey::AddPartitionsToTxn if version <= 3 => rule!(transactions::add_partitions),
        ApiKey::AddOffsetsToTxn => rule!(transactions::add_offsets),
        ApiKey::TxnOffsetCommit => rule!(transactions::commit_offsets),
        ApiKey::EndTxn => rule!(transactions::end),
        ApiKey::ListTransactions => rule!(transactions::list),
        ApiKey::DescribeTransactions => rule!(transactions::describe),
        ApiKey::WriteTxnMarkers => rule!(transactions::write_markers),

        ApiKey::CreateTopics => rule!(admin::create_topics),
        ApiKey::DeleteTopics if version <= 5 => rule!(admin::delete_topics),
        ApiKey::DeleteTopics => rule!(admin::delete_topics_by_id, await),
        ApiKey::CreatePartitions => rule!(admin::create_partitions),
        ApiKey::DeleteRecords => rule!(admin::delete_records),
        ApiKey::DescribeConfigs => rule!(admin::describe_configs),
        ApiKey::AlterConfigs => rule!(admin::alter_configs),
        ApiKey::IncrementalAlterConfigs => rule!(admin::incremental_alter_configs),

        ApiKey::DescribeLogDirs => rule!(cluster::describe_log_dirs),
        ApiKey::AlterReplicaLogDirs => rule!(cluster::alter_log_dirs),
        ApiKey::AlterPartitionReassignments => rule!(cluster::reassign),
        ApiKey::ListPartitionReassignments => rule!(cluster::list_reassignments),
        ApiKey::ElectLeaders => rule!(cluster::elect_leaders),
        ApiKey::DescribeQuorum => rule!(cluster::describe_quorum),
        ApiKey::ListConfigResources => rule!(cluster::list_config_resources),
        ApiKey::DescribeAcls => rule!(cluster::describe_acls),
        ApiKey::CreateAcls => rule!(cluster::create_acls),
        ApiKey::DeleteAcls => rule!(cluster::delete_acls),
        ApiKey::DescribeUserScramCredentials => rule!(cluster::describe_credentials),
        ApiKey::AlterUserScramCredentials => rule!(cluster::alter_credentials),
        ApiKey::DescribeClientQuotas => rule!(cluster::describe_quotas),
        ApiKey::AlterClientQuotas => rule!(cluster::alter_quotas),
        _ => return None,
    };
    Some(rule)
}

/// Returns whether an anonymous client asks to change rights, which it could then use at every other listener. A client
/// on a trusted machine gains nothing by that, since it may use the whole admin API.
fn needs_acl(key: ApiKey, principal: &Principal, trusts_local: impl FnOnce() -> bool) -> bool {
    use ApiKey::{AlterClientQuotas, AlterUserScramCredentials, CreateAcls, DeleteAcls};

    let changes_rights = matches!(key, CreateAcls | DeleteAcls | AlterUserScramCredentials | AlterClientQuotas);
    let is_anonymous = &*principal.name == ANONYMOUS && principal.baseline == Baseline::AllUnlessDenied;
    let is_local = principal.host.is_some_and(|host| host.to_canonical().is_loopback());
    changes_rights && is_anonymous && !(is_local && trusts_local())
}

impl Broker {
    /// Answers as much of a request as `principal` may ask for; returns nothing for one that wants no answer.
    pub(crate) async fn answer_authorized(
        &self,
        request: &Request,
        principal: &Principal,
        policy: &Policy,
        host: &str,
    ) -> Result<Option<Bytes>, ApiError> {
        let permissions = if needs_acl(request.key, principal, || self.rights.trusts_local()) {
            policy.permissions(&Principal { baseline: Baseline::Role(UserRole::None), ..principal.clone() })
        } else {
            policy.permissions(principal)
        };

        let answer = match self.decide(request, &principal.name, &permissions).await? {
            Decision::Pass => self.answer(request, host, &permissions).await?,
            Decision::Answer(answer) => return Ok(answer),
            Decision::Close(allowed) => {
                self.answer(&allowed, host, &permissions).await?;
                return Err(ApiError::Forbidden(request.key));
            }
            Decision::Forward(allowed, amend) => match self.answer(&allowed, host, &permissions).await? {
                Some(answer) => amend(&allowed, &answer)?,
                None => None,
            },
        };

        let mut changes = answer.as_ref().map_or(Ok(Vec::new()), |answer| audit::changes(request, answer))?;
        if changes.len() > AUDITED_CHANGES_MAX {
            let rest = changes.split_off(AUDITED_CHANGES_MAX);
            changes.push(format!("{} more: {}", rest.len(), rest.join(", ")));
        }
        let entry = |change| self.audit(Outcome::Changed(&principal.name), format!("{:?} {change}", request.key));
        futures::future::join_all(changes.into_iter().map(entry)).await;
        Ok(answer)
    }

    async fn decide(&self, request: &Request, user: &str, permissions: &Permissions) -> Result<Decision, ApiError> {
        let Request { key, version, .. } = *request;
        // The rules of these requests also tell the client its rights.
        let reports_rights = matches!(
            key,
            ApiKey::Metadata
                | ApiKey::DescribeTopicPartitions
                | ApiKey::DescribeCluster
                | ApiKey::DescribeGroups
                | ApiKey::ConsumerGroupDescribe
        );
        if !reports_rights && permissions.allows_everything() {
            return Ok(Decision::Pass);
        }

        let Some(rule) = rule_of(key, version) else {
            self.audit(Outcome::Forbidden(user), format!("{key:?} needs all rights")).await;
            return Err(ApiError::Forbidden(key));
        };

        let mut check = Check::new(permissions.clone(), version);
        let decision = rule(self, request, &mut check).await;
        if let Some(lacking) = check.lacking() {
            tracing::debug!(
                user,
                request = ?key,
                %lacking,
                "request of a Kafka client refused, wholly or in part: it lacks a right"
            );
            self.audit(Outcome::Forbidden(user), format!("{key:?} needs {lacking}")).await;
        }
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table;

    #[test]
    fn anonymous_client_changes_rights_freely_only_on_a_trusted_machine() {
        for (key, name, host, trusts_local, expected) in [
            (ApiKey::CreateAcls, ANONYMOUS, "192.0.2.1", true, true),
            (ApiKey::DeleteAcls, ANONYMOUS, "192.0.2.1", true, true),
            (ApiKey::AlterClientQuotas, ANONYMOUS, "192.0.2.1", true, true),
            (ApiKey::AlterUserScramCredentials, ANONYMOUS, "127.0.0.1", false, true),
            (ApiKey::AlterUserScramCredentials, ANONYMOUS, "::ffff:127.0.0.1", true, false),
            (ApiKey::CreateTopics, ANONYMOUS, "192.0.2.1", false, false),
            (ApiKey::CreateAcls, "root", "192.0.2.1", false, false),
        ] {
            let principal =
                Principal { name: name.into(), baseline: Baseline::AllUnlessDenied, host: host.parse().ok() };
            assert_eq!(needs_acl(key, &principal, || trusts_local), expected, "{key:?} {name} {host}");
        }
    }

    /// Fails if a request or a version is added that only users with all rights could send.
    #[test]
    fn every_request_has_a_rule() {
        let before_sign_in = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
        for (key, _, served) in table::all().filter(|(key, ..)| !before_sign_in.contains(key)) {
            assert!(served.versions.clone().all(|version| rule_of(key, version).is_some()), "{key:?}");
        }
        assert!(rule_of(ApiKey::UnregisterBroker, 0).is_none() && rule_of(ApiKey::Fetch, 13).is_none());
    }
}
