//! The socket at which a program that the node has started connects to it.
//!
//! The program's standard streams stay its own, so that nothing that it prints can disturb the protocol.

use std::io;
use std::net::Ipv4Addr;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tiebeam_world::timeout;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use crate::error::SessionEnd;
use crate::limits::CONNECT_TIME_MAX;

/// The environment variable that gives a program the [address](Listener::address).
pub const ADDRESS_VARIABLE: &str = "TIEBEAM_CODE_ADDRESS";

const SECRET_BYTES: usize = 16;

/// The connections that may owe their secret at once.
const UNPROVEN_KEPT: usize = 64;

/// Accepts one connection on loopback. Other users of the machine reach the port too, so it must begin with a secret.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    address: String,
    secret: String,
}

impl Listener {
    /// Listens at a free port.
    ///
    /// # Errors
    /// If the system has no port or no random numbers.
    pub fn bind() -> io::Result<Self> {
        let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.set_nonblocking(true)?;

        let mut secret = [0; SECRET_BYTES];
        getrandom::fill(&mut secret).map_err(|error| io::Error::other(error.to_string()))?;
        let secret = hex::encode(secret);

        let address = format!("{}/{secret}", socket.local_addr()?);
        Ok(Self { socket: TcpListener::from_std(socket)?, address, secret })
    }

    /// Returns `HOST:PORT/SECRET`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Waits for the connection that begins with the secret.
    ///
    /// # Errors
    /// If none comes within [`CONNECT_TIME_MAX`].
    pub async fn accept(self) -> Result<TcpStream, SessionEnd> {
        timeout(CONNECT_TIME_MAX, self.first_proven()).await.map_err(|_| SessionEnd::NotConnected)?
    }

    async fn first_proven(&self) -> Result<TcpStream, SessionEnd> {
        let mut unproven = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(proven) = unproven.next() => {
                    if let Some(stream) = proven {
                        return Ok(stream);
                    }
                    tracing::debug!("a connection to the socket of a program lacks its secret");
                }
                accepted = self.socket.accept() => {
                    if unproven.len() >= UNPROVEN_KEPT {
                        unproven.clear();
                    }
                    unproven.push(self.prove(accepted?.0));
                }
            }
        }
    }

    async fn prove(&self, mut stream: TcpStream) -> Option<TcpStream> {
        let mut presented = [0; 2 * SECRET_BYTES];
        stream.read_exact(&mut presented).await.ok()?;
        stream.set_nodelay(true).ok()?;

        // The time of this comparison doesn't depend on the place of a difference.
        let difference = presented.iter().zip(self.secret.bytes()).fold(0, |bits, (a, b)| bits | (a ^ b));
        (difference == 0).then_some(stream)
    }
}
