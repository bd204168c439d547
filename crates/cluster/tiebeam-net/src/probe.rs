//! Datagrams that test one path to a node, which sends them back unchanged but for one byte.
//!
//! A probe is `[magic 8][kind u8][node u64][nonce u64]` and padding. It needs no connection, so it also tests paths on
//! which no handshake succeeds. A reply is as large as its request and is never answered, so probes amplify nothing.
//! Only somebody on the path sees the nonce, and could drop the path's datagrams anyway.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;

/// A QUIC packet with this first byte continues with a random connection id.
const MAGIC: [u8; 8] = *b"\0tiebeam";
const REQUEST: u8 = 0;
const REPLY: u8 = 1;
const HEADER_BYTES: usize = 25;
/// The size of the datagrams that every path of QUIC must carry (RFC 9000, 14).
const FULL_BYTES: usize = 1200;

/// A request for an echo, which may be sent any number of times.
#[derive(Debug)]
pub struct PathProbe {
    probes: Arc<PathProbes>,
    nonce: u64,
    datagram: Vec<u8>,
}

impl PathProbe {
    /// Returns whether a datagram belongs to a probe, and not to QUIC.
    #[inline]
    #[must_use]
    pub fn matches(datagram: &[u8]) -> bool {
        datagram.starts_with(&MAGIC)
    }

    /// Returns whether a probe's datagram has the size of [`PathProbes::full`].
    pub(crate) const fn is_full(datagram: &[u8]) -> bool {
        datagram.len() == FULL_BYTES
    }

    /// Returns the bytes to send.
    #[must_use]
    pub fn datagram(&self) -> &[u8] {
        &self.datagram
    }

    /// Returns whether a reply has arrived.
    #[must_use]
    pub fn is_answered(&self) -> bool {
        !lock(&self.probes.unanswered).contains(&self.nonce)
    }
}

impl Drop for PathProbe {
    fn drop(&mut self) {
        lock(&self.probes.unanswered).remove(&self.nonce);
    }
}

/// Creates the probes of a node, and answers those of others.
#[derive(Debug)]
pub struct PathProbes {
    me: NodeId,
    unanswered: Mutex<BTreeSet<u64>>,
}

impl PathProbes {
    pub(crate) fn new(me: NodeId) -> Arc<Self> {
        Arc::new(Self { me, unanswered: Mutex::default() })
    }

    /// Creates a probe that passes any MTU.
    #[must_use]
    pub fn small(self: &Arc<Self>, to: NodeId) -> PathProbe {
        let nonce = tiebeam_world::random();
        lock(&self.unanswered).insert(nonce);
        let mut datagram = MAGIC.to_vec();
        datagram.put_u8(REQUEST);
        datagram.put_u64(to.0);
        datagram.put_u64(nonce);
        PathProbe { probes: Arc::clone(self), nonce, datagram }
    }

    /// Creates a probe that passes only if the path's MTU suffices for QUIC.
    #[must_use]
    pub fn full(self: &Arc<Self>, to: NodeId) -> PathProbe {
        let mut probe = self.small(to);
        probe.datagram.resize(FULL_BYTES, 0);
        probe
    }

    /// Handles a received probe. Returns the reply, if any, which must take the same path back.
    #[must_use]
    pub fn receive(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut header = datagram.get(..HEADER_BYTES)?.strip_prefix(&MAGIC)?;
        let kind = header.get_u8();
        let to = NodeId(header.get_u64());
        let nonce = header.get_u64();
        match kind {
            REQUEST if to == self.me && datagram.len() <= FULL_BYTES => {
                let mut reply = datagram.to_vec();
                reply[MAGIC.len()] = REPLY;
                Some(reply)
            }
            REPLY => {
                lock(&self.unanswered).remove(&nonce);
                None
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = b"\0tiebeam\0\0\0\0\0\0\0\0\x02noncenon";

    #[test]
    fn probes_are_golden() {
        let probes = PathProbes::new(NodeId(2));
        assert_eq!(probes.small(NodeId(2)).datagram()[..17], GOLDEN[..17]);
        assert_eq!(probes.receive(GOLDEN).unwrap(), b"\0tiebeam\x01\0\0\0\0\0\0\0\x02noncenon");
    }

    #[test]
    fn reply_answers_only_its_own_probe_and_gets_no_reply() {
        let probes = PathProbes::new(NodeId(1));
        let sent = probes.full(NodeId(2));
        let lost = probes.full(NodeId(2));
        let reply = PathProbes::new(NodeId(2)).receive(sent.datagram()).unwrap();
        assert_eq!(reply.len(), 1200);
        assert_eq!(probes.receive(&reply), None);
        assert!(sent.is_answered() && !lost.is_answered());
        drop(lost);
        assert!(lock(&probes.unanswered).is_empty());
    }

    #[test]
    fn truncated_probe_and_probe_for_another_node_are_ignored() {
        assert_eq!(PathProbes::new(NodeId(3)).receive(GOLDEN), None);
        for size in 0..GOLDEN.len() {
            assert_eq!(PathProbes::new(NodeId(2)).receive(&GOLDEN[..size]), None);
        }
    }
}
