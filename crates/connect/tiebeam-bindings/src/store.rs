//! The bindings as the key store holds them.

use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use tiebeam_admin::Problem;
use tiebeam_api::binding::{BINDINGS_PREFIX, Bindings};
use tiebeam_api::declared::ResourceId;
use tiebeam_declared::{Attempts, Content, Entry, Kind, Store, StoreError, Write};
use tiebeam_kv::{Kv, Op, Revision, Txn, VALUE_BYTES_MAX};
use tiebeam_wire::ClusterVersion;
use tiebeam_workflow::binding::BindingSource;
use tiebeam_world::lock;

use crate::record::Record;

/// The name of the one record, which holds all bindings, connections and substitutions in JSON.
pub(crate) const ENTRIES: &str = "entries";

/// An empty key that changes with the entries. Each task reads it, and the entries only after a change. It sorts
/// after them, so that a restore writes it last.
const CHANGED_KEY: &str = "tiebeam/bindings/revision";

pub(crate) static BINDINGS: Kind = Kind::new("bindings", "bindings", ClusterVersion::V3, inspect)
    .stored_at(BINDINGS_PREFIX)
    // One record holds all entries, so only its size is limited.
    .limited_to(usize::MAX)
    .with_parts(unreadable_names)
    .with_commands("tiebeam workflow bindings", "tiebeam workflow unbind");

/// Reads the bindings of a cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BindingStore {
    kv: Kv,
    cached: Arc<Mutex<(Revision, Arc<Bindings>)>>,
}

impl BindingStore {
    /// Makes a client.
    #[must_use]
    pub fn new(kv: Kv) -> Self {
        Self { kv, cached: Arc::default() }
    }

    /// Returns whether an operator has deployed `source` as the definition `name`.
    pub(crate) async fn is_approved(&self, name: &str, source: &str) -> Result<bool, Problem> {
        Ok(self.kv.get(&approval_key(name, source)).await?.is_some())
    }

    /// Returns the current bindings. For those that are unreadable, it returns the last ones that it has read.
    pub(crate) async fn read(&self) -> Result<Arc<Bindings>, Problem> {
        let revision = self.kv.get(CHANGED_KEY).await?.map(|pair| pair.revision).unwrap_or_default();
        let (known, bindings) = lock(&self.cached).clone();
        if known == revision {
            return Ok(bindings);
        }

        let pair = self.kv.get(&BINDINGS.key(ENTRIES)).await?;
        let bindings = match decode(&Entry::new(&BINDINGS, ENTRIES, pair.as_ref())) {
            Ok(record) => {
                // Without the entry, its tasks would go to the target of a wider pattern.
                if known == Revision(0)
                    && let Some(entry) = record.unreadable.first()
                {
                    return Err(Problem::unavailable(StoreError::unreadable(&BINDINGS, &entry.name)));
                }
                tracing::debug!(
                    ?revision,
                    unreadable = record.unreadable.len(),
                    "bindings have changed, and were read again"
                );
                Arc::new(record.completed_from(&bindings))
            }
            // With this status, tasks wait for a repair instead of failing.
            Err(error) if known == Revision(0) => return Err(Problem::unavailable(error)),
            Err(error) => {
                tracing::warn!(%error, "tasks use the former bindings");
                bindings
            }
        };

        *lock(&self.cached) = (revision, Arc::clone(&bindings));
        Ok(bindings)
    }
}

fn approval_key(name: &str, source: &str) -> String {
    format!("{BINDINGS_PREFIX}approved/{name}/{}", hex::encode(Sha256::digest(source)))
}

fn inspect(name: &str, value: &[u8]) -> Content {
    if name != ENTRIES || value.is_empty() {
        return Content::Absent;
    }
    match Record::decode(value) {
        Some(record) if record.is_empty() => Content::Absent,
        Some(_) => Content::Readable(None),
        None => Content::Unreadable,
    }
}

fn unreadable_names(value: &[u8]) -> Vec<String> {
    let record = Record::decode(value).unwrap_or_default();
    record.unreadable.into_iter().map(|entry| entry.name).collect()
}

/// Returns the record of `entry`, which is empty if there is none.
pub(crate) fn decode(entry: &Entry) -> Result<Record, StoreError> {
    if !entry.exists() {
        return Ok(Record::default());
    }
    Record::decode(entry.value()).ok_or_else(|| StoreError::unreadable(&BINDINGS, ENTRIES))
}

/// Stores the record that `edit` makes of the stored entry, or deletes the entry if it makes none. After a conflict,
/// `edit` runs again. Returns the readable entries after the change.
pub(crate) async fn change(
    store: &Store,
    by: &str,
    edit: impl Fn(&Entry) -> Result<Option<Record>, Problem> + Send,
) -> Result<Bindings, Problem> {
    let mut attempts = Attempts::new(&BINDINGS, ENTRIES);
    loop {
        let entry = store.read(ENTRIES).await?;
        let edited = edit(&entry)?;
        let is_stored = match &edited {
            Some(record) => replace(store, &entry, record, by).await?,
            None => commit(store, Write::delete(&entry)).await?,
        };
        if is_stored {
            return Ok(edited.unwrap_or_default().readable);
        }
        attempts.back_off().await?;
    }
}

/// Refuses to delete a connection that an unreadable binding uses.
pub(crate) fn check_no_unreadable_user(record: &Record, connection: &str) -> Result<(), StoreError> {
    match record.unreadable_user(connection) {
        Some(user) => Err(StoreError::unreadable(&BINDINGS, user)),
        None => Ok(()),
    }
}

/// Stores `record` in place of `entry`, even of an unreadable one. Returns false after a conflict.
async fn replace(store: &Store, entry: &Entry, record: &Record, by: &str) -> Result<bool, Problem> {
    let value = record.encode().map_err(Problem::internal)?;
    let is_unchanged = if entry.exists() { entry.value() == value } else { record.is_empty() };
    if is_unchanged {
        return Ok(true);
    }
    if value.len() > VALUE_BYTES_MAX {
        let reason = format!("the bindings would have {} bytes, more than {VALUE_BYTES_MAX}", value.len());
        return Err(Problem::too_large(format!("{reason}; hint: one pattern with * can replace many")));
    }

    let is_stored = commit(store, Write::put(entry, value).discarding_unreadable().by(store.author(by))).await?;
    if is_stored {
        let former = decode(entry).unwrap_or_default();
        store.disown(removed(&former.readable, &record.readable)).await?;
    }
    Ok(is_stored)
}

/// Returns the entries that only `old` has.
fn removed(old: &Bindings, new: &Bindings) -> Vec<ResourceId> {
    let bindings = old.bindings.keys().filter(|name| !new.bindings.contains_key(*name));
    let connections = old.connections.keys().filter(|name| !new.connections.contains_key(*name));
    let substitutions = old.substitutions.keys().filter(|name| !new.substitutions.contains_key(*name));
    let mut ids: Vec<_> = bindings.map(|name| ResourceId::new("bindings", name)).collect();
    ids.extend(connections.map(|name| ResourceId::new("connections", name)));
    ids.extend(substitutions.map(|name| ResourceId::new("substitutions", name)));
    ids
}

/// Commits `write`, and lets tasks notice it. Returns false after a conflict.
async fn commit(store: &Store, write: Write<'_>) -> Result<bool, Problem> {
    let revision = store.commit(write.with_ops(vec![Op::put(CHANGED_KEY, "")])).await?;
    Ok(revision.is_some())
}

impl BindingSource for BindingStore {
    fn bindings(&self) -> BoxFuture<'_, Result<Arc<Bindings>, String>> {
        self.read().map(|read| read.map_err(|problem| problem.to_string())).boxed()
    }

    fn approve<'a>(&'a self, name: &'a str, source: &'a str) -> BoxFuture<'a, Result<(), String>> {
        let txn = Txn::of(vec![Op::put(approval_key(name, source), "")]);
        async move { self.kv.txn(&txn).await.map(drop).map_err(|error| error.to_string()) }.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read these bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = r#"{"bindings":{"a":{"to":{"url":"https://a.example/"},"connection":"b"},"b":{"to":{"activity":"a"}},"c":{"to":{"service":"a"}},"d":{"to":{"topic":"a"}},"dynamodb":{"to":{"key":"a/{Key.id}"}},"s3":{"to":{"storage":{"endpoint":"https://a.example","region":"r","bucket":"b"}},"connection":"k"}},"connections":{"b":{"hosts":["a.example"],"headers":{"A":"b"},"secrets":{"C":"tiebeam/secrets/c"},"query_secrets":{"d":"tiebeam/secrets/d"},"auth":{"basic":{"user":"u","password":"tiebeam/secrets/p"}}},"k":{"auth":{"access_key":{"id":"i","secret":"tiebeam/secrets/s"}}},"o":{"auth":{"oauth":{"url":"https://a.example/","client_id":"i","client_secret":"tiebeam/secrets/s","scope":"s"}}}},"substitutions":{"A":"b"}}"#;
        assert_eq!(inspect(ENTRIES, golden.as_bytes()), Content::Readable(None));
        let bindings: Bindings = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&bindings).unwrap(), golden);
        assert_eq!(crate::check::check(&bindings).map_err(|error| error.to_string()), Ok(()));
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&BINDINGS_PREFIX));
        assert_eq!(BINDINGS.key(ENTRIES), "tiebeam/bindings/entries");
        let approved = "tiebeam/bindings/approved/a/ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(approval_key("a", "abc"), approved);
        assert!(CHANGED_KEY.starts_with(BINDINGS_PREFIX));
    }
}
