//! Endpoints of a small cluster, and handlers that echo requests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_net::ca::{Authority, valid_for};
use tiebeam_net::{
    Candidate, Config, Cookie, Credentials, Declined, Endpoint, Handler, Identity, Lane, Peer, Refusal, Service,
    Validity,
};
use tiebeam_wire::{Incarnation, NodeId, Role};

pub(crate) const COOKIE: &str = "a secret of the tests";

pub(crate) fn authority() -> Authority {
    Authority::ephemeral("skies").unwrap()
}

pub(crate) fn identity(authority: &Authority, node: u64, role: Role) -> Identity {
    Identity { node: NodeId(node), name: format!("node-{node}"), role, cluster: authority.cluster().to_owned() }
}

pub(crate) fn credentials(authority: &Authority, node: u64, role: Role) -> Credentials {
    config(authority, node, role).credentials
}

pub(crate) fn config(authority: &Authority, node: u64, role: Role) -> Config {
    config_valid(authority, node, role, valid_for(Duration::from_secs(3600)))
}

/// Returns a configuration whose certificate has the given `validity`.
pub(crate) fn config_valid(authority: &Authority, node: u64, role: Role, validity: Validity) -> Config {
    let issued = authority.issue_valid(identity(authority, node, role), validity).unwrap();
    let credentials =
        Credentials::from_pem(authority.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes());
    let listen = "127.0.0.1:0".parse().unwrap();
    Config::new(listen, Incarnation(1), credentials.unwrap(), Cookie::new(COOKIE).unwrap())
}

pub(crate) fn endpoint(authority: &Authority, node: u64, role: Role) -> Endpoint {
    Endpoint::bind(config(authority, node, role)).unwrap()
}

/// Connects two endpoints, and returns the result of each side.
pub(crate) async fn connect(
    dialler: &Endpoint,
    acceptor: &Endpoint,
    expected: Option<NodeId>,
) -> (Result<Peer, Refusal>, Result<Peer, Refusal>) {
    async fn settle(candidate: Result<Candidate, Refusal>) -> Result<Peer, Refusal> {
        candidate?.settle().await
    }
    let dial = async { settle(dialler.dial(acceptor.address(), expected).await).await };
    let accept = async { settle(acceptor.accept().await.unwrap().authenticate().await).await };
    tokio::join!(dial, accept)
}

/// Echoes requests and records frames. Some bodies are special: `fail` fails, `nobody` finds no service, `long` gets
/// the largest response, `huge` gets one that is too large, and `forever` never completes.
#[derive(Default)]
pub(crate) struct Echo {
    pub(crate) frames: Mutex<Vec<(Lane, Bytes)>>,
}

impl Handler for Echo {
    fn request(&self, _service: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        async move {
            match &body[..] {
                b"fail" => Err(Declined::Failed("it broke".to_owned())),
                b"nobody" => Err(Declined::NoService),
                b"long" => Ok(Bytes::from(vec![0; tiebeam_net::FRAME_BYTES_MAX])),
                b"huge" => Ok(Bytes::from(vec![0; tiebeam_net::FRAME_BYTES_MAX + 1])),
                b"forever" => std::future::pending().await,
                _ => Ok(body),
            }
        }
        .boxed()
    }

    fn frame(&self, lane: Lane, frame: Bytes) {
        self.frames.lock().unwrap().push((lane, frame));
    }
}

/// Two connected nodes: a client with `role`, and a core node that echoes.
pub(crate) struct Pair {
    pub(crate) client: Peer,
    pub(crate) server: Peer,
    pub(crate) echo: Arc<Echo>,
    pub(crate) ends: (Endpoint, Endpoint),
}

/// Connects a pair whose client has no handler, so that each request has its own stream.
pub(crate) async fn pair(role: Role) -> Pair {
    pair_with(|_| {}, role).await
}

/// Connects a pair in which both sides have a handler, so that short requests use lanes.
pub(crate) async fn pair_with_lanes(role: Role) -> Pair {
    let pair = pair(role).await;
    pair.client.serve(Arc::new(Echo::default()));
    pair
}

pub(crate) async fn pair_with(change: impl FnOnce(&mut Config), role: Role) -> Pair {
    let authority = authority();
    let mut client_config = config(&authority, 2, role);
    change(&mut client_config);
    let ends = (Endpoint::bind(client_config).unwrap(), endpoint(&authority, 1, Role::Core));
    let (client, server) = connect(&ends.0, &ends.1, Some(NodeId(1))).await;
    let client = client.unwrap();
    let server = server.unwrap();
    let echo = Arc::new(Echo::default());
    server.serve(Arc::<Echo>::clone(&echo));
    Pair { client, server, echo, ends }
}
