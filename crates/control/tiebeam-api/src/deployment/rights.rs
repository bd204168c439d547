//! The rights that a deployment's file gives to its instances.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::check::{Checked, InvalidSpec, require};
use crate::operation::choices;
use crate::rights::{Effect, Pattern, WILDCARD};

/// The most rights of one deployment. Every node has those of all instances in memory. More are refused.
const RIGHTS_MAX: usize = 100;

/// The longest name of a resource, which is that of a key. A longer one is refused.
const RESOURCE_NAME_BYTES_MAX: usize = 1_024;

/// Allows or denies the instances of a deployment some actions, as an ACL does for a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "a table")]
#[non_exhaustive]
pub struct RightSpec {
    /// One or more actions.
    pub actions: Vec<RightAction>,
    /// The type of the resources.
    pub resource: RightResource,
    /// A name, a prefix, or `*` for all names.
    pub name: String,
    /// How the name is compared. Default: `literal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Pattern>,
    /// Whether it allows or denies. Default: `allow`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
}

choices! {
    /// What an instance does to a resource. These are the actions of ACLs that the HTTP API has.
    #[non_exhaustive]
    pub enum RightAction {
        /// Every action.
        All = "all",
        /// Calls a service, a model or a durable actor.
        Call = "call",
        /// Reads records, keys, states or instances of workflows, or works on a queue.
        Read = "read",
        /// Writes records, keys or shared data, or starts and changes instances of workflows.
        Write = "write",
        /// Creates a topic.
        Create = "create",
        /// Deletes the resource.
        Delete = "delete",
        /// Adds partitions, or deploys a definition.
        Alter = "alter",
        /// Sees that the resource exists.
        Describe = "describe",
        /// Reads the settings of a topic.
        DescribeConfigs = "describe-configs",
        /// Changes the settings of a topic.
        AlterConfigs = "alter-configs",
    }
}

choices! {
    /// The type of what an instance uses. These are the resources of ACLs, without those of Kafka's clients.
    #[non_exhaustive]
    pub enum RightResource {
        /// A topic.
        Topic = "topic",
        /// A consumer group or a queue.
        Group = "group",
        /// A key.
        Key = "key",
        /// A workflow definition with its instances.
        Definition = "definition",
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

impl RightResource {
    const fn actions(self) -> &'static [RightAction] {
        use RightAction::{All, Alter, AlterConfigs, Call, Create, Delete, Describe, DescribeConfigs, Read, Write};

        match self {
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs, All],
            Self::Group => &[Read, Delete, Describe, All],
            Self::Key | Self::SharedData => &[Read, Write, All],
            Self::Definition => &[Read, Write, Delete, Alter, Describe, All],
            Self::Service | Self::Model => &[Call],
            Self::Actor => &[Call, Read, All],
        }
    }
}

/// Refuses rights that would neither allow nor deny anything.
pub(super) fn check_rights(rights: &[RightSpec]) -> Checked {
    let count = rights.len();
    require!(
        count <= RIGHTS_MAX,
        "rights",
        "{count} rights are above the limit of {RIGHTS_MAX}; name resources by a prefix"
    );

    for (index, right) in rights.iter().enumerate() {
        right.check_actions(&format!("rights[{index}].actions"))?;
        right.check_name(&format!("rights[{index}].name"))?;
    }
    Ok(())
}

impl RightSpec {
    fn check_actions(&self, key: &str) -> Checked {
        let resource = self.resource;
        let known = resource.actions();
        let expected = known.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");

        require!(!self.actions.is_empty(), key, "it is empty, expected some of {expected}");
        for action in &self.actions {
            require!(known.contains(action), key, "the resource {resource} has no action {action}, only {expected}");
        }
        Ok(())
    }

    fn check_name(&self, key: &str) -> Checked {
        let name = &self.name;
        let is_text = (1..=RESOURCE_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
        require!(is_text, key, "expected 1 to {RESOURCE_NAME_BYTES_MAX} bytes without control characters");

        let is_prefix = self.pattern == Some(Pattern::Prefix);
        if name == WILDCARD && !is_prefix {
            return Ok(());
        }
        require!(
            !name.ends_with(WILDCARD),
            key,
            "{name:?} is no pattern; write pattern = \"prefix\" and no {WILDCARD}, or {WILDCARD} alone for all names"
        );

        let lacks_key = self.resource == RightResource::Actor && !is_prefix && !name.contains('/');
        require!(!lacks_key, key, "expected KIND/KEY; for all of a kind, write \"{name}/\" and pattern = \"prefix\"");
        Ok(())
    }
}
