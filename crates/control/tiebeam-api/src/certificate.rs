//! The certificates that the cluster obtains for the hosts of deployments, and the keys in which it stores them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The prefix of all keys of certificates. Only the cluster changes them, and only administrators read them.
#[doc(hidden)]
pub const CERTIFICATES_PREFIX: &str = "tiebeam/certificates/";

/// The prefix of the keys that hold the private key and the chain of each host, as PEM. Listeners read them.
#[doc(hidden)]
pub const ISSUED_PREFIX: &str = "tiebeam/certificates/issued/";

/// The prefix of the keys that hold the answer to the running HTTP-01 challenge of each host. Listeners read them.
#[doc(hidden)]
pub const CHALLENGES_PREFIX: &str = "tiebeam/certificates/challenges/";

/// The certificate of one host, or the attempt to obtain it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CertificateView {
    /// The host name, as in `expose.hosts`.
    pub host: String,
    /// What became of its last order.
    pub state: CertificateState,
    /// The URL of the ACME directory that has issued the certificate in use.
    pub directory: Option<String>,
    /// When the certificate in use expires, in milliseconds since 1970. Missing if the host has none yet.
    pub expires_ms: Option<i64>,
    /// When the next order is due, in milliseconds since 1970. Missing during an order, and for an unused host.
    pub next_order_ms: Option<i64>,
    /// Why the last order has failed.
    pub error: Option<String>,
}

impl CertificateView {
    /// Describes a host that has no certificate.
    #[must_use]
    pub const fn new(host: String, state: CertificateState) -> Self {
        Self { host, state, directory: None, expires_ms: None, next_order_ms: None, error: None }
    }
}

/// The state of a host's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CertificateState {
    /// The certificate is valid, and its renewal isn't due.
    Valid,
    /// An order runs or is due. An earlier certificate stays in use.
    Ordering,
    /// The last order has failed, and is repeated later. An earlier certificate stays in use.
    Failed,
    /// No deployment has the host. The certificate isn't renewed, and is deleted when it expires.
    Unused,
}

impl CertificateState {
    /// Returns the name that JSON has for it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Ordering => "ordering",
            Self::Failed => "failed",
            Self::Unused => "unused",
        }
    }
}
