use super::config::TopicConfig;
use super::error::SettingError;
use super::preset::Preset;
use super::table::{CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS, SETTINGS, Setting};
use super::values::{Values, items};
use crate::partition::Retention;

/// Changes of a topic's settings. They are made in order, and either all or none. Other settings stay as they are.
///
/// ```
/// use tiebeam_topics::settings::{Preset, SettingChanges};
///
/// let changes = SettingChanges::new().preset(Preset::HighDurability).set("max.message.bytes", 5_000_000);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct SettingChanges(Vec<(String, Change)>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    Set(String),
    Reset,
    Append(String),
    Subtract(String),
}

impl SettingChanges {
    /// Begins without changes.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `name` to `value`.
    pub fn set(self, name: &str, value: impl ToString) -> Self {
        self.with(name, Change::Set(value.to_string()))
    }

    /// Gives `name` its default.
    pub fn reset(self, name: &str) -> Self {
        self.with(name, Change::Reset)
    }

    /// Gives all settings their defaults, except for those that are fixed when a topic is created.
    pub fn reset_all(self) -> Self {
        SETTINGS.iter().filter(|setting| !setting.is_fixed()).fold(self, |all, setting| all.reset(setting.name))
    }

    /// Adds `items`, with commas between them, to the list `name`.
    pub fn append(self, name: &str, items: &str) -> Self {
        self.with(name, Change::Append(items.to_owned()))
    }

    /// Removes `items`, with commas between them, from the list `name`.
    pub fn subtract(self, name: &str, items: &str) -> Self {
        self.with(name, Change::Subtract(items.to_owned()))
    }

    /// Sets the values of `preset`.
    pub fn preset(self, preset: Preset) -> Self {
        preset.values().into_iter().fold(self, |all, (name, value)| all.set(name, value))
    }

    /// Replaces `cleanup.policy`, `retention.bytes` and `retention.ms` together.
    pub fn retention(self, retention: Retention) -> Self {
        let others = [CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS].into_iter().fold(self, Self::reset);
        TopicConfig::from(retention).0.iter().fold(others, |all, (name, value)| all.set(name, value))
    }

    /// Makes the changes of `later` after these.
    pub fn then(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }

    fn with(mut self, name: &str, change: Change) -> Self {
        self.0.push((name.to_owned(), change));
        self
    }

    /// Returns what these changes make of `config`.
    ///
    /// # Errors
    /// [`SettingError`] for the first name or value that is refused.
    #[doc(hidden)]
    pub fn apply(&self, mut config: TopicConfig) -> Result<TopicConfig, SettingError> {
        for (name, change) in &self.0 {
            let setting = Setting::named(name)?;
            let value = match change {
                Change::Reset => None,
                Change::Set(value) => Some(setting.parse(value)?),
                _ if !matches!(setting.values, Values::ListOf(_)) => return Err(SettingError::NotAList(setting.name)),
                Change::Append(list) => {
                    let (old, list) = (config.value(setting), setting.parse(list)?);
                    Some(items(old).chain(without(&list, old)).collect::<Vec<_>>().join(","))
                }
                Change::Subtract(list) => {
                    Some(without(config.value(setting), &setting.parse(list)?).collect::<Vec<_>>().join(","))
                }
            };
            match value {
                Some(value) => config.0.insert(name.clone(), value),
                None => config.0.remove(name),
            };
        }
        Ok(config)
    }
}

/// Returns the items of `list` that aren't in `others`.
fn without<'a>(list: &'a str, others: &'a str) -> impl Iterator<Item = &'a str> {
    items(list).filter(move |item| !items(others).any(|other| other == *item))
}
