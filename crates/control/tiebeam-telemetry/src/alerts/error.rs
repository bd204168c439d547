use tiebeam_admin::Problem;
use tiebeam_declared::StoreError;
use tiebeam_kv::KvError;
use tiebeam_kv::settings::SettingsError;

use super::stored::ALERT_RULES;

/// The reason why an alert rule wasn't changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AlertRuleError {
    /// The rule or its name can't be used.
    #[error("alert rule {name:?} is not valid: {reason}")]
    Invalid {
        /// The rule's name.
        name: String,
        /// What is wrong with the rule or with its name.
        reason: String,
    },
    /// No rule has this name.
    #[error("there is no alert rule {0:?}; hint: tiebeam alerts rules")]
    NotFound(String),
    /// The rule with this name is built in, and has no changes to undo.
    #[error("alert rule {0} is built in, and can't be deleted; hint: tiebeam alerts disable {0}")]
    BuiltIn(String),
    /// The cluster has as many rules as it may have.
    #[error("{}", StoreError::TooMany { kind: &ALERT_RULES })]
    TooMany,
    /// Some nodes may run a release that would ignore the change.
    #[error("changing alert rules needs cluster version 3; hint: tiebeam upgrade finalize")]
    ClusterVersion,
    /// The change couldn't be stored.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The stored rule with this name is damaged, or a newer version has written it. It can be deleted.
    #[error("{}", StoreError::unreadable(&ALERT_RULES, .0))]
    Unreadable(String),
    /// Other changes kept interfering with the change of the rule with this name.
    #[error("{}", StoreError::contended(&ALERT_RULES, .0))]
    Contended(String),
}

impl AlertRuleError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Settings(error) => error.is_retryable(),
            Self::Contended(_) => true,
            _ => false,
        }
    }
}

#[doc(hidden)]
impl From<StoreError> for AlertRuleError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotFound { name, .. } => Self::NotFound(name),
            StoreError::Unreadable { name, .. } => Self::Unreadable(name),
            StoreError::TooMany { .. } => Self::TooMany,
            StoreError::Contended { name, .. } => Self::Contended(name),
            StoreError::Upgrade(_) => Self::ClusterVersion,
            StoreError::Keys(error) => Self::Settings(SettingsError::Table(error.into())),
            other => Self::Settings(SettingsError::Table(KvError::Refused(other.to_string()).into())),
        }
    }
}

impl From<AlertRuleError> for Problem {
    fn from(error: AlertRuleError) -> Self {
        match error {
            AlertRuleError::Invalid { .. } => Self::invalid(error),
            AlertRuleError::NotFound(_) => Self::not_found(error),
            AlertRuleError::BuiltIn(_)
            | AlertRuleError::TooMany
            | AlertRuleError::ClusterVersion
            | AlertRuleError::Unreadable(_) => Self::conflict(error),
            AlertRuleError::Contended(_) => Self::unavailable(error),
            AlertRuleError::Settings(error) => error.into(),
        }
    }
}
