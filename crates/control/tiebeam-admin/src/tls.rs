//! Encrypts the connections of a server with a certificate that can be replaced.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use tiebeam_net::ServerCertificate;
use tiebeam_world::lock;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ServerConfig, SupportedProtocolVersion};
use tokio_rustls::server::TlsStream;

use crate::tls_hosts::{HostCertificateError, HostCertificates, Resolver};

/// The first byte of every TLS connection: the type of a handshake record (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

static ADMIN_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];

/// Nobody controls the clients of a service, and some lack TLS 1.3, such as .NET on Windows 10.
static SERVICE_VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];

/// The certificates with which a server speaks HTTPS. Clones share them.
#[derive(Clone)]
pub struct Tls {
    current: Arc<Mutex<InUse>>,
    hosts: HostCertificates,
    offer: Offer,
}

/// The certificates for new connections, and the acceptor that presents them. They are replaced together.
struct InUse {
    certificates: Vec<ServerCertificate>,
    acceptor: TlsAcceptor,
}

/// What a client can choose in the handshake.
#[derive(Clone, Copy)]
struct Offer {
    versions: &'static [&'static SupportedProtocolVersion],
    protocols: &'static [&'static str],
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.certificates()).finish()
    }
}

/// A connection to an HTTPS address.
#[derive(Debug)]
pub enum Accepted {
    /// The handshake is complete.
    Encrypted(Box<TlsStream<TcpStream>>),
    /// The client began with something else than a handshake.
    Plain(TcpStream),
}

/// Marks a request that came over an encrypted connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encrypted;

impl Tls {
    /// Starts with `certificate`, for a server of HTTP/1 over TLS 1.3.
    #[must_use]
    pub fn new(certificate: ServerCertificate) -> Self {
        Self::with_offer(vec![certificate], Offer { versions: ADMIN_VERSIONS, protocols: &["http/1.1", "http/1.0"] })
    }

    /// Offers `protocols` by ALPN, over TLS 1.2 and 1.3. A client gets the first certificate that has the name for
    /// which it asks, or else that of [its host](Tls::set_for_host), or else the first of all. Without any
    /// certificate, handshakes fail.
    #[must_use]
    pub fn for_services(certificates: Vec<ServerCertificate>, protocols: &'static [&'static str]) -> Self {
        Self::with_offer(certificates, Offer { versions: SERVICE_VERSIONS, protocols })
    }

    fn with_offer(certificates: Vec<ServerCertificate>, offer: Offer) -> Self {
        let hosts = HostCertificates::default();
        Self { current: Arc::new(Mutex::new(with_acceptor(certificates, &hosts, offer))), hosts, offer }
    }

    /// Replaces the certificate for new connections. Open ones stay.
    pub fn set(&self, certificate: ServerCertificate) {
        self.set_all(vec![certificate]);
    }

    /// As [`Tls::set`], for several certificates.
    pub fn set_all(&self, certificates: Vec<ServerCertificate>) {
        *lock(&self.current) = with_acceptor(certificates, &self.hosts, self.offer);
    }

    /// Adds or replaces the certificate for the clients that ask for `host`. `pem` has the private key and the chain.
    ///
    /// # Errors
    /// If `pem` can't be used. The previous certificate then stays.
    pub fn set_for_host(&self, host: &str, pem: &[u8]) -> Result<(), HostCertificateError> {
        self.hosts.set(host, pem)
    }

    /// Removes the certificate that [`Tls::set_for_host`] has added.
    pub fn remove_for_host(&self, host: &str) {
        self.hosts.remove(host);
    }

    /// Returns whether there is no certificate of either kind, so that handshakes fail.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.hosts.is_empty() && lock(&self.current).certificates.is_empty()
    }

    /// Returns the first certificate in use.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn certificate(&self) -> ServerCertificate {
        lock(&self.current).certificates[0].clone()
    }

    /// Returns the certificates in use, without those for single hosts.
    #[must_use]
    pub fn certificates(&self) -> Vec<ServerCertificate> {
        lock(&self.current).certificates.clone()
    }

    /// Waits for the client's first byte, and completes the handshake if it begins one.
    ///
    /// # Errors
    /// If the connection or the handshake fails.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 || first != [HANDSHAKE_RECORD] {
            return Ok(Accepted::Plain(stream));
        }
        let acceptor = lock(&self.current).acceptor.clone();
        Ok(Accepted::Encrypted(Box::new(acceptor.accept(stream).await?)))
    }
}

fn with_acceptor(certificates: Vec<ServerCertificate>, hosts: &HostCertificates, offer: Offer) -> InUse {
    let mut resolver = Resolver { configured: None, hosts: hosts.clone() };
    let mut config = if let Some((first, others)) = certificates.split_first() {
        let mut config = first.server_config_with(others, offer.versions);
        resolver.configured = Some(config.cert_resolver);
        config.cert_resolver = Arc::new(resolver);
        config
    } else {
        ServerConfig::builder_with_provider(tiebeam_net::crypto_provider())
            .with_protocol_versions(offer.versions)
            .expect("the provider supports each version of TLS")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver))
    };
    config.alpn_protocols = offer.protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    InUse { certificates, acceptor: TlsAcceptor::from(Arc::new(config)) }
}

/// Returns whether the client used HTTPS. Behind a reverse proxy, that is what the proxy says about its own client.
#[must_use]
pub fn is_https(request: &Request) -> bool {
    match request.headers().get("x-forwarded-proto") {
        Some(scheme) => scheme.as_bytes().starts_with(b"https"),
        None => request.extensions().get::<Encrypted>().is_some(),
    }
}
