use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::json;
use tiebeam_admin_client::api::rights::{Acl, CLUSTER_NAME, Effect, NewPassword, ResourceType};
use tiebeam_admin_client::operations::{
    AddAcl, DeleteUser, GetKey, IssueToken, ListAcls, ListUsers, RemoveAcl, SetUser,
};
use tiebeam_rights::{User, user_key};

use super::{Declared, Target};
use crate::context::{Context, labels, owned_by};
use crate::error::{Error, Result, optional};
use crate::resource::{AclRule, Pending, Status, TiebeamUser, UserDetails};
use crate::secret;

impl Declared for TiebeamUser {
    type Details = UserDetails;

    fn target(&self) -> (&str, Option<&str>) {
        (&self.spec.cluster, self.spec.name.as_deref())
    }

    fn status(&self) -> Option<&Status<UserDetails>> {
        self.status.as_ref()
    }

    async fn correct(&self, target: &Target<'_>, details: &mut UserDetails) -> Result<Option<Pending>> {
        let Target { context, admin, name } = target;
        let credentials = self.credentials(context).await?;
        let found = admin.send(ListUsers::new()).await?.into_iter().find(|user| user.name == *name);
        let reason = if found.is_some() { "Corrected" } else { "Created" };
        if found.is_none_or(|user| user.role != self.spec.role) {
            let user = admin.send(SetUser::new(name, NewPassword { password: None }).role(self.spec.role)).await?;
            context.report(self, reason, format!("gave user {name} the role {}", user.role)).await;
        }
        let acls = self.correct_acls(target).await;
        self.correct_credentials(target, credentials).await?;
        details.secret = Some(self.secret_name());
        acls?;
        Ok(None)
    }

    fn owns_object(&self) -> bool {
        true
    }

    async fn remove(&self, target: &Target<'_>) -> Result<()> {
        let Target { admin, name, .. } = target;
        optional(admin.send(DeleteUser::new(name)).await)?;
        // The ACLs that deny outlive their user.
        for acl in optional(admin.send(ListAcls::new().user(name)).await)?.unwrap_or_default() {
            remove_acl(target, &acl).await?;
        }
        Ok(())
    }
}

impl TiebeamUser {
    async fn correct_acls(&self, target: &Target<'_>) -> Result<()> {
        let Target { context, admin, name } = target;
        let wanted: Vec<Acl> = self.spec.acls.iter().flat_map(|rule| acls(name, rule)).collect();
        let stored = admin.send(ListAcls::new().user(name)).await?;

        let missing = wanted.iter().filter(|acl| !stored.contains(acl)).map(|acl| (acl, true));
        let undeclared = stored.iter().filter(|acl| !wanted.contains(acl)).map(|acl| (acl, false));
        let mut changes: Vec<(&Acl, bool)> = missing.chain(undeclared).collect();
        // Rights are taken away first, so that a change that fails never leaves the user more than either spec gives.
        changes.sort_by_key(|(acl, is_missing)| ((acl.effect == Effect::Allow) == *is_missing, !is_missing));

        for (acl, is_missing) in changes {
            if is_missing {
                let add = AddAcl::new(name, acl.action, acl.resource, &acl.name);
                admin.send(add.pattern(acl.pattern).effect(acl.effect)).await?;
            } else {
                remove_acl(target, acl).await?;
            }
            let verb = if is_missing { "added" } else { "removed" };
            context.report(self, "Corrected", format!("{verb} the ACL: {acl}")).await;
        }
        Ok(())
    }

    fn secret_name(&self) -> String {
        format!("{}-user", self.name_any())
    }

    /// Returns the user's Secret, if it exists, and the password that the user is to have.
    async fn credentials(&self, context: &Context) -> Result<(Option<Secret>, String)> {
        let namespace = self.namespace().unwrap_or_default();
        let name = self.secret_name();
        let live = context.api::<Secret>(&namespace).get_opt(&name).await?;
        let is_own =
            |secret: &Secret| secret.owner_references().iter().any(|owner| Some(&owner.uid) == self.uid().as_ref());
        if live.as_ref().is_some_and(|secret| !is_own(secret)) {
            return Err(Error::Invalid(format!(
                "Secret {name}, which is for this user's credentials, belongs to something else"
            )));
        }
        let password = match &self.spec.password_secret {
            Some(given) => secret::text(&context.given_secret(&namespace, "passwordSecret", given).await?, "password")
                .ok_or_else(|| Error::Invalid(format!("Secret {given} has no text under the key password")))?,
            None => live.as_ref().and_then(|secret| secret::text(secret, "password")).unwrap_or_else(secret::random),
        };
        // An editor may add a byte-order mark and a line end, which are no part of the password.
        Ok((live, password.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned()))
    }

    /// Gives the user the password and the token of its Secret.
    ///
    /// The Secret loses its token before a new one is issued, and gets a password after the cluster. So a run that ends
    /// in between is repeated.
    async fn correct_credentials(
        &self,
        Target { context, admin, name }: &Target<'_>,
        (mut live, password): (Option<Secret>, String),
    ) -> Result<()> {
        let namespace = self.namespace();
        let secret_name = self.secret_name();
        let old_token = live.as_ref().and_then(|secret| secret::text(secret, "token"));

        // Only the stored hashes show whether somebody has replaced a credential.
        let stored = admin.send(GetKey::new(user_key(name))).await?.bytes().unwrap_or_default();
        let user: User = serde_json::from_slice(&stored).map_err(|_| {
            Error::Invalid(format!("user {name} is stored in an unknown format; hint: upgrade the operator"))
        })?;

        let manifest = |token: Option<&str>| {
            let values =
                [("username", &**name), ("password", &password)].into_iter().chain(token.map(|token| ("token", token)));
            let labels = labels(&self.spec.cluster);
            let owners = owned_by(self);
            let metadata =
                json!({ "name": secret_name, "namespace": namespace, "labels": labels, "ownerReferences": owners });
            json!({ "metadata": metadata, "data": secret::data(values) })
        };

        let mut token = old_token.filter(|token| user.has_only_token(token));
        if token.is_none() && live.is_some() {
            live = context.apply(live.as_ref(), manifest(None)).await?.or(live);
        }

        let wanted = password.clone();
        let has_password = tiebeam_world::blocking(move || user.has_only_password(&wanted)).await.unwrap_or(false);
        if !has_password {
            admin.send(SetUser::new(name, NewPassword { password: Some(password.clone()) })).await?;
            context.report(self, "Corrected", format!("set the password of user {name}")).await;
        }

        if token.is_none() {
            token = Some(admin.send(IssueToken::new(name)).await?.token);
            context.report(self, "Corrected", format!("gave user {name} a new token")).await;
        }
        context.apply(live.as_ref(), manifest(token.as_deref())).await?;
        Ok(())
    }
}

fn acls<'a>(user: &'a str, rule: &'a AclRule) -> impl Iterator<Item = Acl> + 'a {
    let AclRule { actions, resource, name, pattern, effect } = rule;
    // The cluster has one name, whatever the rule calls it.
    let name = if *resource == ResourceType::Cluster { CLUSTER_NAME } else { name };
    actions.iter().map(move |action| Acl {
        user: user.to_owned(),
        effect: *effect,
        action: *action,
        resource: *resource,
        pattern: *pattern,
        name: name.to_owned(),
        host: None,
    })
}

async fn remove_acl(target: &Target<'_>, acl: &Acl) -> Result<()> {
    let remove = RemoveAcl::new(&acl.user, acl.action, acl.resource, &acl.name).pattern(acl.pattern).effect(acl.effect);
    let remove = match acl.host {
        Some(host) => remove.host(host),
        None => remove,
    };
    optional(target.admin.send(remove).await).map(drop)
}
