//! Serves one connection: answers its requests in order.

mod pipelined;

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use tiebeam_rights::{Policy, Principal};
use tiebeam_wire::Instant;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::api::{ApiError, Outcome, Request};
use crate::broker::Broker;
use crate::frames::{Frame, FrameError, Frames};
use crate::produce::UnknownOffset;
use crate::sasl::{Failed, Identity, Session};
use crate::tls::ClientCertificate;

/// The largest request, in bytes. A larger one ends its connection.
pub const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The largest request before the client has signed in, in bytes. All such connections together can't take the memory
/// that the others need. A larger request ends its connection.
const SIGN_IN_BYTES_MAX: usize = 32 * 1024;

/// How many requests of a connection are read ahead. The client waits with further ones.
const QUEUE_MAX: usize = 64;

/// How long a connection may be idle; Kafka's `connections.max.idle.ms`.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// How long a connection stays open after its client was referred to other brokers. If it closed before the client has
/// taken them in, all brokers would seem to be down.
const REFERRAL_TIME: Duration = Duration::from_secs(1);

/// How long a client may take to accept an answer.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may take until its connection is encrypted.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request waits until a node that has just started has read the rights.
const RIGHTS_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the listener closed a connection.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    SignIn(#[from] Failed),
    #[error("answer can't be sent: {0}")]
    Write(#[from] io::Error),
    #[error("client doesn't read its answers")]
    WriteTimeout,
    #[error("connection can't be encrypted: {0}; hint: the client needs security.protocol=SSL or SASL_SSL")]
    Handshake(io::Error),
    #[error("{0}; hint: it must be valid now, have X.509 version 3, and come from an authority in kafka.client_ca")]
    Certificate(io::Error),
}

struct Connection<R> {
    frames: Frames<R>,
    /// Requests that wait until the one before them is answered.
    queue: VecDeque<Frame>,
    /// Set when the client has closed the connection, or broken the protocol.
    ended: Option<Result<(), FrameError>>,
    /// Set when the client was referred to other brokers.
    closes_at: Option<Instant>,
    /// A listener that stops waits until this is dropped.
    is_stopping: watch::Receiver<bool>,
    unknown_offset: UnknownOffset,
}

/// Serves a client until it disconnects.
pub(crate) async fn serve(stream: TcpStream, from: SocketAddr, broker: Arc<Broker>) {
    match handshake_and_run(stream, from, &broker).await {
        Ok(()) => tracing::debug!(%from, "Kafka client left"),
        Err(ConnectionError::Frame(FrameError::Io(error)) | ConnectionError::Write(error)) => {
            tracing::debug!(%from, %error, "connection of a Kafka client broke");
        }
        Err(error) => {
            broker.counters.count_refused_connection();
            tracing::warn!(%from, %error, "connection of a Kafka client closed");
        }
    }
}

async fn handshake_and_run(stream: TcpStream, from: SocketAddr, broker: &Broker) -> Result<(), ConnectionError> {
    let anonymous = (!broker.requires_sign_in).then_some(Identity::Anonymous);
    let Some(tls) = &broker.config.tls else {
        let (reader, writer) = stream.into_split();
        return run(reader, writer, from.ip(), Session::Begun(anonymous), broker).await;
    };

    let timed_out = |_| ConnectionError::Handshake(io::ErrorKind::TimedOut.into());
    let handshake = tiebeam_world::timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream)).await;
    let encrypted = match handshake.map_err(timed_out)? {
        Ok(encrypted) => encrypted,
        Err(error) if is_invalid_certificate(&error) => {
            broker.audit(Outcome::Unauthenticated, format!("certificate from {}", from.ip())).await;
            return Err(ConnectionError::Certificate(error));
        }
        Err(error) => return Err(ConnectionError::Handshake(error)),
    };

    let identity = ClientCertificate::of(encrypted.get_ref().1).map(Identity::Certified).or(anonymous);
    let (reader, writer) = tokio::io::split(encrypted);
    run(reader, writer, from.ip(), Session::Begun(identity), broker).await
}

fn is_invalid_certificate(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
}

async fn run(
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    from: IpAddr,
    mut session: Session,
    broker: &Broker,
) -> Result<(), ConnectionError> {
    let frames = Frames::new(reader, broker.request_memory.clone(), REQUEST_BYTES_MAX);
    let mut connection = Connection {
        frames,
        queue: VecDeque::new(),
        ended: None,
        closes_at: None,
        is_stopping: broker.is_stopping.subscribe(),
        unknown_offset: UnknownOffset::default(),
    };

    while let Some(frame) = connection.next(&session).await? {
        if session.has_failed() {
            return Err(Failed::default().into());
        }
        let Some(frame) = connection.produce_concurrently(frame, &mut writer, (from, &session), broker).await? else {
            continue;
        };

        let mut request = Request::read(frame.bytes.clone())?;
        request.unknown_offset = connection.unknown_offset;
        broker.counters.count_request(request.key);
        let has_bare_messages = (request.key, request.version) == (ApiKey::SaslHandshake, 0);
        let names_others = request.key == ApiKey::Metadata && broker.brokers.is_withdrawn();
        let (pause, answer) = match request.key {
            ApiKey::ApiVersions => {
                connection.unknown_offset = UnknownOffset::for_software(&request.software());
                (Duration::ZERO, request.answer_versions()?)
            }
            ApiKey::SaslHandshake => (Duration::ZERO, request.answer_handshake(&mut session)?),
            ApiKey::SaslAuthenticate => {
                (Duration::ZERO, broker.authenticate(&request, &mut session, &*policy(broker).await?).await?)
            }
            _ => match connection.answer(request, from, &session, broker).await? {
                Some(answered) => answered,
                None => return Ok(()),
            },
        };

        drop(frame);
        if let Some(answer) = answer {
            write(&mut writer, &answer).await?;
        }

        // librdkafka asks the broker to which it has a connection, even one that the metadata doesn't name.
        if names_others {
            connection.closes_at.get_or_insert_with(|| tiebeam_world::now() + REFERRAL_TIME);
        }
        if has_bare_messages && matches!(session, Session::Chosen(_)) {
            connection.exchange_bare_messages(&mut writer, &mut session, broker).await?;
        }
        if !pause.is_zero() {
            tracing::debug!(%from, ?pause, "pausing a Kafka client: it exceeds its quota");
            broker.counters.count_throttled(pause);
            tiebeam_world::sleep(pause).await;
        }
    }
    Ok(())
}

/// Without the rights a node can't know what is denied, so it serves nobody.
async fn policy(broker: &Broker) -> Result<Arc<Policy>, ApiError> {
    broker.rights.loaded_policy(RIGHTS_TIMEOUT).await.ok_or(ApiError::RightsUnknown)
}

/// Returns who the client is, if it is still signed in.
fn principal(policy: &Policy, (from, session): (IpAddr, &Session), broker: &Broker) -> Option<Principal> {
    let is_revoked =
        matches!(session.identity(), Some(Identity::Certified(client)) if broker.brokers.is_revoked(&client.serial));
    session.principal(policy, from).filter(|_| !is_revoked)
}

async fn stopped(is_stopping: &mut watch::Receiver<bool>) {
    // The broker has the sender, and outlives its connections.
    let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
}

async fn write(writer: &mut (impl AsyncWrite + Unpin), answer: &[u8]) -> Result<(), ConnectionError> {
    let write = async {
        writer.write_all(answer).await?;
        // TLS may buffer bytes until more follow.
        writer.flush().await
    };
    let written = tiebeam_world::timeout(WRITE_TIMEOUT, write).await;
    Ok(written.map_err(|_| ConnectionError::WriteTimeout)??)
}

impl<R: AsyncRead + Unpin> Connection<R> {
    /// Returns the next request; `None` when the client is gone, idle or referred elsewhere, or the listener stops.
    async fn next(&mut self, session: &Session) -> Result<Option<Frame>, FrameError> {
        self.frames.set_bytes_max(if session.identity().is_some() { REQUEST_BYTES_MAX } else { SIGN_IN_BYTES_MAX });
        let time_left = self.closes_at.map_or(IDLE_TIMEOUT, |at| at.since(tiebeam_world::now()));
        if time_left.is_zero() {
            tracing::debug!("closing a Kafka connection: its client was referred to other brokers");
            return Ok(None);
        }

        if let Some(frame) = self.queue.pop_front() {
            return Ok(Some(frame));
        }
        if let Some(ended) = self.ended.take() {
            return ended.map(|()| None);
        }

        tokio::select! {
            biased;
            () = stopped(&mut self.is_stopping) => Ok(None),
            read = tiebeam_world::timeout(time_left, self.frames.next()) => read.unwrap_or_else(|_| {
                tracing::debug!(waited = ?time_left, "closing a Kafka connection: no request has come");
                Ok(None)
            }),
        }
    }

    fn may_read_ahead(&self) -> bool {
        self.ended.is_none() && self.queue.len() < QUEUE_MAX && !*self.is_stopping.borrow()
    }

    /// Queues a request that was read ahead, or notes why none follows.
    fn accept(&mut self, read: Result<Option<Frame>, FrameError>) {
        match read {
            Ok(Some(frame)) => self.queue.push_back(frame),
            ended => self.ended = Some(ended.map(drop)),
        }
    }

    /// Returns the pause that the client's quota demands, and the answer. Returns nothing if the client is gone.
    async fn answer(
        &mut self,
        request: Request,
        from: IpAddr,
        session: &Session,
        broker: &Broker,
    ) -> Result<Option<(Duration, Option<Bytes>)>, ApiError> {
        let policy = policy(broker).await?;
        let host = format!("/{from}");
        let Some(principal) = principal(&policy, (from, session), broker) else {
            broker.audit(Outcome::Unauthenticated, format!("{:?} from {from}", request.key)).await;
            return Err(ApiError::Unauthenticated);
        };

        let meter = broker.meter(&request, &principal.name);
        let request = match &meter {
            Some(meter) => request.within(meter)?,
            None => request,
        };

        let answer = broker.answer_authorized(&request, &principal, &policy, &host);
        let answer = if meter.is_some() && request.key == ApiKey::Produce {
            // Requests that are read ahead would keep their memory from other clients during the pause.
            Some(answer.await)
        } else {
            self.read_ahead_during(answer, &request).await
        };
        let Some(answer) = answer.transpose()? else { return Ok(None) };
        match meter {
            Some(meter) => request.charge(&meter, answer).map(Some),
            None => Ok(Some((Duration::ZERO, answer))),
        }
    }

    /// Signs a client in after version 0 of the handshake. Its messages have a length, but no header and no error code.
    async fn exchange_bare_messages(
        &mut self,
        writer: &mut (impl AsyncWrite + Unpin),
        session: &mut Session,
        broker: &Broker,
    ) -> Result<(), ConnectionError> {
        while !session.is_done() {
            let frame = self.next(session).await?.ok_or_else(Failed::default)?;
            let answer = broker.handle_sasl_message(&frame.bytes, session, &*policy(broker).await?).await?;
            write(writer, &[&(answer.len() as u32).to_be_bytes()[..], &answer].concat()).await?;
        }
        Ok(())
    }

    /// Reads further requests during `work`, which also detects when the client disconnects. Returns nothing if it did
    /// and `request` ends with its client, or if the listener stops during a long poll.
    async fn read_ahead_during<T>(&mut self, work: impl Future<Output = T>, request: &Request) -> Option<T> {
        let ends_with_client = request.ends_with_client();
        if ends_with_client && self.ended.is_some() {
            return None;
        }

        let mut work = pin!(work);
        loop {
            let may_read = self.may_read_ahead();
            tokio::select! {
                biased;
                done = &mut work => return Some(done),
                () = stopped(&mut self.is_stopping), if request.is_long_poll() => return None,
                read = self.frames.next(), if may_read => {
                    self.accept(read);
                    if ends_with_client && self.ended.is_some() {
                        return None;
                    }
                }
            }
        }
    }
}
