//! The actor that receives messages to virtual actors from other nodes.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_actor::message_types::{caller_of, describe_for};
use tiebeam_actor::{Actor, CallError, Ctx, Deferred, ExitReason, Handler, MessageTable, ReplyTo};
use tiebeam_wire::NodeId;

use super::host::{IncomingMessage, VirtualActorsContext};

/// The maximum number of messages in the mailbox of the gateway.
pub(super) const MAILBOX_MESSAGES_MAX: u32 = 65_536;

/// A message to a virtual actor. The order of fields is part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deliver {
    pub(super) kind: String,
    pub(super) key: String,
    pub(super) mode: Mode,
    pub(super) tag: u32,
    pub(super) body: Bytes,
    pub(super) timeout_ms: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    Call,
    /// The response is sent as soon as the message is in the mailbox.
    Cast,
}

/// The state of an actor whose shard moves to the receiver. The order of fields is part of the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MovedState {
    pub(super) kind: String,
    pub(super) key: String,
    pub(super) version: u32,
    pub(super) state: Bytes,
}

/// Describes why there is no response. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// Nothing was done. Contains the node that runs the actor or should run it; with `None`, the sender looks it up
    /// again.
    Moved(Option<NodeId>),
    /// The node doesn't host the kind. Nothing was done.
    NoKind,
    /// Too many messages are waiting. Nothing was done.
    Overloaded,
    /// The actor doesn't start. Nothing was done.
    Start(ExitReason),
    /// The actor has received the message.
    Call(CallError),
}

/// Passes messages from other nodes to the hosts on this one.
pub(crate) struct Gateway {
    node: Weak<dyn VirtualActorsContext>,
}

impl Actor for Gateway {
    type Args = Weak<dyn VirtualActorsContext>;

    async fn init(node: Weak<dyn VirtualActorsContext>, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self { node })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Deliver>(1).call::<MovedState>(2).unchecked()
    }
}

impl Deferred<Deliver> for Gateway {
    type Reply = Result<Bytes, Refusal>;

    async fn handle_call(&mut self, deliver: Deliver, reply_to: ReplyTo<Self::Reply>, _: &mut Ctx<Self>) {
        let Some(node) = self.node.upgrade() else { return };
        let Deliver { kind, key, mode, tag, body, timeout_ms } = deliver;
        let deadline = tiebeam_world::now() + Duration::from_millis(u64::from(timeout_ms));

        let system = node.system().clone();
        let from = caller_of(&system, &reply_to);
        let answer = Box::new(move |mut answer: Self::Reply| {
            if let Ok(reply) = &mut answer {
                describe_for(&system, &[from], reply);
            }
            reply_to.send(answer);
        });

        let message = IncomingMessage { from, mode, tag, body, deadline, answer };
        super::host::deliver(&node, &kind, &key, message);
    }
}

impl Handler<MovedState> for Gateway {
    /// Whether this node hosts the kind with a handover, and isn't leaving.
    type Reply = bool;

    async fn handle(&mut self, moved: MovedState, _: &mut Ctx<Self>) -> bool {
        self.node.upgrade().is_some_and(|node| super::host::receive_state(&node, moved))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn messages_and_refusals_are_golden() {
        let body = Bytes::from_static(b"x");
        let deliver = Deliver { kind: "k".into(), key: "a".into(), mode: Mode::Cast, tag: 3, body, timeout_ms: 9 };
        assert_eq!(codec::encode(1, &deliver), [1, 1, b'k', 1, b'a', 1, 3, 1, b'x', 9]);
        assert_eq!(codec::encode(1, &Refusal::Moved(Some(NodeId(2)))), [1, 0, 1, 2]);
        assert_eq!(codec::encode(1, &Refusal::NoKind), [1, 1]);
        assert_eq!(codec::encode(1, &Refusal::Overloaded), [1, 2]);
        assert_eq!(codec::encode(1, &Refusal::Start(ExitReason::Killed)), [1, 3, 3]);
        assert_eq!(codec::encode(1, &Refusal::Call(CallError::NoProc)), [1, 4, 1]);
        let moved = MovedState { kind: "k".into(), key: "a".into(), version: 7, state: Bytes::from_static(b"x") };
        assert_eq!(codec::encode(1, &moved), [1, 1, b'k', 1, b'a', 7, 1, b'x']);
    }
}
