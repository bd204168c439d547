//! Shared configuration of a cluster: JSON values by path, validated, versioned and watchable.
//!
//! A setting applies to all nodes, or to one node, where it overrides the general one. Each version records who made it
//! and when, and can be restored. A schema applies to a path and all paths below it that have no nearer schema, and no
//! client can set a value that violates it. Schemas use a subset of JSON Schema: types, bounds, enumerations, lists and
//! objects. A schema with any other keyword is refused.
//!
//! Settings are stored in [tables](crate::table). [`Settings`] changes them, and its reads are linearizable. Each node
//! also has them in memory as [`LiveSettings`], to which actors can subscribe. A program that isn't a node gets a copy
//! in memory from [`Settings::mirror`].

mod error;
mod history;
mod live;
mod schema;
pub(crate) mod state;
mod subscription;
mod values;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_secrets::{MissingSecret, READ_SECRETS, Secret};

pub use self::error::{DEPTH_MAX, SettingsError};
#[doc(hidden)]
pub use self::history::SettingHistory;
pub use self::live::LiveSettings;
use self::state::LiveState;
pub use self::subscription::{SettingChanged, SettingWatch, Subscription};
use self::values::Update;
use crate::client::Kv;
use crate::table::{Mirror, Row, TableError, TableWatch, Transaction};
use crate::txn::{Revision, Txn};

/// The number of former versions that are kept of each setting.
pub const VERSIONS_KEPT: u64 = 100;

/// One version of a setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Setting {
    /// The setting's name, whose parts are separated by slashes, such as `limits/rate`.
    pub path: String,
    /// The name of the node to which the setting applies, or none if it applies to all nodes.
    pub node: Option<String>,
    /// Numbers the versions, starting with 1.
    pub version: u64,
    /// The value, or none if the setting was removed.
    pub value: Option<Value>,
    /// Who changed it.
    pub by: String,
    /// When it was changed, in milliseconds since 1970, by the clock of the node that changed it.
    pub at_ms: i64,
}

impl Setting {
    pub(crate) fn row_key(node: Option<&str>, path: &str) -> String {
        node.map_or_else(|| format!("all/{path}"), |node| format!("node/{node}/{path}"))
    }

    /// Returns the node and the path in the key of a row.
    fn split_row_key(key: &str) -> Option<(Option<&str>, &str)> {
        match key.split_once('/')? {
            ("all", path) => Some((None, path)),
            ("node", rest) => rest.split_once('/').map(|(node, path)| (Some(node), path)),
            _ => None,
        }
    }
}

impl Row for Setting {
    const TABLE: &'static str = "settings";

    fn key(&self) -> String {
        Self::row_key(self.node.as_deref(), &self.path)
    }
}

/// A former version.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct PastVersion(Setting);

impl PastVersion {
    fn row_key(setting: &str, version: u64) -> String {
        format!("{setting}@{version:010}")
    }
}

impl Row for PastVersion {
    const TABLE: &'static str = "settings-former";

    fn key(&self) -> String {
        Self::row_key(&self.0.key(), self.0.version)
    }
}

#[derive(Serialize, Deserialize)]
struct Schema {
    path: String,
    schema: Value,
}

impl Row for Schema {
    const TABLE: &'static str = "settings-schemas";

    fn key(&self) -> String {
        self.path.clone()
    }
}

/// The cluster's settings, as they apply to one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Settings {
    kv: Kv,
    node: String,
}

/// A copy of all settings in memory, which follows the store with a short delay.
#[derive(Debug)]
pub struct SettingsMirror {
    node: String,
    now: Mirror<Setting>,
}

/// The former name of [`SettingsMirror`].
#[doc(hidden)]
#[deprecated = "renamed to `SettingsMirror`"]
pub type Local = SettingsMirror;

impl Settings {
    /// Makes a handle to the settings of the node with this name.
    #[must_use]
    pub fn new(kv: Kv, node: impl Into<String>) -> Self {
        Self { kv, node: node.into() }
    }

    /// Returns the value that applies to this node, if there is one. The read is linearizable.
    ///
    /// # Errors
    /// Returns [`SettingsError::Type`] and [`SettingsError::Table`].
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, SettingsError> {
        let own = self.find(Some(&self.node), path).await?.filter(|own| own.value.is_some());
        let found = if own.is_some() { own } else { self.find(None, path).await? };
        decode_value(path, found.and_then(|found| found.value))
    }

    /// Reads the secret at `path`. The read is linearizable, so a new value is used at once.
    ///
    /// # Errors
    /// Returns [`SettingsError::MissingSecret`] and [`SettingsError::Table`].
    #[doc(hidden)]
    pub fn secret<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Secret, SettingsError>> {
        Box::pin(async move {
            match self.get::<Value>(path).await? {
                Some(value) => Secret::from_setting(path, &value).map_err(SettingsError::MissingSecret),
                None => Err(SettingsError::MissingSecret(MissingSecret::new(path))),
            }
        })
    }

    /// Returns the value that the node of this client has in memory, as [`LiveSettings::get`] does. A client outside
    /// of a node has none.
    #[must_use]
    #[doc(hidden)]
    pub fn live_value(&self, path: &str) -> Option<Value> {
        self.kv.live_settings.as_ref()?.values().get(path).map(|value| Value::clone(value))
    }

    /// Returns the current version of the setting for `node`, or of the one for all nodes. That version may be a
    /// removal.
    ///
    /// # Errors
    /// Returns [`SettingsError::Table`].
    pub async fn find(&self, node: Option<&str>, path: &str) -> Result<Option<Setting>, SettingsError> {
        Ok(self.kv.table::<Setting>().read(&Setting::row_key(node, path)).await?)
    }

    /// Changes the setting for `node` or the one for all nodes, and returns its new version. With none as `value`,
    /// removes it.
    ///
    /// # Errors
    /// Returns [`SettingsError::Path`], [`SettingsError::Refused`], [`SettingsError::Check`] and
    /// [`SettingsError::Table`].
    pub async fn set(
        &self,
        node: Option<&str>,
        path: &str,
        value: Option<Value>,
        by: &str,
    ) -> Result<u64, SettingsError> {
        Ok(self.set_first_valid(node, path, &[value], by).await?.0)
    }

    /// Changes a setting to the first of `values` that its schema allows, and returns the new version and value. Use it
    /// for text with several readings: `10` is a number, unless the schema requires a string.
    ///
    /// # Errors
    /// Fails as [`Settings::set`] does. [`SettingsError::Refused`] describes the first value.
    ///
    /// # Panics
    /// If `values` is empty.
    pub fn set_first_valid<'a>(
        &'a self,
        node: Option<&'a str>,
        path: &'a str,
        values: &'a [Option<Value>],
        by: &'a str,
    ) -> BoxFuture<'a, Result<(u64, Option<Value>), SettingsError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_path(path)?;
            if let Some(live) = &self.kv.live_settings
                && let Some(Some(value)) = values.first()
                && let Err((check, reason)) = live.check_limits(path)
            {
                return Err(SettingsError::Check { path: path.to_owned(), value: value.clone(), reason, check });
            }

            let node = node.map(str::to_owned);
            let at_ms = tiebeam_world::wall_clock_ms();
            let setting_with = |value: &Option<Value>| {
                let path = path.to_owned();
                let node = node.clone();
                let by = by.to_owned();
                Setting { path, node, version: 0, value: value.clone(), by, at_ms }
            };
            let settings: Vec<Setting> = values.iter().map(setting_with).collect();

            let changed = self.kv.transaction_with_revision(|rows| {
                let settings = settings.clone();
                let live = self.kv.live_settings.clone();
                Box::pin(async move { write_first_valid(rows, settings, live).await })
            });

            let (outcome, revision) = changed.await?;
            self.count_and_apply(node.as_deref(), path, &outcome, revision);
            outcome
        })
    }

    /// Checks the next version of a setting, for a caller that commits it under conditions of its own. Returns the
    /// value of the setting's key, and the rest of the transaction. The number in `next.version` is ignored.
    ///
    /// # Errors
    /// Fails as [`Settings::set`] does.
    #[doc(hidden)]
    pub fn prepare(&self, next: Setting) -> BoxFuture<'_, Result<(Vec<u8>, Txn), SettingsError>> {
        Box::pin(async move {
            check_path(&next.path)?;
            let key = crate::table::row_key::<Setting>(&next.key());
            let mut rows = self.kv.begin_transaction();
            write_first_valid(&mut rows, vec![next], self.kv.live_settings.clone()).await??;
            let value = rows.take_write(&key).expect("the setting was written");
            let (_, rest) = rows.into_parts();
            Ok((value.to_vec(), rest))
        })
    }

    /// Shows this node's readers a [prepared](Self::prepare) setting that was committed at `revision`.
    #[doc(hidden)]
    pub fn apply_committed(&self, setting: Setting, revision: Revision) {
        let outcome = Ok((setting.version, setting.value));
        self.count_and_apply(setting.node.as_deref(), &setting.path, &outcome, revision);
    }

    /// Shows a change to the readers on this node, without waiting for it to come back from the store.
    fn count_and_apply(&self, node: Option<&str>, path: &str, outcome: &Outcome, revision: Revision) {
        let Some(live) = &self.kv.live_settings else { return };
        let counter = if outcome.is_ok() { &live.stored } else { &live.refused };
        counter.fetch_add(1, Ordering::Relaxed);
        if let (Ok((_, value)), Some(scope)) = (outcome, live.scope(node)) {
            live.apply(vec![Update { scope, path: path.to_owned(), value: value.clone(), revision }]);
        }
    }

    /// Returns the kept versions of a setting, the newest first.
    ///
    /// # Errors
    /// Returns [`SettingsError::Table`].
    pub async fn versions(&self, node: Option<&str>, path: &str) -> Result<Vec<Setting>, SettingsError> {
        let former = self.kv.table::<PastVersion>().list(&format!("{}@", Setting::row_key(node, path))).await?;
        let mut versions: Vec<_> = former.into_iter().map(|PastVersion(setting)| setting).collect();
        versions.extend(self.find(node, path).await?);
        // The current version may have become a former one between the two reads.
        versions.sort_by_key(|setting| std::cmp::Reverse(setting.version));
        versions.dedup_by_key(|setting| setting.version);
        Ok(versions)
    }

    /// Restores the value of one of the kept [versions](Self::versions), as a new version.
    ///
    /// # Errors
    /// Returns [`SettingsError::Version`], and fails as [`Settings::set`] does.
    pub async fn roll_back(
        &self,
        node: Option<&str>,
        path: &str,
        version: u64,
        by: &str,
    ) -> Result<u64, SettingsError> {
        let missing = || SettingsError::Version { path: path.to_owned(), version };
        let kept = self.versions(node, path).await?;
        let before = kept.into_iter().find(|setting| setting.version == version).ok_or_else(missing)?;
        self.set(node, path, before.value, by).await
    }

    /// Sets the schema of `path` and of all paths below it that have no nearer schema. With none as `schema`, removes
    /// it.
    ///
    /// # Errors
    /// Returns [`SettingsError::Schema`], and [`SettingsError::Refused`] if a current value violates the schema. The
    /// old schema then stays.
    pub fn set_schema<'a>(&'a self, path: &'a str, schema: Option<Value>) -> BoxFuture<'a, Result<(), SettingsError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            check_path(path)?;

            let schemas = self.kv.table::<Schema>();
            let before = schemas.read(path).await?;
            let Some(schema) = schema else {
                schemas.delete(path).await?;
                return Ok(());
            };
            schema::check_schema(&schema)
                .map_err(|violation| SettingsError::Schema { path: path.to_owned(), reason: violation.to_string() })?;

            // The schema applies from here on, so a value that is set concurrently either satisfies it or is found
            // below.
            schemas.write(&Schema { path: path.to_owned(), schema }).await?;

            for setting in self.kv.table::<Setting>().list("").await? {
                let Some(value) = &setting.value else { continue };
                let checked = self.kv.transaction(|rows| {
                    let path = setting.path.clone();
                    let value = value.clone();
                    Box::pin(async move { check_against_schema(rows, &path, &value).await })
                });
                if let Err(refused) = checked.await? {
                    match before {
                        Some(before) => schemas.write(&before).await?,
                        None => _ = schemas.delete(path).await?,
                    }
                    return Err(refused);
                }
            }
            Ok(())
        })
    }

    /// The former name of [`Settings::set_schema`].
    ///
    /// # Errors
    /// As [`Settings::set_schema`].
    #[doc(hidden)]
    #[deprecated = "renamed to `set_schema`"]
    pub async fn require(&self, path: &str, schema: Option<Value>) -> Result<(), SettingsError> {
        self.set_schema(path, schema).await
    }

    /// Returns the schemas whose paths begin with `prefix`, by path.
    #[doc(hidden)]
    pub async fn schemas(&self, prefix: &str) -> Result<Vec<(String, Value)>, SettingsError> {
        let rows = self.kv.table::<Schema>().list(prefix).await?;
        Ok(rows.into_iter().map(|row| (row.path, row.schema)).collect())
    }

    /// Checks a path, a schema and values as if they were stored. `nearest` is the schema that applies, with its path.
    #[doc(hidden)]
    pub fn check(&self, path: &str, values: &[&Value], nearest: Option<(&str, &Value)>) -> Result<(), SettingsError> {
        check_path(path)?;
        if let Some((owner, schema)) = nearest {
            schema::check_schema(schema)
                .map_err(|violation| SettingsError::Schema { path: owner.to_owned(), reason: violation.to_string() })?;
            for &value in values {
                schema::check_value(schema, value).map_err(|violation| SettingsError::Refused {
                    path: path.to_owned(),
                    value: value.clone(),
                    reason: violation.to_string(),
                    schema: owner.to_owned(),
                })?;
            }
        }
        values.iter().try_for_each(|value| check_on_node(self.kv.live_settings.as_deref(), path, value))
    }

    /// Watches all settings from now on. Each change arrives as the new version.
    ///
    /// # Errors
    /// Returns [`SettingsError::Table`].
    pub async fn watch(&self) -> Result<TableWatch<Setting>, SettingsError> {
        Ok(self.kv.table::<Setting>().watch().await?)
    }

    /// Reads all settings into memory, and follows their changes until the mirror is dropped. Its reads are local, so
    /// they are fast and work without a majority.
    ///
    /// # Errors
    /// Returns [`SettingsError::Table`].
    pub fn mirror(&self) -> BoxFuture<'_, Result<SettingsMirror, SettingsError>> {
        Box::pin(async move {
            Ok(SettingsMirror { node: self.node.clone(), now: self.kv.table::<Setting>().mirror().await? })
        })
    }
}

impl SettingsMirror {
    /// Returns the value that applies to this node, if there is one.
    ///
    /// # Errors
    /// Returns [`SettingsError::Type`].
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, SettingsError> {
        let value = |node| self.now.get(&Setting::row_key(node, path))?.value.clone();
        decode_value(path, value(Some(self.node.as_str())).or_else(|| value(None)))
    }
}

fn decode_value<T: DeserializeOwned>(path: &str, value: Option<Value>) -> Result<Option<T>, SettingsError> {
    if let Some(value) = &value {
        READ_SECRETS.add_setting(path, value);
    }
    let decoded = value.map(serde_json::from_value).transpose();
    decoded.map_err(|source| SettingsError::Type { path: path.to_owned(), source })
}

fn check_path(path: &str) -> Result<(), SettingsError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    let mut parts = path.split('/');
    let is_valid =
        path.split('/').count() <= DEPTH_MAX && parts.all(|part| !part.is_empty() && part.bytes().all(legal));
    if is_valid { Ok(()) } else { Err(SettingsError::Path(path.to_owned())) }
}

/// The new version and its value, or why no value was allowed.
type Outcome = Result<(u64, Option<Value>), SettingsError>;

/// Writes the first of `settings` that its schema and the checks of the node allow.
async fn write_first_valid(
    rows: &mut Transaction,
    settings: Vec<Setting>,
    live: Option<Arc<LiveState>>,
) -> Result<Outcome, TableError> {
    let mut first_refusal = None;
    for next in settings {
        let refused = match &next.value {
            Some(value) => {
                let by_schema = check_against_schema(rows, &next.path, value).await?;
                by_schema.and_then(|()| check_on_node(live.as_deref(), &next.path, value)).err()
            }
            None => None,
        };

        match refused {
            Some(refused) => _ = first_refusal.get_or_insert(refused),
            None => {
                let value = next.value.clone();
                return Ok(Ok((write_version(rows, next).await?, value)));
            }
        }
    }
    Ok(Err(first_refusal.expect("the caller passes at least one value")))
}

fn check_on_node(live: Option<&LiveState>, path: &str, value: &Value) -> Result<(), SettingsError> {
    let refused = |(check, reason)| SettingsError::Check { path: path.to_owned(), value: value.clone(), reason, check };
    live.map_or(Ok(()), |live| live.check(path, value).map_err(refused))
}

/// Writes `next` as the new version, and keeps the old one as a former version. Returns the new version.
async fn write_version(rows: &mut Transaction, mut next: Setting) -> Result<u64, TableError> {
    let key = next.key();
    next.version = 1;
    if let Some(before) = rows.read::<Setting>(&key).await? {
        next.version = before.version + 1;
        rows.write(&PastVersion(before)).await?;
        if let Some(oldest) = next.version.checked_sub(VERSIONS_KEPT + 1) {
            rows.delete::<PastVersion>(&PastVersion::row_key(&key, oldest)).await?;
        }
    }
    rows.write(&next).await?;
    Ok(next.version)
}

/// Checks `value` against the schema nearest to `path`. The transaction reads all paths that could have a nearer
/// schema, so it fails if one is added concurrently.
async fn check_against_schema(
    rows: &mut Transaction,
    path: &str,
    value: &Value,
) -> Result<Result<(), SettingsError>, TableError> {
    let ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
    let mut nearest = None;
    for end in ends {
        nearest = rows.read::<Schema>(&path[..end]).await?.or(nearest);
    }
    let Some(Schema { path: owner, schema }) = nearest else { return Ok(Ok(())) };
    let refused = |violation: schema::Violation| SettingsError::Refused {
        path: path.to_owned(),
        value: value.clone(),
        reason: violation.to_string(),
        schema: owner,
    };
    Ok(schema::check_value(&schema, value).map_err(refused))
}
