//! The setting that names a database, and the values of its secrets.

use std::time::Duration;

use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::Value;
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_api::deployment::TimeSpan;
use tiebeam_kv_client::settings::Settings;
use tiebeam_secrets::{MissingSecret, Secret};
use tiebeam_world::error_chain;

use crate::error::GraphError;
use crate::limits::{CONNECTIONS_MAX, TIMEOUT_MAX};

/// The settings below this path name the databases. They are secrets, which only administrators can change, because
/// whoever chooses the URL gets the password.
pub const DATABASES_PATH: &str = "tiebeam/secrets/graphs";

/// Reads settings.
pub trait SettingSource: Send + Sync + 'static {
    /// Returns the value of `path`, or why it can't be read now.
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Value>, String>>;
}

impl SettingSource for Settings {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Value>, String>> {
        Box::pin(async move {
            // The node's memory lacks a setting that is very new, and all secrets right after a start.
            match self.live_value(path) {
                Some(value) => Ok(Some(value)),
                None => self.get(path).await.map_err(|error| error_chain(&error)),
            }
        })
    }
}

/// The value of a setting below [`DATABASES_PATH`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the url of a graph database")]
pub struct DatabaseSetting {
    pub(crate) url: String,
    pub(crate) database: Option<String>,
    pub(crate) user: Option<String>,
    password: Option<String>,
    tls: Option<TlsSetting>,
    #[serde(default, deserialize_with = "TimeSpan::deserialize_verbatim")]
    timeout: Option<TimeSpan>,
    connections: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsSetting {
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

/// A database's setting with the values of its secrets. It has no `Debug`, so that it reaches no log.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) setting: DatabaseSetting,
    pub(crate) password: Option<String>,
    pub(crate) ca: Option<String>,
    pub(crate) certificate: Option<String>,
    pub(crate) key: Option<String>,
}

impl DatabaseSetting {
    /// Checks the setting without any IO.
    ///
    /// # Errors
    /// Names the field that is wrong or would have no effect, and quotes no value.
    pub fn check(&self) -> Result<(), String> {
        let require = |holds: bool, problem: &str| if holds { Ok(()) } else { Err(problem.to_owned()) };

        let (scheme, address) = self.url.split_once("://").unwrap_or_default();
        require(
            matches!(scheme, "bolt" | "bolt+s"),
            "url: expected bolt://HOST:PORT, or bolt+s://HOST:PORT for TLS; routing by neo4j:// isn't supported",
        )?;
        require(!address.contains('@'), "url: has credentials; hint: use `user` and `password`")?;
        require(is_address(address), "url: expected only a host and a port; hint: `database` names the database")?;

        require(self.user.is_some() == self.password.is_some(), "user and password: expected both or neither")?;
        require(self.tls.is_none() || scheme == "bolt+s", "tls: has no effect unless the url begins with bolt+s://")?;
        let tls = self.tls.clone().unwrap_or_default();
        require(tls.certificate.is_some() == tls.key.is_some(), "tls: expected both certificate and key, or neither")?;
        for (field, path) in [("password", &self.password), ("tls.key", &tls.key)] {
            let problem = format!("{field}: expected the path of a setting below {SECRETS_PREFIX}, not the secret");
            require(path.as_ref().is_none_or(|path| path.starts_with(SECRETS_PREFIX)), &problem)?;
        }

        let is_in_range = !self.timeout().is_zero() && self.timeout() <= TIMEOUT_MAX;
        require(is_in_range, &format!("timeout: expected 1ms to {TIMEOUT_MAX:?}"))?;
        let is_in_range = (1..=CONNECTIONS_MAX).contains(&self.connections());
        require(is_in_range, &format!("connections: expected 1 to {CONNECTIONS_MAX}"))
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.map_or(Duration::from_secs(30), TimeSpan::duration)
    }

    pub(crate) fn connections(&self) -> u32 {
        self.connections.unwrap_or(16)
    }
}

fn is_address(address: &str) -> bool {
    let (host, port) = address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, "7687"));
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    let ipv6 = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    (is_name || ipv6.is_some_and(|host| host.parse::<std::net::Ipv6Addr>().is_ok())) && port.parse::<u16>().is_ok()
}

/// A name that no database can have.
#[derive(Debug, thiserror::Error)]
#[error("the name of a graph database has letters, digits, '-', '_' and '.'")]
pub(crate) struct InvalidName;

pub(crate) fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if is_valid { Ok(()) } else { Err(InvalidName) }
}

impl Config {
    /// Reads the setting of the database `name`, and those that it refers to.
    pub(crate) async fn read(source: &dyn SettingSource, name: &str) -> Result<Self, GraphError> {
        check_name(name).map_err(|error| GraphError::Invalid(error.to_string()))?;
        let path = format!("{DATABASES_PATH}/{name}");
        let invalid = |problem| GraphError::Invalid(format!("setting {path}: {problem}"));

        let value = required(source, &path).await?;
        // The error of serde may quote a value, and callers needn't be administrators.
        let setting: DatabaseSetting =
            serde_path_to_error::deserialize(value).map_err(|error| invalid(format!("{} is wrong", error.path())))?;
        setting.check().map_err(invalid)?;

        let tls = setting.tls.clone().unwrap_or_default();
        Ok(Self {
            password: text(source, setting.password.as_deref()).await?,
            ca: text(source, tls.ca.as_deref()).await?,
            certificate: text(source, tls.certificate.as_deref()).await?,
            key: text(source, tls.key.as_deref()).await?,
            setting,
        })
    }
}

async fn required(source: &dyn SettingSource, path: &str) -> Result<Value, GraphError> {
    let missing = || GraphError::Invalid(MissingSecret::new(path).to_string());
    let unread = |reason| GraphError::Unavailable(format!("its settings can't be read: {reason}"));
    source.read(path).await.map_err(unread)?.ok_or_else(missing)
}

async fn text(source: &dyn SettingSource, path: Option<&str>) -> Result<Option<String>, GraphError> {
    let Some(path) = path else { return Ok(None) };
    let value = required(source, path).await?;
    let secret = Secret::from_setting(path, &value).map_err(|error| GraphError::Invalid(error.to_string()))?;
    Ok(Some(secret.trimmed().to_owned()))
}
