//! The failure of a run that follows a script.

/// Describes why a script didn't run to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ScriptError {
    /// The simulation could not be created, so no step has run.
    #[error("{cause}")]
    Setup {
        /// Why it could not be created.
        cause: anyhow::Error,
    },
    /// A step failed, or an invariant was violated.
    #[error("{cause:#}\n{history}")]
    Run {
        /// The failure that ended the run.
        cause: anyhow::Error,
        /// The steps so far with their times, and what else helps to explain the failure, in lines.
        history: String,
    },
}
