//! The ACLs of all users, those for calls among them.

use std::net::IpAddr;

use maud::{Html, html};
use tiebeam_api::operations::{AddAcl, AddCallAcl, ListAcls, ListCallAcls, RemoveAcl, RemoveCallAcl};
use tiebeam_api::rights::{Acl, Action, CallAcl, Callee, Effect, Pattern, ResourceType};

use super::tab;
use crate::actions::Actions;
use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{Tone, choice, empty, state};
use crate::form::{Done, Fields};
use crate::page_error::PageError;
use crate::resource;
use crate::view::View;

/// The action of an ACL that names none.
const CALL: &str = "call";

const ACTIONS: &[&str] = &[
    "read",
    "write",
    CALL,
    "create",
    "delete",
    "alter",
    "describe",
    "describe-configs",
    "alter-configs",
    "cluster-action",
    "idempotent-write",
    "all",
];
const RESOURCES: &[&str] =
    &["topic", "group", "key", "definition", "service", "model", "actor", "shared-data", "transactional-id", "cluster"];

/// An [`Acl`] or a [`CallAcl`].
pub(super) struct Rule {
    pub(super) user: String,
    effect: Effect,
    action: String,
    resource: String,
    pattern: Pattern,
    name: String,
    host: Option<IpAddr>,
}

pub(super) async fn read(context: &Context) -> Result<Vec<Rule>, PageError> {
    let mut rules = Vec::new();
    for Acl { user, effect, action, resource, pattern, name, host } in context.ask(ListAcls::new()).await? {
        rules.push(Rule {
            user,
            effect,
            action: action.to_string(),
            resource: resource.to_string(),
            pattern,
            name,
            host,
        });
    }
    for acl in context.ask(ListCallAcls::new()).await? {
        let action = acl.action_name();
        let CallAcl { user, effect, resource, pattern, name, host, .. } = acl;
        rules.push(Rule { user, effect, action, resource: resource.to_string(), pattern, name, host });
    }
    rules.sort_by(|a, b| a.user.cmp(&b.user));
    Ok(rules)
}

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let rules = read(context).await?;
    let names = |rule: &Rule| format!("{} {}", rule.user, rule.name);
    let rules = resource::listing(address, rules, names, |rules| table(context, rules))?;
    Ok(tab("ACLs").part("actions", form(context, "")).part("acls", rules))
}

pub(super) fn table(context: &Context, rules: &[Rule]) -> Html {
    if rules.is_empty() {
        return empty("No ACLs", "Without them, a user may do what the role allows.");
    }
    html! {
        div.scroll { table {
            thead { tr { th { "User" } th { "Effect" } th { "Action" } th { "Resource" } th { "From" } th {} } }
            tbody { @for rule in rules { (row(context, rule)) } }
        } }
    }
}

fn row(context: &Context, rule: &Rule) -> Html {
    let Rule { user, effect, action, resource, pattern, name, host } = rule;
    let fields = [
        ("user", user.clone()),
        ("effect", effect.to_string()),
        ("operation", action.clone()),
        ("resource", resource.clone()),
        ("pattern", pattern.to_string()),
        ("name", name.clone()),
        ("host", host.map(|host| host.to_string()).unwrap_or_default()),
    ];

    let delete = html! {
        @for (field, value) in &fields { input type="hidden" name=(field) value=(value); }
        button.danger { "Delete this ACL" }
    };
    let mut actions = Actions::new(context, "acls");
    actions.offer::<RemoveAcl>("delete", "Delete", delete);

    let tone = if *effect == Effect::Allow { Tone::Good } else { Tone::Bad };
    html! {
        // Without a key, an open form would come to mean another ACL when the list changes.
        tr data-key=(format!("{fields:?}")) {
            td { (user) }
            td { (state(tone, &effect.to_string())) }
            td { (action) }
            td { (resource) @if *pattern == Pattern::Prefix { " prefix" } " " code { (name) } }
            td { @if let Some(host) = host { (host) } @else { span.soft { "any address" } } }
            td { (actions.render()) }
        }
    }
}

pub(super) fn form(context: &Context, user: &str) -> Html {
    let create = html! {
        label { "User, or * for all" input name="user" value=(user) required; }
        (choice("Effect", "effect", &["allow", "deny"], ""))
        (choice("Action", "operation", ACTIONS, ""))
        (choice("Resource", "resource", RESOURCES, ""))
        (choice("Pattern", "pattern", &["literal", "prefix"], ""))
        label { "Name or prefix" input name="name" required; }
        label { "Only from this IP address" input name="host"; }
        button.main { "Add the ACL" }
    };
    let mut actions = Actions::new(context, "acls");
    actions.offer::<AddAcl>("create", "New ACL", create);
    actions.render()
}

pub(super) async fn change(context: &Context, address: &Address, fields: &Fields) -> Result<Done, PageError> {
    let user = fields.get("user");
    let name = fields.get("name");
    let effect: Effect = fields.parse("effect")?;
    let pattern: Pattern = fields.parse("pattern")?;
    let host = fields.text("host").map(|_| fields.parse::<IpAddr>("host")).transpose()?;
    let action = fields.parse::<Action>("operation");
    let kind = fields.parse::<ResourceType>("resource");
    let callee = fields.parse::<Callee>("resource");

    let is_call = fields.get("operation") == CALL;
    let answer = match (address.require("do")?, is_call || callee.is_ok()) {
        ("create", true) => {
            let action = if is_call { None } else { Some(action?) };
            context.run(AddCallAcl::new(user, callee?, name).action(action).pattern(pattern).effect(effect).host(host))
        }
        ("delete", true) => {
            let action = if is_call { None } else { Some(action?) };
            context
                .run(RemoveCallAcl::new(user, callee?, name).action(action).pattern(pattern).effect(effect).host(host))
        }
        ("create", _) => {
            context.run(AddAcl::new(user, action?, kind?, name).pattern(pattern).effect(effect).host(host))
        }
        ("delete", _) => {
            context.run(RemoveAcl::new(user, action?, kind?, name).pattern(pattern).effect(effect).host(host))
        }
        (other, _) => return Err(PageError::unknown_action(other)),
    };
    answer.await?;
    Ok(Done::new(link("acls", &[]), resource::STORED))
}
