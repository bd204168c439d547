//! Lets a new node that has only a token and an address join a cluster.
//!
//! A token consists of an id, a secret and the hash of the authority's certificate. It is created beside the
//! authority's key. A core with this key runs a [`JoinServer`] on a separate socket. The new node checks by the hash
//! that it talks to a core of the right authority, and only then sends the secret. The server checks the secret before
//! it parses anything else. The private key never leaves the new node, which sends only a signing request.
//!
//! ```text
//! new node                                                 server
//!   | -- Initial -------------------------------------------> |   keeps no state
//!   | <----------------------------------------------- Retry -|
//!   | -- TLS 1.3, `tiebeam-join/1`, no client certificate --> |
//!   |   one certificate of the chain has the hash; it signed  |
//!   |   the server's own, which names a core node             |
//!   | -- [length u16][id 8][secret 16][request to sign] ----> |   spends the token, then parses the request
//!   | <------- [length u32][certificate, authority, settings] |
//!   | -- close 0 -------------------------------------------> |
//! ```
//!
//! The request is PKCS#10 in DER. Only its key counts: the identity comes from the token. The response is version 1 of
//! `tiebeam_wire::codec`, with certificate and authority in PEM and settings that the caller defines. A refusal closes
//! the connection with code 18 and the same text for all causes; the server logs the real one.
//!
//! The file of a token is removed before the server signs. So a lost response costs a token, but never yields two
//! certificates. The fifth wrong secret spends a token.
//!
//! A [`ClusterToken`] admits many nodes. It uses the protocol `tiebeam-join/2`, with the same request. The server asks
//! its [`Admissions`] for the identity, and responds with a denial, or with the same parts as above and, for a core,
//! the authority's key. A node repeats its request with the same key until it has a response.
//!
//! Limits: requests of 2,048 bytes, responses of 1 MiB, 5 s, 32 new nodes at once, one stream each.
//!
//! Discovery by hash in kubeadm and join tokens in SPIRE work in the same way.

mod admission;
mod client;
mod cluster_token;
mod server;
mod token;

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::deprecated::join::*;
pub use admission::{Admission, Admissions, Denial, JoinRequest};
pub use client::{Admitted, JoinError, Joined, join, join_cluster};
pub use cluster_token::{ClusterToken, ParseClusterTokenError};
pub use server::{JoinServer, JoinServerConfig};
pub use token::{ParseTokenError, TOKEN_TTL_MAX, TOKENS_MAX, Token, TokenError, Tokens};

/// The application protocol for a [`Token`].
const ALPN: &[u8] = b"tiebeam-join/1";
/// The application protocol for a [`ClusterToken`].
const CLUSTER_ALPN: &[u8] = b"tiebeam-join/2";
/// The codec version of responses.
const RESPONSE_VERSION: u8 = 1;
/// The maximum size of a request after its length, in bytes.
const REQUEST_BYTES_MAX: usize = 2048;
/// The maximum size of a response after its length, in bytes. 10,000 revoked certificates take 440 kB.
const RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// The response of the join server. The order of fields is part of the wire format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct JoinResponse {
    certificate: String,
    authority: String,
    settings: String,
}

#[cfg(feature = "testkit")]
pub(crate) fn decode(bytes: &[u8]) {
    let _ = tiebeam_wire::codec::decode::<JoinResponse>(RESPONSE_VERSION, bytes);
    let _ = tiebeam_wire::codec::decode::<admission::Verdict>(RESPONSE_VERSION, bytes);
    let _ = token::decode_record(bytes);
    let _ = server::split(bytes);
    let _ = crate::ca::public_key(bytes);
    let _ = std::str::from_utf8(bytes).map(str::parse::<Token>);
    let _ = std::str::from_utf8(bytes).map(str::parse::<ClusterToken>);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are the wire format: the new node may be one version behind.
    #[test]
    fn bytes_of_a_response_are_golden() {
        let response = JoinResponse { certificate: "c".into(), authority: "a".into(), settings: "s=1".into() };
        let bytes = tiebeam_wire::codec::encode(RESPONSE_VERSION, &response);
        assert_eq!(bytes, [1, 1, b'c', 1, b'a', 3, b's', b'=', b'1']);
    }
}
