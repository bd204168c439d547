//! The errors of the registry, with the codes of Confluent's API.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tiebeam_admin::Problem;
use tiebeam_kv::KvError;
use tiebeam_schemas::UnknownCompatibility;
use tiebeam_world::error_chain;

use crate::rights::SubjectRefused;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Forbidden(#[from] SubjectRefused),
    #[error("there is no subject {0:?}")]
    NoSubject(String),
    #[error("subject {0:?} has no such version")]
    NoVersion(String),
    #[error("there is no such schema")]
    NoSchema,
    #[error("it isn't deleted yet; hint: first delete it without permanent=true")]
    NotDeleted,
    #[error("subject {0:?} has no compatibility of its own")]
    NoCompatibility(String),
    #[error("subject {0:?} has no mode of its own")]
    NoMode(String),
    #[error("the schema is incompatible with an earlier one: {}", .0.join("; "))]
    Incompatible(Vec<String>),
    #[error("the schema is not valid: {0}")]
    InvalidSchema(String),
    #[error("a version is a number from 1, or latest")]
    InvalidVersion,
    #[error("{0}")]
    InvalidCompatibility(UnknownCompatibility),
    #[error("there is no mode {0:?}, expected READWRITE, READONLY or IMPORT")]
    InvalidMode(String),
    #[error("{0}")]
    NotPermitted(String),
    #[error("another schema refers to version {0}")]
    Referenced(u32),
    #[error("{0}")]
    InvalidSubject(String),
    #[error("the request is not valid: {0}")]
    InvalidRequest(String),
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(crate) fn contended() -> Self {
        Self::Unavailable("too many schemas are registered at the same time; hint: try again".to_owned())
    }

    /// Returns the code. Its first three digits are the status.
    const fn code(&self) -> u16 {
        match self {
            Self::Forbidden(_) => 40301,
            Self::NoSubject(_) => 40401,
            Self::NoVersion(_) => 40402,
            Self::NoSchema => 40403,
            Self::NotDeleted => 40405,
            Self::NoCompatibility(_) => 40408,
            Self::NoMode(_) => 40409,
            Self::Incompatible(_) => 409,
            Self::InvalidSchema(_) => 42201,
            Self::InvalidVersion => 42202,
            Self::InvalidCompatibility(_) => 42203,
            Self::InvalidMode(_) => 42204,
            Self::NotPermitted(_) => 42205,
            Self::Referenced(_) => 42206,
            Self::InvalidSubject(_) => 42208,
            Self::InvalidRequest(_) => 422,
            Self::Unavailable(_) => 50301,
        }
    }
}

impl From<KvError> for Error {
    fn from(error: KvError) -> Self {
        if error.is_retryable() {
            Self::Unavailable(error_chain(&error))
        } else {
            Self::NotPermitted(error_chain(&error))
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Unavailable(_) => Self::unavailable(error),
            Error::NoSubject(_) => Self::not_found(error),
            _ => Self::invalid(error),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let code = self.code();
        let status = StatusCode::from_u16(if code < 1_000 { code } else { code / 100 }).expect("it has three digits");
        (status, Json(json!({ "error_code": code, "message": self.to_string() }))).into_response()
    }
}
