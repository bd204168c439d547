//! Messages that one node sends to several others.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::Pid;
use tiebeam_crdt::ReplicaId;
use tiebeam_wire::NodeId;

/// The version byte of a [`Multicast`].
pub const MULTICAST_VERSION: u8 = 1;

/// A message to several nodes. The order of variants and fields is part of the wire format.
#[derive(Debug, Serialize, Deserialize)]
pub enum Multicast {
    /// Delivers a message to all members of a group on the receiving node. An actor's table has encoded it.
    Broadcast {
        /// The sending actor. The receiver refuses the frame if it belongs to another node than the sender.
        from: Pid,
        /// The group's scope.
        scope: String,
        /// The name of the group within its scope.
        group: String,
        /// The message's tag in the table of the members.
        tag: u32,
        /// The message, encoded once for all members.
        body: Bytes,
    },
    /// Delivers a message to all subscribers of a topic on the receiving node.
    Publish {
        /// The sending actor. The receiver refuses the frame if it belongs to another node than the sender.
        from: Pid,
        /// The name of the topic whose subscribers get the message.
        topic: String,
        /// The message, encoded once for all subscribers.
        body: Bytes,
    },
    /// Reports to an edge which voters a core reaches, and whether they are a majority.
    VotersReached {
        /// The core, as a pid with serial 0.
        from: Pid,
        /// Whether the voters are a majority.
        is_majority: bool,
        /// The voters that the core reaches.
        reached: Vec<NodeId>,
    },
    /// Asks a core to forward a message to other edges.
    Forward {
        /// The nodes that receive the message.
        to: Vec<ReplicaId>,
        /// Counts the messages of an edge on this lane.
        number: u64,
        /// An encoded message to groups or topics, or about a type.
        message: Bytes,
    },
    /// Delivers a message that a core forwards for an edge.
    Forwarded {
        /// The edge that sent the message.
        from: ReplicaId,
        /// Its number, as in [`Multicast::Forward`].
        number: u64,
        /// The `message` of the edge's [`Multicast::Forward`], unchanged.
        message: Bytes,
    },
    /// Asks whether the receiver's program has a type. Needs cluster version 5.
    AskForType {
        /// The asking node, as a pid with serial 0.
        from: Pid,
        /// The fingerprint of the type.
        fingerprint: u32,
    },
    /// Answers [`Multicast::AskForType`] if the program has the type. Needs cluster version 5.
    HasType {
        /// The answering node, as a pid with serial 0.
        from: Pid,
        /// The fingerprint of the type.
        fingerprint: u32,
    },
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, codec};

    use super::*;

    const PID: Pid = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };

    // These bytes are the wire format: a change breaks communication between nodes of different versions. Use a new
    // version byte instead of new golden bytes.

    #[test]
    fn multicast_messages_are_golden() {
        let body = Bytes::from_static(b"xy");
        let broadcast =
            Multicast::Broadcast { from: PID, scope: "s".into(), group: "g".into(), tag: 9, body: body.clone() };
        let bytes = codec::encode(MULTICAST_VERSION, &broadcast);
        assert_eq!(bytes, [1, 0, 2, 3, 4, 1, b's', 1, b'g', 9, 2, b'x', b'y']);
        let publish = codec::encode(MULTICAST_VERSION, &Multicast::Publish { from: PID, topic: "t".into(), body });
        assert_eq!(publish, [1, 1, 2, 3, 4, 1, b't', 2, b'x', b'y']);
        let reach = Multicast::VotersReached { from: PID, is_majority: true, reached: vec![NodeId(1), NodeId(9)] };
        assert_eq!(codec::encode(MULTICAST_VERSION, &reach), [1, 2, 2, 3, 4, 1, 2, 1, 9]);
        assert!(matches!(codec::decode(MULTICAST_VERSION, &bytes), Ok(Multicast::Broadcast { from: PID, tag: 9, .. })));
        assert!(matches!(codec::decode(MULTICAST_VERSION, &publish), Ok(Multicast::Publish { from: PID, .. })));
    }

    #[test]
    fn messages_about_types_are_golden() {
        let encode = |message: &Multicast| codec::encode(MULTICAST_VERSION, message);
        assert_eq!(encode(&Multicast::AskForType { from: PID, fingerprint: 9 }), [1, 5, 2, 3, 4, 9]);
        assert_eq!(encode(&Multicast::HasType { from: PID, fingerprint: 9 }), [1, 6, 2, 3, 4, 9]);
    }

    #[test]
    fn forwarded_messages_are_golden() {
        let edge = ReplicaId::new(NodeId(2), Incarnation(3));
        let message = Bytes::from_static(b"xy");
        let forward = Multicast::Forward { to: vec![edge], number: 7, message: message.clone() };
        assert_eq!(codec::encode(MULTICAST_VERSION, &forward), [1, 3, 1, 2, 3, 7, 2, b'x', b'y']);
        let forwarded = Multicast::Forwarded { from: edge, number: 7, message };
        assert_eq!(codec::encode(MULTICAST_VERSION, &forwarded), [1, 4, 2, 3, 7, 2, b'x', b'y']);
    }
}
