//! Validates a gossip message before chitchat decodes it.
//!
//! A member may report anything about third nodes, since gossip is unproven anyway. It must not misreport itself or
//! the receiving node, and its digest must not be so long that chitchat's arithmetic overflows.

use std::net::SocketAddr;

use chitchat::{ChitchatId, Deserializable};
use tiebeam_wire::{Incarnation, NodeId};

/// An incarnation of a node, and the address at which it listens.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerIncarnation {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) address: SocketAddr,
}

/// Describes why a message was refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidGossip {
    #[error("message is truncated or malformed")]
    Malformed,
    #[error("digest has {size} entries, more than the limit of {limit}")]
    TooManyEntries { size: usize, limit: usize },
    #[error("entry has invalid node id {id:?}")]
    NodeId { id: String },
    #[error("entry of {node} with incarnation {incarnation} at {address} contradicts a handshake")]
    Contradiction { node: NodeId, incarnation: u64, address: SocketAddr },
}

/// Checks the digest of a message. Its layout, little-endian, is `[magic u16][version u8][type u8][count u16]`
/// followed by `count` entries.
pub(super) fn check(
    frame: &[u8],
    sender: PeerIncarnation,
    me: PeerIncarnation,
    members_max: usize,
) -> Result<(), InvalidGossip> {
    let (_, rest) = frame.split_at_checked(3).ok_or(InvalidGossip::Malformed)?;
    let (&kind, mut rest) = rest.split_first().ok_or(InvalidGossip::Malformed)?;
    if !matches!(kind, SYN | SYN_ACK) {
        return Ok(());
    }

    let count = usize::from(u16::deserialize(&mut rest).map_err(|_| InvalidGossip::Malformed)?);
    // Twice the members, because incarnations that ended recently are listed beside the running ones.
    let limit = (2 * members_max).min(ENTRIES_MAX);
    if count > limit {
        return Err(InvalidGossip::TooManyEntries { size: count, limit });
    }

    for _ in 0..count {
        let id = ChitchatId::deserialize(&mut rest).map_err(|_| InvalidGossip::Malformed)?;
        rest = rest.get(ENTRY_BYTES..).ok_or(InvalidGossip::Malformed)?;
        check_entry(&id, sender, me)?;
    }
    Ok(())
}

fn check_entry(id: &ChitchatId, sender: PeerIncarnation, me: PeerIncarnation) -> Result<(), InvalidGossip> {
    let node = super::node_of(id).ok_or_else(|| InvalidGossip::NodeId { id: id.node_id.to_string() })?;
    // Accept only the canonical spelling: chitchat would treat "7" and "07" as two nodes.
    if id.node_id.as_ref() != node.0.to_string() {
        return Err(InvalidGossip::NodeId { id: id.node_id.to_string() });
    }

    let incarnation = id.generation_id;
    let address = id.gossip_advertise_addr;
    for proven in [sender, me] {
        let is_newer = incarnation > proven.incarnation.0;
        let is_elsewhere = incarnation == proven.incarnation.0 && address != proven.address;
        if proven.node == node && (is_newer || is_elsewhere) {
            return Err(InvalidGossip::Contradiction { node, incarnation, address });
        }
    }
    Ok(())
}

const SYN: u8 = 0;
const SYN_ACK: u8 = 1;
/// Heartbeat, last garbage-collected version and highest version, 8 bytes each.
const ENTRY_BYTES: usize = 24;
/// With 20-byte ids and IPv6 addresses an entry has 75 bytes; chitchat's digest must stay below 65,506 bytes.
const ENTRIES_MAX: usize = 850;

#[cfg(test)]
mod tests {
    use chitchat::Serializable;

    use super::*;

    fn address(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    /// Encodes a SYN message as chitchat does.
    fn syn(entries: &[(&str, u64, u16)]) -> Vec<u8> {
        let mut frame = vec![0x53, 0xb0, 0, SYN];
        u16::try_from(entries.len()).unwrap().serialize(&mut frame);
        for (id, generation, port) in entries {
            ChitchatId::new(*id, *generation, address(*port)).serialize(&mut frame);
            frame.extend([0; ENTRY_BYTES]);
        }
        "skies".to_owned().serialize(&mut frame);
        frame
    }

    fn check_entries(entries: &[(&str, u64, u16)]) -> Result<(), InvalidGossip> {
        let sender = PeerIncarnation { node: NodeId(2), incarnation: Incarnation(5), address: address(2) };
        let me = PeerIncarnation { node: NodeId(1), incarnation: Incarnation(3), address: address(1) };
        check(&syn(entries), sender, me, 10)
    }

    /// Fails if an update of chitchat changes the layout that `check` relies on.
    #[test]
    fn assumed_layout_matches_chitchat() {
        let frame = syn(&[("2", 5, 2), ("1", 3, 1)]);
        assert!(matches!(
            chitchat::ChitchatMessage::deserialize(&mut &frame[..]),
            Ok(chitchat::ChitchatMessage::Syn { cluster_id, .. }) if cluster_id == "skies"
        ));
    }

    #[test]
    fn entries_that_match_the_handshakes_or_name_third_nodes_are_accepted() {
        assert_eq!(check_entries(&[("2", 5, 2), ("2", 4, 9), ("1", 3, 1), ("1", 2, 9), ("7", 99, 7)]), Ok(()));
    }

    #[test]
    fn entry_that_misreports_the_sender_or_the_receiver_is_refused() {
        for entry in [("2", 6, 2), ("2", 5, 9), ("1", 4, 1), ("1", 3, 9)] {
            assert!(matches!(check_entries(&[entry]), Err(InvalidGossip::Contradiction { .. })), "{entry:?}");
        }
        for id in ["", "x", "07", "+7", "-1"] {
            assert!(matches!(check_entries(&[(id, 1, 1)]), Err(InvalidGossip::NodeId { .. })), "{id}");
        }
    }

    #[test]
    fn oversized_and_truncated_digests_are_refused() {
        assert_eq!(check_entries(&[("7", 1, 7); 21]), Err(InvalidGossip::TooManyEntries { size: 21, limit: 20 }));
        let whole = syn(&[("2", 5, 2)]);
        for cut in 0..whole.len() - 7 {
            assert_eq!(
                check(
                    &whole[..cut],
                    PeerIncarnation { node: NodeId(2), incarnation: Incarnation(5), address: address(2) },
                    PeerIncarnation { node: NodeId(1), incarnation: Incarnation(3), address: address(1) },
                    9
                ),
                Err(InvalidGossip::Malformed),
                "{cut}"
            );
        }
    }
}
