//! Loads the certificate for encrypted connections, and reads those of clients.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection};
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tiebeam_net::{Identity, Serial};
use tiebeam_wire::Role;
use tiebeam_world::{error_chain, lock};
use tokio_rustls::TlsAcceptor;

/// How often a listener looks whether the files have changed.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// A certificate with its key, with which a listener encrypts all connections. The listener reads the files again when
/// they change. Cheap to clone.
#[derive(Clone)]
pub struct Tls {
    files: Arc<Files>,
    acceptor: Arc<Mutex<TlsAcceptor>>,
}

struct Files {
    certificate: PathBuf,
    key: PathBuf,
    authorities: Option<PathBuf>,
}

/// Hides the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

/// Why a certificate can't be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file can't be read, or lacks the expected content.
    #[error("{} has no {what} in PEM format", path.display())]
    File {
        /// The file that was given for the certificate, the key or the authorities.
        path: PathBuf,
        /// What the file should have: `certificate` or `private key`.
        what: &'static str,
        /// Why the file can't be read or parsed.
        #[source]
        source: pem::Error,
    },
    /// The certificate and the key don't belong together, or are of a kind that isn't supported.
    #[error("certificate {} can't be used with its key", path.display())]
    Unusable {
        /// The certificate's file.
        path: PathBuf,
        /// Why rustls refuses the pair.
        #[source]
        source: rustls::Error,
    },
    /// The file with the authorities of clients has a certificate that can't be one.
    #[error("{} can't be used to verify the certificates of clients: {reason}", path.display())]
    Authority {
        /// The file that was given for the authorities of clients.
        path: PathBuf,
        /// Why rustls refuses its certificates.
        reason: String,
    },
}

impl Tls {
    /// Reads a private key, and a certificate that is followed by those of its intermediate authorities.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        Self::load_with_client_authorities(certificate, key, None)
    }

    /// As [`Tls::load`]. Clients may sign in with a certificate that one of `authorities` has issued.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn load_with_client_authorities(
        certificate: &Path,
        key: &Path,
        authorities: Option<&Path>,
    ) -> Result<Self, TlsError> {
        let files =
            Files { certificate: certificate.into(), key: key.into(), authorities: authorities.map(Into::into) };
        Ok(Self { acceptor: Arc::new(Mutex::new(files.load()?)), files: Arc::new(files) })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        lock(&self.acceptor).clone()
    }

    /// Uses new files for new connections. Never returns.
    pub(crate) async fn reload(self) {
        let mut known = None;
        loop {
            tiebeam_world::tick(RELOAD_INTERVAL).await;
            let files = Arc::clone(&self.files);
            let read = tiebeam_world::blocking(move || (files.contents(), files.load())).await;
            let Ok((contents, loaded)) = read else { continue };

            let is_new = known.as_ref() != Some(&contents);
            known = Some(contents);
            match loaded {
                Ok(acceptor) if is_new => {
                    tracing::debug!("Kafka's listener has read its certificates, and uses them for new connections");
                    *lock(&self.acceptor) = acceptor;
                }
                Err(error) if is_new => {
                    tracing::error!(error = error_chain(&error), "Kafka's listener keeps its old certificates");
                }
                _ => {}
            }
        }
    }
}

impl Files {
    fn contents(&self) -> Vec<Option<Vec<u8>>> {
        [&self.certificate, &self.key]
            .into_iter()
            .chain(&self.authorities)
            .map(|path| std::fs::read(path).ok())
            .collect()
    }

    fn load(&self) -> Result<TlsAcceptor, TlsError> {
        let certificate = &*self.certificate;
        let key = &*self.key;
        let authorities = self.authorities.as_deref();
        let chain = read_certificates(certificate)?;
        let no_key = |source| TlsError::File { path: key.to_owned(), what: "private key", source };
        let private = PrivateKeyDer::from_pem_file(key).map_err(no_key)?;

        let unusable = |source| TlsError::Unusable { path: certificate.to_owned(), source };
        #[allow(deprecated, reason = "newer versions of rustls warn that ring has no post-quantum algorithms")]
        let provider = tiebeam_net::crypto_provider();
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_safe_default_protocol_versions().map_err(unusable)?;

        let config = match authorities {
            None => config.with_no_client_auth(),
            Some(path) => {
                let invalid = |reason| TlsError::Authority { path: path.to_owned(), reason };
                let mut roots = RootCertStore::empty();
                for authority in read_certificates(path)? {
                    roots.add(authority).map_err(|error| invalid(error.to_string()))?;
                }
                // A client without a certificate can still sign in with a password.
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(roots.into(), provider).allow_unauthenticated();
                config.with_client_cert_verifier(verifier.build().map_err(|error| invalid(error.to_string()))?)
            }
        };
        Ok(TlsAcceptor::from(Arc::new(config.with_single_cert(chain, private).map_err(unusable)?)))
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let all = all.and_then(|all| if all.is_empty() { Err(pem::Error::NoItemsFound) } else { Ok(all) });
    all.map_err(|source| TlsError::File { path: path.to_owned(), what: "certificate", source })
}

/// The verified certificate of a client.
#[derive(Clone, Debug)]
pub(crate) struct ClientCertificate {
    /// The common name of its subject, under which the client has its rights.
    pub(crate) user: Arc<str>,
    pub(crate) serial: Serial,
}

impl ClientCertificate {
    /// Returns the certificate that the client has shown, if that has exactly one common name and isn't a node's.
    pub(crate) fn of(connection: &ServerConnection) -> Option<Self> {
        let der = connection.peer_certificates()?.first()?;
        if Identity::from_certificate(der).is_ok_and(|identity| identity.role != Role::Admin) {
            return None;
        }
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let [name] = certificate.subject().iter_common_name().collect::<Vec<_>>()[..] else { return None };
        Some(Self { user: name.as_str().ok()?.into(), serial: Serial::new(certificate.raw_serial()) })
    }
}
