//! `tiebeam schema import`: copies another registry with its ids, so that existing records keep their meaning.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use clap::Args;
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::registry::{Registry, segment, version_path, versions_path};
use super::source::Source;
use crate::http::is_not_reachable;
use crate::output::warn;

#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// The URL of the other registry.
    url: String,
    /// The user and the password for the other registry, or an API key and its secret.
    #[arg(long, value_name = "USER:PASSWORD", env = "TIEBEAM_REGISTRY_AUTH", hide_env_values = true)]
    basic_auth: Option<String>,
    /// Copy versions that have Confluent's metadata or rules without these, instead of refusing them.
    #[arg(long)]
    drop_metadata: bool,
}

/// How much the other registry has. All of it is now in this one.
#[derive(Serialize)]
pub(super) struct Imported {
    pub(super) subjects: usize,
    pub(super) versions: usize,
}

/// A subject, and the number of one of its versions.
type VersionName = (String, u32);

/// A version, as one registry returns it and the other takes it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    id: u32,
    version: u32,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    #[serde(skip_deserializing)]
    deleted: bool,
}

#[derive(Serialize, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: u32,
}

/// All that is copied.
struct Contents {
    versions: BTreeMap<VersionName, Version>,
    /// The levels of compatibility, by their paths.
    levels: BTreeMap<String, Value>,
}

pub(super) fn run(registry: &Registry<'_>, args: &ImportArgs) -> Result<Imported> {
    let source = Source::new(&args.url, args.basic_auth.as_deref())?;
    let mode: Value = registry.get("/mode")?;
    let subjects: Vec<String> = source.get("/subjects?deleted=true")?;
    let mut contents = read(&source, &subjects)?;

    if args.drop_metadata {
        for version in contents.versions.values_mut() {
            version.metadata = None;
            version.rule_set = None;
        }
    }

    // In this mode, no serializer can take an id that is about to be copied.
    registry.call(Method::PUT, "/mode?force=true", Some(&json!({ "mode": "IMPORT" })))?;
    // After a failure the mode stays, since the id of a missing version must not go to another schema.
    let done = write(registry, &contents).and_then(|()| registry.call(Method::PUT, "/mode?force=true", Some(&mode)));
    if done.is_err() || mode["mode"] == "IMPORT" {
        warn("the registry stays in the mode IMPORT; hint: end that with tiebeam schema mode --set readwrite");
    }
    done?;
    Ok(Imported { subjects: subjects.len(), versions: contents.versions.len() })
}

fn read(source: &Source, subjects: &[String]) -> Result<Contents> {
    let mut versions = BTreeMap::new();
    let mut level_paths = vec!["/config".to_owned()];
    for subject in subjects {
        let path = versions_path(subject);
        // In this order, a version that is added in between isn't taken for a deleted one.
        let all: Vec<u32> = source.get(&format!("{path}?deleted=true"))?;
        let live = source.find::<BTreeSet<u32>>(&path)?.unwrap_or_default();
        for number in all {
            let mut version: Version = source.get(&format!("{}?deleted=true", version_path(subject, Some(number))))?;
            version.deleted = !live.contains(&number);
            versions.insert((subject.clone(), number), version);
        }
        level_paths.push(format!("/config/{}", segment(subject)));
    }

    let mut levels = BTreeMap::new();
    for path in level_paths {
        let config = source.find::<Value>(&path)?.unwrap_or_default();
        if let Some(level) = config["compatibilityLevel"].as_str() {
            levels.insert(path, json!({ "compatibility": level }));
        }
    }
    Ok(Contents { versions, levels })
}

/// Copies each version after those that it refers to. A refused version holds up only those that refer to it, since
/// its name may mean another schema here.
fn write(registry: &Registry<'_>, contents: &Contents) -> Result<()> {
    let mut copied = BTreeSet::<VersionName>::new();
    let mut refused = Vec::new();
    let mut waiting: Vec<(&VersionName, &Version)> = contents.versions.iter().collect();

    loop {
        let (ready, later): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|(_, version)| {
            version.references.iter().flatten().all(|to| copied.contains(&(to.subject.clone(), to.version)))
        });
        waiting = later;
        if ready.is_empty() {
            break;
        }

        for ((subject, number), version) in ready {
            match registry.call(Method::POST, &versions_path(subject), Some(&json!(version))) {
                Ok(_) => {
                    copied.insert((subject.clone(), *number));
                }
                Err(error) if is_not_reachable(&error) => return Err(error),
                Err(error) => refused.push(format!("version {number} of {subject:?}: {error}")),
            }
        }
    }

    for ((subject, number), _) in waiting {
        refused.push(format!("version {number} of {subject:?}: it refers to a version that wasn't imported"));
    }

    for (path, level) in &contents.levels {
        match registry.call(Method::PUT, path, Some(level)) {
            Ok(_) => {}
            Err(error) if is_not_reachable(&error) => return Err(error),
            Err(error) => refused.push(format!("the level of compatibility at {path}: {error}")),
        }
    }

    ensure!(
        refused.is_empty(),
        "{} of {} versions were imported, but not these:\n  {}",
        copied.len(),
        contents.versions.len(),
        refused.join("\n  ")
    );
    Ok(())
}
