//! The certificates of a connection.

use std::error::Error;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

/// Texts in the PEM format.
#[derive(Clone, Default)]
pub(crate) struct Tls {
    /// The only authorities that are trusted; without it, those of the system.
    pub(crate) ca: Option<String>,
    /// The client's certificate chain and its key.
    pub(crate) identity: Option<(String, String)>,
}

impl Tls {
    /// Reads files if there is no `ca`. The parser's errors are left out, because they quote lines of the key.
    pub(crate) fn config(&self) -> Result<ClientConfig, Box<dyn Error + Send + Sync>> {
        let mut roots = RootCertStore::empty();
        match &self.ca {
            Some(ca) => certificates("ca", ca)?.into_iter().try_for_each(|certificate| roots.add(certificate))?,
            None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
        }

        let builder = ClientConfig::builder_with_provider(tiebeam_http::crypto_provider());
        let builder = builder.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        let Some((chain, key)) = &self.identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "`key` has no private key in PEM")?;
        Ok(builder.with_client_auth_cert(certificates("certificate", chain)?, key)?)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("`{setting}` has no certificate in PEM")]
struct NoCertificate {
    setting: &'static str,
}

fn certificates(setting: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, NoCertificate> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    found.ok().filter(|found| !found.is_empty()).ok_or(NoCertificate { setting })
}
