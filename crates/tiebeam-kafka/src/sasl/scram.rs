//! SCRAM-SHA-256: client and server prove to each other that they know a password, without sending it (RFC 5802, RFC
//! 7677).

use std::fmt;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, Mac as _};
use sha2::{Digest as _, Sha256};

use super::Failed;

/// The number of hash iterations. This is the minimum of the standard, and Kafka's default.
const ITERATIONS: u32 = 4_096;

/// The client's header without channel binding.
const NO_BINDING: &str = "n,,";

type Key = [u8; 32];

/// The server's data for verifying a password.
#[derive(Clone)]
pub(super) struct Secret {
    salt: [u8; 16],
    stored_key: Key,
    server_key: Key,
}

/// Hides the keys.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

fn hmac(key: &[u8], message: &[u8]) -> Key {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key may have any length");
    mac.update(message);
    mac.finalize().into_bytes().into()
}

fn xor(a: &Key, b: &Key) -> Key {
    std::array::from_fn(|at| a[at] ^ b[at])
}

/// Returns 128 bits from the system's random source.
fn random() -> [u8; 16] {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system has random numbers");
    bytes
}

/// Returns the salt for a user that doesn't exist. Like a real salt it is the same in each attempt, so that a client
/// can't find out which users exist.
fn mock_salt(name: &str) -> [u8; 16] {
    static KEY: LazyLock<[u8; 16]> = LazyLock::new(random);
    let hash = hmac(&*KEY, name.as_bytes());
    std::array::from_fn(|at| hash[at])
}

impl Secret {
    pub(super) fn new(password: &str) -> Self {
        Self::with_salt(password, random())
    }

    fn with_salt(password: &str, salt: [u8; 16]) -> Self {
        let mut round = hmac(password.as_bytes(), &[&salt[..], &1_u32.to_be_bytes()].concat());
        let mut salted = round;
        for _ in 1..ITERATIONS {
            round = hmac(password.as_bytes(), &round);
            salted = xor(&salted, &round);
        }
        let stored_key = Sha256::digest(hmac(&salted, b"Client Key")).into();
        Self { salt, stored_key, server_key: hmac(&salted, b"Server Key") }
    }
}

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// None if the user doesn't exist. The exchange continues, so that the client can't find that out.
    secret: Option<Secret>,
    nonce: String,
    /// The client's first message without its header, and the answer, which the proofs cover.
    auth_message: String,
}

/// Returns the value of the attribute `name`, which must be the next one.
fn attribute<'a>(parts: &mut impl Iterator<Item = &'a str>, name: &str) -> Result<&'a str, Failed> {
    parts.next().and_then(|part| part.strip_prefix(name)?.strip_prefix('=')).ok_or(Failed)
}

impl Exchange {
    /// Handles the client's first message. Returns the answer with the salt.
    pub(super) fn begin<'a>(
        message: &str,
        find: impl FnOnce(&str) -> Option<&'a Secret>,
    ) -> Result<(Self, String), Failed> {
        Self::begin_with(message, find, &STANDARD.encode(random()))
    }

    fn begin_with<'a>(
        message: &str,
        find: impl FnOnce(&str) -> Option<&'a Secret>,
        nonce: &str,
    ) -> Result<(Self, String), Failed> {
        let bare = message.strip_prefix(NO_BINDING).ok_or(Failed)?;
        let mut parts = bare.split(',');
        let name = attribute(&mut parts, "n")?.replace("=2C", ",").replace("=3D", "=");
        let nonce = format!("{}{nonce}", attribute(&mut parts, "r")?);
        let secret = find(&name).cloned();
        let salt = secret.as_ref().map_or_else(|| mock_salt(&name), |secret| secret.salt);
        let answer = format!("r={nonce},s={},i={ITERATIONS}", STANDARD.encode(salt));
        Ok((Self { secret, nonce, auth_message: format!("{bare},{answer}") }, answer))
    }

    /// Verifies the client's proof. Returns the server's proof.
    pub(super) fn finish(self, message: &str) -> Result<String, Failed> {
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(Failed)?;
        let mut parts = without_proof.split(',');
        let binding = attribute(&mut parts, "c")?;
        if binding != STANDARD.encode(NO_BINDING) || attribute(&mut parts, "r")? != self.nonce {
            return Err(Failed);
        }
        let proof: Key = STANDARD.decode(proof).ok().and_then(|proof| proof.try_into().ok()).ok_or(Failed)?;
        let Secret { stored_key, server_key, .. } = self.secret.ok_or(Failed)?;
        let auth_message = format!("{},{without_proof}", self.auth_message);
        let client_key = xor(&proof, &hmac(&stored_key, auth_message.as_bytes()));
        // Comparing digests prevents timing attacks.
        if <Key>::from(Sha256::digest(client_key)) != stored_key {
            return Err(Failed);
        }
        Ok(format!("v={}", STANDARD.encode(hmac(&server_key, auth_message.as_bytes()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_user_has_the_same_salt_in_each_attempt() {
        let answer = |user: &str| Exchange::begin_with(&format!("n,,n={user},r=a"), |_| None, "b").unwrap().1;
        assert_eq!(answer("nobody"), answer("nobody"));
        assert_ne!(answer("nobody"), answer("other"));
    }

    /// The exchange that RFC 7677 shows.
    #[test]
    fn exchange_matches_rfc_7677() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap().try_into().unwrap();
        let secret = Secret::with_salt("pencil", salt);
        let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let begin = |user: &str| {
            let message = format!("n,,n={user},r=rOprNGfwEbeRWgbNEkqO");
            Exchange::begin_with(&message, |name| (name == "user").then_some(&secret), nonce).unwrap()
        };
        let (exchange, answer) = begin("user");
        assert_eq!(answer, format!("r=rOprNGfwEbeRWgbNEkqO{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));
        let last = format!("c=biws,r=rOprNGfwEbeRWgbNEkqO{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(exchange.finish(&last).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(begin("nobody").0.finish(&last), Err(Failed));
        assert_eq!(begin("user").0.finish(&last.replace("p=dH", "p=dI")), Err(Failed));
        assert_eq!(begin("user").0.finish("c=biws"), Err(Failed));
    }
}
