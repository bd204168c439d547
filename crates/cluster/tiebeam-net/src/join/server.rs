use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quinn::crypto::rustls::{HandshakeData, QuicServerConfig};
use quinn::{Connection, Incoming, RecvStream, SendStream, TransportConfig, VarInt};
use rustls_pki_types::CertificateDer;
use tiebeam_wire::{Role, codec};
use tokio::sync::Semaphore;

use super::admission::{Admission, Admissions, Denial, Grant, JoinRequest, Verdict};
use super::{ALPN, CLUSTER_ALPN, JoinResponse, REQUEST_BYTES_MAX, RESPONSE_VERSION, Tokens};
use crate::ca::{Authority, valid_for};
use crate::endpoint::BindError;
use crate::local_node::LocalNode;
use crate::refusal::{Reason, Refusal};
use crate::{Endpoint, tls, transport};

/// The maximum number of nodes that join concurrently; the packets of others wait.
const JOINS_MAX: usize = 32;
/// The maximum time from the first packet of a new node until it has its certificate.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The part of that time in which the cluster must decide, so that the node still learns why it didn't.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(4);

/// Configures a join server.
pub struct JoinServerConfig {
    /// The authority that signs the certificates of new nodes.
    pub authority: Authority,
    /// The tokens of that authority.
    pub tokens: Tokens,
    /// The lifetime of the certificates.
    pub lifetime: Duration,
    /// Returns the settings that a new node needs besides its certificate. Called for each one.
    pub settings: Box<dyn Fn() -> String + Send + Sync>,
}

impl fmt::Debug for JoinServerConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinServerConfig").field("tokens", &self.tokens).finish_non_exhaustive()
    }
}

/// Issues certificates to new nodes on a UDP socket of its own, which other nodes don't use.
#[derive(Debug, Clone)]
pub struct JoinServer {
    quinn: quinn::Endpoint,
    local: Arc<LocalNode>,
    config: Arc<JoinServerConfig>,
    admissions: Option<Arc<dyn Admissions>>,
    slots: Arc<Semaphore>,
}

impl Endpoint {
    /// Opens a join server at `listen`, which responds once [`JoinServer::run`] was called. It always uses the
    /// endpoint's current certificate.
    ///
    /// # Errors
    /// [`BindError`]; then nothing is left open.
    pub fn open_join_server(&self, listen: SocketAddr, config: JoinServerConfig) -> Result<JoinServer, BindError> {
        let local = self.local();
        let server = tls_config(&local, &config.authority).map_err(BindError::Credentials)?;
        let socket_error = |source| BindError::Socket { address: listen, source };
        // A new node sends a few kilobytes, for which the default buffers suffice.
        let socket = transport::bind(listen, 0).map_err(socket_error)?;
        let runtime = Arc::new(quinn::TokioRuntime);
        let quinn = quinn::Endpoint::new(quinn::EndpointConfig::default(), Some(server), socket, runtime);
        let slots = Arc::new(Semaphore::new(JOINS_MAX));
        Ok(JoinServer { quinn: quinn.map_err(socket_error)?, local, config: Arc::new(config), admissions: None, slots })
    }
}

impl JoinServer {
    /// Lets the server also take [cluster tokens](super::ClusterToken), about which `admissions` decides.
    #[must_use]
    pub fn with_admissions(self, admissions: Arc<dyn Admissions>) -> Self {
        Self { admissions: Some(admissions), ..self }
    }

    /// Returns the address to which the server is bound.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.quinn.local_addr()
    }

    /// Serves new nodes. Runs for ever.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while let Ok(slot) = Arc::clone(&self.slots).acquire_owned().await {
                let Some(incoming) = self.quinn.accept().await else { return };
                // Few nodes join, so an additional round trip doesn't matter. In return, forged source addresses cost
                // the server nothing.
                if !incoming.remote_address_validated() {
                    // This fails only if the address was validated already.
                    drop(incoming.retry());
                    continue;
                }

                let server = self.clone();
                drop(tiebeam_world::spawn("net.join", async move {
                    let address = incoming.remote_address();
                    let served = tiebeam_world::timeout(TIME_MAX, server.serve(incoming)).await;
                    let slow =
                        || Err(Refusal::local(Reason::TooSlow, format!("joining node took longer than {TIME_MAX:?}")));
                    if let Err(refusal) = served.unwrap_or_else(|_| slow()) {
                        server.local.log(&refusal, address, false);
                    }
                    drop(slot);
                }));
            }
        })
    }

    async fn serve(&self, incoming: Incoming) -> Result<(), Refusal> {
        let server = tls_config(&self.local, &self.config.authority);
        let server = server.map_err(|error| Refusal::local(Reason::Protocol, error.to_string()))?;
        let connecting = incoming.accept_with(Arc::new(server)).map_err(|error| Refusal::from_quic(&error))?;
        let connection = connecting.await.map_err(|error| Refusal::from_quic(&error))?;

        // The stream must outlive the refusal below. Dropping it ends it, and the client could see that end first.
        let (mut send, mut recv) = connection.accept_bi().await.map_err(|error| Refusal::from_quic(&error))?;
        let result = self.handle_request(&connection, &mut send, &mut recv).await;
        if let Err(refusal) = &result {
            // Don't tell the client whether the token is unknown, used, expired or wrong.
            connection.close(refusal.reason.code(), refusal.reason.to_string().as_bytes());
        }
        result
    }

    async fn handle_request(
        &self,
        connection: &Connection,
        send: &mut SendStream,
        recv: &mut RecvStream,
    ) -> Result<(), Refusal> {
        let request = read_request(recv).await?;
        let (id, secret, signing_request) = split(&request).ok_or_else(|| protocol("request is truncated"))?;
        let request = JoinRequest { id, secret, signing_request };

        let address = connection.remote_address();
        let response = if has_cluster_token(connection) {
            codec::encode(RESPONSE_VERSION, &self.decide(&request, address).await)
        } else {
            codec::encode(RESPONSE_VERSION, &self.use_up_token(&request, address)?)
        };
        write_response(send, &response).await?;

        // The new node closes the connection after it has read everything.
        connection.closed().await;
        Ok(())
    }

    /// Answers a request with a token for one node.
    fn use_up_token(&self, request: &JoinRequest<'_>, address: SocketAddr) -> Result<JoinResponse, Refusal> {
        let JoinServerConfig { authority, tokens, lifetime, settings } = &*self.config;
        let identity = tokens.use_up(request.id, request.secret);
        let identity = identity.map_err(|error| Refusal::local(Reason::BadToken, error.to_string()))?;

        let certificate = authority.sign(identity.clone(), request.signing_request, valid_for(*lifetime));
        let certificate =
            certificate.map_err(|error| Refusal::local(Reason::BadToken, format!("{identity}: {error}")))?;
        tracing::info!(peer = %identity, %address, "node joined: token used, certificate issued");
        Ok(JoinResponse { certificate, authority: authority.pem().to_owned(), settings: settings() })
    }

    /// Answers a request with a cluster token.
    async fn decide(&self, request: &JoinRequest<'_>, address: SocketAddr) -> Verdict {
        let verdict = self.admit(request, address).await;
        match &verdict {
            Ok(_) => {}
            Err(Denial::Unavailable(reason)) => tracing::debug!(%address, reason, "node can't be admitted now"),
            Err(denial) => {
                let detail = format!("token {}: {denial}", request.token_id());
                self.local.log(&Refusal::local(Reason::BadToken, detail), address, false);
            }
        }
        verdict
    }

    async fn admit(&self, request: &JoinRequest<'_>, address: SocketAddr) -> Verdict {
        let Some(admissions) = &self.admissions else {
            return Err(Denial::Refused("this server takes only tokens for one node".to_owned()));
        };
        let too_slow = |_| Denial::Unavailable(format!("no majority of the cores answered in {ADMISSION_TIME_MAX:?}"));
        let admission = tiebeam_world::timeout(ADMISSION_TIME_MAX, admissions.admit(request)).await;
        let Admission { identity, trust, settings } = admission.map_err(too_slow)??;

        let JoinServerConfig { authority, lifetime, .. } = &*self.config;
        let certificate = authority.sign_with(identity.clone(), trust, request.signing_request, valid_for(*lifetime));
        let certificate = certificate.map_err(|error| Denial::Refused(format!("{identity}: {error}")))?;
        let authority_key = (identity.role == Role::Core).then(|| authority.key_pem());

        tracing::info!(peer = %identity, %address, token_id = request.token_id(), "node joined: certificate issued");
        Ok(Grant { certificate, authority: authority.pem().to_owned(), authority_key, settings })
    }
}

fn has_cluster_token(connection: &Connection) -> bool {
    let handshake = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    handshake.is_some_and(|handshake| handshake.protocol.as_deref() == Some(CLUSTER_ALPN))
}

async fn read_request(recv: &mut RecvStream) -> Result<Vec<u8>, Refusal> {
    let mut length = [0; 2];
    recv.read_exact(&mut length).await.map_err(|_| protocol("request is truncated"))?;
    let size = usize::from(u16::from_be_bytes(length));
    if size > REQUEST_BYTES_MAX {
        return Err(protocol("request is too large"));
    }

    let mut request = vec![0; size];
    recv.read_exact(&mut request).await.map_err(|_| protocol("request is truncated"))?;
    Ok(request)
}

async fn write_response(send: &mut SendStream, response: &[u8]) -> Result<(), Refusal> {
    let length = u32::try_from(response.len()).map_err(|_| protocol("response is too large"))?;
    let sent = async {
        send.write_all(&length.to_be_bytes()).await?;
        send.write_all(response).await
    };
    sent.await.map_err(|_| Refusal::local(Reason::Lost, "joining node disconnected before it had the response"))?;
    let _ = send.finish();
    Ok(())
}

fn protocol(detail: &str) -> Refusal {
    Refusal::local(Reason::Protocol, detail)
}

/// Splits a request into the token's id, its secret and the signing request, which isn't parsed.
pub(super) fn split(request_bytes: &[u8]) -> Option<([u8; 8], [u8; 16], &[u8])> {
    let (id, rest) = request_bytes.split_first_chunk()?;
    let (secret, request) = rest.split_first_chunk()?;
    Some((*id, *secret, request))
}

/// Sends the node's certificate and the authority's, and requests none from the client.
fn tls_config(local: &LocalNode, authority: &Authority) -> Result<quinn::ServerConfig, rustls::Error> {
    let handshake_config = local.handshake_config();
    let mut chain = handshake_config.credentials.chain();
    chain.push(CertificateDer::from(authority.der()));

    let mut config = rustls::ServerConfig::builder_with_provider(tls::crypto_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, handshake_config.credentials.key.clone_key())?;
    config.alpn_protocols = vec![CLUSTER_ALPN.to_vec(), ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;

    let config = QuicServerConfig::try_from(config).map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut server = quinn::ServerConfig::with_crypto(Arc::new(config));

    let mut transport = TransportConfig::default();
    // Only one request fits.
    transport
        .max_concurrent_bidi_streams(VarInt::from_u32(1))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .stream_receive_window(VarInt::from_u32(4096))
        .receive_window(VarInt::from_u32(4096))
        .datagram_receive_buffer_size(None);

    server.transport_config(Arc::new(transport)).max_incoming(JOINS_MAX).migration(false);
    Ok(server)
}
