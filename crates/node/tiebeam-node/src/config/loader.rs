//! Reads the configuration of one node, at its start and at each reload.

use std::path::PathBuf;

use toml::{Table, Value};

use super::Config;
use super::error::ConfigError;
use super::read::ConfigSource;

/// The keys that a program sets in its code.
#[derive(Clone, Default)]
pub(crate) struct ProgramKeys {
    /// The applications that run even without a section.
    apps: Vec<&'static str>,
    /// Each key with its section, in the order in which they were set.
    values: Vec<(String, Result<Value, toml::ser::Error>)>,
}

impl ProgramKeys {
    pub(crate) fn enable_app(&mut self, name: &'static str) {
        self.apps.push(name);
    }

    pub(crate) fn set(&mut self, key: &str, value: Result<Value, toml::ser::Error>) {
        self.values.push((key.to_owned(), value));
    }

    /// Returns whether the program sets `key`, or an entry of that table.
    pub(crate) fn contains(&self, key: &str) -> bool {
        let mut rests = self.values.iter().filter_map(|(set, _)| set.strip_prefix(key));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    /// Writes the keys into the table of a file.
    fn apply(&self, file: &mut Table) -> Result<(), ConfigError> {
        for (key, value) in &self.values {
            let refuse = |reason: String| ConfigError::Set { key: key.clone(), reason };
            let value = value.clone().map_err(|error| refuse(error.to_string()))?;
            let (sections, name) = key.rsplit_once('.').ok_or_else(|| refuse("expected SECTION.KEY".to_owned()))?;

            let mut table = &mut *file;
            for section in sections.split('.') {
                let inner = table.entry(section).or_insert_with(|| Table::new().into());
                table = inner.as_table_mut().ok_or_else(|| refuse(format!("{section} has no keys")))?;
            }
            table.insert(name.to_owned(), value);
        }
        Ok(())
    }
}

/// Knows where a node's configuration is.
pub(crate) struct ConfigLoader {
    path: Option<PathBuf>,
    keys: ProgramKeys,
    /// Whether a deployment that runs this process sets the node's identity, addresses and cluster.
    follows_host: bool,
}

impl ConfigLoader {
    pub(crate) const fn with_host(path: Option<PathBuf>, keys: ProgramKeys) -> Self {
        Self { path, keys, follows_host: true }
    }

    pub(crate) const fn without_host(path: PathBuf, keys: ProgramKeys) -> Self {
        Self { path: Some(path), keys, follows_host: false }
    }

    /// Reads the file, the program's keys, the host's and the environment. Each replaces those before it.
    pub(crate) fn read(&self) -> ConfigSource {
        let mut source = ConfigSource::read(self.path.as_deref());
        if !self.keys.values.is_empty() {
            source = source.with_program_keys(|table| self.keys.apply(table));
        }
        if self.follows_host { source.with_host() } else { source }
    }

    /// Checks what [`Self::read`] has returned.
    pub(crate) fn parse(&self, source: ConfigSource) -> Result<Config, ConfigError> {
        let mut config = source.parse()?;
        for name in &self.keys.apps {
            config.apps.entry((*name).to_owned()).or_default();
        }
        Ok(config)
    }

    pub(crate) fn load(&self) -> Result<Config, ConfigError> {
        self.parse(self.read())
    }
}
