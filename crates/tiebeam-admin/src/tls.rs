//! Encrypts the connections of a server with a certificate that can be replaced.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use tiebeam_net::ServerCertificate;
use tiebeam_world::lock;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS connection: the type of a handshake record (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The certificate with which a server speaks HTTPS. Clones share it.
#[derive(Clone)]
pub struct Tls(Arc<Mutex<(ServerCertificate, TlsAcceptor)>>);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.certificate()).finish()
    }
}

/// A connection to an HTTPS address.
pub(crate) enum Accepted {
    Encrypted(Box<TlsStream<TcpStream>>),
    /// The client began with something else than a handshake.
    Plain(TcpStream),
}

/// Marks a request that came over an encrypted connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Encrypted;

impl Tls {
    /// Starts with `certificate`.
    #[must_use]
    pub fn new(certificate: ServerCertificate) -> Self {
        Self(Arc::new(Mutex::new(with_acceptor(certificate))))
    }

    /// Replaces the certificate for new connections. Open ones stay.
    pub fn set(&self, certificate: ServerCertificate) {
        *lock(&self.0) = with_acceptor(certificate);
    }

    /// Returns the certificate in use.
    #[must_use]
    pub fn certificate(&self) -> ServerCertificate {
        lock(&self.0).0.clone()
    }

    /// Waits for the client's first byte, and completes the handshake if it begins one.
    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 || first != [HANDSHAKE_RECORD] {
            return Ok(Accepted::Plain(stream));
        }
        let acceptor = lock(&self.0).1.clone();
        Ok(Accepted::Encrypted(Box::new(acceptor.accept(stream).await?)))
    }
}

fn with_acceptor(certificate: ServerCertificate) -> (ServerCertificate, TlsAcceptor) {
    let mut config = certificate.server_config();
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    (certificate, TlsAcceptor::from(Arc::new(config)))
}

/// Returns whether the client used HTTPS. Behind a reverse proxy, that is what the proxy says about its own client.
#[must_use]
pub fn is_https(request: &Request) -> bool {
    match request.headers().get("x-forwarded-proto") {
        Some(scheme) => scheme.as_bytes().starts_with(b"https"),
        None => request.extensions().get::<Encrypted>().is_some(),
    }
}
