//! Closes a connection when a certificate of either side expires or the peer is revoked.
//!
//! A node whose certificate was replaced sends the new one to each peer on the handshake's stream, which stays open
//! for this purpose. It signs this connection's exported keying material with the new key, as exported authenticators
//! do (RFC 9261). The connection then lasts until the new certificate expires, without an effect on its other streams.
//! A peer without [`Features::RENEWAL`] is dialled again shortly before the old certificate expires.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use tiebeam_wire::Instant;
use tiebeam_world::lock;

use crate::certificate::LeafCertificate;
use crate::close::close;
use crate::config::INTERMEDIATES_MAX;
use crate::hello::{Binding, ConnectionEnd};
use crate::local_node::{HandshakeConfig, LocalNode};
use crate::quic::{Connection, RecvStream, SendStream};
use crate::refusal::{Reason, Refusal};
use crate::version::{AgreedProtocol, Features};
use crate::{Credentials, Identity, IdentityError, tls};

/// Message type: a new certificate.
const RENEW: u8 = 1;
/// Message type: a new certificate with intermediate authorities, for peers with [`Features::CHAINS`].
const RENEW_CHAIN: u8 = 2;
/// The maximum size of a message after its length, in bytes.
const MESSAGE_BYTES_MAX: usize = 32 * 1024;
/// The same limit for peers without [`Features::CHAINS`].
const MESSAGE_BYTES_MAX_WITHOUT_CHAINS: usize = 8 * 1024;
/// Prefix of the signed data, so that the signature can't be used for anything else.
const LABEL: &[u8] = b"tiebeam-renewal-v1";
/// Connections without renewal end at random moments within this time before their certificate expires, but at most in
/// its last twentieth. Otherwise a node would lose all its peers at once, and dial all of them at once.
const EARLY_END_MAX: Duration = Duration::from_secs(300);

/// Describes why a peer's new certificate is refused. The connection is closed with this text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidRenewal {
    #[error("message has {size} bytes, more than {}", MESSAGE_BYTES_MAX)]
    TooLarge { size: usize },
    #[error("only one of the peer's two certificates is confined")]
    OtherTrust,
    #[error("renewal is truncated")]
    Truncated,
    #[error("message has unknown kind {kind}")]
    UnknownKind { kind: u8 },
    #[error("{error}")]
    Authorities { error: rustls::Error },
    #[error("renewal: {error}")]
    Untrusted { error: rustls::Error },
    #[error("renewal isn't signed by its certificate's key for this connection")]
    WrongSignature,
    #[error(transparent)]
    NoIdentity(IdentityError),
    #[error("{peer} renews with a certificate of {named}")]
    OtherIdentity { peer: Box<Identity>, named: Box<Identity> },
}

pub(crate) struct CertificateWatcher {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) connection: Connection,
    pub(crate) send: SendStream,
    pub(crate) recv: RecvStream,
    pub(crate) binding: Binding,
    pub(crate) end: ConnectionEnd,
    pub(crate) agreed: AgreedProtocol,
    /// The credentials that this node last sent on this connection.
    pub(crate) handshake_config: Arc<HandshakeConfig>,
    /// The certificate that the peer last sent.
    pub(crate) peer: Arc<Mutex<LeafCertificate>>,
    /// Why this node closed the connection, if it did.
    pub(crate) ended: Arc<OnceLock<Refusal>>,
}

impl CertificateWatcher {
    /// Runs until the connection has ended.
    pub(crate) async fn run(mut self) {
        let mut denied = self.local.denied.subscribe();
        let mut current = self.local.current.subscribe();
        // Changes between the handshake and now must be processed, too.
        denied.mark_changed();
        current.mark_changed();

        let mut inbox = Some(BytesMut::new());
        let mut theirs = self.leaf().validity.end();
        let mut ours = self.handshake_config.credentials.leaf.validity.end();

        loop {
            tokio::select! {
                _ = self.connection.closed() => return,
                () = tiebeam_world::sleep_until(theirs) => return self.expired("certificate of the peer", &self.leaf()),
                () = tiebeam_world::sleep_until(ours) => {
                    return self.expired("certificate that the peer knows", &self.handshake_config.credentials.leaf);
                }
                // The sender lives as long as `self`.
                _ = denied.changed() => {
                    let refused = denied.borrow_and_update().denies(&self.leaf(), self.local.first_epoch());
                    if let Some(refusal) = refused {
                        return self.close(refusal.reason, &refusal.detail);
                    }
                }
                _ = current.changed() => {
                    let latest = Arc::clone(&current.borrow_and_update());
                    match self.send_renewal(latest, ours).await {
                        Some(end) => ours = end,
                        None => return self.close(Reason::TooSlow, "peer doesn't read the new certificate"),
                    }
                }
                message = next_message(&mut self.recv, &mut inbox) => match message {
                    Ok(message) => match self.handle_renewal(&message) {
                        Ok(end) => {
                            theirs = end;
                            denied.mark_changed();
                        }
                        Err(error) => return self.close(Reason::Protocol, &error.to_string()),
                    },
                    Err(error) => return self.close(Reason::Protocol, &error.to_string()),
                },
            }
        }
    }

    /// Sends a new certificate to the peer. Returns when the connection ends unless something else happens, or `None`
    /// if the peer doesn't read the message: waiting for it would block all other checks.
    async fn send_renewal(&mut self, latest: Arc<HandshakeConfig>, ours: Instant) -> Option<Instant> {
        let leaf = &latest.credentials.leaf;
        if *leaf == self.handshake_config.credentials.leaf {
            return Some(ours);
        }

        if !self.agreed.features.contains(Features::RENEWAL) {
            let left = ours.since(tiebeam_world::now());
            let spread = EARLY_END_MAX.min(left / 20);
            let early = spread.mul_f64(f64::from(u32::try_from(tiebeam_world::random() >> 32).unwrap_or(0)) / 4.3e9);
            tracing::debug!(
                peer = %self.leaf().identity,
                ?left,
                "peer can't take a new certificate, so the connection ends early"
            );
            return Some(tiebeam_world::now() + left.saturating_sub(early));
        }

        let message = match encode_renewal(&latest.credentials, &self.binding, self.end, self.agreed.features) {
            Ok(message) => message,
            Err(error) => {
                tracing::error!(peer = %self.leaf().identity, %error, "new certificate can't be sent");
                return Some(ours);
            }
        };

        let written = tiebeam_world::timeout(self.local.config.handshake_timeout, self.send.write_all(&message)).await;
        match written {
            Ok(Ok(())) => {
                let end = leaf.validity.end();
                self.handshake_config = latest;
                Some(end)
            }
            // The connection has ended, or the peer has finished the stream. Then the old certificate remains in
            // effect.
            Ok(Err(error)) => {
                tracing::debug!(peer = %self.leaf().identity, %error, "new certificate not sent, the old one remains");
                Some(ours)
            }
            Err(_) => None,
        }
    }

    /// Handles a message of the peer. Returns when its new certificate expires.
    fn handle_renewal(&self, message: &[u8]) -> Result<Instant, InvalidRenewal> {
        let leaf = self.leaf();
        let authorities = &self.local.current.borrow().credentials.authorities;
        let other = match self.end {
            ConnectionEnd::Dialler => ConnectionEnd::Acceptor,
            ConnectionEnd::Acceptor => ConnectionEnd::Dialler,
        };

        let new = decode_renewal(message, authorities, &self.binding, other)?;
        if new.identity != leaf.identity {
            return Err(InvalidRenewal::OtherIdentity { peer: Box::new(leaf.identity), named: Box::new(new.identity) });
        }
        if new.trust != leaf.trust {
            return Err(InvalidRenewal::OtherTrust);
        }

        tracing::info!(peer = %new.identity, serial = %new.serial, "peer has a new certificate");
        let end = new.validity.end();
        *lock(&self.peer) = new;
        Ok(end)
    }

    fn leaf(&self) -> LeafCertificate {
        lock(&self.peer).clone()
    }

    fn expired(&self, whose: &str, leaf: &LeafCertificate) {
        self.close(Reason::Expired, &format!("{whose} has expired: {} of {}", leaf.serial, leaf.identity));
    }

    fn close(&self, reason: Reason, detail: &str) {
        tracing::warn!(peer = %self.leaf().identity, %reason, detail, "closed the connection to a peer");
        close(&self.connection, &self.ended, reason, detail);
    }
}

/// Waits for the next message. Cancel safe: the received part is in `inbox`, which is `None` after the peer has
/// finished the stream, as older nodes do.
async fn next_message(recv: &mut RecvStream, inbox: &mut Option<BytesMut>) -> Result<Vec<u8>, InvalidRenewal> {
    loop {
        let Some(bytes) = inbox else { return std::future::pending().await };
        if let Some(message) = take_message(bytes)? {
            return Ok(message);
        }
        match recv.read_chunk(MESSAGE_BYTES_MAX).await {
            Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
            Ok(None) | Err(_) => *inbox = None,
        }
    }
}

/// Removes the next message, `[length u16][body]`, from `bytes` if it is complete.
pub(crate) fn take_message(bytes: &mut BytesMut) -> Result<Option<Vec<u8>>, InvalidRenewal> {
    let Some(length) = bytes.first_chunk::<2>() else { return Ok(None) };
    let size = usize::from(u16::from_be_bytes(*length));
    if size > MESSAGE_BYTES_MAX {
        return Err(InvalidRenewal::TooLarge { size });
    }
    if bytes.len() < 2 + size {
        return Ok(None);
    }
    bytes.advance(2);
    Ok(Some(bytes.split_to(size).to_vec()))
}

/// Encodes a renewal: `[length u16][type][scheme u16][signature length u16][signature]`, followed by the certificate,
/// or, in a chain, by each certificate with its length as u16, the node's own first.
fn encode_renewal(
    credentials: &Credentials,
    binding: &Binding,
    end: ConnectionEnd,
    features: Features,
) -> Result<Vec<u8>, rustls::Error> {
    let key = tls::signing_key(&credentials.key)?;
    let schemes = tls::crypto_provider().signature_verification_algorithms.supported_schemes();
    let signer = key
        .choose_scheme(&schemes)
        .ok_or_else(|| rustls::Error::General("key supports no signature scheme".to_owned()))?;
    let signature = signer.sign(&signed_data(&credentials.certificate, binding, end))?;

    let too_large = || rustls::Error::General("certificate is too large for a renewal message".to_owned());
    let length = |bytes: &[u8]| u16::try_from(bytes.len()).map(u16::to_be_bytes).map_err(|_| too_large());
    let has_chain = !credentials.intermediates.is_empty() && features.contains(Features::CHAINS);
    let mut body = vec![if has_chain { RENEW_CHAIN } else { RENEW }];
    body.extend(u16::from(signer.scheme()).to_be_bytes());
    body.extend(length(&signature)?);
    body.extend(signature);

    if has_chain {
        for certificate in credentials.chain() {
            body.extend(length(&certificate)?);
            body.extend(certificate.as_ref());
        }
    } else {
        body.extend(credentials.certificate.as_ref());
    }

    let max = if features.contains(Features::CHAINS) { MESSAGE_BYTES_MAX } else { MESSAGE_BYTES_MAX_WITHOUT_CHAINS };
    if body.len() > max {
        return Err(too_large());
    }
    Ok([&length(&body)?[..], &body].concat())
}

/// Decodes a renewal. The certificate must be valid now and signed by one of `authorities`, and its key must have
/// signed this side of this connection.
pub(crate) fn decode_renewal(
    message: &[u8],
    authorities: &[CertificateDer<'static>],
    binding: &Binding,
    end: ConnectionEnd,
) -> Result<LeafCertificate, InvalidRenewal> {
    let (head, rest) = message.split_first_chunk::<5>().ok_or(InvalidRenewal::Truncated)?;
    let [kind, scheme @ .., l0, l1] = *head;
    let size = usize::from(u16::from_be_bytes([l0, l1]));
    let mut chain = match kind {
        RENEW => vec![CertificateDer::from(rest.get(size..).ok_or(InvalidRenewal::Truncated)?)],
        RENEW_CHAIN => {
            read_chain(rest.get(size..).ok_or(InvalidRenewal::Truncated)?).ok_or(InvalidRenewal::Truncated)?
        }
        _ => return Err(InvalidRenewal::UnknownKind { kind }),
    };

    let signature = &rest[..size];
    let certificate = chain.remove(0);
    let roots = tls::roots(authorities).map_err(|error| InvalidRenewal::Authorities { error })?;
    let algorithms = tls::crypto_provider().signature_verification_algorithms;
    let verified = tls::verify(&certificate, &chain, &roots, tls::now(), algorithms);
    verified.map_err(|error| InvalidRenewal::Untrusted { error })?;

    let scheme = SignatureScheme::from(u16::from_be_bytes(scheme));
    if !is_signed(&certificate, &signed_data(&certificate, binding, end), scheme, signature, algorithms) {
        return Err(InvalidRenewal::WrongSignature);
    }
    LeafCertificate::parse(&certificate).map_err(InvalidRenewal::NoIdentity)
}

/// Decodes certificates with their lengths: at least one, and no more than a node may have.
fn read_chain(mut bytes: &[u8]) -> Option<Vec<CertificateDer<'_>>> {
    let mut chain = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<2>() {
        let (certificate, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
        chain.push(CertificateDer::from(certificate));
        bytes = rest;
    }
    (bytes.is_empty() && (1..=1 + INTERMEDIATES_MAX).contains(&chain.len())).then_some(chain)
}

fn is_signed(
    certificate: &CertificateDer<'_>,
    message: &[u8],
    scheme: SignatureScheme,
    signature: &[u8],
    algorithms: WebPkiSupportedAlgorithms,
) -> bool {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return false };
    let known = algorithms.mapping.iter().filter(|(known, _)| *known == scheme).flat_map(|(_, algorithms)| *algorithms);
    known.into_iter().any(|algorithm| certificate.verify_signature(*algorithm, message, signature).is_ok())
}

fn signed_data(certificate: &CertificateDer<'_>, binding: &Binding, end: ConnectionEnd) -> Vec<u8> {
    [LABEL, &binding.to_bytes(end), &Sha256::digest(certificate)].concat()
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{NodeId, Role};

    use super::*;
    use crate::ca::Authority;

    fn binding() -> Binding {
        Binding { dialler: NodeId(2), acceptor: NodeId(1), exporter: [7; 32] }
    }

    fn credentials(authority: &Authority) -> Credentials {
        let identity = Identity { node: NodeId(2), name: "bob".into(), role: Role::Edge, cluster: "skies".into() };
        let issued = authority.issue(identity).unwrap();
        let certificate = issued.certificate.as_bytes();
        let key = issued.key.as_bytes();
        Credentials::from_pem(authority.pem().as_bytes(), certificate, key).unwrap()
    }

    fn check(
        message: &[u8],
        credentials: &Credentials,
        binding: &Binding,
        end: ConnectionEnd,
    ) -> Result<LeafCertificate, String> {
        decode_renewal(&message[2..], &credentials.authorities, binding, end).map_err(|error| error.to_string())
    }

    #[test]
    fn renewal_is_valid_only_for_its_connection_and_side() {
        let authority = Authority::ephemeral("skies").unwrap();
        let credentials = credentials(&authority);
        let message = encode_renewal(&credentials, &binding(), ConnectionEnd::Dialler, Features::OURS).unwrap();
        assert_eq!(check(&message, &credentials, &binding(), ConnectionEnd::Dialler), Ok(credentials.leaf.clone()));
        let refused = |binding, end| check(&message, &credentials, &binding, end).unwrap_err();
        let text = "renewal isn't signed by its certificate's key for this connection";
        assert_eq!(refused(binding(), ConnectionEnd::Acceptor), text);
        assert_eq!(refused(Binding { exporter: [8; 32], ..binding() }, ConnectionEnd::Dialler), text);
        assert_eq!(refused(Binding { acceptor: NodeId(3), ..binding() }, ConnectionEnd::Dialler), text);
    }

    #[test]
    fn renewal_with_another_authority_or_another_key_is_refused() {
        let ours = Authority::ephemeral("skies").unwrap();
        let theirs = Authority::ephemeral("skies").unwrap();
        let good = credentials(&ours);
        let foreign = credentials(&theirs);
        let message = encode_renewal(&foreign, &binding(), ConnectionEnd::Dialler, Features::OURS).unwrap();
        assert!(check(&message, &good, &binding(), ConnectionEnd::Dialler).unwrap_err().contains("certificate"));
        // This uses a certificate that an attacker has observed, with a signature by another key.
        let stolen = Credentials { key: credentials(&ours).key, ..good.clone() };
        let message = encode_renewal(&stolen, &binding(), ConnectionEnd::Dialler, Features::OURS).unwrap();
        assert!(check(&message, &good, &binding(), ConnectionEnd::Dialler).unwrap_err().contains("isn't signed"));
    }

    #[test]
    fn messages_are_split_by_length_and_limited_in_size() {
        let mut bytes = BytesMut::from(&[0, 2, 7, 8, 0, 1][..]);
        assert_eq!(take_message(&mut bytes).unwrap(), Some(vec![7, 8]));
        assert_eq!(take_message(&mut bytes).unwrap(), None);
        bytes.extend_from_slice(&[9]);
        assert_eq!(take_message(&mut bytes).unwrap(), Some(vec![9]));
        let mut bytes = BytesMut::from(&[0xff, 0xff][..]);
        assert!(take_message(&mut bytes).is_err());
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bytes_are_refused_without_a_panic(bytes: Vec<u8>) {
            let authority = Authority::ephemeral("skies").unwrap();
            let credentials = credentials(&authority);
            let decoded = decode_renewal(&bytes, &credentials.authorities, &binding(), ConnectionEnd::Dialler);
            proptest::prop_assert!(decoded.is_err());
        }
    }
}
