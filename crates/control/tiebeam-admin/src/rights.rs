//! Users, ACLs and quotas as JSON.

use tiebeam_api::operations::{
    AddAcl, AddCallAcl, DeleteQuota, DeleteUser, IssueToken, ListAcls, ListCallAcls, ListQuotas, ListUsers, RemoveAcl,
    RemoveCallAcl, RevokeTokens, SetQuota, SetUser,
};
use tiebeam_api::rights::{
    Acl, Action, CallAcl, Effect, IssuedToken, Pattern, Quota, QuotaSubject, ResourceType, UserView, WILDCARD,
};
use tiebeam_rights::{Credential, Mechanism, Rights, RightsError, User};

use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// The longest password, in bytes. A longer one is refused.
const PASSWORD_BYTES_MAX: usize = 1_024;

/// Returns the operations on users, ACLs and quotas.
#[must_use]
pub fn operations() -> Operations {
    let users = Operations::default().with(users).with(set_user).with(delete_user).with(issue).with(revoke);
    users
        .with(acls)
        .with(add_acl)
        .with(remove_acl)
        .with(quotas)
        .with(set_quota)
        .with(delete_quota)
        .with(call_acls)
        .with(add_call_acl)
        .with(remove_call_acl)
}

fn rights(call: &Call) -> Result<Rights, Problem> {
    call.source().rights().ok_or_else(|| Problem::not_found("this node keeps no users, ACLs or quotas"))
}

async fn users(call: Call, _: ListUsers) -> Result<Vec<UserView>, Problem> {
    Ok(rights(&call)?.latest_policy().await?.users().map(|(name, user)| view(name, user)).collect())
}

async fn set_user(call: Call, SetUser { user: name, role, password, .. }: SetUser) -> Result<UserView, Problem> {
    let credentials = match password.password {
        Some(password) => hash_password(password).await?,
        None => Vec::new(),
    };
    let change = |stored: &mut Option<User>| {
        let user = stored.get_or_insert_default();
        user.role = role.unwrap_or(user.role);
        user.set_credentials(&credentials);
        Ok(view(&name, user))
    };
    Ok(rights(&call)?.change_user(&name, change).await?)
}

/// Checks a password, and returns its credentials for all mechanisms.
pub async fn hash_password(password: String) -> Result<Vec<Credential>, Problem> {
    if !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) || password.contains('\0') {
        return Err(Problem::invalid(format!("password must have 1 to {PASSWORD_BYTES_MAX} bytes, and no zero byte")));
    }
    let hash = move || Vec::from(Mechanism::ALL.map(|mechanism| Credential::new(mechanism, &password)));
    tiebeam_world::blocking(hash).await.map_err(Problem::internal)
}

async fn delete_user(call: Call, request: DeleteUser) -> Result<(), Problem> {
    Ok(rights(&call)?.delete_user(&request.user).await?)
}

async fn issue(call: Call, IssueToken { user: name, keep_last, .. }: IssueToken) -> Result<IssuedToken, Problem> {
    let change = |stored: &mut Option<User>| {
        let user = existing(&name, stored)?;
        user.revoke_tokens(usize::from(keep_last == Some(true)));
        Ok(IssuedToken { token: user.issue_token() })
    };
    Ok(rights(&call)?.change_user(&name, change).await?)
}

async fn revoke(call: Call, RevokeTokens { user: name, .. }: RevokeTokens) -> Result<(), Problem> {
    Ok(rights(&call)?.change_user(&name, |stored| existing(&name, stored).map(|user| user.revoke_tokens(0))).await?)
}

fn existing<'a>(name: &str, stored: &'a mut Option<User>) -> Result<&'a mut User, RightsError> {
    stored.as_mut().ok_or_else(|| RightsError::NotFound(format!("user {name:?}; hint: tiebeam user set")))
}

fn view(name: &str, user: &User) -> UserView {
    let mechanisms = user.credentials().iter().map(|credential| credential.mechanism.name().to_owned()).collect();
    UserView { name: name.to_owned(), role: user.role, mechanisms, tokens: user.token_hashes().len() }
}

async fn acls(call: Call, ListAcls { user, .. }: ListAcls) -> Result<Vec<Acl>, Problem> {
    let policy = rights(&call)?.latest_policy().await?;
    Ok(policy.acls().filter(|acl| user.as_ref().is_none_or(|user| *user == acl.user)).cloned().collect())
}

async fn add_acl(call: Call, request: AddAcl) -> Result<Acl, Problem> {
    let AddAcl { user, action, resource, name, pattern, effect, host, .. } = request;
    let (pattern, effect) = with_defaults(pattern, effect);
    let acl = Acl { user, effect, action, resource, pattern, name, host };
    check_can_match(&acl)?;
    rights(&call)?.add_acls(&acl.user, std::slice::from_ref(&acl)).await?;
    Ok(acl)
}

/// Refuses the likely mistakes that Kafka's requests must accept. An ACL with one would neither allow nor deny anything.
pub fn check_can_match(Acl { user, action, resource, pattern, name, .. }: &Acl) -> Result<(), Problem> {
    use Action::{All, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

    check_names(user, *pattern, name)?;
    match (resource, action) {
        (ResourceType::Group, All | Read | Describe | Delete | DescribeConfigs | AlterConfigs)
        | (ResourceType::TransactionalId, All | Write | Describe) => Ok(()),
        (ResourceType::Group | ResourceType::TransactionalId, _) => {
            Err(Problem::invalid(format!("a {resource} has no action {action}")))
        }
        _ => Ok(()),
    }
}

/// Refuses a user or a pattern that is written in the way of another system.
pub fn check_names(user: &str, pattern: Pattern, name: &str) -> Result<(), Problem> {
    if user.starts_with("User:") {
        return Err(Problem::invalid(format!("name of the user is {user:?}; hint: leave out \"User:\"")));
    }
    if name.ends_with(WILDCARD) && (name != WILDCARD || pattern == Pattern::Prefix) {
        let hint = format!("use --prefix without {WILDCARD}, or {WILDCARD} alone for all names");
        return Err(Problem::invalid(format!("{name:?} is no pattern; hint: {hint}")));
    }
    Ok(())
}

async fn remove_acl(call: Call, request: RemoveAcl) -> Result<Acl, Problem> {
    let RemoveAcl { user, action, resource, name, pattern, effect, host, .. } = request;
    let (pattern, effect) = with_defaults(pattern, effect);
    let acl = Acl { user, effect, action, resource, pattern, name, host };
    let removed = rights(&call)?.remove_acls(&acl.user, |stored| *stored == acl).await?.pop();
    removed.ok_or_else(|| Problem::not_found(format!("there is no ACL \"{acl}\"; hint: tiebeam acl list")))
}

async fn call_acls(call: Call, ListCallAcls { user, .. }: ListCallAcls) -> Result<Vec<CallAcl>, Problem> {
    let policy = rights(&call)?.latest_policy().await?;
    Ok(policy.call_acls().filter(|acl| user.as_ref().is_none_or(|user| *user == acl.user)).cloned().collect())
}

async fn add_call_acl(call: Call, request: AddCallAcl) -> Result<CallAcl, Problem> {
    let mut acl = CallAcl::allow(request.user, request.resource, request.name);
    (acl.pattern, acl.effect) = with_defaults(request.pattern, request.effect);
    acl.action = request.action;
    acl.host = request.host;
    check_names(&acl.user, acl.pattern, &acl.name)?;
    rights(&call)?.add_call_acl(&acl).await?;
    Ok(acl)
}

async fn remove_call_acl(call: Call, request: RemoveCallAcl) -> Result<CallAcl, Problem> {
    let mut acl = CallAcl::allow(request.user, request.resource, request.name);
    (acl.pattern, acl.effect) = with_defaults(request.pattern, request.effect);
    acl.action = request.action;
    acl.host = request.host;
    let removed = rights(&call)?.remove_call_acls(&acl.user, |stored| *stored == acl).await?.pop();
    removed.ok_or_else(|| Problem::not_found(format!("there is no ACL \"{acl}\"; hint: tiebeam acl list")))
}

fn with_defaults(pattern: Option<Pattern>, effect: Option<Effect>) -> (Pattern, Effect) {
    (pattern.unwrap_or(Pattern::Literal), effect.unwrap_or(Effect::Allow))
}

async fn quotas(call: Call, _: ListQuotas) -> Result<Vec<Quota>, Problem> {
    Ok(rights(&call)?.latest_policy().await?.quotas().cloned().collect())
}

async fn set_quota(call: Call, request: SetQuota) -> Result<Quota, Problem> {
    let SetQuota { user, client, produce_bytes_per_second: produce, fetch_bytes_per_second: fetch, .. } = request;
    if produce.or(fetch).is_none() {
        return Err(Problem::invalid("quota has neither produce_bytes_per_second nor fetch_bytes_per_second"));
    }
    let change = |quota: &mut Quota| {
        quota.produce_bytes_per_second = produce.or(quota.produce_bytes_per_second);
        quota.fetch_bytes_per_second = fetch.or(quota.fetch_bytes_per_second);
    };
    Ok(rights(&call)?.change_quota(&QuotaSubject { user, client }, change).await?.1)
}

async fn delete_quota(call: Call, DeleteQuota { user, client, .. }: DeleteQuota) -> Result<(), Problem> {
    let subject = QuotaSubject { user, client };
    let lift = |quota: &mut Quota| (quota.produce_bytes_per_second, quota.fetch_bytes_per_second) = (None, None);
    let (before, _) = rights(&call)?.change_quota(&subject, lift).await?;
    before.map(drop).ok_or_else(|| Problem::not_found(format!("there is no quota of {subject}")))
}

impl From<RightsError> for Problem {
    fn from(error: RightsError) -> Self {
        match error {
            RightsError::Store(error) => error.into(),
            RightsError::NotFound(_) => Self::not_found(error),
            RightsError::Version(_) => Self::conflict(error),
            _ => Self::invalid(error),
        }
    }
}
