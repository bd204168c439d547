use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tiebeam_wire::Incarnation;

use crate::DenyList;
use crate::ca::{self, AuthorityError};
use crate::certificate::{LeafCertificate, Serial, Validity};
use crate::identity::{Identity, IdentityError};
use crate::partition_count::PartitionCount;
use crate::pem::{self, PemError};
use crate::tier::Tier;
use crate::version::Versions;
use crate::{Datagrams, tls};

/// The maximum number of authorities that a node trusts.
pub const AUTHORITIES_MAX: usize = 8;

/// The maximum number of intermediate authorities between a node's certificate and the trusted one.
pub const INTERMEDIATES_MAX: usize = 4;

/// The names of the three parts of credentials in error messages.
const AUTHORITY: &str = "authority";
const CERTIFICATE: &str = "certificate";
const KEY: &str = "key";

/// The minimum size of a cookie in bytes.
pub const COOKIE_BYTES_MIN: usize = 16;

/// A secret that all nodes of a cluster share. It protects in addition to certificates: for example, it keeps the
/// nodes of a test cluster out of a production cluster with the same authority.
#[derive(Clone, PartialEq, Eq)]
pub struct Cookie(Vec<u8>);

impl Cookie {
    /// Creates a cookie from a secret.
    ///
    /// # Errors
    /// [`CookieTooShort`] below 16 bytes.
    pub fn new(secret: impl Into<Vec<u8>>) -> Result<Self, CookieTooShort> {
        let secret = secret.into();
        if secret.len() < COOKIE_BYTES_MIN { Err(CookieTooShort { size: secret.len() }) } else { Ok(Self(secret)) }
    }

    pub(crate) fn secret(&self) -> &[u8] {
        &self.0
    }
}

/// Omits the secret.
impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cookie(..)")
    }
}

/// Reports that a cookie is so short that it could be guessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cookie has {size} bytes, fewer than {COOKIE_BYTES_MIN}")]
pub struct CookieTooShort {
    /// Its size in bytes.
    pub size: usize,
}

/// A node's certificate and private key, and the authorities that it trusts: usually one, or two while the nodes
/// change from one authority to another.
///
/// If an intermediate authority has signed the certificate, its own certificate must follow in the same file or be in
/// the file of the authorities.
pub struct Credentials {
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// The node's certificate.
    pub(crate) certificate: CertificateDer<'static>,
    /// The authorities between the node's certificate and the trusted one, which are sent to peers.
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    pub(crate) leaf: LeafCertificate,
}

/// Returns how far the cluster trusts the bearer of `credentials`.
#[must_use]
pub const fn trust_of(credentials: &Credentials) -> crate::Trust {
    credentials.trust()
}

impl Credentials {
    /// Reads three PEM files.
    ///
    /// # Errors
    /// [`CredentialsError`] with the file, or with the problem of the certificate.
    pub fn load(authority: &Path, certificate: &Path, key: &Path) -> Result<Self, CredentialsError> {
        let read = |path: &Path| {
            std::fs::read(path).map_err(|source| CredentialsError::Read { path: path.to_owned(), source })
        };
        let credentials = Self::from_pem(&read(authority)?, &read(certificate)?, &read(key)?);
        credentials.map_err(|error| match error {
            CredentialsError::Text { what, cause } => {
                let path = match what {
                    AUTHORITY => authority,
                    CERTIFICATE => certificate,
                    _ => key,
                };
                CredentialsError::File { path: path.to_owned(), what, cause }
            }
            error => error,
        })
    }

    /// Parses three PEM texts: one or more authorities; the node's certificate, followed by intermediate authorities
    /// if there are any; and a private key in PKCS#8, PKCS#1 or SEC1.
    ///
    /// # Errors
    /// [`CredentialsError`] with the text, or with the problem of the certificate.
    pub fn from_pem(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, CredentialsError> {
        let pem = |what| move |cause| CredentialsError::Text { what, cause };
        let authorities = pem::certificates(authority).map_err(pem(AUTHORITY))?;
        if authorities.len() > AUTHORITIES_MAX {
            return Err(CredentialsError::Authorities(authorities.len()));
        }

        let mut chain = pem::certificates(certificate).map_err(pem(CERTIFICATE))?;
        if chain.len() > 1 + INTERMEDIATES_MAX {
            return Err(CredentialsError::Intermediates(chain.len() - 1));
        }

        let key = pem::private_key(key).map_err(pem(KEY))?;
        tls::signing_key(&key).map_err(|_| CredentialsError::Key)?;

        // It is usually the first one.
        let own = chain.iter().position(|certificate| LeafCertificate::parse(certificate).is_ok()).unwrap_or(0);
        let certificate = chain.remove(own);
        let leaf = LeafCertificate::parse(&certificate)?;

        let intermediates = tls::complete_chain(&certificate, chain, &authorities);
        let credentials = Self { authorities, certificate, intermediates, key, leaf };
        tls::server(&credentials, Versions::OURS).map_err(CredentialsError::Unusable)?;
        Ok(credentials)
    }

    /// Checks whether peers that trust the same authorities accept the certificate now.
    ///
    /// # Errors
    /// The reason for which they would refuse it.
    pub fn check_authority(&self) -> Result<(), rustls::Error> {
        let roots = tls::roots(&self.authorities)?;
        let algorithms = tls::crypto_provider().signature_verification_algorithms;
        tls::verify(&self.certificate, &self.intermediates, &roots, tls::now(), algorithms)
    }

    /// Creates a request (PKCS#10, DER) to sign the key again. It contains no identity.
    ///
    /// # Errors
    /// [`AuthorityError::Certificate`] if the key can't sign a request.
    #[doc(hidden)]
    pub fn request(&self) -> Result<Vec<u8>, AuthorityError> {
        ca::request_of(&self.key)
    }

    /// Issues a key and a chain of certificates for a [hosted node](crate::hosted) of this one.
    ///
    /// # Errors
    /// [`AuthorityError::Certificate`] if the key can't sign a certificate.
    #[doc(hidden)]
    pub fn issue_hosted(&self, identity: Identity) -> Result<ca::Issued, AuthorityError> {
        let mut issued = ca::issue_hosted(identity, &self.leaf, &self.key)?;
        issued.certificate += &pem::encode(&self.chain());
        Ok(issued)
    }

    /// Returns how far the cluster trusts the bearer of the certificate.
    pub(crate) const fn trust(&self) -> crate::Trust {
        self.leaf.trust
    }

    /// Returns the trusted authorities in PEM.
    #[must_use]
    #[doc(hidden)]
    pub fn authorities_pem(&self) -> String {
        pem::encode(&self.authorities)
    }

    /// Returns the certificates that a node sends: its own, then the intermediate authorities.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        std::iter::once(&self.certificate).chain(&self.intermediates).cloned().collect()
    }

    /// Returns the identity in the certificate.
    #[must_use]
    #[doc(hidden)]
    pub const fn identity(&self) -> &Identity {
        &self.leaf.identity
    }

    /// Returns whether `other` contains the same certificates and authorities.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.certificate == other.certificate
            && self.intermediates == other.intermediates
            && self.authorities == other.authorities
    }

    /// Returns the serial number of the certificate.
    #[must_use]
    #[doc(hidden)]
    pub const fn serial(&self) -> &Serial {
        &self.leaf.serial
    }

    /// Returns the period in which the certificate is valid.
    #[must_use]
    #[doc(hidden)]
    pub const fn validity(&self) -> Validity {
        self.leaf.validity
    }
}

impl Clone for Credentials {
    fn clone(&self) -> Self {
        Self {
            authorities: self.authorities.clone(),
            certificate: self.certificate.clone(),
            intermediates: self.intermediates.clone(),
            key: self.key.clone_key(),
            leaf: self.leaf.clone(),
        }
    }
}

/// Omits the private key.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("identity", &self.leaf.identity).finish_non_exhaustive()
    }
}

/// Describes why credentials were refused.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CredentialsError {
    /// A file can't be read.
    #[error("file {path} can't be read")]
    Read {
        /// The path for which the operating system has reported the error.
        path: PathBuf,
        /// The error of the file system.
        #[source]
        source: std::io::Error,
    },
    /// A text doesn't contain the required item.
    #[error("{what}: {cause}")]
    Text {
        /// `authority`, `certificate` or `key`.
        what: &'static str,
        /// What is wrong with the text.
        cause: PemError,
    },
    /// A file doesn't contain the required item.
    #[error("{what} file {} can't be used: {cause}", path.display())]
    File {
        /// The path of the file with the wrong content.
        path: PathBuf,
        /// `authority`, `certificate` or `key`.
        what: &'static str,
        /// What is wrong with the content.
        cause: PemError,
    },
    /// No longer returned: [`CredentialsError::Text`] and [`CredentialsError::File`] have replaced it.
    #[error("{0} is not in PEM")]
    Pem(&'static str),
    /// The text contains too many authorities.
    #[error("authority file has {0} certificates, expected 1 to {AUTHORITIES_MAX}")]
    Authorities(usize),
    /// There are too many intermediate authorities.
    #[error("certificate file has {0} certificates after the node's own, expected at most {INTERMEDIATES_MAX}")]
    Intermediates(usize),
    /// The type of the private key isn't supported.
    #[error(
        "private key is of a kind that isn't supported; expected Ed25519, ECDSA on P-256 or P-384, \
         or RSA of 2,048 to 8,192 bits"
    )]
    Key,
    /// The certificate doesn't name a node.
    #[error("certificate names no node")]
    Identity(#[from] IdentityError),
    /// The parts are valid, but the key belongs to another certificate, or an authority is not a certificate authority.
    #[error("certificate, key and authority can't be used together")]
    Unusable(#[source] rustls::Error),
}

/// Configures an endpoint.
#[derive(Clone, Debug)]
pub struct Config {
    /// The UDP address to which the socket is bound. Port 0 selects any free port.
    pub listen: SocketAddr,
    /// The address that peers dial; port 0 stands for the bound port. Default: the bound address, which must then name
    /// an interface.
    pub advertise: Option<SocketAddr>,
    /// The incarnation of this node.
    pub incarnation: Incarnation,
    /// This node's identity and the authorities that it trusts.
    pub credentials: Credentials,
    /// The cluster's secret.
    pub cookie: Cookie,
    /// The former secret, which is accepted from peers while nodes change to the new one.
    pub cookie_previous: Option<Cookie>,
    /// The initial deny list. Default empty; [`Endpoint::revoke`](crate::Endpoint::revoke) adds entries.
    pub denied: DenyList,
    /// A connection is lost after this time without a packet from the peer. Default 3 s. The smaller value of both
    /// sides applies, plus up to one [`Config::keep_alive_interval`].
    pub idle_timeout: Duration,
    /// How often a packet is sent on an idle connection. Default 750 ms. A dead peer is detected at most one such
    /// interval plus one [`Config::idle_timeout`] later.
    pub keep_alive_interval: Duration,
    /// How long the handshake of a peer may take, from its first packet. Default 5 s; then it is refused.
    pub handshake_timeout: Duration,
    /// The maximum number of concurrent incoming handshakes. Default 64; further ones are dropped without a response
    /// and retry. When more than half are in use, a client must prove that it receives packets at its address. One
    /// address can't have more than a quarter of them.
    pub handshakes_max: usize,
    /// The maximum size of the data that waits in one lane; at least one frame is always accepted. Default 32 MiB. The
    /// connection is closed when it is exceeded.
    pub lane_bytes_max: usize,
    /// The maximum number of requests to one peer that are running or waiting. Default 4,096; further ones fail as
    /// overloaded.
    pub requests_max: usize,
    /// The requested size of the kernel's UDP buffers in bytes, for each direction. Default 8 MiB. The endpoint logs a
    /// warning if the kernel grants less.
    pub socket_buffer_bytes: usize,
    /// The subsystems of this node's program. Default: all.
    pub tier: Tier,
    /// Nodes with another number are refused. Default 16.
    pub workflow_partitions: PartitionCount,
    /// Whether this edge tells its peers that it may disappear without notice. Default false.
    pub is_temporary: bool,
    /// Replaces the UDP socket, for simulation. Default: a socket is bound.
    pub datagrams: Option<Arc<dyn Datagrams>>,
}

impl Config {
    /// Returns a configuration that listens on `listen`, with all defaults.
    #[must_use]
    pub const fn new(listen: SocketAddr, incarnation: Incarnation, credentials: Credentials, cookie: Cookie) -> Self {
        Self {
            listen,
            advertise: None,
            incarnation,
            credentials,
            cookie,
            cookie_previous: None,
            denied: DenyList::EMPTY,
            idle_timeout: Duration::from_secs(3),
            keep_alive_interval: Duration::from_millis(750),
            handshake_timeout: Duration::from_secs(5),
            handshakes_max: 64,
            lane_bytes_max: 32 * 1024 * 1024,
            requests_max: 4096,
            socket_buffer_bytes: 8 * 1024 * 1024,
            tier: Tier::Node,
            workflow_partitions: PartitionCount::DEFAULT,
            is_temporary: false,
            datagrams: None,
        }
    }
}
