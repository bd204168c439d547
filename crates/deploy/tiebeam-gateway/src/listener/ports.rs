//! Opens the ports of TCP services, and announces the addresses of all services.
//!
//! The node owns a claimed port, and each instance has another one, so an update needs no port twice. Of several nodes
//! with one IP address the first gets the port, and another one takes it over when it is free.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_actor::{Actor, Addr, Ctx, ExitReason};
use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock};
use tokio::net::{TcpListener, TcpStream};
use tracing::Instrument as _;

use super::addresses::{addresses, advertised, topic, url};
use super::connections::Slot;
use super::sockets;
use super::state::{Phase, State};
use super::table::{Service, Table};
use crate::threads::ProxyThreads;

/// How often a port that is taken is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How long another node of this machine has to announce a port, before it counts as taken by another program.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The actor with which the ports close and the announcements end.
pub(super) struct Ports;

impl Actor for Ports {
    type Args = Arc<State>;

    async fn init(state: Arc<State>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let ports = OpenPorts {
            state,
            owner: ctx.addr(),
            accepting: BTreeMap::new(),
            failing_since: BTreeMap::new(),
            announced: BTreeSet::new(),
        };
        ctx.spawn_task(ports.follow_table());
        Ok(Self)
    }
}

struct OpenPorts {
    state: Arc<State>,
    owner: Addr<Ports>,
    accepting: BTreeMap<u16, TaskGuard>,
    failing_since: BTreeMap<u16, Instant>,
    /// Pairs of a deployment and an address.
    announced: BTreeSet<(String, String)>,
}

impl OpenPorts {
    async fn follow_table(mut self) {
        let mut tables = self.state.table.subscribe();
        let mut phases = self.state.phase.subscribe();
        loop {
            let mut lacks_ports = false;
            let mut offered = BTreeSet::new();
            if let Some(table) = self.state.table().filter(|_| self.state.phase() == Phase::Serving) {
                if let Some(host) = self.state.config.tcp_host {
                    self.open(host, &table);
                    lacks_ports = self.accepting.len() < table.ports.len();
                }
                offered = self.offered(&table);
            }
            self.announce(offered);

            tokio::select! {
                _ = tables.changed() => {}
                _ = phases.changed() => {}
                () = tiebeam_world::sleep(RETRY_INTERVAL), if lacks_ports => {}
            }
        }
    }

    /// Opens the claimed ports, and closes the others. Their connections end with their instances.
    fn open(&mut self, host: IpAddr, table: &Table) {
        self.accepting.retain(|port, _| table.ports.contains_key(port));

        let cluster = &self.state.context.cluster;
        let now = tiebeam_world::now();
        let failed_before = std::mem::take(&mut self.failing_since);
        let mut closed = BTreeMap::new();

        let missing: Vec<_> = table.ports.iter().filter(|(port, _)| !self.accepting.contains_key(port)).collect();
        for (&port, service) in missing {
            let address = SocketAddr::new(host, port);
            match sockets::bind(address) {
                Ok(listener) => {
                    tracing::debug!(%address, deployment = %service.name, "port of a TCP service is open");
                    let task = tiebeam_world::spawn("listener.port", accept(Arc::clone(&self.state), port, listener));
                    self.accepting.insert(port, task.into_guard());
                }
                Err(_) if addresses(cluster, &service.name).contains(&advertised(cluster, address).to_string()) => {}
                Err(error) => {
                    if !failed_before.contains_key(&port) {
                        tracing::debug!(
                            %address,
                            deployment = %service.name,
                            %error,
                            "port can't be opened, trying again"
                        );
                    }
                    let since = failed_before.get(&port).copied().unwrap_or(now);
                    self.failing_since.insert(port, since);
                    if now.since(since) >= ANNOUNCEMENT_TIMEOUT {
                        closed.insert(port, format!("{address} can't be opened for {}: {error}", service.name));
                    }
                }
            }
        }

        *lock(&self.state.closed_ports) = closed;
    }

    /// Returns each open port, and for each socket of HTTP the first route of each deployment.
    fn offered(&self, table: &Table) -> BTreeSet<(String, String)> {
        let cluster = &self.state.context.cluster;
        let mut offered = BTreeSet::new();
        for (name, claims) in &table.claims {
            if let Some(route) = claims.routes.first() {
                for (scheme, bound) in &self.state.origins {
                    offered.insert((name.clone(), url(scheme, advertised(cluster, *bound), route)));
                }
            }
            if let Some(host) = self.state.config.tcp_host {
                for port in claims.tcp_ports.iter().filter(|port| self.accepting.contains_key(port)) {
                    offered.insert((name.clone(), advertised(cluster, SocketAddr::new(host, *port)).to_string()));
                }
            }
        }
        offered
    }

    fn announce(&mut self, offered: BTreeSet<(String, String)>) {
        let presence = self.state.context.cluster.presence();
        for (deployment, address) in offered.difference(&self.announced) {
            tracing::debug!(%deployment, %address, "announcing the address of a service");
            if let Err(error) = presence.topic(topic(deployment)).track(address, &self.owner, &()) {
                tracing::warn!(%deployment, %address, %error, "address is served, but can't be looked up");
            }
        }
        for (deployment, address) in self.announced.difference(&offered) {
            tracing::debug!(%deployment, %address, "withdrawing the address of a service");
            // A node that drains has withdrawn it already.
            let _ = presence.topic(topic(deployment)).untrack(address, &self.owner);
        }
        self.announced = offered;
    }
}

async fn accept(state: Arc<State>, port: u16, listener: TcpListener) {
    let threads = ProxyThreads::default();
    while let Some((client, from)) = sockets::accept(&state, &listener).await {
        // TCP has no other refusal than to close the connection.
        let Some(service) = state.table().and_then(|table| table.ports.get(&port).cloned()) else {
            tracing::debug!(%from, port, "TCP connection refused: no deployment claims the port");
            continue;
        };
        let Some(call) = state.connections.begin_call(&service.calls) else {
            tracing::debug!(
                %from,
                deployment = %service.name,
                "TCP connection refused: its service has too many calls"
            );
            continue;
        };
        let Some(slot) = state.connections.admit() else {
            tracing::debug!(%from, deployment = %service.name, "TCP connection refused: all others are in use");
            continue;
        };

        slot.connection.become_tunnel(call);
        let span = tracing::debug_span!("connection", address = %from);
        threads.serve("listener.tcp", client, |client| relay_until_cut(service, client, slot).instrument(span));
    }
}

async fn relay_until_cut(service: Arc<Service>, client: TcpStream, slot: Slot) {
    tokio::select! {
        () = relay(&service, client) => {}
        () = poll_fn(|cx| slot.connection.poll_cut(cx)) => {}
    }
}

async fn relay(service: &Service, client: TcpStream) {
    match service.client.connect().await {
        Ok(instance) => {
            service.tcp_connected.fetch_add(1, Ordering::Relaxed);
            // The relay passes an error on to the other side.
            if let Err(error) = instance.relay(client).await {
                tracing::debug!(deployment = %service.name, %error, "TCP connection broke");
            }
        }
        Err(error) => {
            service.tcp_failed.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(%error, "TCP connection reaches no instance");
        }
    }
}
