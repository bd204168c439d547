//! Which actors are present under which topic, with metadata.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Handler, Pid};
use tiebeam_wire::ClusterVersion;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::message::{EncodeError, Format, Schema, encode_naming_skipped_fields};

use crate::context::NodeContext;
use crate::replicated::{ClusterRegistryError, RegistryOperations, RegistrySchema, ReplicatedRegistry, check_name};
use crate::visible_entries::TopicFilter;
use crate::watch::{ChangeOf, MonitorHandle, RegistryWatch, WatchError};

/// A node with a presence registry.
pub trait PresenceContext: NodeContext {
    /// Returns the registry of presence.
    fn presence(&self) -> &ReplicatedRegistry<PresenceSchema>;

    /// Returns the cluster's version, which decides the format of metadata. Default: the oldest.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::V2
    }
}

/// The maximum size of the encoded metadata of one entry. A larger one is refused.
pub const METADATA_BYTES_MAX: usize = 4096;

/// Tracks and lists the actors that are present on all connected nodes.
#[derive(Clone)]
pub struct Presence {
    node: Arc<dyn PresenceContext>,
}

/// Tracks and lists the actors that are present under one topic. Dropping it doesn't change anything.
#[derive(Clone)]
pub struct Topic {
    node: Arc<dyn PresenceContext>,
    name: String,
}

/// Describes an actor that is present under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceEntry {
    /// The identity that is present, for example a user.
    pub key: String,
    /// The actor through which it is present.
    pub pid: Pid,
    meta: Bytes,
}

/// Reports a change under a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceEvent {
    /// An entry was added, or its node is connected again.
    Joined(PresenceEntry),
    /// The metadata of an entry changed.
    Updated {
        /// The entry as it was reported last.
        before: PresenceEntry,
        /// The entry as it is now.
        after: PresenceEntry,
    },
    /// An entry was removed, or its node was lost. It has the metadata that was reported last.
    Left(PresenceEntry),
}

/// Yields the changes under a topic: first all current entries, then each change once. For a slow reader, changes of
/// the same entry are merged, as for groups.
pub struct PresenceEvents {
    watch: RegistryWatch<PresenceSchema>,
}

/// Describes why an actor could not be tracked, updated or untracked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TrackError {
    /// The actor is already tracked under this key.
    #[error("{pid} is tracked under key {key:?} already")]
    AlreadyTracked {
        /// The actor that was to be tracked.
        pid: Pid,
        /// The key under which it is tracked already.
        key: String,
    },
    /// This node doesn't track the actor under this key.
    #[error("{pid} is not tracked under key {key:?}")]
    NotTracked {
        /// The actor that the caller has named.
        pid: Pid,
        /// The key that has no entry for that actor.
        key: String,
    },
    /// The metadata's `Serialize` failed.
    #[error("metadata under key {key:?} is invalid: {reason}")]
    Encode {
        /// The key whose metadata was refused.
        key: String,
        /// Why it can't be encoded.
        reason: String,
    },
    /// The registry refused the change.
    #[error(transparent)]
    Share(#[from] ClusterRegistryError),
}

impl TrackError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Share(error) => error.is_retryable(),
            _ => false,
        }
    }
}

impl Presence {
    /// Gives access to the presence that a node knows.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn PresenceContext>) -> Self {
        Self { node }
    }

    /// Returns a topic. Topics need not be created.
    #[must_use]
    pub fn topic(&self, name: impl Into<String>) -> Topic {
        Topic { node: Arc::clone(&self.node), name: name.into() }
    }

    /// Returns the topics that have entries, in order.
    #[must_use]
    pub fn topics(&self) -> Vec<String> {
        self.node.presence().read(|state| state.entries.topics().cloned().collect())
    }
}

impl Topic {
    /// Tracks an actor of this node under a key until it ends or is untracked.
    ///
    /// From cluster version 3 on, `meta` may contain `serde_json::Value`, tagged and untagged enums.
    ///
    /// # Errors
    /// [`TrackError::AlreadyTracked`], [`TrackError::Encode`] or a [`ClusterRegistryError`]; then nothing was changed.
    pub fn track<A: Actor, M: Serialize>(&self, key: &str, actor: &Addr<A>, meta: &M) -> Result<(), TrackError> {
        self.put(key, actor.pid(), meta, |is_tracked| {
            if is_tracked { Err(TrackError::AlreadyTracked { pid: actor.pid(), key: key.to_owned() }) } else { Ok(()) }
        })
    }

    /// Replaces the metadata of an actor of this node under a key.
    ///
    /// # Errors
    /// [`TrackError::NotTracked`], [`TrackError::Encode`] or a [`ClusterRegistryError`]; then nothing was changed.
    pub fn update<A: Actor, M: Serialize>(&self, key: &str, actor: &Addr<A>, meta: &M) -> Result<(), TrackError> {
        self.put(key, actor.pid(), meta, |is_tracked| {
            if is_tracked { Ok(()) } else { Err(TrackError::NotTracked { pid: actor.pid(), key: key.to_owned() }) }
        })
    }

    /// Stops tracking an actor of this node under a key.
    ///
    /// # Errors
    /// [`TrackError::NotTracked`].
    pub fn untrack<A: Actor>(&self, key: &str, actor: &Addr<A>) -> Result<(), TrackError> {
        if self.node.presence().withdraw(&*self.node, &self.entry_key(key, actor.pid())) {
            Ok(())
        } else {
            Err(TrackError::NotTracked { pid: actor.pid(), key: key.to_owned() })
        }
    }

    /// Returns all entries in order of keys and pids.
    #[must_use]
    pub fn list(&self) -> Vec<PresenceEntry> {
        self.node.presence().read(|state| state.entries.of_topic(&self.name).map(to_entry).collect())
    }

    /// Returns all entries, grouped by key.
    #[must_use]
    pub fn by_key(&self) -> BTreeMap<String, Vec<PresenceEntry>> {
        let mut by_key = BTreeMap::<String, Vec<PresenceEntry>>::new();
        for entry in self.list() {
            by_key.entry(entry.key.clone()).or_default().push(entry);
        }
        by_key
    }

    /// Subscribes to the changes under this topic.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if this node already has 524,288 monitors and streams of presence.
    pub fn events(&self) -> Result<PresenceEvents, WatchError> {
        let name = self.name.clone();
        Ok(PresenceEvents { watch: RegistryWatch::new(&self.node, TopicFilter::One(name))? })
    }

    /// Sends the changes under this topic to an actor of this node, as messages, until the actor ends.
    ///
    /// # Errors
    /// As [`Topic::events`].
    pub fn monitor<B: Handler<PresenceEvent, Reply = ()>>(
        &self,
        watcher: &Addr<B>,
    ) -> Result<MonitorHandle, WatchError> {
        Ok(self.events()?.watch.notify(watcher, event))
    }

    /// Stores `meta` in the entry of `key` and `pid`. `check` is told whether that entry exists, and may refuse.
    fn put<M: Serialize>(
        &self,
        key: &str,
        pid: Pid,
        meta: &M,
        check: impl FnOnce(bool) -> Result<(), TrackError>,
    ) -> Result<(), TrackError> {
        check_name("topic", &self.name)?;
        check_name("key", key)?;
        let meta = encode_meta(meta, self.node.cluster_version())
            .map_err(|error| TrackError::Encode { key: key.to_owned(), reason: error.to_string() })?;
        if meta.len() > METADATA_BYTES_MAX {
            let size = meta.len();
            let limit = METADATA_BYTES_MAX;
            return Err(ClusterRegistryError::TooLarge { what: "metadata", size, limit }.into());
        }
        if !self.node.system().is_alive(pid) {
            return Err(ClusterRegistryError::NoProc { pid }.into());
        }
        let at = self.entry_key(key, pid);
        self.node.presence().change(&self.node, pid, &at, |state| {
            check(state.owner(&at).is_some())?;
            Ok(Some(meta.into()))
        })
    }

    fn entry_key(&self, key: &str, pid: Pid) -> PresenceKey {
        PresenceKey { topic: self.name.clone(), key: key.to_owned(), pid }
    }
}

impl PresenceEntry {
    /// Decodes the metadata as a value of type `M`.
    ///
    /// # Errors
    /// [`DecodeError`] if that fails. `M` may gain fields with a default while older nodes run, but a field that it has
    /// under another name or in another place is refused.
    pub fn meta<M: DeserializeOwned>(&self) -> Result<M, DecodeError> {
        Schema::UNKNOWN.decode(&self.meta)
    }
}

impl PresenceEvents {
    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<PresenceEvent> {
        self.watch.next().await.map(event)
    }
}

impl fmt::Debug for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Presence").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl fmt::Debug for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({:?})", self.name)
    }
}

impl fmt::Debug for PresenceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceEvents").finish_non_exhaustive()
    }
}

/// One actor under one key. The order of fields is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PresenceKey {
    /// The presence topic that lists the actor.
    pub topic: String,
    /// The key within the topic.
    pub key: String,
    /// The tracked actor. Several actors may share a key.
    pub pid: Pid,
}

/// Describes the registry of presence entries; its values are encoded metadata.
#[derive(Debug)]
pub struct PresenceSchema;

/// The operations of the registry of presence entries.
pub static OPERATIONS: RegistryOperations<dyn PresenceContext> = RegistryOperations::of::<PresenceSchema>();

impl RegistrySchema for PresenceSchema {
    type Key = PresenceKey;
    type Value = Bytes;
    type Topic = String;
    type Entry = (String, Pid);
    type Node = dyn PresenceContext;

    const LANE: u8 = 2;
    const NAME: &'static str = "presence";

    fn locate(key: &PresenceKey) -> (String, (String, Pid)) {
        (key.topic.clone(), (key.key.clone(), key.pid))
    }

    fn owner(key: &PresenceKey, _: &Bytes) -> Pid {
        key.pid
    }

    fn registry(node: &dyn PresenceContext) -> &ReplicatedRegistry<Self> {
        node.presence()
    }
}

/// Encodes metadata with the names of its fields, unless a node of an earlier release may have to read it, or it fits
/// the limit only without them. Such a node can't read skipped or flattened fields in either format.
fn encode_meta<M: Serialize>(meta: &M, version: ClusterVersion) -> Result<Vec<u8>, EncodeError> {
    let encode = |format| Schema::UNKNOWN.encode(format, meta);
    if version < ClusterVersion::V3 {
        return encode(Format::Plain).or_else(|_| encode(Format::Checked));
    }
    let described =
        if version >= ClusterVersion::V5 { encode_naming_skipped_fields(meta)? } else { encode(Format::Checked)? };
    Ok(if described.len() <= METADATA_BYTES_MAX { described } else { encode(Format::Plain).unwrap_or(described) })
}

fn to_entry(((key, pid), meta): (&(String, Pid), &Bytes)) -> PresenceEntry {
    PresenceEntry { key: key.clone(), pid: *pid, meta: meta.clone() }
}

fn event(change: ChangeOf<PresenceSchema>) -> PresenceEvent {
    let key = change.key;
    let entry = |meta: &Bytes| to_entry((&key, meta));
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => PresenceEvent::Updated { before: entry(before), after: entry(after) },
        (Some(before), None) => PresenceEvent::Left(entry(before)),
        (None, after) => PresenceEvent::Joined(entry(after.as_ref().unwrap_or(&Bytes::new()))),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId, codec};

    use super::*;

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn key_is_golden() {
        let pid = Pid { node: NodeId(2), incarnation: Incarnation(3), serial: 4 };
        let key = PresenceKey { topic: "t".into(), key: "k".into(), pid };
        assert_eq!(codec::encode(1, &key), [1, 1, b't', 1, b'k', 2, 3, 4]);
    }

    #[test]
    fn metadata_is_golden_at_each_cluster_version() {
        assert_eq!(encode_meta(&("a", 7_u32), ClusterVersion::V2).unwrap(), [1, 1, b'a', 7]);
        let described = [2, 0, 0, 0, 0, 0xd9, 0xd9, 0xf7, 0x82, 0x61, b'a', 7];
        assert_eq!(encode_meta(&("a", 7_u32), ClusterVersion::V3).unwrap(), described);
    }

    #[test]
    fn raising_the_version_makes_no_metadata_too_large() {
        let meta = vec![200_u8; METADATA_BYTES_MAX - 4];
        assert_eq!(encode_meta(&meta, ClusterVersion::V3).unwrap(), codec::encode(1, &meta));
    }
}
