//! `tiebeam acl`.

use std::net::IpAddr;

use anyhow::{Result, anyhow, bail};
use clap::{Args, Subcommand};
use serde::Serialize;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{AddAcl, AddCallAcl, ListAcls, ListCallAcls, RemoveAcl, RemoveCallAcl};
use tiebeam_api::rights::{Acl, Action, CLUSTER_NAME, CallAcl, Callee, Effect, Pattern, ResourceType, WILDCARD};

use crate::application::{KindArgs, apply_kind};
use crate::http::Node;
use crate::output::{Output, show};

const NAMED_RESOURCES: [&str; 9] =
    ["topic", "group", "transactional-id", "key", "definition", "service", "model", "actor", "shared-data"];

#[derive(Debug, Subcommand)]
pub(super) enum AclCommand {
    /// Print the ACLs.
    #[command(after_help = "Example: tiebeam acl list reports")]
    #[command(visible_alias = "show")]
    List {
        /// Only those that name this user.
        user: Option<String>,
    },
    /// Create or change the ACLs in a file, which has the format of tiebeam apply.
    #[command(after_help = "Example: tiebeam acl apply acls.toml")]
    Apply(KindArgs),
    /// Add an ACL for each action.
    #[command(after_help = "Examples:\n  tiebeam acl add reports read topic orders\n  \
                            tiebeam acl add shop read,write key shop/ --prefix\n  \
                            tiebeam acl add shop call service prices\n  \
                            tiebeam acl add shop call actor cart/ --prefix")]
    Add(Rule),
    /// Remove the ACLs that were added with the same arguments.
    #[command(after_help = "Example: tiebeam acl remove reports read topic orders")]
    #[command(visible_alias = "delete")]
    Remove(Rule),
}

#[derive(Debug, Args)]
pub(super) struct Rule {
    /// The name of the user, or * for all.
    user: String,
    /// With commas between them: read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// idempotent-write, cluster-action or all. For a service, a model or an actor: call.
    #[arg(value_parser = parse_actions)]
    actions: Actions,
    /// The type of the resources: topic, group, transactional-id, cluster, key, definition, service, model, actor or
    /// shared-data.
    #[arg(value_parser = parse_resource)]
    resource: Resource,
    /// The name of the resource, or * for all. An actor is named KIND/KEY. The cluster needs none.
    #[arg(required_if_eq_any = NAMED_RESOURCES.map(|kind| ("resource", kind)))]
    name: Option<String>,
    /// Apply to all resources whose names begin with the name.
    #[arg(long)]
    prefix: bool,
    /// Deny the actions, even if another ACL allows them. What the user's role includes stays allowed.
    #[arg(long)]
    deny: bool,
    /// Apply only to connections from this IP address.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
}

#[derive(Clone, Debug)]
enum Actions {
    Call,
    Others(Vec<Action>),
}

#[derive(Clone, Copy, Debug)]
enum Resource {
    Called(Callee),
    Other(ResourceType),
}

/// An ACL of either kind, as it is printed.
#[derive(Serialize)]
struct Row {
    user: String,
    effect: Effect,
    action: String,
    resource: String,
    pattern: Pattern,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<IpAddr>,
}

#[derive(Clone, Copy)]
enum Change {
    Add,
    Remove,
}

impl AclCommand {
    pub(super) fn run(self, node: &Node, output: Output) -> Result<()> {
        let mut changed = Vec::new();
        let outcome = match self {
            Self::List { user } => return print(output, &list(node, user)?),
            Self::Apply(args) => return apply_kind(node, "acls", args, output),
            Self::Add(rule) => rule.apply(node, Change::Add, &mut changed),
            Self::Remove(rule) => rule.apply(node, Change::Remove, &mut changed),
        };
        // The actions before a failed one have taken effect.
        if !changed.is_empty() {
            print(output, &changed)?;
        }
        outcome
    }
}

impl Rule {
    fn apply(&self, node: &Node, change: Change, changed: &mut Vec<Row>) -> Result<()> {
        let user = self.user.as_str();
        let name = self.name.as_deref().unwrap_or(CLUSTER_NAME);
        let effect = if self.deny { Effect::Deny } else { Effect::Allow };
        let pattern = if self.prefix { Pattern::Prefix } else { Pattern::Literal };
        let host = self.host;

        match (&self.actions, self.resource) {
            (Actions::Others(actions), Resource::Other(resource)) => {
                for &action in actions {
                    let acl: Acl = match change {
                        Change::Add => node.send(
                            AddAcl::new(user, action, resource, name).pattern(pattern).effect(effect).host(host),
                        )?,
                        Change::Remove => node.send(
                            RemoveAcl::new(user, action, resource, name).pattern(pattern).effect(effect).host(host),
                        )?,
                    };
                    changed.push(acl.into());
                }
            }
            (actions, Resource::Called(callee)) => {
                let actions = match actions {
                    Actions::Call => vec![None],
                    Actions::Others(_) if matches!(callee, Callee::Service | Callee::Model) => {
                        bail!("a {callee} has only the action call")
                    }
                    Actions::Others(actions) => actions.iter().copied().map(Some).collect(),
                };
                for action in actions {
                    let acl: CallAcl = match change {
                        Change::Add => node.send(
                            AddCallAcl::new(user, callee, name)
                                .action(action)
                                .pattern(pattern)
                                .effect(effect)
                                .host(host),
                        )?,
                        Change::Remove => node.send(
                            RemoveCallAcl::new(user, callee, name)
                                .action(action)
                                .pattern(pattern)
                                .effect(effect)
                                .host(host),
                        )?,
                    };
                    changed.push(acl.into());
                }
            }
            (Actions::Call, Resource::Other(resource)) => bail!("a {resource} has no action call"),
        }
        Ok(())
    }
}

impl From<Acl> for Row {
    fn from(Acl { user, effect, action, resource, pattern, name, host }: Acl) -> Self {
        Self { user, effect, action: action.to_string(), resource: resource.to_string(), pattern, name, host }
    }
}

impl From<CallAcl> for Row {
    fn from(acl: CallAcl) -> Self {
        let action = acl.action_name();
        let CallAcl { user, effect, resource, pattern, name, host, .. } = acl;
        Self { user, effect, action, resource: resource.to_string(), pattern, name, host }
    }
}

fn parse_actions(text: &str) -> Result<Actions> {
    if text == "call" {
        return Ok(Actions::Call);
    }
    let actions: Result<Vec<Action>, _> = text.split(',').map(str::parse).collect();
    actions.map(Actions::Others).map_err(|expected| anyhow!("{expected}, or call alone"))
}

fn parse_resource(text: &str) -> Result<Resource> {
    if let Ok(callee) = text.parse() {
        return Ok(Resource::Called(callee));
    }
    text.parse::<ResourceType>()
        .map(Resource::Other)
        .map_err(|expected| anyhow!("{expected}, service, model, actor, shared-data"))
}

fn list(node: &Node, user: Option<String>) -> Result<Vec<Row>> {
    let mut rows: Vec<Row> = node.send(ListAcls::new().user(user.clone()))?.into_iter().map(Row::from).collect();
    match node.try_send(ListCallAcls::new().user(user)) {
        Ok(calls) => rows.extend(calls.into_iter().map(Row::from)),
        // The node has an earlier release.
        Err((ErrorKind::NotFound, _)) => {}
        Err((_, error)) => return Err(error),
    }
    rows.sort_by(|a, b| a.user.cmp(&b.user));
    Ok(rows)
}

fn print(output: Output, acls: &[Row]) -> Result<()> {
    show(output, &["user", "effect", "action", "resource", "pattern", "name", "host"], acls, |acl| {
        [
            acl.user.clone(),
            acl.effect.to_string(),
            acl.action.clone(),
            acl.resource.clone(),
            acl.pattern.to_string(),
            acl.name.clone(),
            acl.host.map_or_else(|| WILDCARD.to_owned(), |host| host.to_string()),
        ]
    })
}
