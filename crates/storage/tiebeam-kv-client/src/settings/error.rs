use serde_json::Value;
use tiebeam_actor::Pid;
use tiebeam_secrets::MissingSecret;

use crate::table::TableError;

/// The largest number of parts in a path.
pub const DEPTH_MAX: usize = 8;

/// Errors of operations on settings. Nothing was changed, except that after an error of the store the outcome may be
/// unknown.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    /// The path has too many parts, or a part has characters other than letters, digits, dots, hyphens and underscores.
    #[error(
        "path {0:?} is not valid: use 1 to {DEPTH_MAX} parts of letters, digits, dots, hyphens and underscores, \
         separated by /"
    )]
    Path(String),
    /// The value violates the schema.
    #[error("{path} can't be {value}: {reason}, by the schema of {schema}")]
    Refused {
        /// The path of the setting.
        path: String,
        /// The value that violates the schema, which may be the setting's current one.
        value: Value,
        /// The rule that the value violates.
        reason: String,
        /// The path that has the schema.
        schema: String,
    },
    /// A [check](super::LiveSettings::add_check) of the node has rejected the value, or has panicked.
    #[error("{path} can't be {value}: {reason}, by the program's check of {check}")]
    Check {
        /// The path of the setting.
        path: String,
        /// The value that the check has rejected. It wasn't stored.
        value: Value,
        /// The check's reason.
        reason: String,
        /// The path that has the check.
        check: String,
    },
    /// The schema itself is not valid.
    #[error("schema of {path} is not valid: {reason}")]
    Schema {
        /// The path of the schema.
        path: String,
        /// The reason why it is not valid.
        reason: String,
    },
    /// The value can't be decoded as the requested type.
    #[error("value of {path} does not have the expected type")]
    Type {
        /// The path of the setting.
        path: String,
        /// Why the JSON doesn't fit the type. Its text may quote the value.
        #[source]
        source: serde_json::Error,
    },
    /// The version doesn't exist, or is no longer kept.
    #[error("{path} has no version {version}")]
    Version {
        /// The path of the setting.
        path: String,
        /// The requested version. Only the last [`VERSIONS_KEPT`](super::VERSIONS_KEPT) former ones are kept.
        version: u64,
    },
    /// The actor that is to receive a setting has ended, or runs on another node.
    #[error("actor {0} doesn't run on this node; hint: subscribe on the actor's node while it runs")]
    Subscriber(Pid),
    /// The key store failed.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The setting that should hold a secret doesn't exist, or is empty.
    #[doc(hidden)]
    #[error(transparent)]
    MissingSecret(MissingSecret),
}

impl SettingsError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Table(error) => error.is_retryable(),
            _ => false,
        }
    }

    /// Returns whether the operation may have taken effect, completely or in part.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        match self {
            Self::Table(error) => error.may_have_been_done(),
            _ => false,
        }
    }
}
