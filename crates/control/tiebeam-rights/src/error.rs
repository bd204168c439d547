use tiebeam_kv_client::KvError;
use tiebeam_wire::UpgradeNeeded;

/// Why rights can't be read or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RightsError {
    /// The change is invalid, or exceeds a limit. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The target of the change doesn't exist. Nothing was changed.
    #[error("there is no {0}")]
    NotFound(String),
    /// Nodes of an older release would ignore the change. Nothing was changed.
    #[error(transparent)]
    Version(#[from] UpgradeNeeded),
    /// The key store has failed. A retry can help.
    #[error(transparent)]
    Store(#[from] KvError),
}

/// The longest name of a user or of a client, in bytes. A longer one is refused.
const NAME_BYTES_MAX: usize = 255;

/// Checks the name of a user or a client, which becomes part of a key and of log lines.
pub fn check_name(what: &str, name: &str) -> Result<(), RightsError> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    let shown: String = name.chars().take(NAME_BYTES_MAX).collect();
    let expected = format!("expected 1 to {NAME_BYTES_MAX} bytes without control characters");
    Err(RightsError::Invalid(format!("name of the {what} is {shown:?}, {expected}")))
}
