//! Who sent a request.

use std::sync::Arc;

use super::rules::{AccessRole, Account};

/// The sender of a request.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A program on this machine.
    Local,
    /// An administrator with a certificate.
    Certificate(Arc<str>),
    /// A user with a token.
    Account(Arc<Account>),
    /// Anyone else.
    Unknown,
}

impl Caller {
    /// Returns the caller's role; none if the caller has only the permissions that everybody has.
    pub fn role(&self) -> Option<AccessRole> {
        match self {
            Self::Local | Self::Certificate(_) => Some(AccessRole::Administrator),
            Self::Account(account) => Some(account.role),
            Self::Unknown => None,
        }
    }

    /// Returns the name under which the audit log has the caller.
    pub fn name(&self) -> &str {
        match self {
            Self::Local => "this machine",
            Self::Certificate(name) => name,
            Self::Account(account) => &account.name,
            Self::Unknown => "unknown",
        }
    }
}
