use std::fmt;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

/// What the encryption adds to a part.
pub(crate) const TAG_BYTES: usize = 16;

/// The key that encrypts the parts of one archive.
///
/// The index of a part is its nonce. That is safe, because the manifest admits only one content for each index.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Cipher([u8; 32]);

impl Cipher {
    /// Returns none if the operating system provides no random numbers.
    pub(crate) fn generate() -> Option<Self> {
        let mut key = [0; 32];
        SystemRandom::new().fill(&mut key).ok()?;
        Some(Self(key))
    }

    pub(crate) fn encrypt(&self, index: usize, part: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(part.len() + TAG_BYTES);
        bytes.extend_from_slice(part);
        self.key().seal_in_place_append_tag(nonce(index), Aad::empty(), &mut bytes).expect("a part is below 64 GiB");
        bytes
    }

    /// Returns none unless [`Self::encrypt`] has made `bytes` with this key and index.
    pub(crate) fn decrypt(&self, index: usize, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let length = self.key().open_in_place(nonce(index), Aad::empty(), &mut bytes).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    fn key(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0).expect("the key has 256 bits"))
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

fn nonce(index: usize) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&(index as u64).to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_golden_and_opens_only_with_its_key_and_index() {
        let cipher = Cipher([0; 32]);
        let record = cipher.encrypt(0, &[0; 16]);
        assert_eq!(hex::encode(&record), "cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919");
        assert_eq!(nonce(258).as_ref(), &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(cipher.decrypt(0, record.clone()), Some(vec![0; 16]));
        assert_eq!(cipher.decrypt(1, record.clone()), None);
        assert_eq!(Cipher::generate().unwrap().decrypt(0, record), None);
    }
}
