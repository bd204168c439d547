//! Describes, creates and deletes ACLs. Those of keys and definitions don't exist for Kafka's clients.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_rights::{Acl, Action, Effect, Pattern, Policy, ResourceType, WILDCARD, acl_covers, check_acl};

use super::failure::{Failure, code_and_message};
use crate::broker::Broker;

/// The codes of Kafka's protocol.
const RESOURCES: &[(i8, ResourceType)] = &[
    (2, ResourceType::Topic),
    (3, ResourceType::Group),
    (4, ResourceType::Cluster),
    (5, ResourceType::TransactionalId),
];
const PATTERNS: &[(i8, Pattern)] = &[(3, Pattern::Literal), (4, Pattern::Prefix)];
const EFFECTS: &[(i8, Effect)] = &[(2, Effect::Deny), (3, Effect::Allow)];
const ACTIONS: &[(i8, Action)] = &[
    (2, Action::All),
    (3, Action::Read),
    (4, Action::Write),
    (5, Action::Create),
    (6, Action::Delete),
    (7, Action::Alter),
    (8, Action::Describe),
    (9, Action::ClusterAction),
    (10, Action::DescribeConfigs),
    (11, Action::AlterConfigs),
    (12, Action::IdempotentWrite),
];

/// The code in a filter that selects every value.
const ANY: i8 = 1;

/// The pattern type of a filter that selects the ACLs which apply to a resource.
const MATCH: i8 = 2;

/// The prefix of a user's name in a principal.
const USER: &str = "User:";

/// Reads an ACL that a client wants to create.
pub(crate) fn created_acl(creation: &AclCreation) -> Result<Acl, Failure> {
    let codes = [creation.resource_type, creation.resource_pattern_type, creation.operation, creation.permission_type];
    read_acl(codes, &creation.resource_name, &creation.principal, &creation.host)
}

/// Reads an ACL that was deleted.
pub(crate) fn deleted_acl(deleted: &DeleteAclsMatchingAcl) -> Result<Acl, Failure> {
    let codes = [deleted.resource_type, deleted.pattern_type, deleted.operation, deleted.permission_type];
    read_acl(codes, &deleted.resource_name, &deleted.principal, &deleted.host)
}

/// Reads an ACL from the codes of its resource type, pattern type, operation and permission type, and from its texts.
fn read_acl(codes: [i8; 4], name: &str, principal: &str, host: &str) -> Result<Acl, Failure> {
    let [resource, pattern, action, effect] = codes;
    let no_user = || Failure::invalid(format!("principal is {principal:?}, expected {USER}NAME"));
    let no_address = |_| Failure::invalid(format!("host is {host:?}, expected an IP address or {WILDCARD}"));
    let acl = Acl {
        user: principal.strip_prefix(USER).ok_or_else(no_user)?.to_owned(),
        effect: decode(EFFECTS, effect, "permission type")?,
        action: decode(ACTIONS, action, "operation")?,
        resource: decode(RESOURCES, resource, "resource type")?,
        pattern: decode(PATTERNS, pattern, "pattern type")?,
        name: name.to_owned(),
        host: (host != WILDCARD).then(|| host.parse()).transpose().map_err(no_address)?,
    };
    check_acl(&acl)?;
    Ok(acl)
}

fn decode<T: Copy>(codes: &[(i8, T)], code: i8, what: &str) -> Result<T, Failure> {
    let found = codes.iter().find(|(known, _)| *known == code);
    found.map(|(_, value)| *value).ok_or_else(|| Failure::invalid(format!("{what} {code} is not supported in an ACL")))
}

/// Returns the code of a value; 0, which means unknown, if Kafka has none.
fn encode<T: PartialEq>(codes: &[(i8, T)], value: T) -> i8 {
    codes.iter().find(|(_, known)| *known == value).map_or(0, |(code, _)| *code)
}

/// Returns the code of an action.
pub(crate) fn action_code(action: Action) -> i8 {
    encode(ACTIONS, action)
}

fn write_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(encode(RESOURCES, acl.resource))
        .with_resource_name(acl.name.clone().into())
        .with_pattern_type(encode(PATTERNS, acl.pattern))
        .with_principal(format!("{USER}{}", acl.user).into())
        .with_host(acl.host.map_or_else(|| WILDCARD.to_owned(), |host| host.to_string()).into())
        .with_operation(action_code(acl.action))
        .with_permission_type(encode(EFFECTS, acl.effect))
}

/// Selects ACLs. A text that is missing selects all.
struct Filter<'a> {
    /// The codes of the resource type, the pattern type, the operation and the permission type.
    codes: [i8; 4],
    name: Option<&'a str>,
    principal: Option<&'a str>,
    host: Option<&'a str>,
}

/// Reads the filter in one of the protocol's two structures for it.
macro_rules! filter_of {
    ($filter:expr) => {
        Filter {
            codes: [
                $filter.resource_type_filter,
                $filter.pattern_type_filter,
                $filter.operation,
                $filter.permission_type,
            ],
            name: $filter.resource_name_filter.as_deref(),
            principal: $filter.principal_filter.as_deref(),
            host: $filter.host_filter.as_deref(),
        }
    };
}

impl Filter<'_> {
    fn check(self) -> Result<Self, Failure> {
        if self.codes.iter().all(|code| *code >= ANY) {
            Ok(self)
        } else {
            Err(Failure::invalid("filter has an unknown resource type, pattern type, operation or permission"))
        }
    }

    fn selects(&self, acl: &Acl) -> bool {
        let [resource, pattern, action, effect] = self.codes;
        let is = |wanted: i8, code: i8| code != 0 && (wanted == ANY || wanted == code);
        let has_name = match pattern {
            MATCH => self.name.is_none_or(|name| acl_covers(acl, name)),
            _ => is(pattern, encode(PATTERNS, acl.pattern)) && self.name.is_none_or(|name| name == acl.name),
        };
        has_name
            && is(resource, encode(RESOURCES, acl.resource))
            && is(action, action_code(acl.action))
            && is(effect, encode(EFFECTS, acl.effect))
            && self.principal.is_none_or(|principal| principal.strip_prefix(USER) == Some(&acl.user))
            && self.host.is_none_or(|host| acl.host.map_or(host == WILDCARD, |address| host.parse() == Ok(address)))
    }
}

impl Broker {
    pub(crate) async fn describe_acls(&self, request: &DescribeAclsRequest) -> DescribeAclsResponse {
        let found = async { Ok((filter_of!(request).check()?, self.rights.latest_policy().await?)) }.await;

        let mut resources: BTreeMap<(i8, StrBytes, i8), Vec<AclDescription>> = BTreeMap::new();
        if let Ok((filter, policy)) = &found {
            for acl in policy.acls().filter(|acl| filter.selects(acl)).map(write_acl) {
                let entry = AclDescription::default().with_principal(acl.principal).with_host(acl.host);
                let entry = entry.with_operation(acl.operation).with_permission_type(acl.permission_type);
                resources.entry((acl.resource_type, acl.resource_name, acl.pattern_type)).or_default().push(entry);
            }
        }

        let resources = resources.into_iter().map(|((resource, name, pattern), acls)| {
            let described = DescribeAclsResource::default().with_resource_type(resource).with_resource_name(name);
            described.with_pattern_type(pattern).with_acls(acls)
        });
        let (code, message) = code_and_message(&found);
        DescribeAclsResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_resources(resources.collect())
    }

    pub(crate) async fn create_acls(&self, request: &CreateAclsRequest) -> CreateAclsResponse {
        let acls: Vec<_> = request.creations.iter().map(created_acl).collect();
        let mut of_users: BTreeMap<&str, Vec<Acl>> = BTreeMap::new();
        for acl in acls.iter().flatten() {
            of_users.entry(&acl.user).or_default().push(acl.clone());
        }
        let mut outcomes = BTreeMap::new();
        for (user, acls) in of_users {
            outcomes.insert(user, self.rights.add_acls(user, &acls).await.map_err(Failure::from));
        }
        let results = acls.iter().map(|acl| {
            let (code, message) = code_and_message(&acl.clone().and_then(|acl| outcomes[acl.user.as_str()].clone()));
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        });
        CreateAclsResponse::default().with_results(results.collect())
    }

    pub(crate) async fn delete_acls(&self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        let policy = self.rights.latest_policy().await.map_err(Failure::from);
        let mut results = Vec::new();
        for filter in &request.filters {
            let mut deleted = Vec::new();
            let outcome = match &policy {
                Ok(policy) => self.delete_selected(policy, filter_of!(filter), &mut deleted).await,
                Err(failure) => Err(failure.clone()),
            };
            let (code, message) = code_and_message(&outcome);
            let result = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
            results.push(result.with_matching_acls(deleted.iter().map(write_acl).collect()));
        }
        DeleteAclsResponse::default().with_filter_results(results)
    }

    /// Adds what it deletes to `deleted`, also if it fails later.
    async fn delete_selected(
        &self,
        policy: &Policy,
        filter: Filter<'_>,
        deleted: &mut Vec<Acl>,
    ) -> Result<(), Failure> {
        let filter = filter.check()?;
        let users: BTreeSet<&str> =
            policy.acls().filter(|acl| filter.selects(acl)).map(|acl| acl.user.as_str()).collect();
        for user in users {
            deleted.extend(self.rights.remove_acls(user, |acl| filter.selects(acl)).await?);
        }
        Ok(())
    }
}
