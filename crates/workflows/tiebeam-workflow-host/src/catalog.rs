//! The facts about a state machine that its deployed definition doesn't have.
//!
//! They are one JSON value in the key store, so that one comparison keeps its aliases and versions consistent. A
//! definition that was deployed without the API of Step Functions has the default.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_kv::{Keys, Kv, KvError, Pair};
use tiebeam_workflow::{AWS_ARN_PREFIX, Attributes};

/// The prefix of the keys of state machines.
pub const MACHINES: &str = "step-functions/machines/";

/// The attribute of an instance with the published version through which it was started.
pub const VERSION: &str = "aws.version";
/// The attribute of an instance with the alias through which it was started.
pub const ALIAS: &str = "aws.alias";

/// Maximum number of published versions of a state machine. If exceeded: publishing is refused.
const VERSIONS_MAX: usize = 1_000;

/// The values of tags by their keys.
pub type Tags = BTreeMap<String, String>;

/// One or two published versions, each with its share of the executions in percent.
pub type Routes = Vec<(u32, u8)>;
/// The settings, tags, published versions and aliases of a state machine.

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Machine {
    /// None unless `CreateStateMachine` has made it.
    pub created_ms: Option<i64>,
    /// The revision that `CreateStateMachine` made.
    pub first_revision: String,
    /// How its executions are named and started.
    pub r#type: MachineType,
    /// The role that the caller has named. It is only reported back.
    pub role_arn: String,
    /// How often the role was changed.
    pub role_changes: u32,
    /// The tags of the state machine.
    pub tags: Tags,
    /// The number of the last published version. Numbers aren't used again.
    pub last_version: u32,
    /// The published versions by their numbers.
    pub versions: BTreeMap<u32, Version>,
    /// The aliases by their names.
    pub aliases: BTreeMap<String, Alias>,
}
/// The type of a state machine, as in AWS.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum MachineType {
    /// Each execution has a name of its own.
    #[default]
    Standard,
    /// Executions may share a name, and may run synchronously.
    Express,
}

/// A published version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Version {
    /// The version of the deployed definition. Each deployment has one, published or not.
    pub deployed: u32,
    /// The id of the revision that was published.
    pub revision: String,
    /// The role of that revision.
    pub role_arn: String,
    /// The description that the publisher has given.
    pub description: Option<String>,
    /// When it was published, in milliseconds since 1970.
    pub created_ms: i64,
}
/// A name that routes executions to published versions.

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Alias {
    /// The versions that get the executions.
    pub routes: Routes,
    /// The description that the caller has given.
    pub description: Option<String>,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: i64,
    /// When it was last changed, in milliseconds since 1970.
    pub updated_ms: i64,
}

/// The version that an ARN selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Selected {
    /// The version of the deployed definition; none for the newest.
    pub deployed: Option<u32>,
    /// The number of the published version, if one is selected.
    pub published: Option<u32>,
}

/// The part of the ARN of a state machine after its own name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Qualifier<'a> {
    /// The ARN ends with the name, and selects the newest definition.
    None,
    /// The number of a version.
    Version(u32),
    /// The name of an alias.
    Alias(&'a str),
}

/// A state machine has no room for another published version.
#[derive(Debug, thiserror::Error)]
#[error("the state machine has {VERSIONS_MAX} versions; hint: delete one that isn't used")]
#[non_exhaustive]
pub struct TooManyVersions;

/// A state machine has no such version or alias. The message is that of AWS.
#[derive(Debug, thiserror::Error)]
#[error("State Machine Does Not Exist: '{AWS_ARN_PREFIX}stateMachine:{name}:{qualifier}'")]
pub struct UnknownQualifier {
    name: String,
    qualifier: String,
}

/// A key doesn't have the JSON that the API of Step Functions writes.
#[derive(Debug, thiserror::Error)]
#[error("key {key:?} can't be read: {reason}; hint: repair or delete it")]
pub struct UnreadableKey {
    key: String,
    reason: serde_json::Error,
}

/// Returns the key of the state machine `name`.
pub fn key(name: &str) -> String {
    format!("{MACHINES}{name}")
}

/// Reads a stored value.
///
/// # Errors
/// Returns [`UnreadableKey`] if it isn't the JSON of a `T`.
pub fn decode<T: DeserializeOwned>(pair: &Pair) -> Result<T, UnreadableKey> {
    serde_json::from_slice(&pair.value).map_err(|reason| UnreadableKey { key: pair.key.clone(), reason })
}

/// Removes the tags, versions and aliases of a state machine whose definition was removed.
///
/// # Errors
/// Returns [`KvError`] if the key store refuses the name, or gives no answer.
pub async fn remove(kv: &Kv, name: &str) -> Result<(), KvError> {
    kv.delete(Keys::One(key(name))).await?;
    // No application may prune a later definition of this name.
    kv.delete(Keys::One(tiebeam_api::declared::owner_key("definitions", name))).await?;
    Ok(())
}

impl<'a> Qualifier<'a> {
    /// Reads a number as a version, and any other text as an alias.
    pub fn new(text: &'a str) -> Self {
        text.parse().map_or(Self::Alias(text), Self::Version)
    }
}

impl Selected {
    /// Returns the attributes of an instance that is started through `qualifier`.
    pub fn attributes(self, qualifier: Qualifier<'_>) -> Attributes {
        let mut attributes = Attributes::new();
        attributes.extend(self.published.map(|number| (VERSION.to_owned(), number.to_string())));
        if let Qualifier::Alias(alias) = qualifier {
            attributes.insert(ALIAS.to_owned(), alias.to_owned());
        }
        attributes
    }
}

impl Alias {
    /// Makes an alias that is created at `now_ms`.
    pub const fn new(routes: Routes, description: Option<String>, now_ms: i64) -> Self {
        Self { routes, description, created_ms: now_ms, updated_ms: now_ms }
    }

    /// Returns whether one of the routes leads to `version`.
    pub fn routes_to(&self, version: u32) -> bool {
        self.routes.iter().any(|(routed, _)| *routed == version)
    }

    /// Returns the version for a random number.
    fn route(&self, random: u64) -> Option<u32> {
        let &(first, percent) = self.routes.first()?;
        let &(last, _) = self.routes.last()?;
        Some(if random % 100 < percent.into() { first } else { last })
    }
}

impl Machine {
    /// Returns the id of the revision that has the definition of version `deployed`, and the present role.
    pub fn revision(&self, deployed: u32) -> String {
        format!("{deployed}.{}", self.role_changes)
    }

    /// Returns the deployment that `CreateStateMachine` made, or 0. Earlier ones may belong to a deleted state machine.
    fn first_deployment(&self) -> u32 {
        self.first_revision.split_once('.').and_then(|(deployed, _)| deployed.parse().ok()).unwrap_or(0)
    }

    /// Publishes the revision with the definition of version `deployed`, unless it is published. Returns its number.
    ///
    /// # Errors
    /// Returns [`TooManyVersions`] if there is no room for another version.
    pub fn publish(&mut self, deployed: u32, description: Option<&str>, now_ms: i64) -> Result<u32, TooManyVersions> {
        let revision = self.revision(deployed);
        if let Some((number, _)) = self.versions.iter().find(|(_, version)| version.revision == revision) {
            return Ok(*number);
        }
        if self.versions.len() >= VERSIONS_MAX {
            return Err(TooManyVersions);
        }
        let role_arn = self.role_arn.clone();
        let description = description.map(str::to_owned);
        self.last_version += 1;
        self.versions
            .insert(self.last_version, Version { deployed, revision, role_arn, description, created_ms: now_ms });
        Ok(self.last_version)
    }

    /// Returns the version that a qualifier of the state machine `name` selects. `random` chooses the route of an alias.
    ///
    /// # Errors
    /// Returns [`UnknownQualifier`] if the version or the alias doesn't exist.
    pub fn select(&self, name: &str, qualifier: Qualifier<'_>, random: u64) -> Result<Selected, UnknownQualifier> {
        let unknown = |qualifier: String| UnknownQualifier { name: name.to_owned(), qualifier };
        let number = match qualifier {
            Qualifier::None => return Ok(Selected::default()),
            // Until a version is published, numbers are those of `tiebeam workflow deploy`.
            Qualifier::Version(number) if self.last_version == 0 && number >= self.first_deployment() => {
                return Ok(Selected { deployed: Some(number), published: None });
            }
            Qualifier::Version(number) => number,
            Qualifier::Alias(alias) => {
                let routed = self.aliases.get(alias).and_then(|alias| alias.route(random));
                routed.ok_or_else(|| unknown(alias.to_owned()))?
            }
        };
        let version = self.versions.get(&number).ok_or_else(|| unknown(number.to_string()))?;
        Ok(Selected { deployed: Some(version.deployed), published: Some(number) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alias_routes_by_its_weights() {
        for weight in [0, 1, 30, 100] {
            let routes = vec![(1, weight), (2, 100 - weight)];
            let alias = Alias { routes, description: None, created_ms: 0, updated_ms: 0 };
            assert_eq!((0..100).filter(|random| alias.route(*random) == Some(1)).count(), usize::from(weight));
        }
    }

    #[test]
    fn unknown_alias_is_reported_with_its_arn() {
        let error = Machine::default().select("m", Qualifier::new("live"), 0).unwrap_err();
        assert_eq!(error.to_string(), format!("State Machine Does Not Exist: '{AWS_ARN_PREFIX}stateMachine:m:live'"));
    }

    /// Fails if a node can't read what an earlier one has stored.
    #[test]
    fn stored_form_is_stable() {
        let text = concat!(
            r#"{"created_ms":5,"first_revision":"1.0","type":"EXPRESS","role_arn":"r","role_changes":1,"#,
            r#""tags":{"k":"v"},"last_version":2,"#,
            r#""versions":{"2":{"deployed":7,"revision":"7.1","role_arn":"r","description":null,"created_ms":6}},"#,
            r#""aliases":{"live":{"routes":[[2,100]],"description":"d","created_ms":7,"updated_ms":8}}}"#
        );
        let machine: Machine = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&machine).unwrap(), text);
        let selected = machine.select("m", Qualifier::Alias("live"), 0).unwrap();
        assert_eq!(selected, Selected { deployed: Some(7), published: Some(2) });
    }
}
