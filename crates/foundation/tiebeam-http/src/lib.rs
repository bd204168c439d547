//! Outgoing HTTP: the one builder of clients, and the export of spans and metrics with OTLP.
//!
//! | Requests to | Client | Proxy |
//! |---|---|---|
//! | servers in the node's configuration: backups, OTLP, the hub of models | [`HttpClient::from_environment`] | that of the [`ProxyVariables`] |
//! | URLs that users choose: tasks, bindings, webhooks | [`RestrictedClient`] | that of the [`ProxyVariables`] |
//! | programs and containers that the node runs | [`HttpClient::for_local_instance`] | none |
//! | the admin API | [`HttpClient::builder`] | the caller's |
//!
//! No client follows redirects, and no error shows the password of a proxy.

#[cfg(feature = "object-store")]
mod aws_environment;
mod client;
mod connector;
mod endpoint;
#[cfg(feature = "object-store")]
mod exact_keys;
mod hosts;
#[cfg(feature = "object-store")]
mod object_connector;
pub mod otlp;
mod proxy;
mod resolver;
mod restricted_client;
mod retry_after;
mod trust;

pub use hyper_util::client::legacy::{Error as RequestError, ResponseFuture};

#[cfg(feature = "object-store")]
pub use self::aws_environment::{AwsEnvironment, AwsEnvironmentError};
pub use self::client::{HttpClient, HttpClientBuilder};
pub use self::endpoint::Endpoint;
#[cfg(feature = "object-store")]
pub use self::exact_keys::ExactKeys;
pub use self::hosts::{AllowedHosts, HostRefused, InvalidHost};
#[cfg(feature = "object-store")]
pub use self::object_connector::{ObjectConnector, may_need_checksum};
pub use self::proxy::{ForwardProxy, ProxyVariables};
pub use self::restricted_client::{RestrictedClient, WebhookError};
pub use self::retry_after::retry_after;
pub use self::trust::{CaFileError, Trust, crypto_provider};
