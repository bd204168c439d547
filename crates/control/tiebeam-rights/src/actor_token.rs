//! Tokens for one durable actor. They are signed and not stored, so making one writes nothing.
//!
//! A token is `tba_`, the [`ActorGrant`] and the id of the key as JSON, a dot, and the HMAC-SHA-256 of that JSON. Both
//! parts are hexadecimal, so a token can stand in a URL as it is.

use std::fmt;

use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::scram::random_bytes;

/// The key whose value signs the tokens for durable actors.
pub const ACTOR_TOKEN_KEY: &str = "tiebeam/rights/keys/actor-tokens";

const PREFIX: &str = "tba_";

/// What the bearer of a token may do: follow one actor, and call some of its methods.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "its fields are the format of a token")]
pub struct ActorGrant {
    /// The kind of the actor.
    pub kind: String,
    /// The key of the actor.
    pub key: String,
    /// The name that methods learn.
    pub caller: String,
    /// The methods that may be called.
    pub methods: Vec<String>,
    /// Whether the bearer is listed as present while it follows, and sees the others who are.
    pub presence: bool,
    /// When the token ends, in milliseconds since 1970.
    pub expires_ms: i64,
}

/// Why a token for an actor gives nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActorTokenError {
    /// It is something else, or was changed.
    #[error("this is no token for an actor")]
    Invalid,
    /// The cluster doesn't have the key that has signed it.
    #[error("the token was revoked, or is of another cluster; hint: get a new one")]
    Revoked,
    /// Its time is over.
    #[error("the token has expired; hint: get a new one")]
    Expired,
}

/// The secret with which a cluster signs all such tokens.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SigningKey {
    pub(crate) id: u32,
    /// In hexadecimal digits.
    secret: String,
}

/// A token whose signature isn't checked yet.
pub(crate) struct Unverified {
    pub(crate) key_id: u32,
    grant: ActorGrant,
    signed: Vec<u8>,
    signature: Vec<u8>,
}

impl SigningKey {
    pub(crate) fn generate() -> Self {
        Self { id: u32::from_be_bytes(random_bytes()), secret: hex::encode(random_bytes::<32>()) }
    }

    pub(crate) fn sign(&self, grant: &ActorGrant) -> String {
        let signed = serde_json::to_vec(&(self.id, grant)).expect("a grant is plain data");
        format!("{PREFIX}{}.{}", hex::encode(&signed), hex::encode(hmac::sign(&self.hmac_key(), &signed)))
    }

    fn hmac_key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes())
    }
}

impl Unverified {
    pub(crate) fn parse(token: &str) -> Option<Self> {
        let (signed, signature) = token.strip_prefix(PREFIX)?.split_once('.')?;
        let signed = hex::decode(signed).ok()?;
        let (key_id, grant) = serde_json::from_slice(&signed).ok()?;
        Some(Self { key_id, grant, signed, signature: hex::decode(signature).ok()? })
    }

    pub(crate) fn verify(self, key: Option<&SigningKey>, now_ms: i64) -> Result<ActorGrant, ActorTokenError> {
        let key = key.filter(|key| key.id == self.key_id).ok_or(ActorTokenError::Revoked)?;
        hmac::verify(&key.hmac_key(), &self.signed, &self.signature).map_err(|_| ActorTokenError::Invalid)?;
        if now_ms >= self.grant.expires_ms {
            return Err(ActorTokenError::Expired);
        }
        Ok(self.grant)
    }
}

/// Hides the secret.
impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = concat!(
        "tba_5b372c7b226b696e64223a22726f6f6d222c226b6579223a2261222c2263616c6c6572223a22616e6e222c226d657468",
        "6f6473223a5b22706f7374225d2c2270726573656e6365223a66616c73652c22657870697265735f6d73223a313030307d5d",
        ".cb6761e4a0aa3997f9efa6b1b482a14bf5a2b6f8d0971806613446064ba0093a",
    );

    fn key() -> SigningKey {
        serde_json::from_str(r#"{"id":7,"secret":"00ff"}"#).unwrap()
    }

    fn verify(token: &str, key: &SigningKey, now_ms: i64) -> Result<ActorGrant, ActorTokenError> {
        Unverified::parse(token).ok_or(ActorTokenError::Invalid)?.verify(Some(key), now_ms)
    }

    #[test]
    fn token_is_golden_and_ends_with_its_time_or_its_key() {
        let grant = verify(GOLDEN, &key(), 999).unwrap();
        assert_eq!((&*grant.kind, &*grant.key, &*grant.caller), ("room", "a", "ann"));
        assert_eq!(key().sign(&grant), GOLDEN);
        assert_eq!(verify(GOLDEN, &key(), 1000), Err(ActorTokenError::Expired));
        assert_eq!(verify(GOLDEN, &SigningKey { id: 8, ..key() }, 0), Err(ActorTokenError::Revoked));
    }

    #[test]
    fn token_with_any_changed_or_missing_digit_is_refused() {
        for at in 0..GOLDEN.len() {
            let other = if &GOLDEN[at..=at] == "1" { "2" } else { "1" };
            let changed = format!("{}{other}{}", &GOLDEN[..at], &GOLDEN[at + 1..]);
            assert!(verify(&changed, &key(), 0).is_err() && verify(&GOLDEN[..at], &key(), 0).is_err(), "at {at}");
        }
    }
}
