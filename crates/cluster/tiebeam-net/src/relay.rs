//! Datagrams that a relay carries between two nodes without a direct network path.
//!
//! The two nodes have a connection with each other, with their own certificates and keys. The relay can drop packets
//! but can't read them.
//!
//! This crate doesn't select the relay: it returns datagrams to send, and accepts received ones.

use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures::future::BoxFuture;
use quinn_udp::{RecvMeta, Transmit};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::mpsc;

use crate::path::{NetworkPath, relayed_node};
use crate::quic::{ClosedPort, Socket};

/// The maximum number of datagrams that wait in each direction; further ones are lost, as on any network path.
pub(crate) const DATAGRAMS_MAX: usize = 1024;

/// The datagrams that wait between this node and its relays.
#[derive(Debug)]
pub(crate) struct RelayedDatagrams {
    out: mpsc::Sender<(NodeId, Bytes)>,
    outbox: tokio::sync::Mutex<mpsc::Receiver<(NodeId, Bytes)>>,
    inbox: Mutex<Inbox>,
}

#[derive(Debug, Default)]
struct Inbox {
    waiting: VecDeque<(NodeId, Bytes)>,
    waker: Option<Waker>,
}

impl RelayedDatagrams {
    pub(crate) fn new() -> Arc<Self> {
        let (out, outbox) = mpsc::channel(DATAGRAMS_MAX);
        Arc::new(Self { out, outbox: tokio::sync::Mutex::new(outbox), inbox: Mutex::default() })
    }

    /// Returns the next datagram for a relay and its destination. Cancel safe.
    pub(crate) async fn next(&self) -> (NodeId, Bytes) {
        match self.outbox.lock().await.recv().await {
            Some(next) => next,
            // The sender lives as long as `self`.
            None => std::future::pending().await,
        }
    }

    /// Adds a datagram that a relay has delivered.
    pub(crate) fn put(&self, from: NodeId, datagram: Bytes) {
        let mut inbox = lock(&self.inbox);
        if inbox.waiting.len() >= DATAGRAMS_MAX {
            return;
        }
        inbox.waiting.push_back((from, datagram));
        let waker = inbox.waker.take();
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Fills as many buffers as possible. Returns `None` if no datagram is waiting.
    fn take(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> Option<usize> {
        let mut inbox = lock(&self.inbox);
        let mut count = 0;
        for (buffer, meta) in buffers.iter_mut().zip(metas) {
            let Some((from, datagram)) = inbox.waiting.pop_front() else { break };
            // Truncate datagrams that are larger than the buffer, like a socket.
            let len = datagram.len().min(buffer.len());
            buffer[..len].copy_from_slice(&datagram[..len]);
            *meta = RecvMeta { addr: NetworkPath::relayed(from).address, len, stride: len, ecn: None, dst_ip: None };
            count += 1;
        }
        (count > 0).then_some(count)
    }
}

/// A socket that also sends and receives relayed datagrams.
#[derive(Debug)]
pub(crate) struct SocketWithRelay {
    socket: Arc<dyn Socket>,
    relayed: Arc<RelayedDatagrams>,
}

impl SocketWithRelay {
    pub(crate) const fn new(socket: Arc<dyn Socket>, relayed: Arc<RelayedDatagrams>) -> Self {
        Self { socket, relayed }
    }
}

impl Socket for SocketWithRelay {
    fn close(&self) {
        self.socket.close();
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let Some(to) = relayed_node(transmit.destination) else { return self.socket.send(transmit) };
        let size = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        for datagram in transmit.contents.chunks(size) {
            let _ = self.relayed.out.try_send((to, Bytes::copy_from_slice(datagram)));
        }
        Ok(())
    }

    fn receive(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize> {
        match self.relayed.take(buffers, metas) {
            Some(count) => Ok(count),
            None => self.socket.receive(buffers, metas),
        }
    }

    fn receive_now(&self, buffers: &mut [IoSliceMut<'_>], metas: &mut [RecvMeta]) -> io::Result<usize> {
        match self.relayed.take(buffers, metas) {
            Some(count) => Ok(count),
            None => self.socket.receive_now(buffers, metas),
        }
    }

    fn arm(&self) {
        self.socket.arm();
    }

    fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        {
            let mut inbox = lock(&self.relayed.inbox);
            if !inbox.waiting.is_empty() {
                return Poll::Ready(Ok(()));
            }
            inbox.waker = Some(cx.waker().clone());
        }
        self.socket.poll_readable(cx)
    }

    fn poll_writable(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_writable(cx)
    }

    fn refused(&self) -> BoxFuture<'_, ClosedPort> {
        self.socket.refused()
    }

    fn segments_max(&self) -> usize {
        self.socket.segments_max()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sender that is faster than the relay must lose datagrams, and not fill this node's memory.
    #[tokio::test]
    async fn datagrams_beyond_the_queue_limit_are_dropped() {
        let relayed = RelayedDatagrams::new();
        for _ in 0..2 * DATAGRAMS_MAX {
            relayed.put(NodeId(7), Bytes::from_static(b"x"));
            let _ = relayed.out.try_send((NodeId(7), Bytes::from_static(b"y")));
        }
        assert_eq!(lock(&relayed.inbox).waiting.len(), DATAGRAMS_MAX);
        assert_eq!(relayed.next().await, (NodeId(7), Bytes::from_static(b"y")));
        assert_eq!(relayed.outbox.lock().await.len(), DATAGRAMS_MAX - 1);
    }
}
