//! Nodes with a gateway.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use tiebeam_actor::System;
use tiebeam_cluster::{Cluster, Config};
use tiebeam_gateway::{Backend, Endpoint, Failure, Gateway, WakeError};
use tiebeam_net::ca::Authority;
use tiebeam_net::{Cookie, Credentials, Identity};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tokio::sync::watch;

/// The deployment that the tests call. `stopped` has the count 0, and no other one exists.
pub(crate) const SERVICE: &str = "shop";

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::ephemeral("skies").unwrap());

pub(crate) struct Host {
    pub(crate) cluster: Cluster,
    pub(crate) system: System,
    pub(crate) gateway: Gateway,
    /// How often the node has woken a deployment.
    pub(crate) wakes: watch::Receiver<u32>,
}

impl Host {
    pub(crate) async fn core() -> Self {
        Self::start(1, Role::Core, None, cookie()).await
    }

    pub(crate) fn edge(&self, node: u64) -> impl Future<Output = Self> + use<> {
        Self::start(node, Role::Edge, Some(self.cluster.local_addr()), cookie())
    }

    /// Starts an edge whose datagrams to this node pass a slow link.
    pub(crate) async fn slow_edge(&self, node: u64) -> Self {
        let (address, _) = tiebeam_net::testkit::slow_link(self.cluster.local_addr()).await;
        Self::start(node, Role::Edge, Some(address), cookie()).await
    }

    async fn start(node: u64, role: Role, seed: Option<SocketAddr>, cookie: Cookie) -> Self {
        let identity = Identity { node: NodeId(node), name: format!("node-{node}"), role, cluster: "skies".into() };
        let issued = AUTHORITY.issue(identity).unwrap();
        let credentials =
            Credentials::from_pem(AUTHORITY.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes());
        let listen = "127.0.0.1:0".parse().unwrap();
        let mut config = Config::new(tiebeam_net::Config::new(listen, Incarnation(1), credentials.unwrap(), cookie));
        config.gossip_interval = Duration::from_millis(50);
        config.seeds = seed.into_iter().map(Into::into).collect();
        let system = System::new(NodeId(node), Incarnation(1));
        let cluster = Cluster::start(config, system.clone()).await.unwrap();
        let (woken, wakes) = watch::channel(0);
        let wake = move |name: String| {
            woken.send_modify(|wakes| *wakes += 1);
            let result = match &*name {
                SERVICE => Ok(()),
                "stopped" => Err(WakeError::Stopped),
                _ => Err(WakeError::Unknown),
            };
            std::future::ready(result).boxed()
        };
        Self { gateway: Gateway::new(cluster.clone(), system.clone(), Arc::new(wake)), cluster, system, wakes }
    }

    /// Registers an instance of [`SERVICE`].
    pub(crate) fn serve(&self, id: &str, backend: Backend) -> Endpoint {
        let mut endpoint = self.gateway.endpoint(backend);
        endpoint.register(SERVICE, id, "1").unwrap();
        endpoint
    }
}

/// Returns a cookie of the current test alone, whose name its thread has. Other tests use the same node ids.
fn cookie() -> Cookie {
    Cookie::new(format!("a secret of the test {:?}", std::thread::current().name())).unwrap()
}

pub(crate) fn echo() -> Backend {
    Backend::calls(|body, _| std::future::ready(Ok(body)))
}

pub(crate) fn failing(failure: Failure) -> Backend {
    Backend::calls(move |_, _| std::future::ready(Err(failure.clone())))
}

pub(crate) fn silent() -> Backend {
    Backend::calls(|_, _| std::future::pending::<Result<Bytes, Failure>>())
}

/// Serves `router` on a free port for the rest of the test.
pub(crate) async fn http_server(router: axum::Router) -> Backend {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(tiebeam_world::spawn("test.server", async { axum::serve(listener, router).await }));
    Backend::http(address)
}
