//! Remembers which messages a node couldn't read because of their type.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;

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
pub(crate) struct Mismatches(Mutex<BTreeMap<(&'static str, NodeId), Mismatch>>);

impl Mismatches {
    pub(crate) fn note(&self, type_name: &'static str, from: NodeId) {
        let now = tiebeam_world::now();
        let mut all = lock(&self.0);
        all.retain(|_, mismatch| now.since(mismatch.last) < RETENTION);

        let key = (type_name, from);
        if all.len() < MISMATCHES_MAX || all.contains_key(&key) {
            all.insert(key, Mismatch { type_name, from, last: now });
        }
    }

    pub(crate) fn recent(&self) -> Vec<Mismatch> {
        let now = tiebeam_world::now();
        lock(&self.0).values().filter(|mismatch| now.since(mismatch.last) < RETENTION).cloned().collect()
    }
}
