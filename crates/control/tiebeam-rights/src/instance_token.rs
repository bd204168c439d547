//! The tokens of the instances of deployments.
//!
//! A token is `tiebeam-instance-`, the id of the instance's assignment, a hyphen, and 64 hexadecimal digits. The node
//! of the instance makes it, and tells the cores only its hash. It is worth nothing until the orchestrator stores an
//! [`InstanceGrant`] with that hash, and from when it deletes that.

use std::fmt;
use std::sync::Arc;

use ring::hmac;
use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{RightAction, RightSpec, TimeSpan};
use tiebeam_api::rights::{Acl, CallAcl, Callee, Effect, INSTANCE_TOKEN_PREFIX, Pattern};
use tiebeam_wire::NodeId;

use crate::scram::random_bytes;
use crate::user::token_hash;

/// The prefix of the keys of [`InstanceGrant`]s. The id of the assignment follows.
pub const INSTANCE_GRANTS_PREFIX: &str = "tiebeam/rights/instances/";

/// The stored record that makes the token of one instance valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "its fields are a stored format")]
pub struct InstanceGrant {
    /// The name of the instance's deployment.
    pub deployment: String,
    /// The number of the instance.
    pub instance: u32,
    /// The node that runs the instance, and whose reports renew the token.
    pub node: NodeId,
    /// The hash of the token.
    pub sha256: String,
    /// How long the instance may take to stop, for which it still needs the token.
    pub stop_timeout: TimeSpan,
    /// The rights in the version that the instance runs.
    pub rights: Vec<RightSpec>,
}

/// The instance to which a valid token belongs.
#[derive(Debug, PartialEq, Eq)]
pub struct InstanceIdentity {
    pub(crate) assignment: Arc<str>,
    name: String,
    sha256: String,
    pub(crate) acls: Arc<[Acl]>,
    pub(crate) call_acls: Arc<[CallAcl]>,
}

/// The secret from which a node derives the tokens of its instances, so that they are the same after its restart.
#[derive(Clone)]
pub struct InstanceTokenSeed([u8; 32]);

/// The token of an instance.
pub struct InstanceToken(String);

impl InstanceIdentity {
    /// Returns `None` if a right has no counterpart among ACLs. That right may deny something.
    pub(crate) fn new(assignment: &str, grant: InstanceGrant) -> Option<Self> {
        let name = format!("deployment:{}", grant.deployment);
        let mut acls = Vec::new();
        let mut call_acls = Vec::new();

        for right in &grant.rights {
            for &action in &right.actions {
                match right.resource.to_string().parse() {
                    Ok(callee) => call_acls.push(to_call_acl(&name, right, callee, action)?),
                    Err(_) => acls.push(to_acl(&name, right, action)?),
                }
            }
        }

        let sha256 = grant.sha256;
        Some(Self { assignment: assignment.into(), name, sha256, acls: acls.into(), call_acls: call_acls.into() })
    }

    /// Returns the name under which quotas, refusals and the audit log have it, such as `deployment:shop`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Only hashes are compared, so the duration reveals nothing.
    pub(crate) fn has_token(&self, token: &str) -> bool {
        token_hash(token) == self.sha256
    }
}

impl InstanceTokenSeed {
    /// Makes a random seed.
    #[must_use]
    pub fn generate() -> Self {
        Self(random_bytes())
    }

    /// Reads what [`as_bytes`](Self::as_bytes) has returned; `None` if the length is wrong.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Returns the secret, to be stored.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the token for the assignment with this id. It reveals nothing about the tokens of others.
    #[must_use]
    pub fn token(&self, assignment: &str) -> InstanceToken {
        let digits = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), assignment.as_bytes());
        InstanceToken(format!("{INSTANCE_TOKEN_PREFIX}{assignment}-{}", hex::encode(digits)))
    }
}

/// Hides the secret.
impl fmt::Debug for InstanceTokenSeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceTokenSeed").finish_non_exhaustive()
    }
}

impl InstanceToken {
    /// Returns the text that the instance sends.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the hash for an [`InstanceGrant`].
    #[must_use]
    pub fn sha256(&self) -> String {
        token_hash(&self.0)
    }
}

/// Hides the token.
impl fmt::Debug for InstanceToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InstanceToken").finish_non_exhaustive()
    }
}

/// Returns the id of the assignment that a token claims to be for.
pub(crate) fn assignment_of(token: &str) -> Option<&str> {
    let (assignment, _digits) = token.strip_prefix(INSTANCE_TOKEN_PREFIX)?.rsplit_once('-')?;
    Some(assignment)
}

fn to_acl(user: &str, right: &RightSpec, action: RightAction) -> Option<Acl> {
    Some(Acl {
        user: user.to_owned(),
        effect: right.effect.unwrap_or(Effect::Allow),
        action: action.to_string().parse().ok()?,
        resource: right.resource.to_string().parse().ok()?,
        pattern: right.pattern.unwrap_or(Pattern::Literal),
        name: right.name.clone(),
        host: None,
    })
}

fn to_call_acl(user: &str, right: &RightSpec, callee: Callee, action: RightAction) -> Option<CallAcl> {
    let mut acl = CallAcl::allow(user.to_owned(), callee, right.name.clone());
    acl.effect = right.effect.unwrap_or(Effect::Allow);
    acl.pattern = right.pattern.unwrap_or(Pattern::Literal);
    if action != RightAction::Call {
        acl.action = Some(action.to_string().parse().ok()?);
    }
    Some(acl)
}

#[cfg(test)]
mod tests {
    use tiebeam_api::rights::Action::{Read, Write};
    use tiebeam_api::rights::ResourceType::{Key, Topic};

    use super::*;
    use crate::policy::Policy;

    const TOKEN: &str = "tiebeam-instance-17-4-ba71b1e722dda6750e2e5a8b43190500163bf7b2b732248de1059250c127bb69";
    const KEY: &str = "tiebeam/rights/instances/17-4";
    const GRANT: &str = concat!(
        r#"{"deployment":"shop","instance":1,"node":5,"sha256":"2b601cb0b7dccec0a8f086ac9d63ba6d73c96cebb1757d63a262f8d900648206","#,
        r#""stop_timeout":"10s","rights":["#,
        r#"{"actions":["read","write"],"resource":"key","name":"shop/","pattern":"prefix"},"#,
        r#"{"actions":["write"],"resource":"key","name":"shop/prices","effect":"deny"},"#,
        r#"{"actions":["call"],"resource":"service","name":"billing"},"#,
        r#"{"actions":["read"],"resource":"actor","name":"cart/","pattern":"prefix"}]}"#,
    );

    fn policy() -> Policy {
        let mut policy = Policy::default();
        policy.apply(KEY, Some(GRANT.as_bytes()));
        policy
    }

    #[test]
    fn token_and_grant_are_golden() {
        let token = InstanceTokenSeed::from_bytes(&[7; 32]).unwrap().token("17-4");
        let grant: InstanceGrant = serde_json::from_str(GRANT).unwrap();

        assert_eq!(token.as_str(), TOKEN);
        assert_eq!(token.sha256(), grant.sha256);
        assert_eq!(serde_json::to_string(&grant).unwrap(), GRANT);
        assert_eq!(format!("{INSTANCE_GRANTS_PREFIX}17-4"), KEY);
    }

    #[test]
    fn token_is_valid_only_unchanged_and_while_its_grant_is_stored() {
        let mut policy = policy();
        assert_eq!(policy.instance_of_token(TOKEN).unwrap().name(), "deployment:shop");

        for at in 0..TOKEN.len() {
            let other = if &TOKEN[at..=at] == "1" { "2" } else { "1" };
            let changed = format!("{}{other}{}", &TOKEN[..at], &TOKEN[at + 1..]);
            assert_eq!(policy.instance_of_token(&changed), None, "at {at}");
            assert_eq!(policy.instance_of_token(&TOKEN[..at]), None, "at {at}");
        }

        policy.apply(KEY, Some(b"{"));
        assert_eq!(policy.instance_of_token(TOKEN), None);
        policy.apply(KEY, Some(GRANT.as_bytes()));
        policy.apply(KEY, None);
        assert_eq!(policy.instance_of_token(TOKEN), None);
    }

    #[test]
    fn instance_has_the_rights_of_its_grant() {
        let policy = policy();
        let permissions = policy.instance_permissions(&policy.instance_of_token(TOKEN).unwrap(), None);

        let may_write = |key| permissions.allows(Write, Key, key);
        assert_eq!(["shop/open", "shop/prices", "other"].map(may_write), [true, false, false]);
        assert!(permissions.allows(Read, Key, "shop/prices"));
        assert!(!permissions.allows(Read, Topic, "shop/open"));

        assert!(permissions.allows_call(Callee::Service, "billing"));
        assert!(!permissions.allows_call(Callee::Model, "billing"));
        assert!(permissions.allows_use(Some(Read), Callee::Actor, "cart/ada"));
        assert!(!permissions.allows_call(Callee::Actor, "cart/ada"));
    }

    #[test]
    fn stored_acls_add_nothing_to_an_instance_but_those_for_all_users_deny() {
        let acl = |effect: &str, name: &str| {
            format!(
                r#"{{"user":"*","effect":"{effect}","action":"all","resource":"key","pattern":"literal","name":"{name}"}}"#
            )
        };
        let acls = format!("[{},{}]", acl("allow", "other"), acl("deny", "shop/closed"));
        let calls = r#"[{"user":"*","effect":"allow","resource":"service","pattern":"literal","name":"*"}]"#;
        let mut policy = policy();
        policy.apply("tiebeam/rights/acls/*", Some(acls.as_bytes()));
        policy.apply("tiebeam/rights/acls/deployment:shop", Some(acls.as_bytes()));
        policy.apply("tiebeam/rights/calls/*", Some(calls.as_bytes()));

        let permissions = policy.instance_permissions(&policy.instance_of_token(TOKEN).unwrap(), None);
        let may_read = |key| permissions.allows(Read, Key, key);
        assert_eq!(["shop/open", "shop/closed", "other"].map(may_read), [true, false, false]);
        assert!(!permissions.allows_call(Callee::Service, "other"));
    }
}
