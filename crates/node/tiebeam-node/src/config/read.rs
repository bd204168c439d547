//! Reads a configuration from a file and the environment.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use tiebeam_net::input;
use toml::{Table, Value};

use super::Config;
use super::environment::{self, Variable};
use super::error::ConfigError;
use super::features::{self, MissingFeature};
use super::known_keys::{known_keys, most_similar};
use crate::telemetry::section::LogFormat;
use crate::tier::TIER;

/// The default address of Kafka's clients. Its port is also the default for other hosts.
const KAFKA_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9092);

/// Keys whose values must not appear in errors.
const SECRET_KEYS: [&str; 11] = [
    "cluster.cookie",
    "cluster.cookie_previous",
    "kafka.users",
    "access.tokens",
    "backup.access_key_id",
    "backup.secret_access_key",
    "backup.session_token",
    "backup.encryption_key",
    "backup.encryption_keys_previous",
    "otlp_headers.metrics",
    "otlp_headers.traces",
];

/// The file and the environment of a configuration, before they are checked.
pub(crate) struct ConfigSource {
    path: PathBuf,
    text: Result<String, ConfigError>,
    environment: Vec<(String, String)>,
}

impl ConfigSource {
    /// Reads the environment, and the file at `path` if there is one.
    pub(crate) fn read(path: Option<&Path>) -> Self {
        let text = |text: OsString| text.to_string_lossy().into_owned();
        Self {
            path: path.unwrap_or_else(|| "environment".as_ref()).to_owned(),
            text: path.map_or_else(|| Ok(String::new()), read_file),
            environment: std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect(),
        }
    }

    /// Returns whether a deployment runs this process as a node.
    pub(crate) fn is_hosted() -> bool {
        std::env::var_os(environment::HOSTED_VARIABLE).is_some()
    }

    /// Lets `set` change the keys of the file. Errors then name the program too, since the key may be its own.
    pub(super) fn with_program_keys(mut self, set: impl FnOnce(&mut Table) -> Result<(), ConfigError>) -> Self {
        self.text = self.text.and_then(|text| {
            let mut table = parse_table(&self.path, &text)?;
            set(&mut table)?;
            Ok(table.to_string())
        });
        self.path.as_mut_os_string().push(" (with the keys that the program sets)");
        self
    }

    /// Lets the keys that the host has set replace those of the file, if a deployment runs this process as a node.
    pub(crate) fn with_host(mut self) -> Self {
        if let Some(host) = std::env::var_os(environment::HOSTED_VARIABLE).map(PathBuf::from) {
            self.text = self.text.and_then(|text| {
                let own = parse_table(&self.path, &text)?;
                Ok(overlay(own, &parse_table(&host, &read_file(&host)?)?).to_string())
            });
        }
        self
    }

    /// Returns the sections `[cluster]` and `[https]` as the host has written them last.
    pub(crate) fn sections_of_host() -> Option<(super::ClusterSection, super::HttpsSection)> {
        let mut table: Table = Self::read(None).with_host().text.ok()?.parse().ok()?;
        Some((table.remove("cluster")?.try_into().ok()?, table.remove("https")?.try_into().ok()?))
    }

    /// Returns `log.format` even if other keys are wrong, so that their errors can have that format.
    pub(crate) fn log_format(&self) -> LogFormat {
        let mut table: Table = self.text.as_ref().ok().and_then(|text| text.parse().ok()).unwrap_or_default();
        for (name, value) in &self.environment {
            override_key(&mut table, name, value);
        }
        trim_values(&mut table);
        table.get("log").and_then(|log| log.get("format")?.clone().try_into().ok()).unwrap_or_default()
    }

    /// Checks the configuration, and warns of unknown variables.
    pub(crate) fn parse(self) -> Result<Config, ConfigError> {
        let names = self.environment.iter().map(|(name, _)| &**name);
        let names = names.filter(|name| features::key_of_missing_section(TIER, name).is_none());
        for Variable { name, nearest } in environment::unknown_variables(names) {
            tracing::warn!(
                %name,
                "environment variable names no configuration key and is ignored; did you mean {nearest}?"
            );
        }
        Config::parse(&self.path, &self.text?, self.environment)
    }
}

impl Config {
    /// Reads the configuration as the command `tiebeam` does: from the file at `path`, if given, and from the
    /// environment, where `TIEBEAM_SECTION_KEY` variables override keys of the file. If a deployment runs this process
    /// with `process.node`, its host sets the identity, the addresses and the cluster.
    ///
    /// # Errors
    /// Fails as [`Config::load`] does.
    pub fn read(path: Option<&Path>) -> Result<Self, ConfigError> {
        ConfigSource::read(path).with_host().parse()
    }

    /// Reads and checks the file at `path`. `overrides` are the names and values of `TIEBEAM_SECTION_KEY` variables,
    /// which replace keys of the file. In a variable, a list is separated by commas, and a table is a list of
    /// `KEY=VALUE`.
    ///
    /// # Errors
    /// Returns [`ConfigError`] with the file, the key and what is expected.
    pub fn load(path: &Path, overrides: impl IntoIterator<Item = (String, String)>) -> Result<Self, ConfigError> {
        Self::parse(path, &read_file(path)?, overrides)
    }

    pub(super) fn parse(
        path: &Path,
        text: &str,
        overrides: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let invalid = |reason: String| ConfigError::Parse { path: path.to_owned(), reason };
        let mut table = parse_table(path, text)?;
        for (name, value) in overrides {
            // A script that fails to read the key leaves the variable empty.
            if name.eq_ignore_ascii_case("TIEBEAM_BACKUP_ENCRYPTION_KEY") && input::value(&value).is_empty() {
                let reason = format!("{name} is empty; hint: give it a key, or unset it for unencrypted backups");
                return Err(ConfigError::Value { key: "backup.encryption_key", value, reason });
            }
            override_key(&mut table, &name, &value);
            if !environment::is_set_by_kubernetes(&name) {
                features::override_missing(TIER, &mut table, &name, &value);
            }
        }

        if let Err(MissingFeature { key, feature }) = features::remove_missing(TIER, &mut table) {
            return Err(ConfigError::MissingFeature { key, feature });
        }
        if cfg!(not(feature = "docker")) {
            features::remove_optional_images(&mut table);
        }
        check_keys(path, &table)?;

        // Two values are also needed as they were typed, before the trimming.
        let typed = |section: &str, key: &str| Some(table.get(section)?.get(key)?.as_str()?.to_owned());
        let cookie = typed("cluster", "cookie");
        let dir = typed("node", "dir");
        trim_values(&mut table);
        check_secrets(&table)?;
        resolve_addresses(&mut table)?;

        let mut config: Self = serde_path_to_error::deserialize(table).map_err(|error| {
            let key = error.path().to_string();
            if SECRET_KEYS.iter().any(|secret| key.starts_with(secret)) {
                return invalid(format!("{key}: expected a string in quotation marks"));
            }
            invalid(format!("{}: {}", if key == "." { "file" } else { &key }, error.inner().message()))
        })?;

        config.keep_untrimmed(cookie, dir)?;
        config.check()?;
        Ok(config)
    }
}

impl Config {
    /// Earlier versions didn't trim white space around values. Their nodes still prove the untrimmed cookie during an
    /// upgrade, so it stays accepted. Their data may be in a directory with the untrimmed name, so that one stays in
    /// use.
    fn keep_untrimmed(&mut self, cookie: Option<String>, dir: Option<String>) -> Result<(), ConfigError> {
        if let Some(cookie) = cookie.filter(|typed| *typed != self.cluster.cookie)
            && self.cluster.cookie_previous.is_empty()
        {
            self.cluster.cookie_previous = cookie;
        }
        let Some(dir) = dir.map(PathBuf::from).filter(|typed| *typed != self.node.dir && typed.exists()) else {
            return Ok(());
        };
        if self.node.dir.exists() {
            let reason = "there is a directory with this name and one with white space around it: \
                          move away the one that isn't the node's";
            let value = dir.display().to_string();
            return Err(ConfigError::Value { key: "node.dir", value, reason: reason.to_owned() });
        }
        self.node.dir = dir;
        Ok(())
    }
}

fn parse_table(path: &Path, text: &str) -> Result<Table, ConfigError> {
    text.parse().map_err(|error| ConfigError::Parse { path: path.to_owned(), reason: syntax_error(text, &error) })
}

/// Copies the keys of `host` that this program knows. The host may be newer, or have more features.
fn overlay(mut own: Table, host: &Table) -> Table {
    for (section, key, _) in known_keys() {
        if let Some(value) = host.get(section).and_then(|keys| keys.get(key))
            && let Value::Table(keys) = own.entry(section).or_insert_with(|| Value::Table(Table::new()))
        {
            keys.insert(key.to_owned(), value.clone());
        }
    }
    own
}

fn read_file(path: &Path) -> Result<String, ConfigError> {
    input::read_file(path).map_err(|error| match error {
        input::ReadError::File { path, source } => ConfigError::Read { path, source },
        error => ConfigError::Text(error),
    })
}

/// Describes a syntax error and its position. The line itself isn't repeated, since it may contain the cookie.
fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    let message = error.message();
    let Some(before) = error.span().and_then(|span| text.get(..span.start)) else { return message.to_owned() };
    let (line, column) = input::position(before);
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let typed = text[start..].lines().next().and_then(|line| line.split_once('=')).map(|(key, _)| key.trim());
    // The key is only repeated if it is a known one, since the text could be anything.
    let key = typed.and_then(|typed| known_keys().find(|(_, key, _)| *key == typed));
    let key = key.map(|(_, key, _)| format!(", key {key}")).unwrap_or_default();
    format!("line {line}, column {column}{key}: {message}{}", tiebeam_units::syntax::toml_hint(text, line))
}

/// Removes white space around texts, such as the line end after a secret.
fn trim_values(table: &mut Table) {
    fn trim(value: &mut Value) {
        match value {
            Value::String(text) => *text = input::value(text).to_owned(),
            Value::Array(items) => items.iter_mut().for_each(trim),
            Value::Table(items) => items.iter_mut().for_each(|(_, item)| trim(item)),
            _ => {}
        }
    }
    // Applications interpret their own keys.
    table.iter_mut().filter(|(section, _)| *section != "apps").for_each(|(_, section)| trim(section));
}

/// Refuses a secret that is present and empty, as a template renders one that it lacks. The sections refuse the required
/// secrets themselves, but can't tell an empty one from an absent one.
fn check_secrets(table: &Table) -> Result<(), ConfigError> {
    let find = |key: &str| key.split_once('.').and_then(|(section, name)| table.get(section)?.get(name));
    let is_empty = |value: &Value| value.as_str() == Some("");
    // A file that lists all defaults has an empty key, and no backups.
    let has_backups = find("backup.location").is_some_and(|location| !is_empty(location));

    for key in SECRET_KEYS {
        let reason = match find(key) {
            Some(value) if key == "backup.encryption_key" && has_backups && is_empty(value) => {
                "it is empty; hint: give it a key, or remove it for unencrypted backups"
            }
            Some(Value::Array(secrets)) if secrets.iter().any(is_empty) => "one of its secrets is empty",
            Some(Value::Table(secrets)) if secrets.values().any(is_empty) => "one of its secrets is empty",
            _ => continue,
        };
        return Err(ConfigError::Value { key, value: "(secret)".to_owned(), reason: reason.to_owned() });
    }
    Ok(())
}

/// Resolves names and adds default ports in the addresses on which the node listens.
fn resolve_addresses(table: &mut Table) -> Result<(), ConfigError> {
    let defaults = Config::default();
    let listen = [
        ("listen", "quic", "listen.quic", defaults.listen.quic.port()),
        ("listen", "http", "listen.http", defaults.listen.http.port()),
        ("join", "listen", "join.listen", defaults.join.listen.port()),
        ("kafka", "listen", "kafka.listen", KAFKA_LISTEN.port()),
        ("services", "listen", "services.listen", 80),
        ("services", "listen_https", "services.listen_https", 443),
    ];

    for (section, name, key, default_port) in listen {
        let Some(Value::String(text)) = table.get_mut(section).and_then(|section| section.get_mut(name)) else {
            continue;
        };
        // Only these may be empty, as their defaults are.
        if matches!(section, "kafka" | "services") && text.is_empty() {
            continue;
        }

        let wrong = |reason: String| ConfigError::Value { key, value: text.clone(), reason };
        let typed = input::HostPort::parse(text, Some(default_port)).map_err(|error| wrong(error.why.to_owned()))?;
        let address = typed.resolve_blocking().map_err(|error| wrong(error.to_string()))?[0];
        *text = address.to_string();
    }
    Ok(())
}

/// Overrides a key with the value of its `TIEBEAM_SECTION_KEY` variable. Other variables are ignored.
fn override_key(table: &mut Table, name: &str, value: &str) {
    let is_named = |section: &str, key: &str| name.eq_ignore_ascii_case(&environment::variable_name(section, key));
    let Some((section, key, like)) = known_keys().find(|(section, key, _)| is_named(section, key)) else { return };
    let section = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
    if let Some(section) = section.as_table_mut() {
        section.insert(key.to_owned(), value_of(value, like));
    }
}

/// Parses a text as a value of the same type as `like`. If that fails, the text is kept, and the later error names the
/// key.
fn value_of(text: &str, like: &Value) -> Value {
    let items = || input::items(text);
    let read = match like {
        Value::String(_) => None,
        Value::Array(known) => {
            let item = |item: &str| known.first().map_or_else(|| item.into(), |like| value_of(item, like));
            Some(Value::Array(items().map(item).collect()))
        }
        Value::Table(_) => {
            let mut table = Table::new();
            let mut put = |(key, value): (&str, &str)| table.insert(key.trim().into(), value.trim().into()).is_none();
            items().all(|item| item.split_once('=').is_some_and(&mut put)).then_some(table.into())
        }
        _ => input::value(text).parse().ok(),
    };
    read.unwrap_or_else(|| text.into())
}

fn check_keys(path: &Path, table: &Table) -> Result<(), ConfigError> {
    for (section, value) in table {
        if section == "apps" {
            continue;
        }
        let Some(inner) = value.as_table() else { return Err(unknown(path, section.clone())) };
        for key in inner.keys() {
            if !known_keys().any(|known| (known.0, known.1) == (section, key)) {
                return Err(unknown(path, format!("{section}.{key}")));
            }
        }
    }
    Ok(())
}

fn unknown(path: &Path, key: String) -> ConfigError {
    let nearest = most_similar(&key, known_keys().map(|(section, known, _)| format!("{section}.{known}")));
    ConfigError::UnknownKey { path: path.to_owned(), key, nearest }
}
