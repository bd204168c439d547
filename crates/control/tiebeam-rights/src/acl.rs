//! The resources that ACLs apply to, and the validation of ACLs.

use tiebeam_api::rights::{Acl, Action, CLUSTER_NAME, CallAcl, Callee, Effect, Pattern, ResourceType, WILDCARD};
use tiebeam_kv_client::KEY_BYTES_MAX;

use crate::error::{RightsError, check_name};

/// Returns whether the name or the prefix of `acl` includes the resource `name`.
#[must_use]
pub fn covers(acl: &Acl, name: &str) -> bool {
    acl.name == name || covers_prefix(acl, name)
}

/// Returns whether `acl` includes all resources whose names begin with `prefix`.
pub(crate) fn covers_prefix(acl: &Acl, prefix: &str) -> bool {
    match acl.pattern {
        Pattern::Literal => acl.name == WILDCARD,
        Pattern::Prefix => prefix.starts_with(&acl.name),
    }
}

/// Returns whether `acl` decides about `action`. As in Kafka, only an ACL that allows implies further actions.
pub(crate) fn concerns(acl: &Acl, action: Action) -> bool {
    let is_implied = matches!(
        (acl.action, action),
        (Action::Read | Action::Write | Action::Delete | Action::Alter, Action::Describe)
            | (Action::AlterConfigs, Action::DescribeConfigs)
    );
    acl.action == action || acl.action == Action::All || (is_implied && acl.effect == Effect::Allow)
}

/// Returns whether `acl` includes the resource `name`.
pub(crate) fn covers_callee(acl: &CallAcl, name: &str) -> bool {
    match acl.pattern {
        Pattern::Literal => acl.name == name || acl.name == WILDCARD,
        Pattern::Prefix => name.starts_with(&acl.name),
    }
}

/// Checks an ACL for services, models, durable actors or shared data before it is stored.
///
/// # Errors
/// [`RightsError::Invalid`].
pub fn check_call(acl: &CallAcl) -> Result<(), RightsError> {
    let CallAcl { resource, name, .. } = acl;
    check_name(&resource.to_string(), name)?;

    let action = acl.action_name();
    let is_one_name = acl.pattern == Pattern::Literal && name != WILDCARD;
    let reason = match (resource, acl.action) {
        (Callee::Actor, _) if is_one_name && !name.contains('/') => {
            format!(
                "name of the actor is {name:?}, expected KIND/KEY; hint: for all of a kind, use {name}/ as a prefix"
            )
        }
        (Callee::Actor, None | Some(Action::Read | Action::All)) => return Ok(()),
        (Callee::Actor, _) => format!("actors have no action {action}, expected call, read or all"),
        (Callee::SharedData, Some(Action::Read | Action::Write | Action::All)) => return Ok(()),
        (Callee::SharedData, _) => format!("shared data has no action {action}, expected read, write or all"),
        (_, None) => return Ok(()),
        (_, Some(_)) => format!("a {resource} has only the action call"),
    };
    Err(RightsError::Invalid(reason))
}

/// Checks an ACL before it is stored.
///
/// # Errors
/// [`RightsError::Invalid`].
pub fn check(acl: &Acl) -> Result<(), RightsError> {
    check_name("user", &acl.user)?;

    let Acl { action, resource, name, .. } = acl;
    let reason = match (resource, action) {
        _ if name.is_empty() || name.len() > KEY_BYTES_MAX => {
            format!("name of the {resource} has {} bytes, expected 1 to {KEY_BYTES_MAX}", name.len())
        }
        (ResourceType::Cluster, _) if !covers(acl, CLUSTER_NAME) => {
            format!("name of the cluster is {name:?}, expected {CLUSTER_NAME}")
        }
        (ResourceType::Key, Action::All | Action::Read | Action::Write) => return Ok(()),
        (ResourceType::Key, _) => format!("keys have no action {action}, expected read, write or all"),
        (
            ResourceType::Definition,
            Action::All | Action::Describe | Action::Read | Action::Write | Action::Alter | Action::Delete,
        ) => return Ok(()),
        (ResourceType::Definition, _) => {
            format!("definitions have no action {action}, expected describe, read, write, alter, delete or all")
        }
        // Kafka accepts any action for its own types.
        _ => return Ok(()),
    };
    Err(RightsError::Invalid(reason))
}
