use super::config::TopicConfig;
use super::effective::{Storage, WhenFull};
use super::error::SettingError;
use super::preset::Preset;
use super::table::{CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS, RETENTION_READERS, SETTINGS, Setting, WHEN_FULL};
use super::values::{Values, items};
use crate::partition::Retention;

/// Changes of a topic's settings. They are made in order, and either all or none. Other settings stay as they are.
///
/// ```
/// # mod tiebeam { pub use tiebeam_topics::settings as topics; }
/// use tiebeam::topics::{Preset, SettingChanges};
///
/// let changes = SettingChanges::new().preset(Preset::HighDurability).set("max.message.bytes", 5_000_000);
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct SettingChanges(Vec<Step>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Setting(String, Change),
    ReplaceRetention(Retention),
    AddRetention(Retention),
    ReplaceAll(TopicConfig),
}

/// The settings that a [`Retention`] stands for.
const OF_RETENTION: [&str; 3] = [CLEANUP_POLICY, RETENTION_BYTES, RETENTION_MS];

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

    /// Gives all of Kafka's settings their defaults. Tiebeam's own stay, such as `when.full`, and so does a size
    /// limit that the topic needs, as with [`Self::retention`].
    pub fn reset_all(self) -> Self {
        let is_own = |setting: &Setting| setting.is_fixed() || [WHEN_FULL, RETENTION_READERS].contains(&setting.name);
        let is_reset = |setting: &&Setting| !is_own(setting) && !OF_RETENTION.contains(&setting.name);
        SETTINGS
            .iter()
            .filter(is_reset)
            .fold(self, |all, setting| all.reset(setting.name))
            .retention(Retention::default())
    }

    /// Adds `items`, with commas between them, to the list `name`.
    pub fn append(self, name: &str, items: &str) -> Self {
        self.with(name, Change::Append(items.to_owned()))
    }

    /// Removes `items`, with commas between them, from the list `name`.
    pub fn subtract(self, name: &str, items: &str) -> Self {
        self.with(name, Change::Subtract(items.to_owned()))
    }

    /// Sets the values of `preset`. Its size limit takes effect also in a compacted topic.
    pub fn preset(self, preset: Preset) -> Self {
        let (max_bytes, others) = preset.values();
        let limited = self.add_retention(Retention { max_bytes: Some(max_bytes), ..Retention::default() });
        others.into_iter().fold(limited, |all, (name, value)| all.set(name, value))
    }

    /// Replaces `cleanup.policy`, `retention.bytes` and `retention.ms` together. A topic that is in memory or halts
    /// needs a size limit, so it keeps its own unless `retention` has one.
    pub fn retention(mut self, retention: Retention) -> Self {
        self.0.push(Step::ReplaceRetention(retention));
        self
    }

    /// Puts the limits and the compaction that `retention` has into force. Those that it lacks stay as they are.
    pub fn add_retention(mut self, retention: Retention) -> Self {
        self.0.push(Step::AddRetention(retention));
        self
    }

    /// Replaces all settings by those of `config`.
    #[doc(hidden)]
    pub fn replace_all(mut self, config: TopicConfig) -> Self {
        self.0.push(Step::ReplaceAll(config));
        self
    }

    /// Makes the changes of `later` after these.
    pub fn then(mut self, later: Self) -> Self {
        self.0.extend(later.0);
        self
    }

    fn with(mut self, name: &str, change: Change) -> Self {
        self.0.push(Step::Setting(name.to_owned(), change));
        self
    }

    /// Returns what these changes make of `config`.
    ///
    /// # Errors
    /// [`SettingError`] for the first name or value that is refused.
    #[doc(hidden)]
    pub fn apply(&self, mut config: TopicConfig) -> Result<TopicConfig, SettingError> {
        for step in &self.0 {
            match step {
                Step::Setting(name, change) => change.apply(name, &mut config)?,
                Step::ReplaceAll(new) => config.replace(new),
                Step::ReplaceRetention(new) => {
                    let max_bytes = new.max_bytes.or_else(|| self.needed_size_limit(&config));
                    set_retention(Retention { max_bytes, ..*new }, &mut config)?;
                }
                Step::AddRetention(added) => {
                    // These are the limits in force. One that was set beside `compact` alone must not begin to delete.
                    let old = config.settings().retention;
                    let new = Retention {
                        max_bytes: added.max_bytes.or(old.max_bytes),
                        max_age_ms: added.max_age_ms.or(old.max_age_ms),
                        compact: added.compact || old.compact,
                    };

                    if *added != Retention::default() {
                        set_retention(new, &mut config)?;
                    }
                }
            }
        }
        Ok(config)
    }

    /// Returns the size limit of `config` if the topic can't do without one. The limit of a topic that halts isn't
    /// passed on to another `when.full`, under which it would delete records.
    fn needed_size_limit(&self, config: &TopicConfig) -> Option<u64> {
        let names_when_full = self.0.iter().any(|step| matches!(step, Step::Setting(name, _) if name == WHEN_FULL));
        let settings = config.settings();
        let is_needed =
            settings.storage == Storage::Memory || (settings.when_full == WhenFull::Halt && !names_when_full);
        settings.retention.max_bytes.filter(|_| is_needed)
    }
}

impl Change {
    fn apply(&self, name: &str, config: &mut TopicConfig) -> Result<(), SettingError> {
        let setting = Setting::named(name)?;
        let value = match self {
            Self::Reset => None,
            Self::Set(value) => Some(setting.parse(value)?),
            _ if !matches!(setting.values, Values::ListOf(_) | Values::Names) => {
                return Err(SettingError::NotAList(setting.name));
            }
            Self::Append(list) => {
                let old = config.value(setting);
                let list = setting.parse(list)?;
                Some(setting.parse(&items(old).chain(without(&list, old)).collect::<Vec<_>>().join(","))?)
            }
            Self::Subtract(list) => {
                Some(without(config.value(setting), &setting.parse(list)?).collect::<Vec<_>>().join(","))
            }
        };

        match value {
            Some(value) => config.0.insert(name.to_owned(), value),
            None => config.0.remove(name),
        };
        Ok(())
    }
}

fn set_retention(retention: Retention, config: &mut TopicConfig) -> Result<(), SettingError> {
    let values = TopicConfig::from(retention);
    let change = |name| values.get(name).map_or(Change::Reset, |value| Change::Set(value.to_owned()));
    OF_RETENTION.into_iter().try_for_each(|name| change(name).apply(name, config))
}

/// Returns the items of `list` that aren't in `others`.
fn without<'a>(list: &'a str, others: &'a str) -> impl Iterator<Item = &'a str> {
    items(list).filter(move |item| !items(others).any(|other| other == *item))
}
