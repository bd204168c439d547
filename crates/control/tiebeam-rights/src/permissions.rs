//! Decides whether somebody may do something.

use std::net::IpAddr;
use std::sync::Arc;

use tiebeam_api::rights::{Acl, Action, CallAcl, Callee, Effect, Pattern, ResourceType, UserRole, WILDCARD};
use tiebeam_views::reserved::{DELAYED_TOPIC_PREFIX, TRANSACTIONS_TOPIC};

use crate::acl::{concerns, covers, covers_callee, covers_prefix};

/// Somebody who has signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The name that ACLs and quotas refer to.
    pub name: Arc<str>,
    /// The principal's rights without any ACL.
    pub baseline: Baseline,
    /// The address of the connection, if it is known. Without one, no ACL with a host allows, and each one denies.
    pub host: Option<IpAddr>,
}

/// A principal's rights without any ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Baseline {
    /// The rights of this role. No ACL takes them away.
    Role(UserRole),
    /// Everything that no ACL denies.
    AllUnlessDenied,
}

/// A snapshot of one principal's rights. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Permissions {
    pub(crate) baseline: Baseline,
    pub(crate) host: Option<IpAddr>,
    pub(crate) revision: u64,
    /// The ACLs that name the principal, and those for all users.
    pub(crate) acls: [Arc<[Acl]>; 2],
    pub(crate) call_acls: [Arc<[CallAcl]>; 2],
}

impl Permissions {
    /// Returns whether `action` is allowed on the resource `name`.
    #[must_use]
    pub fn allows(&self, action: Action, resource: ResourceType, name: &str) -> bool {
        // An internal topic must not be a way around the ACLs of the topics whose records it holds.
        let allows_contents = || match name.strip_prefix(DELAYED_TOPIC_PREFIX) {
            Some(target) => self.decide(action, resource, |acl| covers(acl, target)),
            None if name == TRANSACTIONS_TOPIC => self.allows_whole_prefix(action, resource, ""),
            None => true,
        };
        self.decide(action, resource, |acl| covers(acl, name)) && (resource != ResourceType::Topic || allows_contents())
    }

    /// Returns whether the service, the model or the durable actor `name` may be called.
    #[must_use]
    pub fn allows_call(&self, callee: Callee, name: &str) -> bool {
        self.allows_use(None, callee, name)
    }

    /// Returns whether `action` is allowed on the durable actor or the shared data `name`. No action means a call.
    #[must_use]
    pub fn allows_use(&self, action: Option<Action>, callee: Callee, name: &str) -> bool {
        let exists = |effect: Effect| {
            self.call_acls.iter().flat_map(|acls| acls.iter()).any(|acl| {
                (acl.effect, acl.resource) == (effect, callee)
                    && (acl.action == action || acl.action == Some(Action::All))
                    && covers_callee(acl, name)
                    && self.is_from(acl.host, effect)
            })
        };
        match self.baseline {
            Baseline::Role(UserRole::Operator | UserRole::Administrator) => true,
            Baseline::Role(UserRole::Viewer) if action == Some(Action::Read) => true,
            Baseline::Role(_) => exists(Effect::Allow) && !exists(Effect::Deny),
            Baseline::AllUnlessDenied => !exists(Effect::Deny),
        }
    }

    /// Returns whether an ACL allows the use of any resource of this type. Others may deny them.
    #[must_use]
    pub fn has_acl_to_call(&self, callee: Callee) -> bool {
        self.call_acls
            .iter()
            .flat_map(|acls| acls.iter())
            .any(|acl| (acl.effect, acl.resource) == (Effect::Allow, callee))
    }

    /// Returns a number that grows when rights change, for those who keep the results of checks.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether `action` is allowed on the names that begin with `prefix`, though some of them may be denied.
    #[must_use]
    pub fn allows_prefix(&self, action: Action, resource: ResourceType, prefix: &str) -> bool {
        self.decide(action, resource, |acl| covers_prefix(acl, prefix))
    }

    /// Returns whether `action` is allowed on every name that begins with `prefix`.
    #[must_use]
    pub fn allows_whole_prefix(&self, action: Action, resource: ResourceType, prefix: &str) -> bool {
        self.decide(action, resource, |acl| {
            covers_prefix(acl, prefix) || (acl.effect == Effect::Deny && acl.name.starts_with(prefix))
        })
    }

    /// Returns whether `action` is allowed on at least one resource of a type.
    #[must_use]
    pub fn allows_any(&self, action: Action, resource: ResourceType) -> bool {
        self.allows_prefix(action, resource, "")
            || self.matching(Effect::Allow, action, resource).any(|acl| match acl.pattern {
                Pattern::Literal => acl.name != WILDCARD && self.allows(action, resource, &acl.name),
                Pattern::Prefix => self.allows_prefix(action, resource, &acl.name),
            })
    }

    /// Returns whether everything is allowed, so that a request needs no checks.
    #[must_use]
    pub fn allows_everything(&self) -> bool {
        match self.baseline {
            Baseline::Role(role) => role == UserRole::Administrator,
            Baseline::AllUnlessDenied => self.all().all(|acl| acl.effect == Effect::Allow),
        }
    }

    fn decide(&self, action: Action, resource: ResourceType, applies: impl Fn(&Acl) -> bool) -> bool {
        let exists = |effect| self.matching(effect, action, resource).any(&applies);
        match self.baseline {
            Baseline::Role(role) => {
                includes(role, action, resource) || (exists(Effect::Allow) && !exists(Effect::Deny))
            }
            Baseline::AllUnlessDenied => !exists(Effect::Deny),
        }
    }

    fn matching(&self, effect: Effect, action: Action, resource: ResourceType) -> impl Iterator<Item = &Acl> {
        self.all().filter(move |acl| {
            (acl.effect, acl.resource) == (effect, resource) && concerns(acl, action) && self.is_from(acl.host, effect)
        })
    }

    /// Returns whether an ACL with this host and effect applies to the principal's address.
    fn is_from(&self, host: Option<IpAddr>, effect: Effect) -> bool {
        let Some(host) = host else { return true };
        self.host.map_or(effect == Effect::Deny, |from| from.to_canonical() == host.to_canonical())
    }

    fn all(&self) -> impl Iterator<Item = &Acl> {
        self.acls.iter().flat_map(|acls| acls.iter())
    }
}

/// Returns whether a role includes an action. This agrees with the roles of the admin API's operations.
const fn includes(role: UserRole, action: Action, resource: ResourceType) -> bool {
    use Action::{Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, Read};
    use ResourceType::{Cluster, Group, Topic};

    match (role, action, resource) {
        (UserRole::None, ..) => false,
        // A principal that reads as a group also moves its offsets.
        (UserRole::Viewer, Read, Group) => false,
        (UserRole::Viewer, ..) => matches!(action, Read | Describe | DescribeConfigs),
        (UserRole::Operator, Delete, Topic) | (UserRole::Operator, Alter | AlterConfigs | ClusterAction, Cluster) => {
            false
        }
        (UserRole::Operator | UserRole::Administrator, ..) => true,
    }
}

#[cfg(test)]
mod tests {
    use Action::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    use ResourceType::{Cluster, Group, Key, Topic};

    use super::*;

    /// Reads rules such as `allow read topic orders`. A name that ends with a full stop is a prefix.
    fn permissions(baseline: Baseline, rules: &[&str]) -> Permissions {
        let acl = |rule: &&str| {
            let words: Vec<&str> = rule.split(' ').collect();
            Acl {
                user: "ada".to_owned(),
                effect: words[0].parse().unwrap(),
                action: words[1].parse().unwrap(),
                resource: words[2].parse().unwrap(),
                pattern: if words[3].ends_with('.') { Pattern::Prefix } else { Pattern::Literal },
                name: words[3].to_owned(),
                host: words.get(4).map(|host| host.parse().unwrap()),
            }
        };
        let host = "::ffff:10.0.0.1".parse().ok();
        Permissions {
            baseline,
            host,
            revision: 0,
            acls: [rules.iter().map(acl).collect(), Arc::default()],
            call_acls: Default::default(),
        }
    }

    fn without_role(rules: &[&str]) -> Permissions {
        permissions(Baseline::Role(UserRole::None), rules)
    }

    #[test]
    fn acl_allows_its_action_on_its_resources_only() {
        let ada = without_role(&["allow read topic orders", "allow write topic eu.", "allow all group *"]);
        for (action, resource, name, is_allowed) in [
            (Read, Topic, "orders", true),
            (Describe, Topic, "orders", true),
            (Write, Topic, "orders", false),
            (DescribeConfigs, Topic, "orders", false),
            (Read, Topic, "orders2", false),
            (Read, Topic, "*", false),
            (Read, Key, "orders", false),
            (Write, Topic, "eu.orders", true),
            (Write, Topic, "eu", false),
            (Delete, Group, "any", true),
        ] {
            assert_eq!(ada.allows(action, resource, name), is_allowed, "{action} {resource} {name}");
        }
    }

    #[test]
    fn denial_wins_over_an_allowance_and_implies_nothing() {
        let ada = without_role(&["allow all topic *", "deny read topic hr.", "deny alter-configs topic hr."]);
        assert!(ada.allows(Read, Topic, "orders") && !ada.allows(Read, Topic, "hr.pay"));
        assert!(ada.allows(Describe, Topic, "hr.pay") && ada.allows(DescribeConfigs, Topic, "hr.pay"));
    }

    #[test]
    fn internal_topic_needs_the_rights_for_its_contents() {
        let ada = without_role(&["allow all topic *", "deny all topic hr"]);
        let allowed = ["tiebeam.delayed.orders", "tiebeam.delayed.hr", TRANSACTIONS_TOPIC];
        assert_eq!(allowed.map(|name| ada.allows(Read, Topic, name)), [true, false, false]);
        assert!(without_role(&["allow read topic *"]).allows(Read, Topic, TRANSACTIONS_TOPIC));
    }

    #[test]
    fn acl_with_a_host_applies_to_that_address() {
        let ada = without_role(&["allow read topic a 10.0.0.1", "allow read topic b 10.0.0.2"]);
        assert!(ada.allows(Read, Topic, "a") && !ada.allows(Read, Topic, "b"));
        let rules = ["allow read topic a 10.0.0.1", "allow read topic b", "deny read topic b 10.0.0.2"];
        let unknown = Permissions { host: None, ..without_role(&rules) };
        assert!(!unknown.allows(Read, Topic, "a") && !unknown.allows(Read, Topic, "b"));
    }

    #[test]
    fn prefix_needs_an_acl_that_covers_it() {
        let ada = without_role(&["allow write key app.", "deny write key app.own.", "allow write key one"]);
        let allowed = |prefix| (ada.allows_prefix(Write, Key, prefix), ada.allows_whole_prefix(Write, Key, prefix));
        assert_eq!(["app.", "app.a", "app.own.a"].map(allowed), [(true, false), (true, true), (false, false)]);
        assert_eq!(["", "app", "one"].map(allowed), [(false, false); 3]);
    }

    #[test]
    fn any_resource_is_allowed_unless_each_allowance_is_denied() {
        let allows = |rules| without_role(rules).allows_any(Write, Topic);
        assert!(allows(&["allow write topic a"]) && allows(&["allow write topic a.", "deny write topic a.b"]));
        assert!(!allows(&["allow read topic a"]) && !allows(&["allow write topic a.b", "deny all topic a."]));
        assert!(!allows(&["allow write topic *", "deny write topic *"]));
    }

    #[test]
    fn role_is_extended_by_acls_and_never_reduced() {
        let of = |role| permissions(Baseline::Role(role), &["deny all topic hr", "allow write topic own"]);
        let viewer = UserRole::Viewer;
        let operator = UserRole::Operator;
        let administrator = UserRole::Administrator;
        for (action, resource, name, expected) in [
            (Read, Topic, "hr", [true, true, true]),
            (Write, Topic, "own", [true, true, true]),
            (Write, Topic, "hr", [false, true, true]),
            (Read, Group, "g", [false, true, true]),
            (Delete, Topic, "own", [false, false, true]),
            (Alter, Cluster, "kafka-cluster", [false, false, true]),
            (AlterConfigs, Cluster, "kafka-cluster", [false, false, true]),
        ] {
            let allowed = [viewer, operator, administrator].map(|role| of(role).allows(action, resource, name));
            assert_eq!(allowed, expected, "{action} {resource} {name}");
        }
        assert!(of(administrator).allows_everything() && !of(operator).allows_everything());
    }

    #[test]
    fn unrestricted_principal_is_limited_by_denials_only() {
        assert!(permissions(Baseline::AllUnlessDenied, &["allow read topic a"]).allows_everything());
        let limited = permissions(Baseline::AllUnlessDenied, &["deny delete topic a"]);
        assert!(
            !limited.allows_everything() && !limited.allows(Delete, Topic, "a") && limited.allows(Delete, Topic, "b")
        );
    }
}
