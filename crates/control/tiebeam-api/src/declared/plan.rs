//! The comparison of declared resources with the cluster.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Identifies a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResourceId {
    /// The kind in the plural, such as `topics`.
    pub kind: String,
    /// The name within that kind.
    pub name: String,
}

/// A resource as a file declares it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeclaredResource {
    /// The kind and the name.
    pub id: ResourceId,
    /// The keys of its table.
    pub spec: Value,
    /// Whether the caller will upload the files or the module that the spec names.
    pub has_upload: bool,
}

/// The changes that make a cluster match declared resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Plan {
    /// The changes in the order in which they must be made. Empty if there are errors.
    pub changes: Vec<PlannedChange>,
    /// The number of resources that already match.
    pub unchanged: usize,
    /// The reasons why the resources can't be applied.
    pub errors: Vec<PlanError>,
}

/// One step of a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PlannedChange {
    /// The resource that changes.
    pub id: ResourceId,
    /// The kind of the change.
    pub action: ChangeAction,
    /// The present spec, if the resource exists.
    pub before: Option<Value>,
    /// The future spec with its defaults, unless the resource is deleted.
    pub after: Option<Value>,
    /// Whether stored data is destroyed, such as the records of a topic.
    pub deletes_data: bool,
}

/// The kind of a planned change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ChangeAction {
    /// The resource is missing.
    #[default]
    Create,
    /// The resource exists, and its spec differs from the declared one.
    Update,
    /// The spec matches, but its last change was interrupted.
    Finish,
    /// The application becomes the owner of an existing resource, whose spec may change too.
    Adopt,
    /// The application owns the resource, and no longer declares it.
    Delete,
}

/// The reason why one resource can't be applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PlanError {
    /// The resource that is refused.
    pub id: ResourceId,
    /// The reason. If it concerns one key, it begins with that key and a colon.
    pub message: String,
}

/// The result of applying one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppliedResource {
    /// Whether the request must be repeated, as while a model is loading.
    pub in_progress: bool,
    /// Findings that didn't prevent the change.
    pub warnings: Vec<String>,
}

/// The use of one resource by another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReferenceView {
    /// The resource whose spec names the other.
    pub from: ResourceId,
    /// The named resource, which may be missing or outside the cluster.
    pub to: ResourceId,
    /// The direction in which data flows.
    pub relation: Relation,
}

/// How a resource uses another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Relation {
    /// It takes data from the other.
    Reads,
    /// It sends data to the other.
    Feeds,
    /// It needs the other, without a flow of data.
    #[default]
    Uses,
}

impl ResourceId {
    /// Identifies the resource `name` of a kind.
    #[must_use]
    pub fn new(kind: &str, name: &str) -> Self {
        Self { kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ResourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

impl fmt::Display for ChangeAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
