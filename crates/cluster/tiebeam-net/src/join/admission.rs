//! What a join server asks the cluster about a node that presents a [`ClusterToken`](super::ClusterToken).

use std::fmt;

use futures::future::BoxFuture;
use hmac::Mac as _;
use rcgen::PublicKeyData as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tiebeam_wire::Role;

use super::cluster_token::keyed_hash;
use crate::ca::{self, Authority};
use crate::{Identity, Trust};

/// Decides which nodes may join, and gives them their identities.
pub trait Admissions: fmt::Debug + Send + Sync {
    /// Checks the token of `request`, and durably assigns an identity. May be cancelled at any time.
    fn admit<'a>(&'a self, request: &'a JoinRequest<'a>) -> BoxFuture<'a, Result<Admission, Denial>>;
}

/// The request of a node that nobody has authenticated yet.
pub struct JoinRequest<'a> {
    pub(super) id: [u8; 8],
    pub(super) secret: [u8; 16],
    pub(super) signing_request: &'a [u8],
}

impl JoinRequest<'_> {
    /// Returns the id of the token that the node presents.
    #[must_use]
    pub fn token_id(&self) -> String {
        hex::encode(self.id)
    }

    /// Returns whether the node has the token for `role` with this [digest](super::ClusterToken::digest).
    #[must_use]
    pub fn has_token(&self, authority: &Authority, role: Role, digest: &str) -> bool {
        let hash = keyed_hash(authority, role, &self.id, &self.secret);
        hex::decode(digest).is_ok_and(|digest| hash.verify_slice(&digest).is_ok())
    }

    /// Returns a hash of the node's public key, by which a repeated request is recognised; none if the request isn't
    /// signed with that key. Call it after [`Self::has_token`], since it parses what the node has sent.
    #[must_use]
    pub fn key_fingerprint(&self) -> Option<String> {
        let key = ca::public_key(self.signing_request).ok()?;
        Some(hex::encode(&Sha256::digest(key.der_bytes())[..16]))
    }
}

/// Omits the secret.
impl fmt::Debug for JoinRequest<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinRequest({})", self.token_id())
    }
}

/// The decision to admit a node.
pub struct Admission {
    pub(super) identity: Identity,
    pub(super) trust: Trust,
    pub(super) settings: String,
}

impl Admission {
    /// Admits a node as `identity`. `settings` is what it needs besides its certificate.
    #[must_use]
    pub const fn new(identity: Identity, settings: String) -> Self {
        Self { identity, trust: Trust::Full, settings }
    }

    /// Sets how far the cluster trusts the node. Default: fully.
    #[must_use]
    pub const fn with_trust(mut self, trust: Trust) -> Self {
        self.trust = trust;
        self
    }
}

/// Omits the settings, which may contain secrets.
impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// Why a node isn't admitted. The node gets the text. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// Repeating the request can't help.
    #[error("{0}")]
    Refused(String),
    /// The cluster can't decide now. The node should repeat its request with the same key.
    #[error("{0}")]
    Unavailable(String),
}

/// What an admitted node receives. The order of fields is part of the wire format.
#[derive(Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) certificate: String,
    pub(super) authority: String,
    /// Only for a core.
    pub(super) authority_key: Option<String>,
    pub(super) settings: String,
}

/// The response to a request with a cluster token.
pub(super) type Verdict = Result<Grant, Denial>;

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are the wire format: the new node may be one version behind.
    #[test]
    fn bytes_of_a_verdict_are_golden() {
        let encode = |verdict: Verdict| tiebeam_wire::codec::encode(crate::join::RESPONSE_VERSION, &verdict);
        let grant = Grant {
            certificate: "c".into(),
            authority: "a".into(),
            authority_key: Some("k".into()),
            settings: "s".into(),
        };

        assert_eq!(encode(Ok(grant)), [1, 0, 1, b'c', 1, b'a', 1, 1, b'k', 1, b's']);
        assert_eq!(encode(Err(Denial::Refused("r".into()))), [1, 1, 0, 1, b'r']);
        assert_eq!(encode(Err(Denial::Unavailable("u".into()))), [1, 1, 1, 1, b'u']);
    }
}
