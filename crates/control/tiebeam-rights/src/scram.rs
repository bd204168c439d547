//! The stored form of a password, as SCRAM defines it (RFC 5802, RFC 7677).

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

use crate::error::RightsError;

/// The number of hash iterations. This is the minimum of the standard, and Kafka's default.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// The numbers of iterations that a client may choose; Kafka's limits.
const ITERATIONS_RANGE: RangeInclusive<u32> = 4_096..=16_384;

/// The longest salt that a client may choose, in bytes.
const SALT_BYTES_MAX: usize = 256;

/// The size of the salts that the cluster chooses, in bytes.
const SALT_BYTES: usize = 16;

/// A variant of SCRAM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mechanism {
    /// With SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    /// With SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

impl Mechanism {
    /// Both variants.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns its name in SASL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    const fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    fn hash_bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    fn hash(self, message: &[u8]) -> Vec<u8> {
        digest::digest(self.algorithms().0.digest_algorithm(), message).as_ref().to_vec()
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), message).as_ref().to_vec()
    }
}

/// The values with which a server verifies a password. They are not enough to sign in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The variant of SCRAM.
    pub mechanism: Mechanism,
    /// The number of hash iterations.
    pub iterations: NonZeroU32,
    /// The salt with which the keys were derived from the password. The server sends it to each client that signs in.
    #[serde(with = "hex_text")]
    pub salt: Vec<u8>,
    #[serde(with = "hex_text")]
    stored_key: Vec<u8>,
    #[serde(with = "hex_text")]
    server_key: Vec<u8>,
}

/// Hides the keys.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl Credential {
    /// Hashes a password with a new salt. This takes some milliseconds.
    #[must_use]
    pub fn new(mechanism: Mechanism, password: &str) -> Self {
        Self::with_salt(mechanism, password, random_bytes::<SALT_BYTES>().to_vec(), ITERATIONS)
    }

    /// Hashes a password with the given parameters.
    #[must_use]
    pub fn with_salt(mechanism: Mechanism, password: &str, salt: Vec<u8>, iterations: NonZeroU32) -> Self {
        let mut salted = vec![0; mechanism.hash_bytes()];
        pbkdf2::derive(mechanism.algorithms().1, iterations, &salt, password.as_bytes(), &mut salted);
        Self::derive(mechanism, &salted, salt, iterations)
    }

    /// Takes a password that a client has salted and hashed.
    ///
    /// # Errors
    /// [`RightsError::Invalid`] if a parameter is out of range.
    pub fn from_salted(mechanism: Mechanism, salted: &[u8], salt: &[u8], iterations: u32) -> Result<Self, RightsError> {
        let reason = match NonZeroU32::new(iterations).filter(|count| ITERATIONS_RANGE.contains(&count.get())) {
            None => {
                let (min, max) = ITERATIONS_RANGE.into_inner();
                format!("password has {iterations} iterations, expected {min} to {max}")
            }
            Some(_) if !(1..=SALT_BYTES_MAX).contains(&salt.len()) => {
                format!("salt has {} bytes, expected 1 to {SALT_BYTES_MAX}", salt.len())
            }
            Some(_) if salted.len() != mechanism.hash_bytes() => {
                format!("salted password has {} bytes, expected {}", salted.len(), mechanism.hash_bytes())
            }
            Some(iterations) => return Ok(Self::derive(mechanism, salted, salt.to_vec(), iterations)),
        };
        Err(RightsError::Invalid(reason))
    }

    /// Returns a credential that accepts nothing, for a user who doesn't exist. Like a real one it has the same salt in
    /// each attempt, so that a client can't find out which users exist.
    #[must_use]
    pub fn of_unknown_user(mechanism: Mechanism, name: &str) -> Self {
        static KEY: LazyLock<[u8; 32]> = LazyLock::new(random_bytes);
        let salt = mechanism.sign(&*KEY, name.as_bytes())[..SALT_BYTES].to_vec();
        Self { mechanism, iterations: ITERATIONS, salt, stored_key: Vec::new(), server_key: Vec::new() }
    }

    fn derive(mechanism: Mechanism, salted: &[u8], salt: Vec<u8>, iterations: NonZeroU32) -> Self {
        let stored_key = mechanism.hash(&mechanism.sign(salted, b"Client Key"));
        Self { mechanism, iterations, salt, stored_key, server_key: mechanism.sign(salted, b"Server Key") }
    }

    /// Returns whether this is the password. This takes some milliseconds.
    #[must_use]
    pub fn accepts_password(&self, password: &str) -> bool {
        // Comparing digests prevents timing attacks.
        Self::with_salt(self.mechanism, password, self.salt.clone(), self.iterations).stored_key == self.stored_key
    }

    /// Verifies a client's proof for the messages of an exchange. Returns the server's proof if it is right.
    #[must_use]
    pub fn verify_proof(&self, auth_message: &str, proof: &[u8]) -> Option<Vec<u8>> {
        let signature = self.mechanism.sign(&self.stored_key, auth_message.as_bytes());
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_right = proof.len() == signature.len() && self.mechanism.hash(&client_key) == self.stored_key;
        is_right.then(|| self.mechanism.sign(&self.server_key, auth_message.as_bytes()))
    }
}

/// Returns bytes from the system's random source.
///
/// # Panics
/// Panics if the system has none.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the system has random numbers");
    bytes
}

/// Stores bytes as hexadecimal digits.
mod hex_text {
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&hex::encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        hex::decode(String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credential_accepts_its_password_only() {
        for mechanism in Mechanism::ALL {
            let credential = Credential::new(mechanism, "pencil");
            assert!(credential.accepts_password("pencil") && !credential.accepts_password("pencil "));
            assert!(!Credential::of_unknown_user(mechanism, "ada").accepts_password(""));
            assert_ne!(credential.salt, Credential::new(mechanism, "pencil").salt);
        }
    }

    #[test]
    fn unknown_user_has_the_same_salt_in_each_attempt() {
        let salt = |name| Credential::of_unknown_user(Mechanism::Sha256, name).salt;
        assert_eq!(salt("nobody"), salt("nobody"));
        assert_ne!(salt("nobody"), salt("other"));
    }

    #[test]
    fn parameters_of_a_client_have_limits() {
        let is_valid = |salted: usize, salt: usize, iterations| {
            Credential::from_salted(Mechanism::Sha512, &vec![1; salted], &vec![1; salt], iterations).is_ok()
        };
        assert!(is_valid(64, 1, 4_096) && is_valid(64, SALT_BYTES_MAX, 16_384));
        assert!(!is_valid(64, 16, 0) && !is_valid(64, 16, 4_095) && !is_valid(64, 16, 16_385));
        assert!(!is_valid(32, 16, 4_096) && !is_valid(64, 0, 4_096) && !is_valid(64, SALT_BYTES_MAX + 1, 4_096));
    }
}
