//! A simulated UDP socket.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use tiebeam_net::Datagrams;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use crate::environment::Environment;
use crate::network::Datagram;

/// The largest number of received bytes that wait for a node. Further datagrams are lost.
const INBOX_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The port of all nodes.
const PORT: u16 = 4400;

/// Returns the address of a node: its number within the network 10.0.0.0/8.
pub(crate) fn address(node: NodeId) -> SocketAddr {
    let [.., a, b, c] = node.0.to_be_bytes();
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, a, b, c)), PORT)
}

pub(crate) fn node_at(address: SocketAddr) -> NodeId {
    let IpAddr::V4(ip) = address.ip() else { return NodeId(0) };
    let [_, a, b, c] = ip.octets();
    NodeId(u64::from_be_bytes([0, 0, 0, 0, 0, a, b, c]))
}

/// The socket of one incarnation of a node.
#[derive(Debug)]
pub(crate) struct SimSocket {
    node: NodeId,
    env: Arc<Environment>,
    inbox: Mutex<Inbox>,
}

#[derive(Debug, Default)]
struct Inbox {
    waiting: VecDeque<(NodeId, Vec<u8>)>,
    bytes: usize,
    waker: Option<Waker>,
    /// Set when the node has crashed. Datagrams that it sends while it is being dropped are lost.
    is_dead: bool,
}

impl SimSocket {
    pub(crate) fn new(node: NodeId, env: Arc<Environment>) -> Arc<Self> {
        Arc::new(Self { node, env, inbox: Mutex::default() })
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        lock(&self.inbox)
    }

    pub(crate) fn put(&self, datagram: Datagram) {
        let mut inbox = self.inbox();
        if inbox.bytes + datagram.bytes.len() > INBOX_BYTES_MAX {
            return;
        }

        inbox.bytes += datagram.bytes.len();
        inbox.waiting.push_back((datagram.from, datagram.bytes));
        let waker = inbox.waker.take();
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn close(&self) {
        *self.inbox() = Inbox { is_dead: true, ..Inbox::default() };
    }
}

impl Datagrams for SimSocket {
    fn local_addr(&self) -> SocketAddr {
        address(self.node)
    }

    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        if !self.inbox().is_dead {
            let datagram = Datagram { from: self.node, to: node_at(to), bytes: datagram.to_vec() };
            self.env.state().send(datagram);
        }
    }

    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<(SocketAddr, usize)> {
        let mut inbox = self.inbox();
        let Some((from, datagram)) = inbox.waiting.pop_front() else {
            inbox.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        inbox.bytes -= datagram.len();
        // Like a real socket, it truncates a datagram that is larger than the buffer.
        let size = datagram.len().min(buffer.len());
        buffer[..size].copy_from_slice(&datagram[..size]);
        Poll::Ready((address(from), size))
    }
}
