use ring::digest;
use serde::{Deserialize, Serialize};
use tiebeam_api::rights::UserRole;

use crate::scram::{Credential, Mechanism, random_bytes};

/// The beginning of each token of a stored user.
pub const TOKEN_PREFIX: &str = "tiebeam-user-";

/// A user that is stored in the cluster. The default can't sign in, and has no role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// What the user may do without any ACL.
    pub role: UserRole,
    /// The password, at most once for each mechanism.
    credentials: Vec<Credential>,
    /// See [`User::password_id`].
    password_id: u64,
    /// The hashes of the tokens, the newest last.
    tokens: Vec<String>,
}

impl Default for User {
    fn default() -> Self {
        Self { role: UserRole::None, credentials: Vec::new(), password_id: 0, tokens: Vec::new() }
    }
}

impl User {
    /// Returns the user's password for each mechanism that has one, the newest first.
    #[must_use]
    pub fn credentials(&self) -> &[Credential] {
        &self.credentials
    }

    /// Returns a random number that stays while the user has any password, also when that is changed.
    #[must_use]
    pub fn password_id(&self) -> Option<u64> {
        (!self.credentials.is_empty()).then_some(self.password_id)
    }

    /// Sets the password for one mechanism.
    pub fn set_credential(&mut self, credential: Credential) {
        self.password_id = self.password_id().unwrap_or_else(|| u64::from_le_bytes(random_bytes()));
        self.credentials.retain(|other| other.mechanism != credential.mechanism);
        self.credentials.insert(0, credential);
    }

    /// Sets the password for several mechanisms. Their credentials come first afterwards, in the given order.
    pub fn set_credentials(&mut self, credentials: &[Credential]) {
        for credential in credentials.iter().rev() {
            self.set_credential(credential.clone());
        }
    }

    /// Removes the password for one mechanism, and returns it.
    pub fn remove_credential(&mut self, mechanism: Mechanism) -> Option<Credential> {
        let at = self.credentials.iter().position(|credential| credential.mechanism == mechanism)?;
        if self.credentials.len() == 1 {
            // A user who has nothing left equals the default.
            self.password_id = 0;
        }
        Some(self.credentials.remove(at))
    }

    /// Returns the hashes of the valid tokens.
    #[must_use]
    pub fn token_hashes(&self) -> &[String] {
        &self.tokens
    }

    /// Returns whether `token` is valid, and no other one is.
    #[must_use]
    pub fn has_only_token(&self, token: &str) -> bool {
        self.tokens == [token_hash(token)]
    }

    /// Returns whether `password` is the password for each mechanism. This takes milliseconds of processor time.
    #[must_use]
    pub fn has_only_password(&self, password: &str) -> bool {
        self.credentials.len() == Mechanism::ALL.len()
            && self.credentials.iter().all(|credential| credential.accepts_password(password))
    }

    /// Revokes all tokens but the newest `kept`.
    pub fn revoke_tokens(&mut self, kept: usize) {
        self.tokens.drain(..self.tokens.len().saturating_sub(kept));
    }

    /// Adds a token, and returns it.
    pub fn issue_token(&mut self) -> String {
        let token = format!("{TOKEN_PREFIX}{}", hex::encode(random_bytes::<32>()));
        self.tokens.push(token_hash(&token));
        token
    }
}

/// Tokens are random, so a fast hash without a salt is enough.
pub(crate) fn token_hash(token: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, token.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_or_replaced_credentials_are_noticed() {
        let mut user = User::default();
        let token = user.issue_token();
        assert!(user.has_only_token(&token) && !user.has_only_password("pencil"));
        user.issue_token();
        assert!(!user.has_only_token(&token));
        user.revoke_tokens(1);
        assert!(!user.has_only_token(&token));

        for mechanism in Mechanism::ALL {
            user.set_credential(Credential::new(mechanism, "pencil"));
        }
        assert!(user.has_only_password("pencil"));
        user.set_credential(Credential::new(Mechanism::Sha256, "pen"));
        assert!(!user.has_only_password("pencil") && !user.has_only_password("pen"));
    }
}
