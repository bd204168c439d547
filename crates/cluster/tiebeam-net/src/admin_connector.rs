use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::{Incarnation, Instant, Role};
use tiebeam_world::now;
use tokio::sync::Mutex;

use crate::{BindError, Config, Cookie, Credentials, Endpoint, Identity, Peer, Reason, Refusal};

/// How long a connection that was left is used again instead of a new one. While no node can serve, each request fails
/// and leaves its connection, and a handshake for each would slow the recovery of the cores.
const REUSE_TIME: Duration = Duration::from_secs(2);

/// Connects a program that is not a node to a cluster, with an administrator's certificate.
///
/// It connects on demand to the first node that accepts it, and reconnects after a loss, possibly to another node.
#[derive(Debug)]
pub struct AdminConnector {
    endpoint: Endpoint,
    addresses: Vec<SocketAddr>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Counts the attempts, which selects the next address.
    next: usize,
    peer: Option<Peer>,
    /// The connections that are younger than [`REUSE_TIME`], each with the time of its handshake.
    recent: BTreeMap<SocketAddr, (Peer, Instant)>,
}

/// Describes why no connector could be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminConnectorError {
    /// The certificate belongs to a node, not to an administrator.
    #[error("certificate of {0} is not an administrator's; hint: tiebeam ca issue --role admin")]
    Role(Identity),
    /// No socket could be bound.
    #[error(transparent)]
    Bind(
        #[doc(hidden)]
        #[from]
        BindError,
    ),
}

impl AdminConnector {
    /// Creates a connector that tries these nodes in order. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`AdminConnectorError`].
    pub fn new(
        credentials: Credentials,
        cookie: Cookie,
        addresses: Vec<SocketAddr>,
    ) -> Result<Self, AdminConnectorError> {
        if credentials.identity().role != Role::Admin {
            return Err(AdminConnectorError::Role(credentials.identity().clone()));
        }

        // Nobody dials this program, so any port will do.
        let v4: (SocketAddr, SocketAddr) = ((Ipv4Addr::UNSPECIFIED, 0).into(), (Ipv4Addr::LOCALHOST, 0).into());
        let v6: (SocketAddr, SocketAddr) = ((Ipv6Addr::UNSPECIFIED, 0).into(), (Ipv6Addr::LOCALHOST, 0).into());
        let bind = |(any, loopback): (SocketAddr, SocketAddr)| {
            let credentials = credentials.clone();
            let cookie = cookie.clone();
            Endpoint::bind(Config {
                advertise: Some(loopback),
                ..Config::new(any, Incarnation(1), credentials, cookie)
            })
        };

        let endpoint = if addresses.iter().any(SocketAddr::is_ipv6) {
            // A name such as localhost has an IPv6 address even on machines without IPv6.
            bind(v6).or_else(|error| if addresses.iter().any(SocketAddr::is_ipv4) { bind(v4) } else { Err(error) })?
        } else {
            bind(v4)?
        };
        Ok(Self { endpoint, addresses, state: Mutex::default() })
    }

    /// Returns the connection, after making one if necessary.
    ///
    /// # Errors
    /// The last [`Refusal`] if no node accepts this program. Cancel safe: the next call continues with the next
    /// address.
    pub fn peer(&self) -> BoxFuture<'_, Result<Peer, Refusal>> {
        Box::pin(async move {
            let mut state = self.state.lock().await;
            state.recent.retain(|_, (peer, at)| now().since(*at) < REUSE_TIME && peer.close_reason().is_none());
            if let Some(peer) = state.peer.as_ref().filter(|peer| peer.close_reason().is_none()) {
                return Ok(peer.clone());
            }

            let mut last_refusal = Refusal::local(Reason::Lost, "there is no address to dial");
            for _ in &self.addresses {
                let address = self.addresses[state.next % self.addresses.len()];
                // Count before dialling: if the caller gives up while a node doesn't answer, the next call must try
                // another one.
                state.next += 1;

                if let Some((peer, _)) = state.recent.get(&address).cloned() {
                    return Ok(state.peer.insert(peer).clone());
                }
                match self.dial(address).await {
                    Ok(peer) => {
                        state.recent.insert(address, (peer.clone(), now()));
                        return Ok(state.peer.insert(peer).clone());
                    }
                    Err(refusal) => {
                        tracing::debug!(
                            %address,
                            %refusal,
                            "node doesn't accept this admin, trying the next address if there is one"
                        );
                        last_refusal = refusal;
                    }
                }
            }
            Err(last_refusal)
        })
    }

    async fn dial(&self, address: SocketAddr) -> Result<Peer, Refusal> {
        self.endpoint.dial(address, None).await?.settle().await
    }

    /// Uses the next address from now on, because `peer` is unusable. Pending responses of `peer` still arrive.
    pub async fn leave(&self, peer: &Peer) {
        let mut state = self.state.lock().await;
        // A late call must not abandon the next connection.
        state.peer.take_if(|used| used.node() == peer.node());
    }
}
