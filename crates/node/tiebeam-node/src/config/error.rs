//! The reasons for which a configuration is refused.

use std::path::PathBuf;

use tiebeam_net::input;

/// Why a configuration is refused. Errors never contain secrets.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file can't be read.
    #[error("configuration file {path} can't be read")]
    Read {
        /// The path as the caller has given it.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The file isn't text, or is too large.
    #[error("configuration can't be read: {0}")]
    Text(#[doc(hidden)] input::ReadError),
    /// The file isn't valid TOML, or a value has the wrong type.
    #[error("configuration {path} is not valid: {reason}")]
    Parse {
        /// The configuration file. A value of the wrong type may also come from an environment variable.
        path: PathBuf,
        /// What is wrong, and where.
        reason: String,
    },
    /// The configuration has an unknown key.
    #[error("configuration {path} has unknown key {key:?}; did you mean {nearest:?}?")]
    UnknownKey {
        /// The configuration file in which the key stands.
        path: PathBuf,
        /// The key, with its section.
        key: String,
        /// The known key with the most similar name.
        nearest: String,
    },
    /// A key configures a subsystem that this program was built without.
    #[error("configuration key {key} needs the feature `{feature}` of `tiebeam`, which this program lacks")]
    MissingFeature {
        /// The key, with its section.
        key: String,
        /// The smallest feature that has the subsystem.
        feature: &'static str,
    },
    /// The program has set a key in a way that no file could.
    #[error("configuration key {key:?} can't be set: {reason}")]
    #[non_exhaustive]
    Set {
        /// The key as the program has given it.
        key: String,
        /// What is wrong with the key or its value.
        reason: String,
    },
    /// A required key is missing.
    #[error("configuration key {0} is missing, empty or 0")]
    Missing(&'static str),
    /// A value is out of its range.
    #[error("configuration key {key} is {value:?}: {reason}")]
    Value {
        /// The key, with its section.
        key: &'static str,
        /// The value that is refused, or a stand-in such as `(secret)` for one that must not be shown.
        value: String,
        /// What is expected.
        reason: String,
    },
}
