//! Decides which certificates of servers are trusted.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// A file with certificate authorities can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CaFileError {
    /// The file can't be read as PEM.
    #[error(transparent)]
    Read(#[from] pem::Error),
    /// One of its certificates is invalid.
    #[error(transparent)]
    Certificate(#[from] Error),
    /// The file has no certificate.
    #[error("it has no certificate in PEM")]
    Empty,
}

/// Returns the cryptography of connections to other systems.
#[must_use]
#[allow(deprecated, reason = "rustls warns that ring has no post-quantum algorithms; see ADR 0021")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The certificate authorities by which a client verifies the certificates of servers.
#[derive(Debug)]
pub struct Trust {
    roots: RootCertStore,
    /// The certificates of the CA file. A server may present one of them as its own.
    named: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Begins with no authority.
    #[must_use]
    pub fn nobody() -> Self {
        let algorithms = crypto_provider().signature_verification_algorithms;
        Self { roots: RootCertStore::empty(), named: Vec::new(), algorithms }
    }

    pub(crate) fn system_only() -> Self {
        let mut trust = Self::nobody();
        trust.add_system();
        if trust.roots.is_empty() {
            tracing::warn!(
                "this machine has no certificate authorities, so requests to https:// will fail; hint: install \
                 ca-certificates, or set SSL_CERT_FILE"
            );
        }
        trust
    }

    /// Adds the authorities of this machine, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    ///
    /// A machine may have no authorities, or unreadable ones. That is no error, since a CA file may be enough.
    pub fn add_system(&mut self) {
        self.roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }

    /// Adds the authorities in a PEM file, which may also hold the self-signed certificate of a server.
    ///
    /// # Errors
    /// Returns [`CaFileError`].
    pub fn add_file(&mut self, path: &Path) -> Result<(), CaFileError> {
        let certificates = CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>()?;
        if certificates.is_empty() {
            return Err(CaFileError::Empty);
        }
        for certificate in certificates {
            self.roots.add(certificate.clone())?;
            self.named.push(certificate);
        }
        Ok(())
    }

    pub(crate) fn into_config(self) -> ClientConfig {
        ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("ring has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth()
    }
}

/// Verifies as rustls does, with one exception. `openssl req -x509` marks a self-signed certificate as an authority,
/// and rustls lets no server present such a one. It is accepted here if the CA file has exactly that certificate.
impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, self.algorithms.all) {
            // The period of validity is checked before this error can occur.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
                    && self.named.iter().any(|named| named == end_entity) => {}
            verified => verified?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// Fails if the exception for self-signed certificates also admits an expired one, another name or another key.
    #[test]
    fn self_signed_authority_is_accepted_only_as_itself() {
        let issue = || {
            let mut parameters = CertificateParams::new(["core-1".to_owned()]).unwrap();
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters.not_after = date_time_ymd(2030, 1, 1);
            parameters.self_signed(&KeyPair::generate().unwrap()).unwrap()
        };
        let named = issue();
        let other = issue();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), named.pem()).unwrap();
        let mut trust = Trust::nobody();
        trust.add_file(file.path()).unwrap();
        let accepts = |certificate: &rcgen::Certificate, name: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_hours((year - 1970) * 365 * 24));
            trust.verify_server_cert(certificate.der(), &[], &name.try_into().unwrap(), &[], now).is_ok()
        };
        assert!(accepts(&named, "core-1", 2026));
        assert!(
            !accepts(&named, "core-1", 2031) && !accepts(&named, "core-2", 2026) && !accepts(&other, "core-1", 2026)
        );
    }
}
