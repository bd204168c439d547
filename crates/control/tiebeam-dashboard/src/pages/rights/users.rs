//! The users that are stored in the cluster, and one of them with the ACLs and quotas that apply.

use maud::{Html, html};
use tiebeam_api::operations::{DeleteUser, ListQuotas, ListUsers, RevokeTokens, SetUser};
use tiebeam_api::rights::{NewPassword, UserRole, UserView, WILDCARD};

use super::{acls, quotas, tab};
use crate::actions::Actions;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{choice, count, empty};
use crate::form::{Done, Fields};
use crate::page_error::PageError;
use crate::resource;
use crate::resource_kind::ResourceKind;
use crate::view::View;

pub(super) const USERS: ResourceKind =
    ResourceKind::new("users").with_link(|name| Some(link("user", &[("name", name)])));

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let users = context.ask(ListUsers::new()).await?;
    let mut actions = Actions::new(context, "user");
    let create = html! { label { "Name" input name="name" required; } (inputs(UserRole::None)) button.main { "Create the user" } };
    actions.offer::<SetUser>("create", "New user", create);
    let users = resource::listing(address, users, |user| user.name.clone(), table)?;
    Ok(tab("Users").part("actions", actions.render()).part("users", users))
}

fn table(users: &[UserView]) -> Html {
    if users.is_empty() {
        return empty("No users", "The tokens in the configuration of a node aren't listed here.");
    }
    html! {
        div.scroll { table {
            thead { tr { th { "Name" } th { "Role" } th { "Password" } th.n { "Tokens" } } }
            tbody { @for user in users { tr data-key=(user.name) {
                td { (USERS.name_link(&user.name)) }
                td { (user.role) }
                td { (mechanisms(user)) }
                td.n { (count(user.tokens as u64)) }
            } } }
        } }
    }
}

fn mechanisms(user: &UserView) -> Html {
    html! { @if user.mechanisms.is_empty() { span.soft { "none" } } @else { "set for " (user.mechanisms.join(", ")) } }
}

fn inputs(role: UserRole) -> Html {
    html! {
        (choice("Role", "role", &["none", "viewer", "operator", "administrator"], &role.to_string()))
        label { "New password for Kafka's clients, if any" input type="password" name="password" autocomplete="new-password"; }
    }
}

async fn find(context: &Context, name: &str) -> Result<Option<UserView>, PageError> {
    Ok(context.ask(ListUsers::new()).await?.into_iter().find(|user| user.name == name))
}

fn missing(name: &str) -> PageError {
    PageError::NotFound(format!("there is no user {name:?}"))
}

pub(super) async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let name = address.require("name")?;
    let user = find(context, name).await?.ok_or_else(|| missing(name))?;

    let mut rules = acls::read(context).await?;
    rules.retain(|rule| rule.user == name || rule.user == WILDCARD);
    let mut limits = context.ask(ListQuotas::new()).await?;
    limits.retain(|quota| quota.subject.user.as_deref().is_some_and(|user| user == name || user == WILDCARD));

    let facts = html! {
        dl.facts {
            dt { "Role" } dd { (user.role) }
            dt { "Password" } dd { (mechanisms(&user)) }
            dt { "Tokens" } dd { (user.tokens) span.soft { " · " code { "tiebeam user token NAME" } " issues one." } }
        }
    };
    Ok(View::of("users", name)
        .part("facts", facts)
        .part("actions", actions(context, &user))
        .part("acls", html! { h2 { "ACLs" } (acls::form(context, name)) (acls::table(context, &rules)) })
        .part("quotas", html! { h2 { "Quotas" } (quotas::form(context, name)) (quotas::table(context, &limits)) }))
}

fn actions(context: &Context, user: &UserView) -> Html {
    let mut actions = Actions::new(context, link("user", &[("name", &user.name)]));
    actions.offer::<SetUser>("change", "Change", html! { (inputs(user.role)) button.main { "Change this user" } });
    if user.tokens > 0 {
        let revoke = html! { p { "Programs and browsers that use them lose their access." } button.danger { "Revoke all tokens" } };
        actions.offer::<RevokeTokens>("revoke", "Revoke tokens", revoke);
    }
    let delete = html! { p { "Also deletes the tokens, and the ACLs that allow something." } button.danger { "Delete this user" } };
    actions.offer::<DeleteUser>("delete", "Delete", delete);
    actions.render()
}

pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let action = address.require("do")?;
    let name = if action == "create" { fields.require("name")? } else { address.require("name")? };
    let exists = find(context, name).await?.is_some();

    match action {
        "create" if exists => return Err(PageError::Conflict(format!("user {name:?} exists"))),
        "change" if !exists => return Err(missing(name)),
        "create" | "change" => {
            let password = Some(fields.get("password").to_owned()).filter(|password| !password.is_empty());
            context.run(SetUser::new(name, NewPassword { password }).role(fields.parse::<UserRole>("role")?)).await?
        }
        "revoke" => context.run(RevokeTokens::new(name)).await?,
        "delete" => {
            context.run(DeleteUser::new(name)).await?;
            return Ok(Done::new(link("users", &[]), resource::DELETED));
        }
        other => return Err(PageError::unknown_action(other)),
    };
    Ok(Done::new(link("user", &[("name", name)]), resource::STORED))
}
