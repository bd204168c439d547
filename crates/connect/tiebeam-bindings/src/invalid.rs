//! Why a binding, a connection or a substitution could never work. No message quotes a URL or a header's value.

use http::uri::InvalidUri;
use tiebeam_api::SECRETS_PREFIX;
use tiebeam_http::InvalidHost;

use crate::keys::{ItemError, ReservedKey};
use crate::topics::ReservedTopic;

/// The entry that is refused, with its mistake.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidEntry {
    #[error("binding {pattern:?} is not valid: {cause}")]
    Binding { pattern: String, cause: Mistake },
    #[error("connection {name:?} is not valid: {cause}")]
    Connection { name: String, cause: Mistake },
    #[error("substitution {name:?} is not valid: write NAME for ${{NAME}}")]
    Substitution { name: String },
}

/// What is wrong within a binding or a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mistake {
    #[error("{reason}")]
    Pattern { reason: String },
    #[error("{reason}")]
    Placeholder { reason: String },
    #[error("its target has an unknown placeholder; there are {{service}}, {{action}} and {{name}}")]
    UnknownPlaceholder,
    #[error("this node doesn't know the target {target}")]
    UnknownTarget { target: String },
    #[error("the name of the {noun} must have 1 to {bytes_max} letters, digits, dots, hyphens or underscores")]
    Name { noun: &'static str, bytes_max: usize },

    #[error("it uses the connection {name:?}, which would be missing")]
    MissingConnection { name: String },
    #[error("only a URL, a service and a storage take a connection")]
    UnusedConnection,
    #[error("a storage needs a connection with auth.access_key, auth.session_key or auth = \"aws_environment\"")]
    MissingAccessKey,
    #[error("only a storage takes a connection with an access key")]
    UnusedAccessKey,

    #[error("the path of the service has an {0}")]
    ServicePath(InvalidUri),
    #[error("its URL is malformed: {0}")]
    MalformedUrl(InvalidUri),
    #[error("its URL has a user; give the credentials in a connection")]
    UserInUrl,
    #[error("its URL doesn't begin with http:// or https://")]
    UrlScheme,

    #[error("{header:?} is not the name of a header")]
    HeaderName { header: String },
    #[error("the header {header} has a control character")]
    HeaderValue { header: String },
    #[error("each secret must be the path of a setting below {}, not the secret itself", SECRETS_PREFIX)]
    SecretPath,
    #[error("its user has a colon")]
    ColonInUser,
    #[error("a connection with an access key has no headers or parameters")]
    HeadersWithAccessKey,

    #[error(transparent)]
    Host(#[from] InvalidHost),
    #[error(transparent)]
    Key(#[from] ItemError),
    #[error(transparent)]
    ReservedKey(#[from] ReservedKey),
    #[error(transparent)]
    ReservedTopic(#[from] ReservedTopic),
}
