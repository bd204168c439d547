//! Decides who may call a service or a model.

use std::convert::Infallible;
use std::net::IpAddr;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use futures::future::{BoxFuture, Shared};
use tiebeam_api::Role;
use tiebeam_rights::{Callee, Permissions, Rights};

use super::caller::Caller;
use super::origin::{HostNames, is_cross_origin, is_top_level_link};
use super::rules::AccessControl;
use super::{ByAcls, Gate};
use crate::problem::Problem;

/// The length from which a token can't be guessed. Those that Tiebeam issues are longer.
const UNGUESSABLE_BYTES_MIN: usize = 64;

/// The extension of a user's request for an upgrade. It completes when the user's rights change, and the upgraded
/// connection must end then.
#[derive(Clone, Debug)]
pub struct RightsChange(pub Shared<BoxFuture<'static, ()>>);

/// What the sender of a request may call. Handlers extract it.
#[derive(Clone, Debug)]
pub struct CallRights {
    /// None if the caller has the role of the route.
    limited: Option<(Caller, Permissions)>,
}

/// Says who lacks the right to call what.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{} or an ACL that allows call on {callee} {name:?}, and none that denies it", .caller.lacks_role(Role::Operator))]
pub struct CallRefused {
    caller: Caller,
    callee: Callee,
    name: String,
}

impl CallRights {
    /// Returns whether the caller has the role of the route, so that ACLs don't matter.
    #[must_use]
    pub const fn has_role(&self) -> bool {
        self.limited.is_none()
    }

    /// Refuses a caller who has neither `role` nor any ACL for `callee`, before the body of the request is read.
    pub(crate) fn check_any(&self, role: Role, callee: Callee) -> Result<(), Problem> {
        match &self.limited {
            Some((caller, permissions)) if !permissions.has_acl_to_call(callee) => {
                Err(Problem::forbidden(format!("{} or an ACL that allows call on a {callee}", caller.lacks_role(role))))
            }
            _ => Ok(()),
        }
    }

    /// Checks the right to call the service or the model `name`.
    ///
    /// # Errors
    /// [`CallRefused`].
    pub fn check(&self, callee: Callee, name: &str) -> Result<(), CallRefused> {
        match &self.limited {
            Some((caller, permissions)) if !permissions.allows_call(callee, name) => {
                Err(CallRefused { caller: caller.clone(), callee, name: name.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for CallRights {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let limited = parts.extensions.get::<ByAcls>().map(|ByAcls(permissions)| {
            (parts.extensions.get::<Caller>().cloned().unwrap_or(Caller::Unknown), permissions.clone())
        });
        Ok(Self { limited })
    }
}

/// Checks tokens for the listener for services. Unlike the admin API, it gives programs on this machine no rights,
/// since one of them may be a load balancer.
#[derive(Debug)]
pub struct ServiceAccess(Gate);

impl ServiceAccess {
    /// Accepts the tokens of the node's configuration, and those of the cluster's users and instances.
    #[must_use]
    pub fn new(control: AccessControl, rights: Rights) -> Self {
        Self(Gate { rights: Some(rights), ..Gate::new(HostNames::default(), control) })
    }

    /// Returns the owner of `token`, who calls `service` from the address `from`.
    ///
    /// # Errors
    /// Status 401 for a wrong token, 429 after too many of them, 403 without the right, and 503 while the node doesn't
    /// know the cluster's users.
    pub async fn check(&self, token: &str, from: IpAddr, service: &str) -> Result<Caller, Problem> {
        let known = self.0.wait_for_users(Some(token), false, Some(from)).await;
        known.map_err(|refusal| Problem::new(refusal.status, refusal.reason))?;
        // Many clients may share an address, and the wrong tokens of one must not shut the others out.
        let caller = match self.0.owner(token).filter(|_| token.len() >= UNGUESSABLE_BYTES_MIN) {
            Some(caller) => caller,
            None => {
                self.0.account(token, Some(from)).map_err(|refusal| Problem::new(refusal.status, refusal.reason))?
            }
        };
        if !self.allows(&caller, from, service) {
            return Err(Problem::forbidden(CallRefused { caller, callee: Callee::Service, name: service.to_owned() }));
        }
        Ok(caller)
    }

    /// Returns whether a call that has passed [`ServiceAccess::check`] may continue.
    #[must_use]
    pub fn still_allows(&self, token: &str, from: IpAddr, service: &str) -> bool {
        self.0.owner(token).is_some_and(|caller| self.allows(&caller, from, service))
    }

    fn allows(&self, caller: &Caller, from: IpAddr, service: &str) -> bool {
        caller.permissions(&self.0.policy(), Some(from)).allows_call(Callee::Service, service)
    }
}

/// Returns whether a page of another site has made a browser send the request, other than by a link.
#[must_use]
pub fn is_from_other_site(request: &Request) -> bool {
    is_cross_origin(request) && !is_top_level_link(request)
}
