//! The network between the nodes of a test cluster, which the test can split.
//!
//! The other nodes know a node only by its *public* address, where this network listens. The node itself listens at a
//! *private* one. A datagram from A's private address to B's public one goes on from A's public address to B's private one.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tiebeam_world::{TaskGuard, lock};
use tokio::net::UdpSocket;

/// The size of the largest UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// Where the network and a node listen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Addresses {
    pub(super) public: SocketAddr,
    pub(super) private: SocketAddr,
}

/// Forwards datagrams between nodes until it is dropped. Nodes are given by their indexes.
pub(super) struct Network {
    links: Arc<Mutex<Links>>,
    _relays: Vec<TaskGuard>,
}

/// Which nodes reach each other.
#[derive(Debug)]
struct Links {
    /// The side of the splits on which each node is. Only nodes with equal numbers reach each other.
    sides: Vec<usize>,
    is_unplugged: Vec<bool>,
    splits: usize,
}

/// The public sockets of all nodes, by their private addresses, each with the node's index.
type PublicSockets = BTreeMap<SocketAddr, (usize, UdpSocket)>;

impl Network {
    /// Listens at the public addresses. Must be called within a tokio runtime.
    pub(super) fn start(nodes: &[Addresses]) -> Result<Self, (SocketAddr, io::Error)> {
        let mut sockets = PublicSockets::new();
        for (index, node) in nodes.iter().enumerate() {
            let socket = bind(node.public).map_err(|error| (node.public, error))?;
            sockets.insert(node.private, (index, socket));
        }

        let sockets = Arc::new(sockets);
        let links = Links { sides: vec![0; nodes.len()], is_unplugged: vec![false; nodes.len()], splits: 0 };
        let links = Arc::new(Mutex::new(links));
        let relay_to = |node: &Addresses| {
            let relayed = relay(node.private, Arc::clone(&sockets), Arc::clone(&links));
            tiebeam_world::spawn("test.network", relayed).into_guard()
        };
        let relays = nodes.iter().map(relay_to).collect();
        Ok(Self { links, _relays: relays })
    }

    /// Puts `nodes` on a side of their own.
    pub(super) fn split(&self, nodes: &[usize]) {
        let mut links = lock(&self.links);
        links.splits += 1;
        for node in nodes {
            links.sides[*node] = links.splits;
        }
    }

    pub(super) fn heal(&self) {
        lock(&self.links).sides.fill(0);
    }

    /// Drops all datagrams from and to a node, whatever side it is on.
    pub(super) fn unplug(&self, node: usize) {
        lock(&self.links).is_unplugged[node] = true;
    }

    pub(super) fn plug_in(&self, node: usize) {
        lock(&self.links).is_unplugged[node] = false;
    }
}

impl Links {
    fn connects(&self, from: usize, to: usize) -> bool {
        self.sides[from] == self.sides[to] && !self.is_unplugged[from] && !self.is_unplugged[to]
    }
}

fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(address)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Forwards the datagrams for the node with the private address `to`. Runs for ever.
async fn relay(to: SocketAddr, sockets: Arc<PublicSockets>, links: Arc<Mutex<Links>>) {
    let (receiver, public_socket) = &sockets[&to];
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // Errors are about single datagrams, which a network may lose.
        let Ok((size, from)) = public_socket.recv_from(&mut datagram).await else { continue };
        let Some((sender, socket_of_sender)) = sockets.get(&from) else { continue };
        if lock(&links).connects(*sender, *receiver) {
            let _ = socket_of_sender.send_to(&datagram[..size], to).await;
        }
    }
}
