//! Remembers the secrets that this process has received, because any actor may put one into a panic or a log line.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

use crate::redactor::Redactor;

/// The most secrets in one set. Beyond that it forgets the one that was received longest ago.
const KNOWN_SECRETS_MAX: usize = 1_000;

/// The beginning of the path of each setting that holds a secret.
const SECRETS_PREFIX: &str = "tiebeam/secrets/";

/// All secrets that the process has read. Reports about actors and panics don't show them.
pub static READ_SECRETS: KnownSecrets = KnownSecrets::new();

/// The secrets of deployed code that runs in this process, and so writes to its log. The log doesn't show them.
pub static DEPLOYED_SECRETS: KnownSecrets = KnownSecrets::new();

/// A set of secrets to mask. A replaced secret stays in it, since earlier reports may contain it.
pub struct KnownSecrets(Mutex<State>);

struct State {
    newest_first: VecDeque<String>,
    /// Made when it is first needed after a change.
    redactor: Option<Arc<Redactor>>,
}

impl KnownSecrets {
    const fn new() -> Self {
        Self(Mutex::new(State { newest_first: VecDeque::new(), redactor: None }))
    }

    /// Masks `secret` from now on, if it has at least six bytes.
    pub fn add(&self, secret: &str) {
        let mut state = self.state();
        match state.newest_first.iter().position(|known| known == secret) {
            Some(index) => drop(state.newest_first.remove(index)),
            None => state.redactor = None,
        }
        state.newest_first.push_front(secret.to_owned());
        state.newest_first.truncate(KNOWN_SECRETS_MAX);
    }

    /// Adds each text and number in the value of a setting, if its path is that of a secret.
    pub fn add_setting(&self, path: &str, value: &Value) {
        if !path.starts_with(SECRETS_PREFIX) {
            return;
        }
        match value {
            Value::String(text) => self.add(text),
            Value::Number(number) => self.add(&number.to_string()),
            Value::Array(items) => {
                for item in items {
                    self.add_setting(path, item);
                }
            }
            Value::Object(fields) => fields.values().for_each(|field| self.add_setting(path, field)),
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// Returns a redactor that writes `(secret)` for each secret that the set has now.
    #[must_use]
    pub fn redactor(&self) -> Arc<Redactor> {
        let mut state = self.state();
        let State { newest_first, redactor } = &mut *state;
        let make = || Arc::new(Redactor::for_data(newest_first.iter()).with_mask("(secret)"));
        Arc::clone(redactor.get_or_insert_with(make))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for KnownSecrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KnownSecrets").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_that_are_secrets_are_masked() {
        let known = KnownSecrets::new();
        known.add_setting("shop/city", &"Vienna".into());
        known.add_setting("tiebeam/secrets/bank", &serde_json::json!({ "password": "sesame", "pins": [471_108] }));
        assert_eq!(known.redactor().redact("Vienna sesame 471108"), "Vienna (secret) (secret)");
    }

    #[test]
    fn secret_that_is_read_again_outlasts_the_others() {
        let known = KnownSecrets::new();
        assert_eq!(known.redactor().redact("sesame"), "sesame");
        for number in 0..KNOWN_SECRETS_MAX {
            known.add("sesame");
            known.add(&format!("token-{number}."));
        }
        assert_eq!(known.redactor().redact("sesame token-0. token-1."), "(secret) token-0. (secret)");
    }
}
