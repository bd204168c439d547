//! The messages of SCRAM: client and server prove to each other that they know a password, without sending it (RFC
//! 5802, RFC 7677).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tiebeam_rights::{Credential, random_bytes};

/// The client's header without channel binding.
const NO_BINDING: &str = "n,,";

/// The client's first message.
pub(super) struct FirstMessage<'a> {
    pub(super) user: String,
    nonce: &'a str,
    /// The message without its header.
    bare: &'a str,
}

impl<'a> FirstMessage<'a> {
    pub(super) fn parse(message: &'a str) -> Option<Self> {
        let bare = message.strip_prefix(NO_BINDING)?;
        let mut parts = bare.split(',');
        let user = attribute(&mut parts, "n")?.replace("=2C", ",").replace("=3D", "=");
        Some(Self { user, nonce: attribute(&mut parts, "r")?, bare })
    }
}

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(super) user: String,
    credential: Credential,
    client_nonce: String,
    /// The nonces of the client and of the server.
    nonce: String,
    /// The client's first message without its header, and the answer, which the proofs cover.
    auth_message: String,
}

/// Returns the value of the attribute `name`, which must be the next one.
fn attribute<'a>(parts: &mut impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    parts.next()?.strip_prefix(name)?.strip_prefix('=')
}

impl Exchange {
    /// Handles the client's first message. Returns the answer with the salt.
    pub(super) fn begin(first: FirstMessage<'_>, credential: Credential) -> (Self, String) {
        Self::begin_with(first, credential, &STANDARD.encode(random_bytes::<16>()))
    }

    fn begin_with(first: FirstMessage<'_>, credential: Credential, server_nonce: &str) -> (Self, String) {
        let FirstMessage { user, nonce: client_nonce, bare } = first;
        let nonce = format!("{client_nonce}{server_nonce}");
        let answer = format!("r={nonce},s={},i={}", STANDARD.encode(&credential.salt), credential.iterations);
        let client_nonce = client_nonce.to_owned();
        let auth_message = format!("{bare},{answer}");
        (Self { user, credential, client_nonce, nonce, auth_message }, answer)
    }

    /// Verifies the client's proof. Returns the server's proof if it is right.
    pub(super) fn finish(&self, message: &str) -> Option<String> {
        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let mut parts = without_proof.split(',');
        let binding = attribute(&mut parts, "c")?;
        let nonce = attribute(&mut parts, "r")?;
        // librdkafka before 2.6.1 repeats its own nonce before the one that it got.
        let is_fresh = nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce);
        if !is_fresh || binding != STANDARD.encode(NO_BINDING) {
            return None;
        }
        let auth_message = format!("{},{without_proof}", self.auth_message);
        let proof = self.credential.verify_proof(&auth_message, &STANDARD.decode(proof).ok()?)?;
        Some(format!("v={}", STANDARD.encode(proof)))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_rights::Mechanism;

    use super::*;

    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    fn begin(credential: Credential) -> (Exchange, String) {
        let message = format!("n,,n=user,r={CLIENT_NONCE}");
        Exchange::begin_with(FirstMessage::parse(&message).unwrap(), credential, SERVER_NONCE)
    }

    /// The exchange that RFC 7677 shows.
    #[test]
    fn exchange_matches_rfc_7677() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let (exchange, answer) =
            begin(Credential::with_salt(Mechanism::Sha256, "pencil", salt, 4_096.try_into().unwrap()));
        assert_eq!(answer, format!("r={CLIENT_NONCE}{SERVER_NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"));
        let last = format!("c=biws,r={CLIENT_NONCE}{SERVER_NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        assert_eq!(exchange.finish(&last).unwrap(), "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(begin(Credential::of_unknown_user(Mechanism::Sha256, "user")).0.finish(&last), None);
        for wrong in [last.replace("p=dH", "p=dI"), last.replace("hvYD", "hvYE"), "c=biws".to_owned()] {
            assert_eq!(exchange.finish(&wrong), None, "{wrong}");
        }
    }
}
