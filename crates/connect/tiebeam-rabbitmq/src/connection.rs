//! A connection to a broker, on which every request has a timeout.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::StreamExt;
use lapin::options::{BasicConsumeOptions, BasicQosOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::tcp::{AMQPUriTcpExt, RustlsConnector};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::uri::{AMQPScheme, AMQPUri, SASLMechanism};
use lapin::{AsyncTcpStream, Channel, ConnectionProperties, Consumer, ErrorKind, Event, Queue};
use tiebeam_bridge::BridgeError;
use tiebeam_topics::batch::Record;
use tiebeam_world::lock;

use crate::broker::Broker;
use crate::message::{short_string, to_record};
use crate::relay::Relay;
use crate::repair::{Removed, Repair};

/// How long the broker may take to agree that the connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The broker gives up on a silent client after at most this many heartbeat intervals.
const HEARTBEATS_PER_TIMEOUT: u64 = 3;

/// Closes the connection when it is dropped.
pub(crate) struct Connection {
    inner: Arc<Inner>,
    pub(crate) broker: Broker,
    removed: Removed,
}

struct Inner {
    amqp: lapin::Connection,
    _socket: Socket,
}

/// Shuts the socket down when it is dropped. The client's thread would otherwise wait for a silent broker forever.
#[derive(Default)]
struct Socket(OnceLock<TcpStream>);

impl Connection {
    /// Connects under a `name` that the broker shows to its operators.
    pub(crate) async fn open(broker: &Broker, name: &str) -> Result<Self, BridgeError> {
        Self::connect(broker, name, None).await
    }

    /// As [`Connection::open`], for a connection with one consumer.
    pub(crate) async fn open_to_consume(broker: &Broker, name: &str) -> Result<Self, BridgeError> {
        Self::connect(broker, name, Some(Repair::default())).await
    }

    async fn connect(broker: &Broker, name: &str, repair: Option<Repair>) -> Result<Self, BridgeError> {
        let removed = repair.as_ref().map(|repair| repair.removed.clone()).unwrap_or_default();
        let tls = tls_connector(broker).await?;
        let socket = Socket::default();
        let relay_failure = Arc::<OnceLock<io::Error>>::default();

        let connect = Box::pin(async {
            let runtime = lapin::runtime::default_runtime()?;
            let plain = AMQPUri { scheme: AMQPScheme::AMQP, ..uri(broker) };
            let mut stream = plain.connect_async(&runtime).await?;
            if let AsyncTcpStream::Plain(connected) = &stream {
                let connected = connected.get_ref().as_fd().try_clone_to_owned()?;
                socket.0.get_or_init(|| connected.into());
            }

            if let Some(tls) = &tls {
                stream = stream.into_rustls(tls, &plain.authority.host).await?;
            }

            if let Some(repair) = repair {
                let (relay, address) = Relay::listen().await?;
                let to_broker = std::mem::replace(&mut stream, address.connect_async(&runtime).await?);
                let AsyncTcpStream::Plain(client) = &stream else { unreachable!("the relay has no TLS") };
                let client = client.get_ref().local_addr()?;
                relay.start(client, to_broker, repair, Arc::clone(&relay_failure)).await?;
            }

            // The client doesn't reconnect, so it dials once.
            let stream = Mutex::new(Some(stream));
            let dial = async move |_, _| {
                Ok(lock(&stream).take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))?)
            };
            let options = ConnectionProperties::default().with_connection_name(name.into());
            let connected = lapin::Connection::connector(uri(broker), runtime, dial, options).await;
            connected.map_err(|error| match (error.kind(), relay_failure.get()) {
                (ErrorKind::IOError(_), Some(cause)) => io::Error::other(cause.to_string()).into(),
                _ => error,
            })
        });

        let amqp = within_timeout(broker, "can't connect", connect).await?;
        tracing::debug!(%broker, name, "connected to RabbitMQ");
        Ok(Self { inner: Arc::new(Inner { amqp, _socket: socket }), broker: broker.clone(), removed })
    }

    /// Waits for the answer to a request. `failure` describes the error, such as "can't read queue orders".
    pub(crate) async fn call<T>(
        &self,
        failure: &str,
        request: impl Future<Output = lapin::Result<T>>,
    ) -> Result<T, BridgeError> {
        within_timeout(&self.broker, failure, request).await
    }

    pub(crate) async fn channel(&self) -> Result<Channel, BridgeError> {
        self.call("can't open a channel", self.inner.amqp.create_channel()).await
    }

    /// Returns the counts of a queue, or an error if there is none.
    pub(crate) async fn find_queue(&self, channel: &Channel, queue: &str) -> Result<Queue, BridgeError> {
        let name = short_string("queue", queue.as_bytes())?;
        let options = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        self.call("can't find the queue", channel.queue_declare(name, options, FieldTable::default())).await
    }

    /// Starts to consume a queue on a new channel, with at most `prefetch` messages that are not acknowledged.
    pub(crate) async fn consume(&self, queue: &str, prefetch: u16) -> Result<(Channel, Consumer), BridgeError> {
        let name = short_string("queue", queue.as_bytes())?;
        let channel = self.channel().await?;

        // The default priority, which only streams refuse. They ignore acknowledgements, so each new consumer would
        // miss what has arrived since the last one.
        let mut arguments = FieldTable::default();
        arguments.insert("x-priority".into(), AMQPValue::LongInt(0));
        let consume = async {
            channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
            channel.basic_consume(name, ShortString::default(), BasicConsumeOptions::default(), arguments).await
        };

        let consumer = self.call("can't consume a classic or quorum queue", consume).await?;
        Ok((channel, consumer))
    }

    /// Waits for the next message. Returns its delivery tag and its record, whose key is the header `key`. Cancel safe.
    pub(crate) async fn receive(&self, consumer: &mut Consumer, key: &str) -> Result<(u64, Record), BridgeError> {
        match consumer.next().await {
            Some(Ok(delivery)) => {
                let tag = delivery.delivery_tag;
                Ok((tag, to_record(delivery, self.removed.take(tag), key)))
            }
            Some(Err(error)) => Err(failed(&self.broker, "can't receive", &error)),
            None => Err(BridgeError(format!(
                "broker {} has cancelled the consumer of queue {}; the queue is deleted, or its node is down",
                self.broker,
                consumer.queue()
            ))),
        }
    }

    /// Returns whether the broker is alive, but has stopped reading from this connection because of an alarm.
    pub(crate) fn is_blocked(&self) -> bool {
        let status = self.inner.amqp.status();
        status.connected() && status.blocked()
    }

    /// Returns the size of the largest frame, in bytes.
    pub(crate) fn frame_bytes_max(&self) -> u64 {
        self.inner.amqp.configuration().frame_max().into()
    }

    /// Completes when the connection has ended.
    pub(crate) async fn broken(&self) -> BridgeError {
        let mut events = std::pin::pin!(self.inner.amqp.events_listener());
        let mut is_connected = self.inner.amqp.status().connected();
        while is_connected {
            match events.next().await {
                // A soft error ends one channel.
                Some(Event::Error(error)) if !error.is_amqp_soft_error() => {
                    return failed(&self.broker, "connection is lost", &error);
                }
                event => is_connected = event.is_some(),
            }
        }
        BridgeError(format!("broker {}: connection is lost", self.broker))
    }

    /// Closes the connection, after the broker has read all that was sent.
    pub(crate) async fn close(&self) {
        self.inner.close().await;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.inner.amqp.status().connected() && tokio::runtime::Handle::try_current().is_ok() {
            let inner = Arc::clone(&self.inner);
            tiebeam_world::spawn("rabbitmq.close", async move { inner.close().await });
        }
    }
}

impl Inner {
    async fn close(&self) {
        // The socket is shut down in any case.
        if tiebeam_world::timeout(CLOSE_TIMEOUT, self.amqp.close(REPLY_SUCCESS, "OK".into())).await.is_err() {
            tracing::debug!("broker hasn't confirmed in time that the connection is closed");
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(socket) = self.0.get() {
            // An error means that it is closed already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

/// Describes an error of the client.
pub(crate) fn failed(broker: &Broker, failure: &str, error: &lapin::Error) -> BridgeError {
    BridgeError(match error.kind() {
        ErrorKind::ProtocolError(refusal) => format!("broker {broker}: {failure}: {}", refusal.get_message()),
        ErrorKind::IOError(error) => format!("broker {broker}: {failure}: {error}"),
        ErrorKind::ParsingError(_) => {
            format!("broker {broker}: {failure}: a frame can't be decoded; hint: check the port")
        }
        _ => format!("broker {broker}: {failure}: {error}"),
    })
}

async fn within_timeout<T>(
    broker: &Broker,
    failure: &str,
    request: impl Future<Output = lapin::Result<T>>,
) -> Result<T, BridgeError> {
    match tiebeam_world::timeout(broker.timeout, request).await {
        Ok(answer) => answer.map_err(|error| failed(broker, failure, &error)),
        Err(_) => Err(BridgeError(format!("broker {broker}: {failure}: no answer within {:?}", broker.timeout))),
    }
}

fn uri(broker: &Broker) -> AMQPUri {
    let mut uri = broker.uri.clone();
    let heartbeat_s = (broker.timeout.as_secs() / HEARTBEATS_PER_TIMEOUT).max(1);
    uri.query.heartbeat = Some(heartbeat_s.try_into().unwrap_or(u16::MAX));
    match &broker.login {
        Some(login) => uri.authority.userinfo = login.clone(),
        None => uri.query.auth_mechanism = broker.tls.identity.as_ref().map(|_| SASLMechanism::External),
    }
    uri
}

async fn tls_connector(broker: &Broker) -> Result<Option<RustlsConnector>, BridgeError> {
    let invalid = |reason: String| BridgeError(format!("broker {broker}: TLS can't be set up: {reason}"));
    let tls = broker.tls.clone();
    if !broker.has_tls() {
        let has_certificates = tls.ca.is_some() || tls.identity.is_some();
        return if has_certificates { Err(invalid("the URL must begin with amqps://".to_owned())) } else { Ok(None) };
    }

    let config = tiebeam_world::blocking(move || tls.config()).await.map_err(|error| invalid(error.to_string()))?;
    Ok(Some(config.map_err(|error| invalid(error.to_string()))?.into()))
}
