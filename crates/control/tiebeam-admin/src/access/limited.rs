//! Callers whom only ACLs admit to a route.

use axum::http::Extensions;
use tiebeam_api::Role;
use tiebeam_rights::Permissions;

use super::ByAcls;
use super::caller::Caller;

/// The sender of a request who lacks the role of its route, so that the handler must check the ACLs.
#[derive(Clone, Debug)]
pub struct LimitedCaller {
    caller: Caller,
    permissions: Permissions,
}

impl LimitedCaller {
    /// Returns the sender of a request that has passed the access check; none if it has the role of the route.
    #[must_use]
    pub fn of(request: &Extensions) -> Option<Self> {
        let ByAcls(permissions) = request.get::<ByAcls>()?;
        let caller = request.get::<Caller>().cloned().unwrap_or(Caller::Unknown);
        Some(Self { caller, permissions: permissions.clone() })
    }

    /// Returns the name under which the audit log has the caller.
    #[must_use]
    pub fn name(&self) -> &str {
        self.caller.name()
    }

    /// Returns what ACLs allow the caller.
    #[must_use]
    pub const fn permissions(&self) -> &Permissions {
        &self.permissions
    }

    /// Says that the caller doesn't have the role `needed`.
    #[must_use]
    pub fn lacks_role(&self, needed: Role) -> String {
        self.caller.lacks_role(needed)
    }
}
