use tiebeam_admin::Problem;
use tiebeam_kv::settings::SettingsError;

use super::rule::RULES_MAX;

/// The reason why an alert rule wasn't changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AlertRuleError {
    /// The rule or its name can't be used.
    #[error("alert rule {name:?} is not valid: {reason}")]
    Invalid {
        /// The rule's name.
        name: String,
        /// The mistake.
        reason: String,
    },
    /// No rule has this name.
    #[error("there is no alert rule {0:?}; hint: tiebeam alerts rules")]
    NotFound(String),
    /// The rule with this name is built in, and has no changes to undo.
    #[error("alert rule {0} is built in, and can't be deleted; hint: tiebeam alerts disable {0}")]
    BuiltIn(String),
    /// The cluster has as many rules as it may have.
    #[error("there are already {RULES_MAX} added or changed alert rules; hint: delete one")]
    TooMany,
    /// Some nodes may run a release that would ignore the change.
    #[error("changing alert rules needs cluster version 3; hint: tiebeam upgrade finalize")]
    ClusterVersion,
    /// The change couldn't be stored.
    #[error(transparent)]
    Settings(#[from] SettingsError),
}

impl AlertRuleError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Settings(error) if error.is_retryable())
    }
}

impl From<AlertRuleError> for Problem {
    fn from(error: AlertRuleError) -> Self {
        match error {
            AlertRuleError::Invalid { .. } => Self::invalid(error),
            AlertRuleError::NotFound(_) => Self::not_found(error),
            AlertRuleError::BuiltIn(_) | AlertRuleError::TooMany | AlertRuleError::ClusterVersion => {
                Self::conflict(error)
            }
            AlertRuleError::Settings(error) => error.into(),
        }
    }
}
