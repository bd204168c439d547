//! Helps code that carries users' messages to nodes which may have other versions of their types.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{lock, read_lock};

use super::System;
pub use super::remote::{forward_call_from, forward_cast_from};
use crate::ReplyTo;

/// How long a mismatch is remembered after its last message.
const RETENTION: Duration = Duration::from_secs(5 * 60);

/// The most pairs of a type and a node that are remembered. Further ones are only logged.
const MISMATCHES_MAX: usize = 256;

/// Messages of one type from one node that this node couldn't read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mismatch {
    /// The type that this node has for them.
    pub type_name: &'static str,
    /// The node that has sent them.
    pub from: NodeId,
    last: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Mismatches(Mutex<BTreeMap<(&'static str, NodeId), Mismatch>>);

/// Attaches the shape of its type to an encoded message, if one of the nodes `to` may need it.
pub fn describe_for(system: &System, to: &[NodeId], message: &mut Bytes) {
    if let Some(router) = read_lock(&system.inner.router).as_ref() {
        router.describe_for(to, message);
    }
}

/// Records that a message from a node was refused or dropped, because it is no value of the type `type_name`.
#[cold]
pub fn note_mismatch(system: &System, type_name: &'static str, from: NodeId) {
    let now = tiebeam_world::now();
    let mut all = lock(&system.inner.mismatches.0);
    all.retain(|_, mismatch| now.since(mismatch.last) < RETENTION);

    let key = (type_name, from);
    if all.len() < MISMATCHES_MAX || all.contains_key(&key) {
        all.insert(key, Mismatch { type_name, from, last: now });
    }
}

/// Returns the mismatches of the last five minutes, in the order of their types.
#[must_use]
pub fn recent_mismatches(system: &System) -> Vec<Mismatch> {
    let now = tiebeam_world::now();
    let all = lock(&system.inner.mismatches.0);
    all.values().filter(|mismatch| now.since(mismatch.last) < RETENTION).cloned().collect()
}

/// Returns the node that waits for a reply. For a cast, that is the node of `system`.
#[must_use]
pub fn caller_of<R: Send + 'static>(system: &System, reply_to: &ReplyTo<R>) -> NodeId {
    reply_to.remote_node().unwrap_or_else(|| system.node())
}
