//! Finds out who a client is: by a password (PLAIN), by a proof of its knowledge (SCRAM), or by its certificate.
//!
//! ```text
//! Begun ──handshake──▶ Chosen ──first message──▶ Proving ──proof──▶ Done
//!                        └────────────password (PLAIN)──────────────▶┘
//! ```
//!
//! # Contract
//!
//! - A client with a certificate, or of a listener that requires no sign-in, is served in `Begun`. It gives that up
//!   with its handshake.
//! - An error reveals neither whether the user exists nor what was wrong.
//! - A connection has one attempt.
//! - A connection outlives a change of its password, but not the removal, even if the user has a new one since.

mod scram;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use tiebeam_rights::{Baseline, Credential, Mechanism, Policy, Principal, User};

use self::scram::Exchange;
use crate::tls::ClientCertificate;

const PLAIN: &str = "PLAIN";

/// The mechanisms that clients may choose from.
pub(crate) const MECHANISMS: [&str; 3] = [Mechanism::Sha256.name(), Mechanism::Sha512.name(), PLAIN];

/// The name of clients that don't sign in, as in Kafka.
pub(crate) const ANONYMOUS: &str = "ANONYMOUS";

/// The users in the listener's configuration. They hide stored users with the same names.
#[derive(Debug)]
pub(crate) struct Users(BTreeMap<String, [Credential; 2]>);

impl Users {
    /// Takes names with their passwords.
    pub(crate) fn new(passwords: &BTreeMap<String, String>) -> Self {
        let hash = |password| Mechanism::ALL.map(|mechanism| Credential::new(mechanism, password));
        Self(passwords.iter().map(|(name, password)| (name.clone(), hash(password))).collect())
    }

    /// Returns who a client with this name would be, and what it must prove. PLAIN has no `mechanism`, and uses
    /// the newest password.
    fn find(&self, policy: &Policy, name: &str, mechanism: Option<Mechanism>) -> (Identity, Credential) {
        let (identity, credentials) = match self.0.get(name) {
            Some(credentials) => (Identity::Configured(name.into()), &credentials[..]),
            None => {
                let user = policy.user(name);
                (
                    Identity::Stored(name.into(), user.and_then(User::password_id)),
                    user.map_or(&[][..], User::credentials),
                )
            }
        };
        let found = credentials.iter().find(|found| mechanism.is_none_or(|wanted| wanted == found.mechanism));
        let unknown = || Credential::of_unknown_user(mechanism.unwrap_or(Mechanism::Sha256), name);
        (identity, found.cloned().unwrap_or_else(unknown))
    }
}

/// The identity of a client, and how it was authenticated.
#[derive(Clone, Debug)]
pub(crate) enum Identity {
    Anonymous,
    Certified(ClientCertificate),
    /// It knows the password of this user in the listener's configuration.
    Configured(Arc<str>),
    /// It knows the password of this user in the cluster, which has this id.
    Stored(Arc<str>, Option<u64>),
}

/// A client could not be authenticated.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("user or password is wrong, or the messages are not in order")]
pub(crate) struct Failed {
    /// The name that the client has claimed.
    pub(crate) user: Option<String>,
}

/// The authentication of a connection.
#[derive(Debug)]
pub(crate) enum Session {
    /// Holds who the client is unless it signs in.
    Begun(Option<Identity>),
    /// Holds the variant of SCRAM, or none for PLAIN.
    Chosen(Option<Mechanism>),
    Proving(Box<Exchange>, Identity),
    Done(Identity),
    Failed,
}

impl Session {
    /// Returns who the client at `host` is; none if it hasn't signed in, or if its password or user was removed.
    pub(crate) fn principal(&self, policy: &Policy, host: IpAddr) -> Option<Principal> {
        let (name, baseline) = match self.identity()? {
            Identity::Anonymous => (ANONYMOUS.into(), Baseline::AllUnlessDenied),
            Identity::Configured(name) => (Arc::clone(name), Baseline::AllUnlessDenied),
            Identity::Stored(name, id) if policy.user(name)?.password_id()? != (*id)? => return None,
            Identity::Certified(certificate) if policy.is_deleted(&certificate.user) => return None,
            Identity::Stored(name, _) | Identity::Certified(ClientCertificate { user: name, .. }) => {
                (Arc::clone(name), Baseline::Role(policy.role(name)))
            }
        };
        Some(Principal { name, baseline, host: Some(host) })
    }

    pub(crate) const fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Begun(Some(identity)) | Self::Done(identity) => Some(identity),
            _ => None,
        }
    }

    pub(crate) const fn has_failed(&self) -> bool {
        matches!(self, Self::Failed)
    }

    pub(crate) const fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }

    /// Chooses a mechanism. Returns whether it is supported.
    pub(crate) fn choose(&mut self, name: &str) -> bool {
        let scram = Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name);
        let is_supported = scram.is_some() || name == PLAIN;
        *self = if is_supported { Self::Chosen(scram) } else { Self::Begun(None) };
        is_supported
    }

    /// Takes the client's next message, and returns the answer to it.
    pub(crate) async fn handle_message(
        &mut self,
        users: &Users,
        policy: &Policy,
        message: &[u8],
    ) -> Result<Vec<u8>, Failed> {
        let state = std::mem::replace(self, Self::Failed);
        let text = std::str::from_utf8(message).map_err(|_| Failed::default())?;
        let answer;
        (*self, answer) = match state {
            Self::Chosen(None) => (Self::Done(check_password(users, policy, text).await?), String::new()),
            Self::Chosen(mechanism) => {
                let first = scram::FirstMessage::parse(text).ok_or_else(Failed::default)?;
                let (identity, credential) = users.find(policy, &first.user, mechanism);
                let (exchange, answer) = Exchange::begin(first, credential);
                (Self::Proving(Box::new(exchange), identity), answer)
            }
            Self::Proving(exchange, identity) => {
                (Self::Done(identity), exchange.finish(text).ok_or(Failed { user: Some(exchange.user) })?)
            }
            Self::Begun(_) | Self::Done(_) | Self::Failed => return Err(Failed::default()),
        };
        Ok(answer.into_bytes())
    }
}

/// Checks a message with the user to act as, the user's name and the password (RFC 4616).
async fn check_password(users: &Users, policy: &Policy, message: &str) -> Result<Identity, Failed> {
    let [acts_as, name, password] = message.splitn(4, '\0').collect::<Vec<_>>()[..] else {
        return Err(Failed::default());
    };
    let (identity, credential) = users.find(policy, name, None);
    let password = password.to_owned();
    let is_right = tiebeam_world::blocking(move || credential.accepts_password(&password)).await.unwrap_or(false);
    if is_right && (acts_as.is_empty() || acts_as == name) {
        Ok(identity)
    } else {
        Err(Failed { user: Some(name.to_owned()) })
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn users() -> Users {
        Users::new(&BTreeMap::from([("ada".to_owned(), "secret".to_owned())]))
    }

    fn name(session: &Session) -> Option<String> {
        session.principal(&Policy::default(), Ipv4Addr::LOCALHOST.into()).map(|principal| principal.name.to_string())
    }

    #[tokio::test]
    async fn plain_accepts_only_the_right_password() {
        let users = users();
        for (message, is_right) in [
            (&b"\0ada\0secret"[..], true),
            (b"ada\0ada\0secret", true),
            (b"bob\0ada\0secret", false),
            (b"\0ada\0wrong", false),
            (b"\0bob\0secret", false),
            (b"\0ada\0secret\0", false),
            (b"ada", false),
            (b"\0ada\0\xff", false),
        ] {
            let mut session = Session::Begun(None);
            assert!(name(&session).is_none() && session.choose("PLAIN"));
            let is_accepted = session.handle_message(&users, &Policy::default(), message).await.is_ok();
            assert_eq!((is_accepted, name(&session).as_deref()), (is_right, is_right.then_some("ada")), "{message:?}");
        }
    }

    #[tokio::test]
    async fn messages_out_of_order_do_not_authenticate() {
        let mut session = Session::Begun(None);
        assert!(!session.choose("GSSAPI"));
        let answer = session.handle_message(&users(), &Policy::default(), b"\0ada\0secret").await;
        assert_eq!((answer, name(&session)), (Err(Failed::default()), None));
    }

    /// Fails if a wrong password leaves a client with the rights of anonymous clients, which would hide the mistake.
    #[tokio::test]
    async fn client_is_anonymous_until_it_tries_to_sign_in() {
        let mut session = Session::Begun(Some(Identity::Anonymous));
        assert_eq!(name(&session).as_deref(), Some("ANONYMOUS"));
        assert!(session.choose("PLAIN") && name(&session).is_none());
        assert!(session.handle_message(&users(), &Policy::default(), b"\0ada\0wrong").await.is_err());
        assert_eq!(name(&session), None);
    }
}
