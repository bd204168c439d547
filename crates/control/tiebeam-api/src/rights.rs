//! Users, ACLs and quotas.

use std::fmt;
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::operation::choices;

/// The prefix of the keys that hold users, ACLs and quotas.
pub const RIGHTS_PREFIX: &str = "tiebeam/rights/";

/// The beginning of the token that an instance of a deployment gets.
pub const INSTANCE_TOKEN_PREFIX: &str = "tiebeam-instance-";

/// The name that stands for every user, every client, or every resource of a type.
pub const WILDCARD: &str = "*";

/// The name of the one resource of the type [`ResourceType::Cluster`]. Kafka's tools expect this one.
pub const CLUSTER_NAME: &str = "kafka-cluster";

choices! {
    /// What a user may do without any ACL. Each role includes those before it.
    pub enum UserRole {
        /// Nothing.
        None = "none",
        /// Reads everything except secrets.
        Viewer = "viewer",
        /// Also changes keys, settings, topics and workflows.
        Operator = "operator",
        /// Everything.
        Administrator = "administrator",
    }
}

choices! {
    /// The type of what an ACL protects.
    pub enum ResourceType {
        /// A topic.
        Topic = "topic",
        /// A consumer group or a queue.
        Group = "group",
        /// The id of a transactional producer.
        TransactionalId = "transactional-id",
        /// The cluster, as Kafka's clients administer it.
        Cluster = "cluster",
        /// A key.
        Key = "key",
        /// A workflow definition with its instances.
        Definition = "definition",
    }
}

choices! {
    /// What is done to a resource. These are the operations of Kafka's ACLs.
    pub enum Action {
        /// Every action.
        All = "all",
        /// Reads records, keys or instances, or consumes as a group.
        Read = "read",
        /// Writes records or keys, or starts and changes instances.
        Write = "write",
        /// Creates a topic.
        Create = "create",
        /// Deletes the resource, or its records or offsets.
        Delete = "delete",
        /// Adds partitions, deploys a definition, or changes rights and replicas.
        Alter = "alter",
        /// Sees that the resource exists. An ACL that allows read, write, delete or alter allows this too.
        Describe = "describe",
        /// Acts as a broker.
        ClusterAction = "cluster-action",
        /// Reads settings. An ACL that allows alter-configs allows this too.
        DescribeConfigs = "describe-configs",
        /// Changes settings.
        AlterConfigs = "alter-configs",
        /// Gets the id of an idempotent producer, which a user who may write a topic gets anyway.
        IdempotentWrite = "idempotent-write",
    }
}

choices! {
    /// How an ACL names its resources.
    pub enum Pattern {
        /// The resource with this name, or all with the name `*`.
        Literal = "literal",
        /// All resources whose names begin with this one.
        Prefix = "prefix",
    }
}

choices! {
    /// Whether an ACL allows or denies.
    pub enum Effect {
        /// Allows the action unless another ACL denies it.
        Allow = "allow",
        /// Denies the action unless the user's role includes it.
        Deny = "deny",
    }
}

/// A rule that allows or denies a user an action on some resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Acl {
    /// The name of the user, or `*` for all.
    pub user: String,
    /// Whether it allows or denies.
    pub effect: Effect,
    /// What the rule allows or denies, such as `read`, `write` or `all`.
    pub action: Action,
    /// The type of the resources.
    pub resource: ResourceType,
    /// How `name` is compared.
    pub pattern: Pattern,
    /// The name or the prefix of the resources.
    pub name: String,
    /// The address from which the user must connect for the rule to apply. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}

/// Writes a sentence such as `allow ada to read topic prefix orders.`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, effect, action, resource, pattern, name, host } = self;
        let prefix = if *pattern == Pattern::Prefix { " prefix" } else { "" };
        write!(f, "{effect} {user} to {action} {resource}{prefix} {name}")?;
        host.map_or(Ok(()), |host| write!(f, " from {host}"))
    }
}

choices! {
    /// The type of what a [`CallAcl`] protects.
    #[non_exhaustive]
    pub enum Callee {
        /// A deployed service.
        Service = "service",
        /// A model.
        Model = "model",
        /// A durable actor, named `KIND/KEY`.
        Actor = "actor",
        /// A counter, set or map of shared data.
        SharedData = "shared-data",
    }
}

/// An ACL for services, models, durable actors or shared data. The role `operator` includes all their actions, and the
/// role `viewer` includes `read`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CallAcl {
    /// The name of the user, or `*` for all.
    pub user: String,
    /// Whether it allows or denies.
    pub effect: Effect,
    /// For an actor `read` or `all`, for shared data `read`, `write` or `all`. Default: calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Action>,
    /// The type of the resources.
    pub resource: Callee,
    /// How `name` is compared.
    pub pattern: Pattern,
    /// The name or the prefix of the resources.
    pub name: String,
    /// The address from which the user must connect for the rule to apply. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
}

impl CallAcl {
    /// Allows `user` to call the resource `name` from any address.
    #[must_use]
    pub const fn allow(user: String, resource: Callee, name: String) -> Self {
        Self { user, effect: Effect::Allow, action: None, resource, pattern: Pattern::Literal, name, host: None }
    }

    /// Returns the name of the action, such as `call` or `read`.
    #[must_use]
    pub fn action_name(&self) -> String {
        self.action.map_or_else(|| "call".to_owned(), |action| action.to_string())
    }
}

/// Writes a sentence such as `allow ada to call service shop`.
impl fmt::Display for CallAcl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, effect, resource, pattern, name, host, .. } = self;
        let prefix = if *pattern == Pattern::Prefix { " prefix" } else { "" };
        write!(f, "{effect} {user} to {} {resource}{prefix} {name}", self.action_name())?;
        host.map_or(Ok(()), |host| write!(f, " from {host}"))
    }
}

/// Whom a quota limits: a user, a client id, or a user's clients with an id. `*` gives each its own quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct QuotaSubject {
    /// The name of the user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The `client.id` of Kafka's clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

impl fmt::Display for QuotaSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.user, &self.client) {
            (Some(user), Some(client)) => write!(f, "user {user} with client {client}"),
            (Some(user), None) => write!(f, "user {user}"),
            (None, Some(client)) => write!(f, "client {client}"),
            (None, None) => f.write_str("nobody"),
        }
    }
}

/// The limits of the records that pass through one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    /// Whom it limits.
    #[serde(flatten)]
    pub subject: QuotaSubject,
    /// The limit of writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub produce_bytes_per_second: Option<u64>,
    /// The limit of reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch_bytes_per_second: Option<u64>,
}

/// A user that is stored in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserView {
    /// The name by which ACLs and quotas refer to the user.
    pub name: String,
    /// What the user may do without any ACL.
    pub role: UserRole,
    /// The SCRAM mechanisms for which the user has a password.
    pub mechanisms: Vec<String>,
    /// The number of valid tokens.
    pub tokens: usize,
}

/// The password of a user.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPassword {
    /// The password with which Kafka's clients sign in. Default: it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}

/// Hides the password.
impl fmt::Debug for NewPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewPassword").finish_non_exhaustive()
    }
}

/// A new token. The cluster stores only its hash.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuedToken {
    /// The secret to send as `Authorization: Bearer TOKEN`. It can't be read again later.
    pub token: String,
}

/// Hides the token.
impl fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedToken").finish_non_exhaustive()
    }
}
