//! The keys that encrypt backups.
//!
//! Each frame is a file of [age](https://age-encryption.org/v1) by itself, so a piece is read without the rest of its
//! pack. That adds about 2 kB to each piece.
//!
//! Encryption doesn't prove where a backup comes from: a node with a key also reads unencrypted backups, and whoever
//! may write to the repository can replace one backup with another.

#[cfg(feature = "encryption")]
mod age_key;
#[cfg(not(feature = "encryption"))]
mod no_key;

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tiebeam_subsystem::InvalidValue;
use tiebeam_subsystem::backup::BackupError;

#[cfg(feature = "encryption")]
use self::age_key::Key;
#[cfg(not(feature = "encryption"))]
use self::no_key::Key;

/// The beginning of each file of age. No zstd frame has it.
pub(crate) const AGE_MAGIC: &[u8] = b"age-encryption.org/";

/// Names a key without revealing it: the beginning of the SHA-256 of its public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyId([u8; 8]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

/// The keys of a node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Keys {
    /// Encrypts new data.
    current: Option<Arc<Key>>,
    previous: Vec<Arc<Key>>,
}

impl Keys {
    /// Reads the keys of the configuration. `current` is empty if new backups aren't encrypted.
    pub(crate) fn parse(current: &str, previous: &[String]) -> Result<Self, InvalidValue> {
        let parse = |setting: &'static str, text: &str| {
            Key::parse(text).map(Arc::new).ok_or_else(|| InvalidValue::new(setting, "(secret)", Key::EXPECTED))
        };
        let mut keys = Self::default();
        if !current.is_empty() {
            keys.current = Some(parse("backup.encryption_key", current)?);
        }
        for text in previous {
            keys.previous.push(parse("backup.encryption_keys_previous", text)?);
        }
        Ok(keys)
    }

    pub(crate) fn current_id(&self) -> Option<KeyId> {
        self.current.as_ref().map(|key| KeyId(key.id()))
    }

    /// Returns `plain` as it is if there is no current key.
    pub(crate) fn encrypt(&self, plain: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        match &self.current {
            Some(key) => key.encrypt(&plain),
            None => Ok(plain),
        }
    }

    /// Returns none if `file` is damaged, or of another key.
    pub(crate) fn decrypt(&self, file: &[u8]) -> Option<Vec<u8>> {
        self.all().find_map(|key| key.decrypt(file))
    }

    pub(crate) fn contains(&self, id: KeyId) -> bool {
        self.all().any(|key| KeyId(key.id()) == id)
    }

    /// Fails unless the key that has encrypted `backup` is among these.
    pub(crate) fn require(&self, needed: KeyId, backup: &str) -> Result<(), BackupError> {
        if self.contains(needed) {
            return Ok(());
        }
        let ids: Vec<String> = self.all().map(|key| KeyId(key.id()).to_string()).collect();
        let known = if ids.is_empty() { "no key".to_owned() } else { format!("only {}", ids.join(", ")) };
        Err(BackupError::Refused(format!(
            "backup {backup} is encrypted with key {needed}, but this node has {known}; hint: set the key that made \
             it as backup.encryption_key, or add it to backup.encryption_keys_previous"
        )))
    }

    fn all(&self) -> impl Iterator<Item = &Arc<Key>> {
        self.current.iter().chain(&self.previous)
    }
}
