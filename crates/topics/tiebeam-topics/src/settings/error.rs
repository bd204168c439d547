use super::values::{VALUE_BYTES_MAX, Values};

/// Why settings were refused. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettingError {
    /// There is no setting of this name.
    #[error("setting {0:?} is not supported; hint: tiebeam topic settings TOPIC lists all that are")]
    Unknown(String),
    /// The setting doesn't take this value.
    #[error("setting {name} can't be {value:?}: expected {expected}")]
    Value {
        /// The name of the setting, such as `retention.bytes`.
        name: &'static str,
        /// The beginning of the value.
        value: String,
        /// The values that it takes.
        expected: Values,
    },
    /// Items were added to or removed from a setting that is no list.
    #[error("setting {0} is not a list, it can only be set or reset")]
    NotAList(&'static str),
    /// The setting can be chosen only when a topic is created.
    #[error("setting {0} can't be changed after the topic is created; hint: copy its records to a new topic")]
    Fixed(&'static str),
    /// The settings contradict each other or the cluster, as the text says.
    #[error("{0}")]
    Conflict(String),
}

/// Shortens a user's text for an error.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(VALUE_BYTES_MAX).collect()
}
