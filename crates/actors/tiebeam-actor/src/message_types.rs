//! Helps code that carries users' messages to nodes which may have other versions of their types.

use bytes::Bytes;
use tiebeam_wire::NodeId;

pub use crate::mismatches::Mismatch;
use crate::reply::ReplyTo;
use crate::system::System;
pub use crate::system::remote::{forward_call_from, forward_cast_from};

/// Attaches the shape of its type to an encoded message, if one of the nodes `to` may need it.
pub fn describe_for(system: &System, to: &[NodeId], message: &mut Bytes) {
    system.describe_for(to, message);
}

/// Records that a message from a node was refused or dropped, because it is no value of the type `type_name`.
#[cold]
pub fn note_mismatch(system: &System, type_name: &'static str, from: NodeId) {
    system.mismatches().note(type_name, from);
}

/// Returns the mismatches of the last five minutes, in the order of their types.
#[must_use]
pub fn recent_mismatches(system: &System) -> Vec<Mismatch> {
    system.mismatches().recent()
}

/// Returns the node that waits for a reply. For a cast, that is the node of `system`.
#[must_use]
pub fn caller_of<R: Send + 'static>(system: &System, reply_to: &ReplyTo<R>) -> NodeId {
    reply_to.remote_node().unwrap_or_else(|| system.node())
}
