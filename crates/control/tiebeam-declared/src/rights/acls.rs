//! The kind `acls`. One resource is all ACLs of a user.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem, check_acl_can_match, check_acl_names};
use tiebeam_api::declared::{AclSpec, AppliedResource, Relation};
use tiebeam_rights::{Acl, CallAcl, Effect, Pattern, Rights, check_acl, check_call_acl, check_name};

use crate::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, parse};

pub(super) struct AclProvider(pub(super) Rights);

#[derive(Default)]
struct UserAcls {
    rules: Vec<Acl>,
    calls: Vec<CallAcl>,
}

impl Provider for AclProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<AclSpec>("acls").after(&["users"]).read_by_viewers()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let policy = self.0.latest_policy().await?;
            let mut users = BTreeMap::<String, UserAcls>::new();
            for acl in policy.acls() {
                users.entry(acl.user.clone()).or_default().rules.push(acl.clone());
            }
            for acl in policy.call_acls() {
                users.entry(acl.user.clone()).or_default().calls.push(acl.clone());
            }
            Ok(users.into_iter().map(|(user, acls)| (user, acls.to_spec())).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(UserAcls::from_spec(draft.name, draft.spec)?.to_spec()) })
    }

    fn references(&self, name: &str, _: &Value, _: &Resources) -> Vec<Reference> {
        // The bearer of a certificate needs no user.
        vec![Reference::new("", Relation::Uses, "users", name).optional()]
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move { UserAcls::from_spec(draft.name, draft.spec)?.check() })
    }

    fn apply<'a>(&'a self, _: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let acls = UserAcls::from_spec(name, spec)?;
            acls.check()?;
            self.replace(name, acls).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.replace(name, UserAcls::default()).await })
    }
}

impl AclProvider {
    /// Adds before it removes, and denials first. So the user never has a right that neither list grants.
    async fn replace(&self, user: &str, mut acls: UserAcls) -> Result<(), Problem> {
        self.0.add_acls(user, &acls.rules).await?;
        acls.calls.sort_by_key(|acl| acl.effect == Effect::Allow);
        for acl in &acls.calls {
            self.0.add_call_acl(acl).await?;
        }
        self.0.remove_acls(user, |acl| !acls.rules.contains(acl)).await?;
        self.0.remove_call_acls(user, |acl| !acls.calls.contains(acl)).await?;
        Ok(())
    }
}

impl UserAcls {
    fn from_spec(user: &str, spec: &Value) -> Result<Self, Problem> {
        check_name("user", user)?;
        let spec: AclSpec = parse(spec)?;
        if spec == AclSpec::default() || spec.rules.iter().any(|rule| rule.actions.is_empty()) {
            return Err(Problem::invalid("rules: expected at least one rule, and an action in each"));
        }

        let mut acls = Self::default();
        for rule in spec.rules {
            acls.rules.extend(rule.actions.iter().map(|&action| Acl {
                user: user.to_owned(),
                effect: rule.effect.unwrap_or(Effect::Allow),
                action,
                resource: rule.resource,
                pattern: rule.pattern.unwrap_or(Pattern::Literal),
                name: rule.name.clone(),
                host: rule.host,
            }));
        }
        for rule in spec.calls {
            let mut acl = CallAcl::allow(user.to_owned(), rule.resource, rule.name);
            acl.effect = rule.effect.unwrap_or(Effect::Allow);
            acl.pattern = rule.pattern.unwrap_or(Pattern::Literal);
            acl.host = rule.host;
            if rule.actions.is_empty() {
                acls.calls.push(acl.clone());
            }
            for action in rule.actions {
                acl.action = Some(action);
                acls.calls.push(acl.clone());
            }
        }
        Ok(acls)
    }

    fn check(&self) -> Result<(), Problem> {
        for acl in &self.rules {
            check_acl(acl)?;
            check_acl_can_match(acl)?;
        }
        for acl in &self.calls {
            check_call_acl(acl)?;
            check_acl_names(&acl.user, acl.pattern, &acl.name)?;
        }
        Ok(())
    }

    /// Returns sorted rules with one action each, so that equal rights have equal specs.
    fn to_spec(&self) -> Value {
        let rules: Vec<Value> = self.rules.iter().map(|acl| to_rule(json!(acl))).collect();
        let calls: Vec<Value> = self.calls.iter().map(|acl| to_rule(json!(acl))).collect();
        let mut spec = json!({});
        for (key, mut list) in [("rules", rules), ("calls", calls)] {
            list.sort_by_cached_key(Value::to_string);
            list.dedup();
            if !list.is_empty() {
                spec[key] = list.into();
            }
        }
        spec
    }
}

fn to_rule(mut acl: Value) -> Value {
    if let Some(keys) = acl.as_object_mut() {
        keys.remove("user");
        if let Some(action) = keys.remove("action") {
            keys.insert("actions".to_owned(), json!([action]));
        }
    }
    acl
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_grouping_of_rules_make_no_difference() {
        let normalize = |spec: &Value| UserAcls::from_spec("ann", spec).unwrap().to_spec();
        let rule = |actions: &[&str]| json!({ "actions": actions, "resource": "topic", "name": "a" });
        let spec = normalize(&json!({ "rules": [rule(&["write", "read"])] }));
        assert_eq!(normalize(&json!({ "rules": [rule(&["read"]), rule(&["write"]), rule(&["read"])] })), spec);
        assert_eq!(normalize(&spec), spec);
    }
}
