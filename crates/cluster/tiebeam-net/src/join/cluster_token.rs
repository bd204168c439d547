//! Tokens that the cluster stores. Each admits several nodes of one role, at any core that has the authority's key.

use std::fmt;
use std::str::FromStr;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use tiebeam_wire::Role;

use super::token::{Token, TokenError};
use crate::ca::Authority;
use crate::input;

const PREFIX: &str = "tiebeam2";

/// Permits nodes of one role to join. Formatted as `tiebeam2-<role>-<id>-<secret>-<hash of the authority>`.
///
/// The role is part of the text so that people can see what a token is worth. A core trusts only the stored one.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterToken {
    role: Role,
    pub(super) parts: Token,
}

/// Reports that a text is not a [`ClusterToken`]. The error doesn't contain the text, which may be a mistyped token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("token is not of the form {PREFIX}-<core or edge>-<16 digits>-<32 digits>-<64 digits>, hexadecimal")]
#[non_exhaustive]
pub struct ParseClusterTokenError;

impl ClusterToken {
    /// Creates a random token. It admits nobody until its [digest](Self::digest) is stored.
    ///
    /// # Errors
    /// [`TokenError::Entropy`].
    pub fn generate(authority: &Authority, role: Role) -> Result<Self, TokenError> {
        Ok(Self { role, parts: Token::generate(authority)? })
    }

    /// Returns the part that names the token in lists and logs. It is no secret.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(self.parts.id)
    }

    /// Returns the role of the nodes that the token admits.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// Returns what the cluster stores instead of the secret.
    ///
    /// The hash is keyed with the authority's key and covers the role. Edges can write to the key store, and could
    /// otherwise store a token for cores, which leads to that key.
    #[must_use]
    pub fn digest(&self, authority: &Authority) -> String {
        hex::encode(keyed_hash(authority, self.role, &self.parts.id, &self.parts.secret).finalize().into_bytes())
    }
}

impl Authority {
    /// Returns a seal for the stored `state` of a token, which nobody can make without this authority's key.
    #[must_use]
    #[doc(hidden)]
    pub fn seal_token(&self, state: &[u8]) -> String {
        hex::encode(self.hash_of_state(state).finalize().into_bytes())
    }

    /// Returns whether `seal` is the [seal](Self::seal_token) of `state`.
    #[must_use]
    #[doc(hidden)]
    pub fn has_sealed_token(&self, state: &[u8], seal: &str) -> bool {
        hex::decode(seal).is_ok_and(|seal| self.hash_of_state(state).verify_slice(&seal).is_ok())
    }

    fn hash_of_state(&self, state: &[u8]) -> Hmac<Sha256> {
        let mut hash = Hmac::<Sha256>::new_from_slice(&self.key_der()).expect("HMAC takes keys of any length");
        hash.update(b"state of a join token");
        hash.update(state);
        hash
    }
}

pub(super) fn keyed_hash(authority: &Authority, role: Role, id: &[u8], secret: &[u8]) -> Hmac<Sha256> {
    let mut hash = Hmac::<Sha256>::new_from_slice(&authority.key_der()).expect("HMAC takes keys of any length");
    for part in [PREFIX.as_bytes(), id, secret, role.to_string().as_bytes()] {
        hash.update(part);
    }
    hash
}

/// The only place that shows the secret.
impl fmt::Display for ClusterToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Token { id, secret, authority } = &self.parts;
        write!(f, "{PREFIX}-{}-{}-{}-{}", self.role, hex::encode(id), hex::encode(secret), hex::encode(authority))
    }
}

/// Omits the secret.
impl fmt::Debug for ClusterToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterToken({} {})", self.role, self.id())
    }
}

impl FromStr for ClusterToken {
    type Err = ParseClusterTokenError;

    fn from_str(text: &str) -> Result<Self, ParseClusterTokenError> {
        // A terminal may have broken the line from which it was copied.
        let text: String = input::value(text).split_whitespace().collect();
        let parts: Vec<&str> = text.split('-').take(6).collect();
        let [PREFIX, role, id, secret, authority] = parts[..] else { return Err(ParseClusterTokenError) };

        let role = match role {
            "core" => Role::Core,
            "edge" => Role::Edge,
            _ => return Err(ParseClusterTokenError),
        };
        let parts = Token::from_hex(id, secret, authority).ok_or(ParseClusterTokenError)?;
        Ok(Self { role, parts })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_through_text_and_hides_its_secret_from_debug() {
        let token = ClusterToken::generate(&Authority::ephemeral("skies").unwrap(), Role::Edge).unwrap();
        let text = token.to_string();
        assert_eq!(format!(" {text}\r\n").parse(), Ok(token.clone()));
        assert_eq!(format!("{token:?}"), format!("ClusterToken(edge {})", token.id()));

        for bad in ["", &text[1..], &text[..text.len() - 1], &format!("{text}-00"), &text.replace("edge", "admin")] {
            assert_eq!(bad.parse::<ClusterToken>(), Err(ParseClusterTokenError), "{bad}");
        }
    }

    #[test]
    fn digest_depends_on_the_role_and_on_the_key_of_the_authority() {
        let (authority, key) = Authority::generate("skies").unwrap();
        let token = ClusterToken::generate(&authority, Role::Edge).unwrap();
        let digest = token.digest(&authority);

        let on_another_core = Authority::from_pem("skies", authority.pem().as_bytes(), key.as_bytes()).unwrap();
        assert_eq!(token.digest(&on_another_core), digest);
        assert_ne!(token.digest(&Authority::ephemeral("skies").unwrap()), digest);
        assert_ne!(ClusterToken { role: Role::Core, ..token }.digest(&authority), digest);
    }
}
