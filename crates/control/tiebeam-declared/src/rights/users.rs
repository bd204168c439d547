//! The kind `users`.

use serde_json::{Value, json};
use tiebeam_admin::{Call, Caller, Problem, hash_password};
use tiebeam_api::declared::{AppliedResource, UserSpec};
use tiebeam_api::{Role, SECRETS_PREFIX};
use tiebeam_kv_client::settings::Settings;
use tiebeam_rights::{Rights, User, UserRole, WILDCARD, check_name};

use crate::provider::{Draft, KindInfo, Outcome, Provider, Reference, Resources, Specs, parse};

pub(super) struct UserProvider {
    pub(super) rights: Rights,
    pub(super) settings: Settings,
}

impl Provider for UserProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<UserSpec>("users").read_by_viewers()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let policy = self.rights.latest_policy().await?;
            Ok(policy.users().map(|(name, user)| (name.to_owned(), json!({ "role": user.role }))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let mut spec = validate(draft.name, draft.spec)?;
            if let Some(path) = &spec.password {
                // The plan tells whether the password equals a secret.
                draft.caller.require_role(Role::Administrator)?;
                // The cluster keeps only a hash, so the key appears in the plan only while the password differs.
                if draft.current.is_some() && self.has_password(draft.name, path).await? {
                    spec.password = None;
                }
            }
            Ok(json!(spec))
        })
    }

    fn references(&self, _: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        spec["password"].as_str().map(|path| Reference::secret("password", path)).into_iter().collect()
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let spec = validate(draft.name, draft.spec)?;
            let is_caller = matches!(draft.caller, Caller::Account(_)) && draft.caller.name() == draft.name;
            if is_caller && spec.role != Some(UserRole::Administrator) {
                return Err(Problem::invalid(
                    "role: you would lose your rights halfway; hint: ask another administrator",
                ));
            }
            if let Some(path) = &spec.password {
                hash_password(self.password(path).await?).await?;
            }
            Ok(())
        })
    }

    fn apply<'a>(&'a self, _: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec = validate(name, spec)?;
            let credentials = match &spec.password {
                Some(path) => hash_password(self.password(path).await?).await?,
                None => Vec::new(),
            };
            let change = |stored: &mut Option<User>| {
                let user = stored.get_or_insert_default();
                user.role = spec.role.unwrap_or(UserRole::None);
                user.set_credentials(&credentials);
                Ok(())
            };
            self.rights.change_user(name, change).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, _: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { Ok(self.rights.delete_user(name).await?) })
    }
}

impl UserProvider {
    async fn password(&self, path: &str) -> Result<String, Problem> {
        Ok(self.settings.secret(path).await?.into_text())
    }

    async fn has_password(&self, name: &str, path: &str) -> Result<bool, Problem> {
        let password = self.password(path).await?;
        let credential = self.rights.policy().user(name).and_then(|user| user.credentials().first().cloned());
        let matches = move || credential.is_some_and(|credential| credential.accepts_password(&password));
        tiebeam_world::blocking(matches).await.map_err(Problem::internal)
    }
}

fn validate(name: &str, spec: &Value) -> Result<UserSpec, Problem> {
    check_name("user", name)?;
    if name == WILDCARD {
        return Err(Problem::invalid("this name stands for all users"));
    }
    // This comes before the parser, whose error would quote a password.
    if spec.get("password").is_some_and(|path| !path.as_str().unwrap_or_default().starts_with(SECRETS_PREFIX)) {
        return Err(Problem::invalid(format!("password: expected the path of a secret below {SECRETS_PREFIX}")));
    }
    let mut spec: UserSpec = parse(spec)?;
    spec.role.get_or_insert(UserRole::None);
    Ok(spec)
}
