use tiebeam_events::StoreError;

/// The reason why events can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    /// A parameter is invalid. Contains the reason.
    #[error("{0}")]
    Invalid(String),
    /// The cluster's version is too low.
    #[error("{}", StoreError::Version)]
    Version,
    /// Retention has deleted events that a stream had not delivered.
    #[error("retention has deleted events that this stream had not delivered; hint: continue with the cursor {cursor}")]
    Expired {
        /// The cursor of the oldest events that are left.
        cursor: String,
    },
    /// No replica of a topic answers.
    #[error("events of {topic} can't be read: {reason}; hint: tiebeam topic describe {topic}")]
    Unavailable {
        /// The topic that can't be read: that of the cluster's events, or that of programs.
        topic: &'static str,
        /// The error of the last attempt.
        reason: String,
    },
}

impl QueryError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }
}
