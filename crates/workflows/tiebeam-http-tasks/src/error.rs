//! The reasons for which a task has no request.

use hyper::http::uri::InvalidUri;
use tiebeam_workflow::binding::HTTP_INVOKE_FIELDS;

use crate::content::ContentError;

/// Why the resource or the input of a task defines no request. The text becomes the `Cause` of the task's failure.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("the resource is not a URL: {0}")]
    Resource(InvalidUri),
    #[error("the input of http:invoke is not an object")]
    NotAnObject,
    #[error("http:invoke has no field {0:?} here; it has {known}", known = HTTP_INVOKE_FIELDS.join(", "))]
    UnknownField(String),
    #[error("http:invoke needs the field {0:?}")]
    MissingField(&'static str),
    #[error("{field} of http:invoke must be a string, but is of type {kind}")]
    NotAString { field: &'static str, kind: &'static str },
    #[error("{0:?} is not an HTTP method")]
    Method(String),
    #[error("http:invoke can't open a tunnel with CONNECT")]
    Tunnel,
    #[error("{0:?} is not a valid header name")]
    HeaderName(String),
    #[error("header {name} can't have this value")]
    HeaderValue { name: String },
    #[error("http:invoke has more than {limit} headers")]
    TooManyHeaders { limit: usize },
    #[error("ArrayFormat must be INDICES, REPEAT, COMMAS or BRACKETS")]
    ArrayFormat,
    #[error("RequestBodyEncoding must be NONE or URL_ENCODED")]
    BodyEncoding,
    #[error("the parameters of http:invoke have more than {limit} bytes")]
    FormTooLarge { limit: usize },
    #[error("RequestBody {0}")]
    Body(ContentError),
    #[error("ApiEndpoint is not a URL: {0}")]
    Endpoint(InvalidUri),
    #[error("ApiEndpoint doesn't begin with http:// or https://")]
    Scheme,
}
