//! Settings in the files of an application.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::declared::{AppliedResource, SettingSpec};
use tiebeam_kv_client::settings::{Setting, Settings, SettingsError};
use tiebeam_kv_client::{Kv, VALUE_BYTES_MAX};

use crate::provider::{Draft, KindInfo, Outcome, Provider, Specs, parse};

/// The settings below these paths are secrets, or resources of another kind.
const FOREIGN_PREFIXES: [&str; 3] = [SECRETS_PREFIX, "tiebeam/alerts/rules/", "tiebeam/alerts/disabled/"];

/// The room that a stored setting needs beside its value, for its path and its author.
const OVERHEAD_BYTES: usize = 2_048;

pub(crate) struct SettingProvider(pub(crate) Kv);

impl Provider for SettingProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<SettingSpec>("settings").changed_by_operators()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(
            async move { Ok(self.stored("").await?.into_iter().map(|(path, spec)| (path, json!(spec))).collect()) },
        )
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(json!(validate(draft.name, draft.spec)?)) })
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let planned = draft.planned.of("settings");
            self.check_values(draft.name, draft.spec, planned)?;
            if draft.spec.get("schema") == draft.current.and_then(|current| current.get("schema")) {
                return Ok(());
            }
            // The schema is stored before the settings below it change, so their present values must satisfy it.
            let below = self.stored(&format!("{}/", draft.name)).await?;
            below.iter().try_for_each(|(path, spec)| self.check_values(path, &json!(spec), planned))
        })
    }

    /// This is the version of the last removal.
    fn incarnation<'a>(&'a self, name: &'a str) -> Outcome<'a, Option<u64>> {
        Box::pin(async move {
            let versions = self.settings().versions(None, name).await?;
            Ok(Some(versions.iter().find(|setting| setting.value.is_none()).map_or(0, |removal| removal.version)))
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            self.replace(name, validate(name, spec)?, call.caller().name()).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.replace(name, SettingSpec::default(), call.caller().name()).await })
    }
}

impl SettingProvider {
    fn settings(&self) -> Settings {
        Settings::new(self.0.clone(), "")
    }

    /// Returns the settings whose paths begin with `prefix`.
    async fn stored(&self, prefix: &str) -> Result<BTreeMap<String, SettingSpec>, Problem> {
        let mut specs = BTreeMap::<String, SettingSpec>::new();
        for Setting { path, node, value, .. } in rows(&self.0, prefix).await? {
            match (node, value) {
                (None, Some(value)) => specs.entry(path).or_default().value = Some(value),
                (Some(node), Some(value)) if is_plain(&node, &path) => {
                    specs.entry(path).or_default().nodes.insert(node, value);
                }
                _ => {}
            }
        }
        for (path, schema) in self.settings().schemas(prefix).await? {
            specs.entry(path).or_default().schema = Some(schema);
        }
        specs.retain(|path, _| !is_foreign(path));
        Ok(specs)
    }

    fn check_values(&self, path: &str, spec: &Value, planned: &Specs) -> Result<(), Problem> {
        let spec: SettingSpec = parse(spec)?;
        let values: Vec<&Value> = spec.value.iter().chain(spec.nodes.values()).collect();
        let mut ancestors = std::iter::successors(Some(path), |&path| Some(path.rsplit_once('/')?.0));
        let nearest = ancestors.find_map(|ancestor| Some((ancestor, planned.get(ancestor)?.get("schema")?)));
        Ok(self.settings().check(path, &values, nearest)?)
    }

    async fn replace(&self, path: &str, new: SettingSpec, by: &str) -> Result<(), Problem> {
        let settings = self.settings();
        let old = self.stored(path).await?.remove(path).unwrap_or_default();
        let values: Vec<&Value> = new.value.iter().chain(new.nodes.values()).collect();
        settings.check(path, &values, new.schema.as_ref().map(|schema| (path, schema)))?;

        if old.schema != new.schema && (old.value != new.value || old.nodes != new.nodes) {
            // The old values may violate the new schema, and the new values the old one.
            self.set_schema(path, Some(json!({}))).await?;
        }

        if old.value != new.value {
            settings.set(None, path, new.value, by).await?;
        }
        let nodes: BTreeSet<&String> = old.nodes.keys().chain(new.nodes.keys()).collect();
        for node in nodes {
            if old.nodes.get(node) != new.nodes.get(node) {
                settings.set(Some(node.as_str()), path, new.nodes.get(node).cloned(), by).await?;
            }
        }

        if old.schema != new.schema {
            self.set_schema(path, new.schema).await?;
        }
        Ok(())
    }

    async fn set_schema(&self, path: &str, schema: Option<Value>) -> Result<(), Problem> {
        self.settings().set_schema(path, schema).await.map_err(|error| match error {
            // All settings are checked again, and the error would quote a value that may be a secret.
            SettingsError::Refused { path, .. } => Problem::invalid(format!("setting {path} violates its schema")),
            error => error.into(),
        })
    }
}

/// Returns the paths of the secrets that are set for at least one node.
pub(crate) async fn secret_paths(kv: &Kv) -> Result<BTreeSet<String>, Problem> {
    Ok(rows(kv, SECRETS_PREFIX).await?.into_iter().filter(|row| row.value.is_some()).map(|row| row.path).collect())
}

async fn rows(kv: &Kv, prefix: &str) -> Result<Vec<Setting>, SettingsError> {
    let table = kv.table::<Setting>();
    let mut rows = table.list(&format!("all/{prefix}")).await?;
    rows.extend(table.list("node/").await?);
    rows.retain(|row| row.path.starts_with(prefix));
    Ok(rows)
}

/// A path above a foreign prefix counts too, since its schema would apply below.
fn is_foreign(path: &str) -> bool {
    let parent = format!("{path}/");
    FOREIGN_PREFIXES.iter().any(|prefix| path.starts_with(prefix) || prefix.starts_with(&parent))
}

/// The key of a row joins node and path, so a node's name must not make it the key of a secret.
fn is_plain(node: &str, path: &str) -> bool {
    !node.is_empty() && !node.contains('/') && !format!("{node}/{path}").contains(SECRETS_PREFIX)
}

fn validate(path: &str, value: &Value) -> Result<SettingSpec, Problem> {
    if path.starts_with(SECRETS_PREFIX) {
        return Err(Problem::invalid(format!("files never contain secrets; hint: tiebeam config set {path} VALUE")));
    }
    if is_foreign(path) {
        return Err(Problem::invalid("this path is reserved for secrets or for the kind alert-rules"));
    }

    let spec: SettingSpec = parse(value)?;
    if let Some(node) = spec.nodes.keys().find(|node| !is_plain(node, path)) {
        return Err(Problem::invalid(format!("nodes: {node:?} is not the name of a node")));
    }
    if spec == SettingSpec::default() || spec.nodes.values().any(Value::is_null) {
        return Err(Problem::invalid("expected value, nodes or schema, and no value that is null"));
    }

    let bytes_max = VALUE_BYTES_MAX - OVERHEAD_BYTES;
    if value.to_string().len() > bytes_max {
        return Err(Problem::too_large(format!("it has more than {bytes_max} bytes in JSON")));
    }
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_cannot_reach_secrets() {
        assert!(validate("tiebeam/log", &json!({ "nodes": { "a": 1 } })).is_ok());
        assert!(validate("tiebeam/secrets/key", &json!({ "value": 1 })).is_err());
        assert!(validate("tiebeam", &json!({ "schema": {} })).is_err());
        assert!(validate("key", &json!({ "nodes": { "a/tiebeam/secrets": 1 } })).is_err());
    }
}
