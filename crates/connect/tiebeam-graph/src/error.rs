//! Why a call has no result, and whether it has had an effect.

use std::time::Duration;

use neo4rs::{Neo4jClientErrorKind, Neo4jErrorKind, Neo4jSecurityErrorKind};
use tiebeam_workflow::StepError;

use crate::limits::MESSAGE_CHARS_MAX;

/// Why a call to a graph database has failed. Only after [`GraphError::UnknownCommit`] may it have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GraphError {
    /// The database's setting or a parameter is missing or wrong, or a row doesn't fit its type.
    #[error("{0}")]
    Invalid(String),
    /// The database has refused the transaction, and would do so again.
    #[error("graph database refused the transaction: {message} ({code})")]
    Refused {
        /// The database's code, such as `Neo.ClientError.Statement.SyntaxError`.
        code: String,
        /// The database's explanation.
        message: String,
    },
    /// The database has asked for another attempt each time, for example because of a deadlock.
    #[error("graph database can't do the transaction now: {message} ({code})")]
    Transient {
        /// The database's code, such as `Neo.TransientError.Transaction.DeadlockDetected`.
        code: String,
        /// The database's explanation.
        message: String,
    },
    /// The database refused the user or the password.
    #[error("graph database refused the login: {0}")]
    Login(String),
    /// The connection failed, the breaker is open, or too many calls wait.
    #[error("graph database is unavailable: {0}")]
    Unavailable(String),
    /// The transaction didn't reach its commit in time.
    #[error("graph database didn't answer within {0:?}")]
    Timeout(Duration),
    /// The commit was sent, but not confirmed.
    #[error("graph database may or may not have committed the transaction: {0}")]
    UnknownCommit(String),
    /// A result exceeds a limit.
    #[error("result has more than {limit} {unit}; hint: add a LIMIT, or return fewer properties")]
    ResultTooLarge {
        /// The most rows or bytes that the result may have, as `unit` says.
        limit: usize,
        /// `rows` or `bytes`.
        unit: &'static str,
    },
    /// The code of a transaction has returned this error, to roll it back.
    #[error("{0}")]
    Aborted(String),
}

impl GraphError {
    /// Returns whether the call had no effect, and may succeed later as it is.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Transient { .. } | Self::Login(_) | Self::Unavailable(_) | Self::Timeout(_))
    }

    /// Describes the error for the log, without the database's message, which may quote values.
    pub(crate) fn summary(&self) -> &str {
        match self {
            Self::Refused { code, .. } | Self::Transient { code, .. } => code,
            Self::Invalid(_) => "invalid setting, parameter or row",
            Self::Login(_) => "login refused",
            Self::Unavailable(_) => "unavailable",
            Self::Timeout(_) => "timeout",
            Self::UnknownCommit(_) => "commit not confirmed",
            Self::ResultTooLarge { .. } => "result too large",
            Self::Aborted(_) => "aborted by its code",
        }
    }

    /// Classifies an error of the driver from before the commit.
    pub(crate) fn of_driver(error: neo4rs::Error) -> Self {
        use Neo4jClientErrorKind::{FatalDiscovery, Security, SessionExpired};
        let failure = match error {
            neo4rs::Error::Neo4j(failure) => failure,
            neo4rs::Error::AuthenticationError(message) => return Self::Login(shorten(&message)),
            neo4rs::Error::IOError { detail } => return Self::Unavailable(detail.to_string()),
            neo4rs::Error::UnknownType(_) => return Self::Invalid("result has a value of an unknown type".to_owned()),
            other => return Self::Unavailable(shorten(&other.to_string())),
        };

        let code = shorten(failure.code());
        let message = shorten(failure.message());
        match failure.kind() {
            // A server that is starting accepts connections before it has opened its databases.
            Neo4jErrorKind::Client(
                FatalDiscovery | SessionExpired | Security(Neo4jSecurityErrorKind::AuthorizationExpired),
            ) => Self::Unavailable(format!("{message} ({code})")),
            Neo4jErrorKind::Transient => Self::Transient { code, message },
            _ => Self::Refused { code, message },
        }
    }

    /// Classifies the error of a commit. A server that fails by itself may have stored the transaction.
    pub(crate) fn of_commit(error: neo4rs::Error) -> Self {
        match Self::of_driver(error) {
            Self::Refused { code, message } | Self::Transient { code, message }
                if !code.starts_with("Neo.ClientError.") && !code.starts_with("Neo.TransientError.Transaction.") =>
            {
                Self::UnknownCommit(format!("{message} ({code})"))
            }
            Self::Unavailable(reason) | Self::Invalid(reason) => Self::UnknownCommit(reason),
            refusal => refusal,
        }
    }
}

/// Tells a step of a workflow whether another attempt can help: `graph.run(query).await.map_err(StepError::from)?`.
impl From<GraphError> for StepError {
    fn from(error: GraphError) -> Self {
        // A permanent error promises that there was no effect, so that nothing is compensated.
        if error.is_retryable() || matches!(error, GraphError::UnknownCommit(_)) {
            Self::Transient(error.to_string())
        } else {
            Self::Permanent(error.to_string())
        }
    }
}

fn shorten(message: &str) -> String {
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}
