//! Chooses among the certificates that a server has for single host names.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};

use tiebeam_world::{read_lock, write_lock};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;

/// Why the certificate of a host can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostCertificateError {
    /// The text lacks a certificate or a key. The parser's error isn't kept, since it may quote the key.
    #[error("expected a private key and certificates in PEM")]
    Text,
    /// The key isn't supported, or belongs to another certificate.
    #[error(transparent)]
    Key(#[from] tokio_rustls::rustls::Error),
}

/// The certificate of each host. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostCertificates(Arc<RwLock<BTreeMap<String, Arc<CertifiedKey>>>>);

/// Prefers a configured certificate that has the requested name, and then the certificate of that host.
#[derive(Debug)]
pub(crate) struct Resolver {
    /// Returns its first certificate if none has the name.
    pub(crate) configured: Option<Arc<dyn ResolvesServerCert>>,
    pub(crate) hosts: HostCertificates,
}

impl HostCertificates {
    pub(crate) fn set(&self, host: &str, text: &[u8]) -> Result<(), HostCertificateError> {
        let chain: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(text).collect();
        let chain = chain.map_err(|_| HostCertificateError::Text)?;
        let key = PrivateKeyDer::from_pem_slice(text).map_err(|_| HostCertificateError::Text)?;
        let certificate = CertifiedKey::from_der(chain, key, &tiebeam_net::crypto_provider())?;
        write_lock(&self.0).insert(host.to_owned(), Arc::new(certificate));
        Ok(())
    }

    pub(crate) fn remove(&self, host: &str) {
        write_lock(&self.0).remove(host);
    }

    pub(crate) fn is_empty(&self) -> bool {
        read_lock(&self.0).is_empty()
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let hosts = read_lock(&self.hosts.0);
        let of_host = hello.server_name().and_then(|name| hosts.get_key_value(name));
        let configured = self.configured.as_ref().and_then(|configured| configured.resolve(hello));
        match of_host {
            Some((host, own)) => configured.filter(|other| has_name(other, host)).or_else(|| Some(Arc::clone(own))),
            // The health checks of load balancers often name no host.
            None => configured.or_else(|| hosts.values().next().cloned()),
        }
    }
}

fn has_name(certificate: &CertifiedKey, host: &str) -> bool {
    let parsed = certificate.end_entity_cert().and_then(ParsedCertificate::try_from);
    parsed.is_ok_and(|parsed| ServerName::try_from(host).is_ok_and(|name| verify_server_name(&parsed, &name).is_ok()))
}
