use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quinn::crypto::rustls::QuicClientConfig;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature;
use rustls::{DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use tiebeam_wire::{Role, codec};

use super::admission::{Denial, Grant, Verdict};
use super::{ALPN, CLUSTER_ALPN, ClusterToken, JoinResponse, RESPONSE_BYTES_MAX, RESPONSE_VERSION, Token};
use crate::ca::{self, AuthorityError};
use crate::certificate::LeafCertificate;
use crate::refusal::{Reason, Refusal};
use crate::{Credentials, Identity, tls};

/// The maximum time from the first packet until the certificate was received.
const TIME_MAX: Duration = Duration::from_secs(10);

/// Describes why a node could not join. Unless the token was refused, it may have been used up.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The join server doesn't respond, or something else responds.
    #[error("join server at {address} can't be reached")]
    Unreachable {
        /// The address that was dialled.
        address: SocketAddr,
        /// How the attempt to connect has ended.
        #[source]
        source: Refusal,
    },
    /// The server is not a core of the authority that the token names. The secret was not sent.
    #[error("server at {address} has no certificate of the authority that the token names")]
    Impostor {
        /// The address that was dialled.
        address: SocketAddr,
    },
    /// The token is unknown, used, expired or wrong.
    #[error("join server at {address} refused the token")]
    Refused {
        /// The address of the join server that has refused.
        address: SocketAddr,
        /// The reason with which the server has closed the connection.
        #[source]
        source: Refusal,
    },
    /// No socket could be created.
    #[error("can't bind a local socket")]
    Socket(#[source] std::io::Error),
    /// The response is invalid, or its certificate doesn't match the new key.
    #[error("response of the join server can't be used: {0}")]
    Answer(String),
    /// No key could be created.
    #[error(transparent)]
    Key(#[from] AuthorityError),
    /// The cluster doesn't admit the node with this [`ClusterToken`], or not now.
    #[error("core at {address} doesn't admit this node")]
    Denied {
        /// The address of the core that has answered.
        address: SocketAddr,
        /// The core's answer, which tells whether a later attempt can succeed.
        #[source]
        source: Denial,
    },
}

impl JoinError {
    /// Returns whether [`join_cluster`] may succeed later at the same address.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => source.reason != Reason::VersionMismatch,
            Self::Denied { source, .. } => matches!(source, Denial::Unavailable(_)),
            _ => false,
        }
    }
}

/// What a node received for a [`ClusterToken`].
#[derive(Clone)]
#[non_exhaustive]
pub struct Admitted {
    /// Its identity, its credentials and its settings.
    pub node: Joined,
    /// The authority's private key in PEM. Only a core gets it, so that it can admit nodes and renew certificates too.
    pub authority_key: Option<String>,
}

/// Omits the key.
impl std::fmt::Debug for Admitted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admitted").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The credentials that a new node received.
#[derive(Clone)]
pub struct Joined {
    /// The identity that the new certificate proves.
    pub identity: Identity,
    /// Its certificate in PEM.
    pub certificate: String,
    /// Its private key in PEM, which it created itself and hasn't sent to anybody.
    pub key: String,
    /// The authority's certificate in PEM.
    pub authority: String,
    /// The settings that the join server sent.
    pub settings: String,
}

/// Omits the key and the settings, which may contain secrets.
impl std::fmt::Debug for Joined {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Joined").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// Requests a certificate from the join server at `address`, and uses up the token. Must be called within a tokio
/// runtime.
///
/// # Errors
/// [`JoinError`].
pub fn join(address: SocketAddr, token: &Token) -> BoxFuture<'_, Result<Joined, JoinError>> {
    Box::pin(async move {
        let (key, request) = ca::request()?;
        let response = exchange(address, ALPN, token, &request).await?;
        check_response(decode(&response)?, key, token)
    })
}

/// Asks the join server at `address` for an identity, and for a certificate for the private `key` in PEM. Must be
/// called within a tokio runtime.
///
/// A request with the same key counts as the same use of the token, at any core. So store the key first, and repeat
/// the call while [`JoinError::is_transient`].
///
/// # Errors
/// [`JoinError`].
pub fn join_cluster<'a>(
    address: SocketAddr,
    token: &'a ClusterToken,
    key: &'a str,
) -> BoxFuture<'a, Result<Admitted, JoinError>> {
    Box::pin(async move {
        let request = ca::request_for(key)?;
        let response = match exchange(address, CLUSTER_ALPN, &token.parts, &request).await {
            // In this protocol a denial is a response, so a closed connection says nothing about the token.
            Err(JoinError::Refused { address, source }) => return Err(JoinError::Unreachable { address, source }),
            response => response?,
        };

        let verdict: Verdict = decode(&response)?;
        let Grant { certificate, authority, authority_key, settings } =
            verdict.map_err(|source| JoinError::Denied { address, source })?;
        let node = check_response(JoinResponse { certificate, authority, settings }, key.to_owned(), &token.parts)?;
        if node.identity.role != token.role() {
            return Err(JoinError::Answer(format!("it is for {}, but the token names another role", node.identity)));
        }
        Ok(Admitted { node, authority_key })
    })
}

fn decode<T: DeserializeOwned>(response: &[u8]) -> Result<T, JoinError> {
    codec::decode(RESPONSE_VERSION, response).map_err(|error| JoinError::Answer(error.to_string()))
}

/// Checks that the certificate is for `key`, and that the node would trust only the authority of the token.
fn check_response(response: JoinResponse, key: String, token: &Token) -> Result<Joined, JoinError> {
    let JoinResponse { certificate, authority, settings } = response;
    let credentials = Credentials::from_pem(authority.as_bytes(), certificate.as_bytes(), key.as_bytes());
    let credentials = credentials.map_err(|error| JoinError::Answer(error.to_string()))?;
    if credentials.authorities.iter().any(|authority| hash(authority) != token.authority) {
        return Err(JoinError::Answer("it names another authority".to_owned()));
    }
    Ok(Joined { identity: credentials.identity().clone(), certificate, key, authority, settings })
}

/// Sends the token and the signing request, and returns the response.
async fn exchange(address: SocketAddr, alpn: &[u8], token: &Token, request: &[u8]) -> Result<Vec<u8>, JoinError> {
    let unspecified = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let mut endpoint = quinn::Endpoint::client(SocketAddr::new(unspecified, 0)).map_err(JoinError::Socket)?;
    endpoint.set_default_client_config(client_config(alpn, token));

    let timed_out = || {
        let source = Refusal::local(Reason::TooSlow, format!("no answer within {TIME_MAX:?}"));
        Err(JoinError::Unreachable { address, source })
    };
    let response = request_certificate(&endpoint, address, token, request);
    tiebeam_world::timeout(TIME_MAX, response).await.unwrap_or_else(|_| timed_out())
}

/// Sends the token and `request` on a connection of their own, and returns the response, not yet decoded.
async fn request_certificate(
    endpoint: &quinn::Endpoint,
    address: SocketAddr,
    token: &Token,
    request: &[u8],
) -> Result<Vec<u8>, JoinError> {
    let unreachable = |error: &quinn::ConnectionError| match error {
        // The verifier refused the server. A TLS error of the server arrives as a close.
        quinn::ConnectionError::TransportError(_) => JoinError::Impostor { address },
        error => JoinError::Unreachable { address, source: Refusal::from_quic(error) },
    };

    let connecting = endpoint.connect(address, "node.tiebeam");
    let connecting = connecting
        .map_err(|error| JoinError::Unreachable { address, source: Refusal::local(Reason::Lost, error.to_string()) })?;
    let connection = connecting.await.map_err(|error| unreachable(&error))?;
    let refused = || match connection.close_reason() {
        Some(error) => JoinError::Refused { address, source: Refusal::from_quic(&error) },
        None => JoinError::Answer("it is truncated".to_owned()),
    };

    let (mut send, mut recv) = connection.open_bi().await.map_err(|error| unreachable(&error))?;
    let request_bytes = [&token.id[..], &token.secret, request].concat();
    let length =
        u16::try_from(request_bytes.len()).map_err(|_| JoinError::Answer("request is too large".to_owned()))?;
    let sent = async {
        send.write_all(&length.to_be_bytes()).await?;
        send.write_all(&request_bytes).await
    };
    sent.await.map_err(|_| refused())?;

    let mut length = [0; 4];
    recv.read_exact(&mut length).await.map_err(|_| refused())?;
    let size = u32::from_be_bytes(length) as usize;
    if size > RESPONSE_BYTES_MAX {
        return Err(JoinError::Answer(format!("it has {size} bytes, more than {RESPONSE_BYTES_MAX}")));
    }
    let mut response = vec![0; size];
    recv.read_exact(&mut response).await.map_err(|_| refused())?;

    connection.close(Reason::Shutdown.code(), b"");
    endpoint.wait_idle().await;
    Ok(response)
}

fn hash(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

fn client_config(alpn: &[u8], token: &Token) -> quinn::ClientConfig {
    let verifier = Arc::new(PinnedAuthority { authority: token.authority });
    let mut config = rustls::ClientConfig::builder_with_provider(tls::crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider supports TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![alpn.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    let config = QuicClientConfig::try_from(config).expect("the provider has the cipher that QUIC begins with");
    quinn::ClientConfig::new(Arc::new(config))
}

/// Accepts a core whose certificate was signed by the authority with this hash, if the authority's certificate follows
/// it.
#[derive(Debug)]
struct PinnedAuthority {
    authority: [u8; 32],
}

impl ServerCertVerifier for PinnedAuthority {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let refused = || rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        let authority =
            intermediates.iter().find(|certificate| hash(certificate) == self.authority).ok_or_else(refused)?;
        let roots = tls::roots(&[authority.clone().into_owned()])?;
        tls::verify(end_entity, intermediates, &roots, now, tls::crypto_provider().signature_verification_algorithms)?;
        let leaf = LeafCertificate::parse(end_entity).map_err(|_| refused())?;
        if leaf.identity.role == Role::Core { Ok(ServerCertVerified::assertion()) } else { Err(refused()) }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::Error::General("tls 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = tls::crypto_provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        tls::crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
