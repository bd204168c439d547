//! The resources that ACLs apply to, and the validation of ACLs.

use tiebeam_api::rights::{Acl, Action, CLUSTER_NAME, CallAcl, Effect, Pattern, ResourceType, WILDCARD};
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

/// Returns whether `acl` includes the service or the model `name`.
pub(crate) fn covers_callee(acl: &CallAcl, name: &str) -> bool {
    match acl.pattern {
        Pattern::Literal => acl.name == name || acl.name == WILDCARD,
        Pattern::Prefix => name.starts_with(&acl.name),
    }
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
