//! Configures TLS 1.3 with certificates on both sides and without server names.
//!
//! The web's rules for names don't fit nodes, which may not know which node they dial. The identity in the certificate
//! is checked after the handshake, so that a refusal can contain the reason.

use std::sync::Arc;
use std::time::Duration;

use quinn_proto::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::SigningKey;
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::config::INTERMEDIATES_MAX;
use crate::version::{HelloLayout, Versions};
use crate::{Credentials, hosted};

/// Creates the configuration for accepting connections.
pub(crate) fn server(credentials: &Credentials, versions: Versions) -> Result<QuicServerConfig, Error> {
    let provider = crypto_provider();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots(&credentials.authorities)?), Arc::clone(&provider))
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
    let verifier =
        Arc::new(WithHostedNodes { inner: verifier, algorithms: provider.signature_verification_algorithms });
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(credentials.chain(), credentials.key.clone_key())?;
    config.alpn_protocols = alpn(versions);
    // A resumed connection would skip the certificate check.
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    QuicServerConfig::try_from(config).map_err(|error| Error::General(error.to_string()))
}

/// Creates the configuration for dialling.
pub(crate) fn client(credentials: &Credentials, versions: Versions) -> Result<QuicClientConfig, Error> {
    let provider = crypto_provider();
    let verifier = SignedByAuthority {
        roots: roots(&credentials.authorities)?,
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(credentials.chain(), credentials.key.clone_key())?;
    config.alpn_protocols = alpn(versions);
    config.resumption = rustls::client::Resumption::disabled();
    QuicClientConfig::try_from(config).map_err(|error| Error::General(error.to_string()))
}

/// Returns the application protocols in order of preference.
fn alpn(versions: Versions) -> Vec<Vec<u8>> {
    HelloLayout::of(versions).map(|layout| layout.alpn().to_vec()).collect()
}

/// Returns the cryptography of all TLS connections. It is passed explicitly, because a process-wide default would
/// depend on which crate sets it first.
#[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms; see ADR 0021")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn roots(authorities: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone())?;
    }
    Ok(roots)
}

/// Returns a signer for a private key.
pub(crate) fn signing_key(key: &PrivateKeyDer<'_>) -> Result<Arc<dyn SigningKey>, Error> {
    rustls::crypto::ring::sign::any_supported_type(key)
}

/// Returns the wall clock time for checking certificates.
pub(crate) fn now() -> UnixTime {
    let ms = u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0);
    UnixTime::since_unix_epoch(Duration::from_millis(ms))
}

/// Adds missing intermediate authorities that this node knows, like openssl does, because a peer may know only the
/// root.
pub(crate) fn complete_chain(
    certificate: &CertificateDer<'_>,
    mut intermediates: Vec<CertificateDer<'static>>,
    authorities: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let names = |der: &CertificateDer<'_>| {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        Some((certificate.subject().as_raw().to_vec(), certificate.issuer().as_raw().to_vec()))
    };
    while intermediates.len() < INTERMEDIATES_MAX {
        let Some((_, issuer)) = names(intermediates.last().unwrap_or(certificate)) else { break };
        let is_next = |authority: &&CertificateDer<'static>| {
            // A self-signed certificate is a root, which peers either trust or don't.
            names(authority).is_some_and(|(subject, signer)| subject == issuer && subject != signer)
        };
        match authorities.iter().find(is_next) {
            Some(next) if !intermediates.contains(next) => intermediates.push(next.clone()),
            _ => break,
        }
    }
    intermediates
}

/// Checks that the certificate is valid now and signed by one of `roots`. Ignores names.
pub(crate) fn verify(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    let (certificate, intermediates) = hosted::authority_chain(certificate, intermediates, algorithms)?;
    let certificate = ParsedCertificate::try_from(certificate)?;
    verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, algorithms.all)
}

/// Accepts the client certificates that `inner` accepts, and those of their [hosted] nodes.
#[derive(Debug)]
struct WithHostedNodes {
    inner: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for WithHostedNodes {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (certificate, intermediates) = hosted::authority_chain(end_entity, intermediates, self.algorithms)?;
        self.inner.verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Accepts every server certificate that is valid now and signed by the authority.
#[derive(Debug)]
struct SignedByAuthority {
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for SignedByAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify(end_entity, intermediates, &self.roots, now, self.algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("tls 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
