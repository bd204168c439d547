//! The rights in a node's memory, and their keys.
//!
//! | Key below `tiebeam/rights/` | Value in JSON |
//! |---|---|
//! | `users/NAME` | a [`User`] |
//! | `acls/NAME` | the list of ACLs that name this user |
//! | `calls/NAME` | the list of this user's ACLs for calls. Earlier releases ignore the key |
//! | `deleted/NAME` | when this user was deleted, in milliseconds since 1970. Earlier releases ignore the key |
//! | `instances/ASSIGNMENT` | the hash and the rights of an instance's token. Needs cluster version 5 |
//! | `keys/actor-tokens` | the key that signs tokens for actors. Needs cluster version 5 |
//! | `quotas/SUBJECT` | a [`Quota`]; the subject is JSON too |

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use tiebeam_api::rights::{
    Acl, Action, CallAcl, Callee, Effect, Pattern, Quota, QuotaSubject, RIGHTS_PREFIX, ResourceType, UserRole, WILDCARD,
};
use tiebeam_kv_client::{Page, Revision};

use crate::actor_token::{ACTOR_TOKEN_KEY, SigningKey};
use crate::instance_token::{InstanceIdentity, assignment_of};
use crate::permissions::{Baseline, Permissions, Principal};
use crate::user::{User, token_hash};

/// All users, ACLs and quotas as they were at one moment.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// None until the node has read the rights.
    pub(crate) revision: Option<Revision>,
    pub(crate) users: BTreeMap<String, Arc<User>>,
    /// When each name was last deleted. It counts only while no user has the name.
    pub(crate) deletions: BTreeMap<String, i64>,
    /// The names of users by the hashes of their tokens.
    tokens: HashMap<String, Arc<str>>,
    pub(crate) acls: BTreeMap<String, Arc<[Acl]>>,
    pub(crate) call_acls: BTreeMap<String, Arc<[CallAcl]>>,
    pub(crate) quotas: BTreeMap<QuotaSubject, Quota>,
    pub(crate) actor_token_key: Option<SigningKey>,
    /// The instances that have a valid token, by the ids of their assignments.
    instances: BTreeMap<Arc<str>, Arc<InstanceIdentity>>,
}

/// Returns the key whose value is the [`User`] with this name.
#[must_use]
pub fn user_key(name: &str) -> String {
    format!("{RIGHTS_PREFIX}users/{name}")
}

pub(crate) fn deletion_key(name: &str) -> String {
    format!("{RIGHTS_PREFIX}deleted/{name}")
}

pub(crate) fn acls_key(user: &str) -> String {
    format!("{RIGHTS_PREFIX}acls/{user}")
}

pub(crate) fn call_acls_key(user: &str) -> String {
    format!("{RIGHTS_PREFIX}calls/{user}")
}

pub(crate) fn quota_key(subject: &QuotaSubject) -> String {
    format!("{RIGHTS_PREFIX}quotas/{}", serde_json::to_string(subject).expect("it has only texts"))
}

impl Policy {
    pub(crate) fn from_page(page: &Page) -> Self {
        let mut policy = Self { revision: Some(page.revision), ..Self::default() };
        for pair in &page.pairs {
            policy.apply(&pair.key, Some(&pair.value));
        }
        policy
    }

    /// Applies the new value of a key, or its deletion.
    pub(crate) fn apply(&mut self, key: &str, value: Option<&[u8]>) {
        let Some((table, name)) = key.strip_prefix(RIGHTS_PREFIX).and_then(|rest| rest.split_once('/')) else { return };

        match (table, value) {
            ("users", _) => self.set_user(name, value.and_then(|value| decode(key, value))),
            ("deleted", Some(value)) => {
                self.deletions.insert(name.to_owned(), decode(key, value).unwrap_or(i64::MAX));
            }
            ("deleted", None) => {
                self.deletions.remove(name);
            }
            // ACLs that can't be read may deny something.
            ("acls", Some(value)) => {
                let acls: Vec<Acl> = decode(key, value).unwrap_or_else(|| deny_everything(name));
                self.acls.insert(name.to_owned(), acls.into());
            }
            ("acls", None) => drop(self.acls.remove(name)),
            ("calls", Some(value)) => {
                let acls: Vec<CallAcl> = decode(key, value).unwrap_or_else(|| deny_all_calls(name));
                self.call_acls.insert(name.to_owned(), acls.into());
            }
            ("calls", None) => drop(self.call_acls.remove(name)),
            ("instances", _) => {
                match value.and_then(|value| InstanceIdentity::new(name, decode(key, value)?)) {
                    Some(instance) => self.instances.insert(name.into(), Arc::new(instance)),
                    None => self.instances.remove(name),
                };
            }
            ("keys", _) if key == ACTOR_TOKEN_KEY => self.actor_token_key = value.and_then(|value| decode(key, value)),
            ("quotas", _) => {
                let Some(subject) = decode(key, name.as_bytes()) else { return };
                match value.and_then(|value| decode(key, value)) {
                    Some(quota) => self.quotas.insert(subject, quota),
                    None => self.quotas.remove(&subject),
                };
            }
            _ => {}
        }
    }

    fn set_user(&mut self, name: &str, user: Option<User>) {
        for hash in self.users.remove(name).iter().flat_map(|before| before.token_hashes()) {
            self.tokens.remove(hash);
        }
        if let Some(user) = user {
            self.tokens.extend(user.token_hashes().iter().map(|hash| (hash.clone(), name.into())));
            self.users.insert(name.to_owned(), Arc::new(user));
        }
    }

    /// Returns whether the node has read the rights. Until then the policy is empty.
    #[must_use]
    pub const fn is_loaded(&self) -> bool {
        self.revision.is_some()
    }

    /// Returns what `principal` may do.
    #[must_use]
    pub fn permissions(&self, principal: &Principal) -> Permissions {
        let acls = [&*principal.name, WILDCARD].map(|user| self.acls.get(user).cloned().unwrap_or_default());
        let call_acls = [&*principal.name, WILDCARD].map(|user| self.call_acls.get(user).cloned().unwrap_or_default());
        let revision = self.revision.unwrap_or_default().0;
        Permissions { baseline: principal.baseline, host: principal.host, revision, acls, call_acls }
    }

    /// Returns what an instance may do from the address `host`. Of the stored ACLs, only those that deny something to
    /// all users apply to it.
    #[must_use]
    pub fn instance_permissions(&self, instance: &InstanceIdentity, host: Option<IpAddr>) -> Permissions {
        let acls = self.acls.get(WILDCARD).into_iter().flat_map(|acls| acls.iter());
        let denials = acls.filter(|acl| acl.effect == Effect::Deny).cloned().collect();
        let call_acls = self.call_acls.get(WILDCARD).into_iter().flat_map(|acls| acls.iter());
        let call_denials = call_acls.filter(|acl| acl.effect == Effect::Deny).cloned().collect();

        Permissions {
            baseline: Baseline::Role(UserRole::None),
            host,
            revision: self.revision.unwrap_or_default().0,
            acls: [Arc::clone(&instance.acls), denials],
            call_acls: [Arc::clone(&instance.call_acls), call_denials],
        }
    }

    /// Returns the instance of a deployment that has this token.
    #[must_use]
    pub fn instance_of_token(&self, token: &str) -> Option<Arc<InstanceIdentity>> {
        self.instances.get(assignment_of(token)?).filter(|instance| instance.has_token(token)).cloned()
    }

    /// Returns whether the token of `instance` is still valid.
    pub(crate) fn has_instance(&self, instance: &InstanceIdentity) -> bool {
        self.instances.get(&instance.assignment).is_some_and(|known| **known == *instance)
    }

    /// Returns whether the user `name` is the same in `other`, and has the same ACLs.
    pub(crate) fn agrees_on(&self, name: &str, other: &Self) -> bool {
        let has_same_acls = |user: &str| {
            self.acls.get(user) == other.acls.get(user) && self.call_acls.get(user) == other.call_acls.get(user)
        };
        self.user(name) == other.user(name)
            && self.is_deleted(name) == other.is_deleted(name)
            && has_same_acls(name)
            && has_same_acls(WILDCARD)
    }

    /// Returns the user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(Arc::as_ref)
    }

    /// Returns whether the user was deleted and not created again. No certificate with this name signs in then.
    #[must_use]
    pub fn is_deleted(&self, name: &str) -> bool {
        self.deletions.contains_key(name) && !self.users.contains_key(name)
    }

    /// Returns the role of the user with this name. The bearer of a certificate needn't be stored, and then has none.
    #[must_use]
    pub fn role(&self, name: &str) -> UserRole {
        self.user(name).map_or(UserRole::None, |user| user.role)
    }

    /// Returns the name of the user who has this token. Only hashes are compared, so the duration reveals nothing.
    #[must_use]
    pub fn user_of_token(&self, token: &str) -> Option<Arc<str>> {
        self.tokens.get(&token_hash(token)).cloned()
    }

    /// Returns whether any user has a token.
    #[must_use]
    pub fn has_tokens(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Returns all users in the order of their names.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        self.users.iter().map(|(name, user)| (name.as_str(), user.as_ref()))
    }

    /// Returns all ACLs in the order of their users.
    pub fn acls(&self) -> impl Iterator<Item = &Acl> {
        self.acls.values().flat_map(|acls| acls.iter())
    }

    /// Returns all ACLs for calls in the order of their users.
    pub fn call_acls(&self) -> impl Iterator<Item = &CallAcl> {
        self.call_acls.values().flat_map(|acls| acls.iter())
    }

    /// Returns all quotas in the order of their subjects.
    pub fn quotas(&self) -> impl Iterator<Item = &Quota> {
        self.quotas.values()
    }
}

pub(crate) fn decode<T: DeserializeOwned>(key: &str, value: &[u8]) -> Option<T> {
    let decoded = serde_json::from_slice(value).ok();
    if decoded.is_none() {
        tracing::error!(key, "stored rights can't be read, and allow nothing; hint: set them again");
    }
    decoded
}

fn deny_all_calls(user: &str) -> Vec<CallAcl> {
    let deny = |resource| {
        let mut acl = CallAcl::allow(user.to_owned(), resource, WILDCARD.to_owned());
        acl.effect = Effect::Deny;
        acl.action = matches!(resource, Callee::Actor | Callee::SharedData).then_some(Action::All);
        acl
    };
    [Callee::Service, Callee::Model, Callee::Actor, Callee::SharedData].map(deny).into()
}

fn deny_everything(user: &str) -> Vec<Acl> {
    use ResourceType::{Cluster, Definition, Group, Key, Topic, TransactionalId};

    let deny = |resource| Acl {
        user: user.to_owned(),
        effect: Effect::Deny,
        action: Action::All,
        resource,
        pattern: Pattern::Literal,
        name: WILDCARD.to_owned(),
        host: None,
    };
    [Topic, Group, TransactionalId, Cluster, Key, Definition].map(deny).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const USER: &str = concat!(
        r#"{"role":"viewer","credentials":[{"mechanism":"SCRAM-SHA-256","iterations":4096,"#,
        r#""salt":"5b6d99689d12358eeca04b141236fa81","#,
        r#""stored_key":"586e5df283e6dceb5c3e791d8b8528ec191e664045ce971792e2e6b5bb13e2a6","#,
        r#""server_key":"c1f3cbc1c13a9d35a14c0990eed97629ea225863e566a4314ab99f3f00e5d9d5"}],"#,
        r#""password_id":7,"tokens":["ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"]}"#
    );
    const ACLS: &str = concat!(
        r#"[{"user":"ada","effect":"allow","action":"write","resource":"transactional-id","pattern":"prefix","#,
        r#""name":"pay-","host":"10.0.0.1"}]"#
    );
    const QUOTA: &str = r#"{"user":"ada","client":"*","produce_bytes_per_second":1,"fetch_bytes_per_second":2}"#;

    #[test]
    fn acls_for_calls_match_golden_bytes_and_allow_only_what_they_name() {
        let golden = concat!(
            r#"[{"user":"ada","effect":"allow","resource":"service","pattern":"prefix","name":"shop"},"#,
            r#"{"user":"ada","effect":"deny","resource":"service","pattern":"literal","name":"shop-admin"},"#,
            r#"{"user":"ada","effect":"allow","resource":"model","pattern":"literal","name":"*","host":"10.0.0.1"}]"#,
        );
        let mut policy = Policy::default();
        policy.apply("tiebeam/rights/calls/ada", Some(golden.as_bytes()));
        assert_eq!(serde_json::to_string(&policy.call_acls().collect::<Vec<_>>()).unwrap(), golden);
        assert!(!policy.agrees_on("ada", &Policy::default()));

        let calls = [(Callee::Service, "shop-1"), (Callee::Service, "shop-admin"), (Callee::Model, "shop-1")];
        let allowed = |name: &str, role, host: &str| {
            let principal = Principal { name: name.into(), baseline: Baseline::Role(role), host: host.parse().ok() };
            calls.map(|(callee, name)| policy.permissions(&principal).allows_call(callee, name))
        };
        assert_eq!(allowed("ada", UserRole::None, "10.0.0.2"), [true, false, false]);
        assert_eq!(allowed("ada", UserRole::None, "10.0.0.1"), [true, false, true]);
        assert_eq!(allowed("bob", UserRole::Viewer, "10.0.0.1"), [false; 3]);
        assert_eq!(allowed("bob", UserRole::Operator, "10.0.0.1"), [true; 3]);
    }

    #[test]
    fn acls_for_actors_and_shared_data_match_golden_bytes_and_tell_their_actions_apart() {
        let golden = concat!(
            r#"[{"user":"ada","effect":"allow","resource":"actor","pattern":"prefix","name":"cart/ada-"},"#,
            r#"{"user":"ada","effect":"allow","action":"all","resource":"shared-data","pattern":"prefix","name":"a"},"#,
            r#"{"user":"ada","effect":"deny","action":"write","resource":"shared-data","pattern":"literal","name":"ab"}]"#,
        );
        let mut policy = Policy::default();
        policy.apply("tiebeam/rights/calls/ada", Some(golden.as_bytes()));
        assert_eq!(serde_json::to_string(&policy.call_acls().collect::<Vec<_>>()).unwrap(), golden);

        let principal = Principal { name: "ada".into(), baseline: Baseline::Role(UserRole::None), host: None };
        let permissions = policy.permissions(&principal);
        let allowed = |callee, name| {
            [None, Some(Action::Read), Some(Action::Write)].map(|action| permissions.allows_use(action, callee, name))
        };
        assert_eq!(allowed(Callee::Actor, "cart/ada-1"), [true, false, false]);
        assert_eq!(allowed(Callee::Actor, "cart/bob-1"), [false; 3]);
        assert_eq!(allowed(Callee::SharedData, "ab")[1..], [true, false]);
        assert_eq!(allowed(Callee::SharedData, "ac")[1..], [true, true]);
        assert_eq!(allowed(Callee::Service, "ac"), [false; 3]);
    }

    #[test]
    fn stored_rights_match_golden_bytes() {
        let keys = [
            "tiebeam/rights/users/ada",
            "tiebeam/rights/acls/ada",
            r#"tiebeam/rights/quotas/{"user":"ada","client":"*"}"#,
        ];
        let mut policy = Policy::default();
        keys.iter().zip([USER, ACLS, QUOTA]).for_each(|(key, value)| policy.apply(key, Some(value.as_bytes())));
        let user = policy.user("ada").unwrap();
        let quota = policy.quotas().next().unwrap();
        assert!(user.credentials()[0].accepts_password("pencil"));
        assert_eq!(policy.user_of_token("abc").as_deref(), Some("ada"));
        assert_eq!([user_key("ada"), acls_key("ada"), quota_key(&quota.subject)], keys);
        assert_eq!(serde_json::to_string(user).unwrap(), USER);
        assert_eq!(serde_json::to_string(&policy.acls().collect::<Vec<_>>()).unwrap(), ACLS);
        assert_eq!(serde_json::to_string(quota).unwrap(), QUOTA);
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&RIGHTS_PREFIX));

        keys.iter().for_each(|key| policy.apply(key, None));
        assert!(!policy.has_tokens());
        assert_eq!((policy.users().count(), policy.acls().count(), policy.quotas().count()), (0, 0, 0));
    }

    #[test]
    fn deletion_matches_golden_bytes_and_counts_until_the_user_is_created_again() {
        let mut policy = Policy::default();
        assert_eq!(deletion_key("ada"), "tiebeam/rights/deleted/ada");
        policy.apply(&deletion_key("ada"), Some(b"1800000000000"));
        assert_eq!(policy.deletions["ada"], 1_800_000_000_000);
        assert!(policy.is_deleted("ada") && !policy.is_deleted("bob"));
        assert!(!policy.agrees_on("ada", &Policy::default()));
        policy.apply(&user_key("ada"), Some(USER.as_bytes()));
        assert!(!policy.is_deleted("ada"));
    }

    #[test]
    fn damaged_rights_allow_nothing() {
        let mut policy = Policy::default();
        policy.apply(&user_key("ada"), Some(USER.as_bytes()));
        [user_key("ada"), acls_key("ada")].iter().for_each(|key| policy.apply(key, Some(b"{")));
        let ada = Principal { name: "ada".into(), baseline: Baseline::AllUnlessDenied, host: None };
        assert!(!policy.has_tokens() && !policy.permissions(&ada).allows(Action::Read, ResourceType::Topic, "a"));
    }
}
