use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::effective::{Storage, TopicSettings, WhenFull};
use super::error::SettingError;
use super::table::{CLEANUP_POLICY, LONG_MAX, RETENTION_BYTES, RETENTION_MS, SETTINGS, STORAGE, Setting};
use crate::item::Lineage;
use crate::partition::Retention;

/// The size limit of a partition in memory unless one is set: 64 MiB.
const MEMORY_BYTES_DEFAULT: &str = "67108864";

/// The name under which a topic stores [`TopicSettings::restore`]. It is no setting, so users can't set it.
const RESTORE: &str = "restore";

/// The same for [`TopicSettings::lineage`], from cluster version 5 on.
const LINEAGE: &str = "lineage";

/// The settings of a topic as they were set, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig(pub(super) BTreeMap<String, String>);

impl TopicConfig {
    /// Returns the value that was set for `name`; `None` if it has its default.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the value that was set for `setting`, or its default.
    #[must_use]
    pub fn value(&self, setting: &Setting) -> &str {
        let is_bounded = setting.name == RETENTION_BYTES && self.get(STORAGE) == Some("memory");
        self.get(setting.name).unwrap_or(if is_bounded { MEMORY_BYTES_DEFAULT } else { setting.default })
    }

    /// Returns the values that are in force.
    #[must_use]
    pub fn settings(&self) -> TopicSettings {
        let restore = self.get(RESTORE).and_then(|id| id.parse().ok());
        let lineage = self.get(LINEAGE).and_then(Lineage::parse).unwrap_or_default();
        let mut settings = TopicSettings { restore, lineage, ..TopicSettings::default() };
        SETTINGS.iter().for_each(|setting| (setting.apply)(&mut settings, self.value(setting)));
        if self.get(CLEANUP_POLICY).is_some_and(|policy| !policy.contains("delete")) {
            settings.retention = Retention { max_bytes: None, max_age_ms: None, ..settings.retention };
        }
        settings
    }

    /// Sets or removes [`TopicSettings::restore`].
    #[must_use]
    #[doc(hidden)]
    pub fn with_restore(mut self, id: Option<u64>) -> Self {
        self.0.remove(RESTORE);
        self.0.extend(id.map(|id| (RESTORE.to_owned(), id.to_string())));
        self
    }

    /// Sets [`TopicSettings::lineage`].
    #[must_use]
    #[doc(hidden)]
    pub fn with_lineage(mut self, lineage: &Lineage) -> Self {
        self.0.insert(LINEAGE.to_owned(), lineage.to_string());
        self
    }

    /// Returns only what users can set. A topic that is created with these must not share the identity of the records.
    pub(crate) fn without_lineage(mut self) -> Self {
        self.0.remove(LINEAGE);
        self
    }

    /// Replaces all settings by those of `new`. The lineage stays, since it describes the records.
    pub(super) fn replace(&mut self, new: &Self) {
        self.0.retain(|name, _| name == LINEAGE);
        self.0.extend(new.0.clone());
    }

    /// Returns the settings that have another value in `other`. It doesn't matter whether a default was set.
    pub fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'static Setting> + 'a {
        SETTINGS.iter().filter(|setting| self.value(setting) != other.value(setting))
    }

    /// Checks that all settings can take effect together, in partitions with `replicas` replicas.
    ///
    /// # Errors
    /// [`SettingError::Conflict`].
    #[doc(hidden)]
    pub fn check(&self, replicas: usize) -> Result<(), SettingError> {
        let settings = self.settings();
        let is_in_memory = settings.storage == Storage::Memory;
        let is_unbounded = settings.retention.max_bytes.is_none();
        let limit = "needs a size limit: retention.bytes, and delete in cleanup.policy";
        let majority = replicas / 2 + 1;

        let conflict = if is_in_memory && is_unbounded {
            format!("storage=memory {limit}")
        } else if settings.when_full == WhenFull::Halt && is_unbounded {
            format!("when.full=halt {limit}")
        } else if is_in_memory && settings.directory.is_some() {
            "storage=memory has no files, so it can't have a directory".to_owned()
        } else if settings.compaction_lag_max.is_some_and(|max| max < settings.compaction_lag_min) {
            "max.compaction.lag.ms can't be less than min.compaction.lag.ms".to_owned()
        } else if settings.in_sync_replicas_min > majority {
            format!(
                "min.insync.replicas can't exceed {majority}: a majority of the {replicas} replicas commits a record"
            )
        } else {
            return Ok(());
        };
        Err(SettingError::Conflict(conflict))
    }
}

impl From<Retention> for TopicConfig {
    fn from(Retention { max_bytes, max_age_ms, compact }: Retention) -> Self {
        let policy = if max_bytes.or(max_age_ms).is_some() { "compact,delete" } else { "compact" };
        // A `Retention` may have larger numbers than Kafka's tools can read. No partition reaches either.
        let text = |limit: u64| limit.min(LONG_MAX).to_string();
        let values = [
            (CLEANUP_POLICY, compact.then(|| policy.to_owned())),
            (RETENTION_BYTES, max_bytes.map(text)),
            (RETENTION_MS, max_age_ms.map(text)),
        ];
        Self(values.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
    }
}
