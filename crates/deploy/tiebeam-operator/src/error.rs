use tiebeam_admin_client::ErrorKind;
use tiebeam_world::error_chain;

use crate::resource::Pending;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a reconciliation has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("request to Kubernetes failed: {}", describe(.0))]
    Kubernetes(Box<kube::Error>),
    #[error("request to the cluster failed: {}", error_chain(.0))]
    Cluster(tiebeam_admin_client::Error),
    /// Only the user can repair it.
    #[error("{0}")]
    Invalid(String),
    /// It passes by itself.
    #[error("{0}")]
    Waiting(String),
}

impl Error {
    /// Returns whether Kubernetes doesn't allow a change.
    pub(crate) fn is_refusal(&self) -> bool {
        let Self::Kubernetes(error) = self else { return false };
        matches!(&**error, kube::Error::Api(status) if matches!(status.code, 403 | 422))
    }

    /// Returns the error as the cause of a condition.
    pub(crate) fn pending(&self) -> Pending {
        let reason = match self {
            Self::Cluster(error) if error.is_retryable() => "ClusterUnavailable",
            Self::Cluster(error) if error.kind() == ErrorKind::Invalid => "Invalid",
            Self::Kubernetes(_) | Self::Cluster(_) => "Failed",
            Self::Invalid(_) => "Invalid",
            Self::Waiting(_) => "Waiting",
        };
        Pending::new(reason, self.to_string())
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}

impl From<tiebeam_admin_client::Error> for Error {
    fn from(error: tiebeam_admin_client::Error) -> Self {
        Self::Cluster(error)
    }
}

fn describe(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error { status.message.clone() } else { error_chain(error) }
}

/// Turns the answer that something doesn't exist into none.
pub(crate) fn optional<T>(answer: Result<T, tiebeam_admin_client::Error>) -> Result<Option<T>> {
    match answer {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        answer => Ok(Some(answer?)),
    }
}

/// Turns the answer of a cluster whose program or version lacks an operation into none.
pub(crate) fn if_supported<T>(answer: Result<T, tiebeam_admin_client::Error>) -> Result<Option<T>> {
    match answer {
        Err(error) if error.kind() == ErrorKind::Conflict => Ok(None),
        answer => optional(answer),
    }
}
