//! Who sent a request.

use std::net::IpAddr;
use std::sync::Arc;

use tiebeam_api::Role;
use tiebeam_rights::{Baseline, InstanceIdentity, Permissions, Policy, Principal, UserRole};

use super::rules::{AccessRole, Account};
use crate::problem::Problem;

/// The sender of a request.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A program on this machine.
    Local,
    /// An administrator with a certificate.
    Certificate(Arc<str>),
    /// A user with a role.
    Account(Arc<Account>),
    /// A user without a role, who may do only what ACLs allow.
    User(Arc<str>),
    /// An instance of a deployment, which may do only what the deployment's file allows.
    Instance(Arc<InstanceIdentity>),
    /// Anyone else.
    Unknown,
}

impl Caller {
    /// Makes the caller that has proved to be the cluster's user `name`.
    pub(super) fn stored(policy: &Policy, name: Arc<str>) -> Self {
        let role = match policy.role(&name) {
            UserRole::None => return Self::User(name),
            UserRole::Viewer => AccessRole::Viewer,
            UserRole::Operator => AccessRole::Operator,
            UserRole::Administrator => AccessRole::Administrator,
        };
        Self::Account(Arc::new(Account { name: name.to_string(), role }))
    }

    /// Returns the name that ACLs and quotas refer to; none if they don't apply.
    pub(crate) fn user(&self) -> Option<&str> {
        matches!(self, Self::Account(_) | Self::User(_) | Self::Instance(_)).then(|| self.name())
    }

    /// Returns what the caller may do from the address `host`.
    pub(super) fn permissions(&self, policy: &Policy, host: Option<IpAddr>) -> Permissions {
        if let Self::Instance(instance) = self {
            return policy.instance_permissions(instance, host);
        }
        policy.permissions(&Principal { name: self.name().into(), baseline: Baseline::Role(self.user_role()), host })
    }

    pub(crate) fn user_role(&self) -> UserRole {
        self.role().map_or(UserRole::None, |role| match role {
            AccessRole::Viewer => UserRole::Viewer,
            AccessRole::Operator => UserRole::Operator,
            AccessRole::Administrator => UserRole::Administrator,
        })
    }

    /// Refuses a caller whose role is below `needed`, where the role depends on the content of a request.
    #[doc(hidden)]
    pub fn require_role(&self, needed: Role) -> Result<(), Problem> {
        if self.has_role(needed) { Ok(()) } else { Err(Problem::forbidden(self.lacks_role(needed))) }
    }

    pub(crate) fn has_role(&self, needed: Role) -> bool {
        self.role().map_or(Role::Public, AccessRole::to_role) >= needed
    }

    /// Says that the caller doesn't have the role `needed`.
    pub(crate) fn lacks_role(&self, needed: Role) -> String {
        let has = match self.role() {
            None if matches!(self, Self::Instance(_)) => "has only the rights in its file".to_owned(),
            None => "has no role".to_owned(),
            Some(AccessRole::Viewer) => "is a viewer".to_owned(),
            Some(role) => format!("is an {role}"),
        };
        format!("{} {has}, and this needs the role {}", self.name(), needed.as_str())
    }

    /// Returns the caller's role; none if the caller has only the permissions that everybody has.
    pub fn role(&self) -> Option<AccessRole> {
        match self {
            Self::Local | Self::Certificate(_) => Some(AccessRole::Administrator),
            Self::Account(account) => Some(account.role),
            Self::User(_) | Self::Instance(_) | Self::Unknown => None,
        }
    }

    /// Returns the name under which the audit log has the caller.
    pub fn name(&self) -> &str {
        match self {
            Self::Local => "this machine",
            Self::Certificate(name) | Self::User(name) => name,
            Self::Account(account) => &account.name,
            Self::Instance(instance) => instance.name(),
            Self::Unknown => "unknown",
        }
    }
}
