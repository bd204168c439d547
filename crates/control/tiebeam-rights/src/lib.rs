//! Decides who may do what: the users, ACLs and quotas of a cluster. The listener for Kafka's clients and the admin API
//! both ask this crate.
//!
//! ```text
//! Rights ──changes──▶ keys below tiebeam/rights/ ──each node follows──▶ Policy ──for a Principal──▶ Permissions
//! ```
//!
//! # Contract
//!
//! - An action is allowed if the user's role includes it, or if an ACL allows it and none denies it.
//! - An instance of a deployment has no role, and only the rights in its version of the deployment's file.
//! - The cluster stores hashes, from which neither passwords nor tokens can be computed.
//! - A change is durable when it returns, and applies on its node by then. Other nodes follow within a fraction of a
//!   second. A node that is cut off keeps the rights that it has read last.
//! - Until a node has read the rights once, its [`Policy`] is empty, and so allows nothing.
//! - Checks read memory only.

mod acl;
mod actor_token;
mod audit;
mod error;
mod instance_token;
mod permissions;
mod policy;
mod quota;
mod rights;
mod scram;
mod user;

pub use tiebeam_api::AuditEntry;
pub use tiebeam_api::rights::{
    Acl, Action, CLUSTER_NAME, CallAcl, Callee, Effect, Pattern, Quota, QuotaSubject, ResourceType, UserRole, WILDCARD,
};

pub use self::acl::{check as check_acl, check_call as check_call_acl, covers as acl_covers};
#[doc(hidden)]
pub use self::actor_token::{ACTOR_TOKEN_KEY, ActorGrant, ActorTokenError};
pub use self::audit::{AuditSink, RecentAudit};
pub use self::error::{RightsError, check_name};
#[doc(hidden)]
pub use self::instance_token::{
    INSTANCE_GRANTS_PREFIX, InstanceGrant, InstanceIdentity, InstanceToken, InstanceTokenSeed,
};
pub use self::permissions::{Baseline, Permissions, Principal};
pub use self::policy::{Policy, user_key};
pub use self::quota::{Direction, Meter, check as check_quota, name as quota_name};
pub use self::rights::Rights;
#[doc(hidden)]
pub use self::rights::actor_tokens;
pub use self::scram::{Credential, Mechanism, random_bytes};
pub use self::user::{TOKEN_PREFIX, User};
