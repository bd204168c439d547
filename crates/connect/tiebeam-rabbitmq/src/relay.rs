//! Passes a consumer's connection through a [`Repair`]. lapin takes only TCP sockets, so it gets one on loopback.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock};

use futures::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use lapin::uri::AMQPUri;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::repair::Repair;

/// How many bytes are read at once.
const READ_BYTES: usize = 64 * 1024;

/// Waits for the client on a port of loopback.
pub(crate) struct Relay(TcpListener);

impl Relay {
    /// Returns the relay, and its address for the client.
    pub(crate) async fn listen() -> io::Result<(Self, AMQPUri)> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let mut uri = AMQPUri::default();
        uri.authority.host = Ipv4Addr::LOCALHOST.to_string();
        uri.authority.port = listener.local_addr()?.port();
        Ok((Self(listener), uri))
    }

    /// Connects the socket `client` with `broker` until they end, and closes the port. `failure` gets an error of the
    /// broker's side, which the client sees only as the end of its connection.
    pub(crate) async fn start(
        self,
        client: SocketAddr,
        broker: impl AsyncRead + AsyncWrite + Send + 'static,
        repair: Repair,
        failure: Arc<OnceLock<io::Error>>,
    ) -> io::Result<()> {
        // No other process may use the connection, which a certificate may have authenticated.
        let socket = loop {
            let (socket, peer) = self.0.accept().await?;
            if peer == client {
                break socket;
            }
            tracing::debug!(%peer, "relay refuses a connection that isn't that of its client");
        };

        socket.set_nodelay(true)?;
        let (from_client, mut to_client) = socket.into_split();
        let (from_broker, to_broker) = broker.split();
        let received = async move {
            if let Err(error) = receive(from_broker, &mut to_client, repair).await {
                tracing::debug!(%error, "connection to the broker has failed, ending the relay");
                failure.get_or_init(|| error);
            }
            drop(to_client);
        };
        // If sending fails, the connection is broken, and receiving ends too.
        tiebeam_world::spawn("rabbitmq.relay", async { drop(tokio::join!(received, send(from_client, to_broker))) });
        Ok(())
    }
}

async fn receive(
    mut broker: impl AsyncRead + Unpin,
    client: &mut OwnedWriteHalf,
    mut repair: Repair,
) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    let mut received = Vec::new();
    let mut repaired = Vec::new();
    while let count @ 1.. = broker.read(&mut buffer).await? {
        received.extend_from_slice(&buffer[..count]);
        repair.forward(&mut received, &mut repaired);
        if client.write_all(&repaired).await.is_err() {
            break;
        }
        repaired.clear();
    }
    Ok(())
}

async fn send(mut client: OwnedReadHalf, mut broker: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    while let Ok(count @ 1..) = client.read(&mut buffer).await {
        broker.write_all(&buffer[..count]).await?;
        broker.flush().await?;
    }
    broker.close().await
}
