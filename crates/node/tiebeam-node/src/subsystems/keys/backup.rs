//! Keys in backups, with the tables and settings that are stored in them.
//!
//! The keys are read in pages while others write. The changes of those that were read already are saved too, and a
//! restore applies them last. So it yields the keys of one revision, and neither side holds more than a few pages.
//!
//! ```text
//! epoch        the number of the epoch, from cluster version 4 on
//! pairs/N      keys with their values, in order
//! changes/N    later changes, in order; a deletion has no value
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use tiebeam_api::binding::BINDINGS_PREFIX;
use tiebeam_api::bridge::{BRIDGES_PREFIX, DECLARED_PREFIX, STATE_PREFIX};
use tiebeam_api::certificate::{CERTIFICATES_PREFIX, CHALLENGES_PREFIX};
use tiebeam_api::declared;
use tiebeam_api::model::MODELS_PREFIX;
use tiebeam_api::rights::RIGHTS_PREFIX;
use tiebeam_api::route::ROUTES_PREFIX;
use tiebeam_api::{RESERVED_PREFIXES, SCHEMAS_PREFIX};
use tiebeam_kv::{EpochCause, Keys, Kv, KvError, OPS_MAX, Op, Page, REVISION_GAP, Txn};
use tiebeam_rights::{ACTOR_TOKEN_KEY, INSTANCE_GRANTS_PREFIX};
use tiebeam_subsystem::backup::{BackupError, BackupReader, BackupSource, BackupWriter, Restore};
use tiebeam_wire::checksum::crc32c;
use tiebeam_wire::codec;

/// First byte of a piece.
const VERSION: u8 = 1;

const EPOCH: &str = "epoch";
const PAIRS: &str = "pairs/";
const CHANGES: &str = "changes/";

/// The average number of keys in a piece, and the size at which one ends in any case. A piece ends after a key whose
/// checksum says so, so that a new key changes only one piece.
const PIECE_KEYS: u32 = 512;
const PIECE_BYTES: usize = 1024 * 1024;

/// How many pieces are restored at a time.
const PIECES_MAX: usize = 8;

/// How often an export begins. The store may forget changes while a piece waits for the repository.
const ATTEMPTS: u32 = 3;

/// A key with its value, or without one if it was deleted.
type Entry = (String, Option<Bytes>);

/// Exports the keys of a cluster to backups, and restores them.
pub(crate) struct KeyBackup(pub(crate) Kv);

/// Collects entries, and writes them as numbered pieces.
struct Pieces<'a> {
    to: &'a dyn BackupWriter,
    prefix: &'static str,
    written: u64,
    entries: Vec<Entry>,
    bytes: usize,
}

impl<'a> Pieces<'a> {
    fn new(to: &'a dyn BackupWriter, prefix: &'static str) -> Self {
        Self { to, prefix, written: 0, entries: Vec::new(), bytes: 0 }
    }

    async fn push(&mut self, key: String, value: Option<Bytes>) -> Result<(), BackupError> {
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        let ends_piece = self.prefix == PAIRS && crc32c(key.as_bytes()).is_multiple_of(PIECE_KEYS);
        self.entries.push((key, value));
        if ends_piece || self.bytes >= PIECE_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Empties the pieces that were written, so that another attempt can begin.
    async fn discard(&mut self) -> Result<(), BackupError> {
        let empty = Bytes::from(codec::encode(VERSION, &Vec::<Entry>::new()));
        for number in 1..=self.written {
            self.to.put(format!("{}{number:08}", self.prefix), empty.clone()).await?;
        }
        *self = Self::new(self.to, self.prefix);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), BackupError> {
        if self.entries.is_empty() {
            return Ok(());
        }
        let piece = codec::encode(VERSION, &std::mem::take(&mut self.entries));
        self.written += 1;
        self.bytes = 0;
        self.to.put(format!("{}{:08}", self.prefix, self.written), piece.into()).await
    }
}

/// Returns whether a key belongs to the cluster's users. The others describe this cluster's nodes and groups.
fn is_saved(key: &str) -> bool {
    match RESERVED_PREFIXES.iter().find(|prefix| key.starts_with(**prefix)).copied() {
        // A copy of a cluster must not accept the tokens of the original.
        Some(_) if key == ACTOR_TOKEN_KEY || key.starts_with(INSTANCE_GRANTS_PREFIX) => false,
        // A restored bridge is paused, so that a copy of a cluster takes no messages from the queues of the original.
        Some(BRIDGES_PREFIX) => key.starts_with(DECLARED_PREFIX),
        Some(CERTIFICATES_PREFIX) => !key.starts_with(CHALLENGES_PREFIX),
        Some(_) if key.starts_with(declared::PREFIX) => !key.starts_with(declared::CREATIONS_PREFIX),
        Some(ROUTES_PREFIX | BINDINGS_PREFIX | RIGHTS_PREFIX | STATE_PREFIX | SCHEMAS_PREFIX | MODELS_PREFIX) => true,
        _ => !crate::own_keys::contains(key) || key.starts_with(tiebeam_kafka::GROUP_SETTINGS_PREFIX),
    }
}

/// Returns whether a key shows that the cluster is in use. The trace of a deleted user doesn't, since it stays for ever.
fn prevents_restore(key: &str) -> bool {
    is_saved(key) && !key.strip_prefix(RIGHTS_PREFIX).is_some_and(|rest| rest.starts_with("deleted/"))
}

fn all() -> Keys {
    Keys::Prefix(String::new())
}

fn failed(error: KvError) -> BackupError {
    BackupError::failed("keys can't be read or written", &error)
}

async fn read_piece(from: &dyn BackupReader, name: &str) -> Result<Vec<Entry>, BackupError> {
    codec::decode(VERSION, &from.get(name).await?)
        .map_err(|error| BackupError::Damaged(format!("piece {name} of keys can't be decoded: {error}")))
}

/// Returns the keys in a backup that have one of the `prefixes`.
async fn saved_keys(
    from: &dyn BackupReader,
    prefixes: &[&str],
) -> Result<BTreeMap<String, Option<Bytes>>, BackupError> {
    let mut saved = BTreeMap::new();
    for piece in [from.list(PAIRS), from.list(CHANGES)].concat() {
        let entries = read_piece(from, &piece.name).await?;
        saved.extend(entries.into_iter().filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix))));
    }
    Ok(saved)
}

impl KeyBackup {
    async fn page(&self, after: &str) -> Result<Page, BackupError> {
        self.0.range(&all(), after, u32::MAX).await.map_err(failed)
    }

    async fn export_all(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        let mut pairs = Pieces::new(to, PAIRS);
        let mut changes = Pieces::new(to, CHANGES);
        for _ in 0..ATTEMPTS {
            if let Some(count) = self.export_once(&mut pairs, &mut changes).await? {
                to.count("keys", count);
                return self.export_epoch(to).await;
            }
            pairs.discard().await?;
            changes.discard().await?;
        }
        Err(BackupError::Failed("keys change faster than the repository takes them; hint: run it again".to_owned()))
    }

    /// Returns the number of keys; `None` if the store has forgotten changes that the export needs.
    async fn export_once(&self, pairs: &mut Pieces<'_>, changes: &mut Pieces<'_>) -> Result<Option<u64>, BackupError> {
        let mut count = 0;
        let mut after = String::new();
        let mut known = None;

        loop {
            let page = self.page(&after).await?;
            let is_last = page.pairs.is_empty();
            for pair in page.pairs {
                after.clone_from(&pair.key);
                if pair.lease.is_none() && is_saved(&pair.key) {
                    count += 1;
                    pairs.push(pair.key, Some(pair.value)).await?;
                }
            }

            // The store keeps its changes only for a while, so they are read after each page.
            let mut upto = known.unwrap_or(page.revision);
            while upto < page.revision {
                let (revision, found) = match self.0.changes_after(&all(), upto).await {
                    Err(KvError::Compacted { .. }) => return Ok(None),
                    result => result.map_err(failed)?,
                };
                upto = revision;
                for change in found.into_iter().flat_map(|at_revision| at_revision.changes) {
                    if is_saved(&change.key) && (is_last || change.key <= after) {
                        changes.push(change.key, change.value.filter(|_| change.lease.is_none())).await?;
                    }
                }
            }
            known = Some(upto);

            if is_last {
                pairs.flush().await?;
                changes.flush().await?;
                return Ok(Some(count));
            }
        }
    }

    async fn export_epoch(&self, to: &dyn BackupWriter) -> Result<(), BackupError> {
        if let Some(epoch) = self.0.epoch().await.map_err(failed)? {
            to.put(EPOCH.to_owned(), codec::encode(VERSION, &epoch.number).into()).await?;
        }
        Ok(())
    }

    async fn check_empty(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        // Without keys to restore, no rights get mixed. So a cluster that has only users still awaits its restore.
        let has_keys = !from.list(PAIRS).is_empty() || !from.list(CHANGES).is_empty();
        let conflicts = |key: &str| prevents_restore(key) && (has_keys || !key.starts_with(RIGHTS_PREFIX));

        let mut after = String::new();
        loop {
            let page = self.page(&after).await?;
            if let Some(pair) = page.pairs.iter().find(|pair| pair.lease.is_none() && conflicts(&pair.key)) {
                let hint = if pair.key.starts_with(RIGHTS_PREFIX) {
                    "the backup brings its own users, so remove these with `tiebeam user delete`, and sign in with one \
                     of access.tokens"
                } else {
                    "restore into a new cluster before applications start"
                };
                return Err(BackupError::Refused(format!(
                    "cluster isn't empty: it has keys or settings, such as {:?}; hint: {hint}",
                    pair.key
                )));
            }

            let Some(last) = page.pairs.last() else { return Ok(()) };
            after.clone_from(&last.key);
        }
    }

    /// Says which schemas of the saved topic `name` this cluster lacks for `target`.
    async fn missing_schemas(
        &self,
        from: &dyn BackupReader,
        name: &str,
        target: &str,
    ) -> Result<Option<String>, BackupError> {
        let saved = saved_keys(from, &[SCHEMAS_PREFIX]).await?;
        let mut warning = None;
        for part in ["key", "value"] {
            let Some(Some(versions)) = saved.get(&format!("{SCHEMAS_PREFIX}subjects/{name}-{part}")) else { continue };
            let versions: Vec<serde_json::Value> = serde_json::from_slice(versions)
                .map_err(|error| BackupError::Damaged(format!("subject {name}-{part} can't be decoded: {error}")))?;

            for version in versions {
                let id = &version["id"];
                let key = format!("{SCHEMAS_PREFIX}ids/{id}");
                let own = self.0.get(&key).await.map_err(failed)?.map(|pair| pair.value);
                if saved.get(&key) != Some(&own) {
                    return Ok(Some(format!(
                        "schema {id} of subject {name}-{part} is missing or different in this cluster, so records of \
                         topic {target} may be decoded wrongly or not at all; hint: copy the schemas with `tiebeam \
                         schema import`, or restore everything into a new cluster"
                    )));
                }
            }

            if self.0.get(&format!("{SCHEMAS_PREFIX}subjects/{target}-{part}")).await.map_err(failed)?.is_none() {
                warning = Some(format!(
                    "there is no subject {target}-{part}, so topic {target} refuses new records if it validates them; \
                     hint: register the schema of {name}-{part} there"
                ));
            }
        }
        Ok(warning)
    }

    async fn restore_all(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        for (prefix, at_once) in [(PAIRS, PIECES_MAX), (CHANGES, 1)] {
            let pieces = from.list(prefix).into_iter();
            let writes: Vec<_> = pieces.map(|piece| self.restore_piece(from, piece.name).boxed()).collect();
            stream::iter(writes).buffered(at_once).try_collect::<()>().await?;
        }
        self.begin_epoch(from).await
    }

    /// Begins an epoch whose revisions exceed those of the saved cluster, even if that one's clock was ahead.
    async fn begin_epoch(&self, from: &dyn BackupReader) -> Result<(), BackupError> {
        let Some(current) = self.0.epoch().await.map_err(failed)? else { return Ok(()) };
        let mut number_min = 0;
        if !from.list(EPOCH).is_empty() {
            let saved: u64 = codec::decode(VERSION, &from.get(EPOCH).await?)
                .map_err(|error| BackupError::Damaged(format!("epoch of the keys can't be decoded: {error}")))?;
            if saved > current.number {
                number_min = saved.saturating_add(REVISION_GAP);
            }
        }
        self.0.begin_epoch(EpochCause::Restore, number_min).await.map_err(failed)
    }

    async fn restore_piece(&self, from: &dyn BackupReader, name: String) -> Result<(), BackupError> {
        let entries = read_piece(from, &name).await?;
        for entries in entries.chunks(OPS_MAX) {
            let ops = entries.iter().cloned().map(|(key, value)| match value {
                Some(value) => Op::put(key, value),
                None => Op::Delete(Keys::One(key)),
            });
            let txn = Txn::of(ops.collect());
            self.0.txn(&txn).await.map_err(failed)?;
        }
        Ok(())
    }
}

impl BackupSource for KeyBackup {
    fn name(&self) -> &'static str {
        "keys"
    }

    fn export<'a>(&'a self, to: &'a dyn BackupWriter) -> BoxFuture<'a, Result<(), BackupError>> {
        to.report("keys".to_owned());
        self.export_all(to).boxed()
    }

    fn check_restore<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        _: &'a Restore,
    ) -> BoxFuture<'a, Result<(), BackupError>> {
        self.check_empty(from).boxed()
    }

    fn saved_readers<'a>(
        &'a self,
        from: &'a dyn BackupReader,
    ) -> BoxFuture<'a, Result<BTreeMap<String, Bytes>, BackupError>> {
        Box::pin(async move {
            let saved = saved_keys(from, &[ROUTES_PREFIX, DECLARED_PREFIX]).await?;
            Ok(saved.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
        })
    }

    fn topic_warning<'a>(
        &'a self,
        from: &'a dyn BackupReader,
        name: &'a str,
        target: &'a str,
    ) -> BoxFuture<'a, Result<Option<String>, BackupError>> {
        self.missing_schemas(from, name, target).boxed()
    }

    fn restore<'a>(&'a self, from: &'a dyn BackupReader, _: &'a Restore) -> BoxFuture<'a, Result<(), BackupError>> {
        from.report("keys".to_owned());
        self.restore_all(from).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rights_and_the_settings_of_groups_are_saved_but_not_their_members() {
        let keys = ["tiebeam/rights/users/ada", "tiebeam/kafka/groups/settings/g", "tiebeam/kafka/groups/g"];
        assert_eq!(keys.map(is_saved), [true, true, false]);
    }

    #[test]
    fn tokens_of_instances_are_not_saved() {
        assert!(!is_saved("tiebeam/rights/instances/17-4"));
    }

    #[test]
    fn deleted_user_is_saved_but_leaves_the_cluster_empty() {
        let keys = ["tiebeam/rights/users/ada", "tiebeam/rights/deleted/ada"];
        assert_eq!((keys.map(is_saved), keys.map(prevents_restore)), ([true, true], [true, false]));
    }

    /// Later versions must restore these backups.
    #[test]
    fn pieces_are_golden() {
        let entries: Vec<Entry> = vec![("a".to_owned(), Some("v".into())), ("b".to_owned(), None)];
        assert_eq!(codec::encode(VERSION, &entries), *b"\x01\x02\x01a\x01\x01v\x01b\x00");
    }
}
