//! The interface through which a kind takes part in `tiebeam apply`, `diff` and `export`.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tiebeam_admin::{Call, Caller, Problem};
use tiebeam_api::Role;
use tiebeam_api::declared::{AppliedResource, Relation, ResourceId, read_spec};

/// The kind of references to secrets. Files never declare them.
pub(crate) const SECRETS: &str = "secrets";

/// The specs of one kind, by name.
pub type Specs = BTreeMap<String, Value>;

/// The providers of a subsystem.
pub type Providers = Vec<Arc<dyn Provider>>;

/// The result of a provider's method. A problem with one key of a spec begins with that key and a colon.
pub type Outcome<'a, T> = BoxFuture<'a, Result<T, Problem>>;

/// Reads, checks and changes the resources of one kind. Roles, order, ownership and comparison are the caller's task.
pub trait Provider: Send + Sync + 'static {
    /// Describes the kind.
    fn kind(&self) -> KindInfo;

    /// Returns all readable resources. Each spec can be applied, and normalizes to itself.
    fn list(&self) -> Outcome<'_, Specs>;

    /// Returns at least those of the named resources that exist. A kind that nothing refers to may omit the others.
    fn read<'a>(&'a self, _names: &'a [String]) -> Outcome<'a, Specs> {
        self.list()
    }

    /// Parses a spec, and returns it as [`Provider::list`] would after it is applied. This runs for each declared
    /// resource, so it must be quick if nothing has changed.
    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value>;

    /// Returns the resources that a normalized spec names. Viewers can see them.
    fn references(&self, _name: &str, _spec: &Value, _all: &Resources) -> Vec<Reference> {
        Vec::new()
    }

    /// Checks, without a write, that a changed spec would be accepted. Its references are already checked.
    fn check<'a>(&'a self, _draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Returns whether the cluster has undone the last change of a resource. Its spec is then applied even if it is
    /// unchanged, which confirms it.
    fn was_rolled_back<'a>(&'a self, _name: &'a str) -> Outcome<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Returns whether changing an existing resource destroys stored data. `after` is none for a deletion.
    fn destroys_data<'a>(&'a self, _name: &'a str, _after: Option<&'a Value>) -> Outcome<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Returns a number that changes when the resource is created again, or none if it is missing. Only a kind
    /// whose deletions don't all remove the owner's key needs this.
    fn incarnation<'a>(&'a self, _name: &'a str) -> Outcome<'a, Option<u64>> {
        Box::pin(async { Ok(None) })
    }

    /// Validates and stores a declared spec. A repetition completes an interrupted call.
    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource>;

    /// Deletes a resource. Status 404 counts as success.
    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()>;
}

/// The properties of a kind in files.
#[derive(Clone, Debug)]
#[must_use]
pub struct KindInfo {
    pub(crate) id: String,
    pub(crate) schema: fn(&mut SchemaGenerator) -> Schema,
    pub(crate) after: &'static [&'static str],
    pub(crate) read_role: Role,
    pub(crate) apply_role: Role,
    pub(crate) delete_role: Role,
    pub(crate) holds_data: bool,
}

/// A declared resource while a plan is made.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Draft<'a> {
    /// The name within its kind.
    pub name: &'a str,
    /// The spec as it is declared.
    pub spec: &'a Value,
    /// The spec that the cluster has.
    pub current: Option<&'a Value>,
    /// The earlier kinds as the plan leaves them. In [`Provider::check`], it has the resource's own kind too.
    pub planned: &'a Resources,
    /// The user who asks for the plan.
    pub caller: &'a Caller,
    /// Whether the files or the module that the spec names will be uploaded.
    pub has_upload: bool,
}

/// The specs of several kinds. In a plan, an invalid spec is null.
#[derive(Debug, Default)]
pub struct Resources(pub(crate) BTreeMap<String, Specs>);

/// The use of another resource.
#[derive(Clone, Debug)]
pub struct Reference {
    pub(crate) key: String,
    pub(crate) to: ResourceId,
    pub(crate) relation: Relation,
    pub(crate) is_required: bool,
}

impl KindInfo {
    /// Describes the kind `id` with specs of type `T`, which only administrators read and change.
    pub fn new<T: JsonSchema>(id: &str) -> Self {
        Self::with_schema(id, T::json_schema)
    }

    /// Does the same for a kind whose files differ from its type.
    pub fn with_schema(id: &str, schema: fn(&mut SchemaGenerator) -> Schema) -> Self {
        let role = Role::Administrator;
        Self {
            id: id.to_owned(),
            schema,
            after: &[],
            read_role: role,
            apply_role: role,
            delete_role: role,
            holds_data: false,
        }
    }

    /// Names the kinds that are applied before this one, among them all that its checks and references need.
    pub fn after(self, after: &'static [&'static str]) -> Self {
        Self { after, ..self }
    }

    /// Lets viewers read the specs.
    pub fn read_by_viewers(self) -> Self {
        Self { read_role: Role::Viewer, ..self }
    }

    /// Lets viewers read the specs, and operators apply and delete them.
    pub fn changed_by_operators(self) -> Self {
        Self { apply_role: Role::Operator, delete_role: Role::Operator, ..self.read_by_viewers() }
    }

    /// Reserves deletions for administrators.
    pub fn deleted_by_administrators(self) -> Self {
        Self { delete_role: Role::Administrator, ..self }
    }

    /// States that each deletion destroys stored data.
    pub fn holding_data(self) -> Self {
        Self { holds_data: true, ..self }
    }
}

impl Resources {
    /// Returns the specs of a kind.
    #[must_use]
    pub fn of(&self, kind: &str) -> &Specs {
        static NONE: Specs = Specs::new();
        self.0.get(kind).unwrap_or(&NONE)
    }

    /// Decodes the valid specs of a kind.
    #[must_use]
    pub fn decoded<T: DeserializeOwned>(&self, kind: &str) -> BTreeMap<String, T> {
        self.of(kind).iter().filter_map(|(name, spec)| Some((name.clone(), T::deserialize(spec).ok()?))).collect()
    }
}

impl Reference {
    /// Describes the use of a resource that must exist. `key` is the key of the spec that names it.
    #[must_use]
    pub fn new(key: &str, relation: Relation, kind: &str, name: &str) -> Self {
        Self { key: key.to_owned(), to: ResourceId::new(kind, name), relation, is_required: true }
    }

    /// Does the same for the name at a dotted key of `spec`, if that is set.
    #[must_use]
    pub fn at(spec: &Value, key: &str, relation: Relation, kind: &str) -> Option<Self> {
        let name = key.split('.').fold(spec, |value, part| &value[part]).as_str()?;
        Some(Self::new(key, relation, kind, name))
    }

    /// Describes the use of a secret.
    #[must_use]
    pub fn secret(key: &str, path: &str) -> Self {
        Self::new(key, Relation::Uses, SECRETS, path)
    }

    /// Returns the references in the table `secrets` of a spec.
    #[must_use]
    pub fn secrets(spec: &Value) -> Vec<Self> {
        let entries = spec["secrets"].as_object().into_iter().flatten();
        entries.filter_map(|(key, path)| Some(Self::secret(&format!("secrets.{key}"), path.as_str()?))).collect()
    }

    /// Allows the other resource to be missing. It still isn't pruned while this one names it.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }
}

/// Parses a spec.
///
/// # Errors
/// Names the key that is wrong.
pub fn parse<T: DeserializeOwned>(spec: &Value) -> Result<T, Problem> {
    read_spec(spec).map_err(Problem::invalid)
}

/// Adds the key `name`, for a type that contains its name.
///
/// # Errors
/// Fails if the spec is no table, or has another name.
pub fn named(name: &str, spec: &Value) -> Result<Value, Problem> {
    let mut keys = spec.as_object().ok_or_else(|| Problem::invalid("expected a table"))?.clone();
    match keys.insert("name".to_owned(), name.into()) {
        Some(other) if other != name => Err(Problem::invalid(format!("name: {other} differs from the table's name"))),
        _ => Ok(keys.into()),
    }
}

/// Encodes a spec without its key `name`.
#[must_use]
pub fn unnamed(spec: &impl Serialize) -> Value {
    let mut value = json!(spec);
    if let Some(keys) = value.as_object_mut() {
        keys.remove("name");
    }
    value
}

/// Returns the result of a complete change with warnings.
#[must_use]
pub fn applied_with(warnings: Vec<String>) -> AppliedResource {
    let mut applied = AppliedResource::default();
    applied.warnings = warnings;
    applied
}
