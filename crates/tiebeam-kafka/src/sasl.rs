//! Authenticates clients if the listener has users: by a password (PLAIN), or by a proof of its knowledge (SCRAM).
//!
//! ```text
//! Begun ──handshake──▶ Chosen ──first message──▶ Proving ──proof──▶ Done
//!                        └────────────password (PLAIN)──────────────▶┘
//! ```
//!
//! # Contract
//!
//! - Until [`Session::is_done`], the listener only answers requests for versions and for authentication.
//! - An error reveals neither whether the user exists nor what was wrong.

mod scram;

use std::collections::BTreeMap;
use std::fmt;

use sha2::{Digest, Sha256};

use self::scram::{Exchange, Secret};

const PLAIN: &str = "PLAIN";
const SCRAM: &str = "SCRAM-SHA-256";

/// The mechanisms that clients may choose from.
pub(crate) const MECHANISMS: [&str; 2] = [SCRAM, PLAIN];

/// The users of a listener. Without users, no authentication is necessary.
pub(crate) struct Users(BTreeMap<String, User>);

struct User {
    /// The digest of the password. Comparing digests prevents timing attacks.
    password: [u8; 32],
    secret: Secret,
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Users {
    /// Takes names with their passwords.
    pub(crate) fn new(passwords: &BTreeMap<String, String>) -> Self {
        let user = |password: &str| User { password: Sha256::digest(password).into(), secret: Secret::new(password) };
        Self(passwords.iter().map(|(name, password)| (name.clone(), user(password))).collect())
    }
}

/// A client could not be authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("user or password is wrong, or the messages are not in order")]
pub(crate) struct Failed;

/// The authentication of a connection.
#[derive(Debug)]
pub(crate) enum Session {
    Begun,
    Chosen(&'static str),
    Proving(Exchange),
    Done,
}

impl Session {
    /// Starts the authentication. It is done at once if there are no users.
    pub(crate) fn new(users: &Users) -> Self {
        if users.0.is_empty() { Self::Done } else { Self::Begun }
    }

    pub(crate) const fn is_done(&self) -> bool {
        matches!(self, Self::Done)
    }

    /// Chooses a mechanism. Returns whether it is supported.
    pub(crate) fn choose(&mut self, mechanism: &str) -> bool {
        let found = MECHANISMS.into_iter().find(|known| *known == mechanism);
        if let Some(known) = found {
            *self = Self::Chosen(known);
        }
        found.is_some()
    }

    /// Takes the client's next message, and returns the answer to it.
    pub(crate) fn handle_message(&mut self, users: &Users, message: &[u8]) -> Result<Vec<u8>, Failed> {
        let text = std::str::from_utf8(message).map_err(|_| Failed)?;
        match std::mem::replace(self, Self::Begun) {
            Self::Chosen(PLAIN) => {
                // The message has the authorization identity, the user name and the password (RFC 4616).
                let mut parts = text.split('\0');
                let (Some(_), Some(name), Some(password), None) =
                    (parts.next(), parts.next(), parts.next(), parts.next())
                else {
                    return Err(Failed);
                };
                let given: [u8; 32] = Sha256::digest(password).into();
                if users.0.get(name).is_none_or(|user| user.password != given) {
                    return Err(Failed);
                }
                *self = Self::Done;
                Ok(Vec::new())
            }
            Self::Chosen(_) => {
                let (exchange, answer) = Exchange::begin(text, |name| users.0.get(name).map(|user| &user.secret))?;
                *self = Self::Proving(exchange);
                Ok(answer.into_bytes())
            }
            Self::Proving(exchange) => {
                let answer = exchange.finish(text)?;
                *self = Self::Done;
                Ok(answer.into_bytes())
            }
            Self::Begun | Self::Done => Err(Failed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users() -> Users {
        Users::new(&BTreeMap::from([("ada".to_owned(), "secret".to_owned())]))
    }

    #[test]
    fn plain_accepts_only_the_right_password() {
        let users = users();
        for (message, is_right) in [
            (&b"\0ada\0secret"[..], true),
            (b"ada\0ada\0secret", true),
            (b"\0ada\0wrong", false),
            (b"\0bob\0secret", false),
            (b"\0ada\0secret\0", false),
            (b"ada", false),
            (b"\0ada\0\xff", false),
        ] {
            let mut session = Session::new(&users);
            assert!(!session.is_done() && session.choose("PLAIN"));
            assert_eq!(
                (session.handle_message(&users, message).is_ok(), session.is_done()),
                (is_right, is_right),
                "{message:?}"
            );
        }
    }

    #[test]
    fn messages_out_of_order_do_not_authenticate() {
        let users = users();
        let mut session = Session::new(&users);
        assert!(!session.choose("GSSAPI"));
        assert_eq!(session.handle_message(&users, b"\0ada\0secret"), Err(Failed));
        assert!(!session.is_done());
    }

    #[test]
    fn listener_without_users_needs_no_authentication() {
        assert!(Session::new(&Users::new(&BTreeMap::new())).is_done());
    }
}
