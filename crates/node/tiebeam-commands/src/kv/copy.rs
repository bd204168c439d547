//! Backs up keys to a file, and restores them.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam_api::operations::{CopyKeys, GetCaller, RunTransaction};
use tiebeam_api::{KeyView, RESERVED_PREFIXES, Transaction, TransactionCondition, TransactionOperation};
use tiebeam_net::input;

use crate::http::Node;

#[derive(Deserialize, Serialize)]
struct Backup {
    revision: u64,
    pairs: Vec<Pair>,
}

#[derive(Deserialize, Serialize)]
struct Pair {
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hex: Option<String>,
}

/// The largest number of keys in a transaction.
const KEYS_MAX: usize = 100;
/// About how large a transaction's text gets, unless one key takes more. Earlier versions accept at most 2 MB.
const TEXT_BYTES: usize = 1024 * 1024;

/// Writes a backup, completely or not at all.
pub(super) fn backup(node: &Node, file: &Path, prefix: &str) -> Result<String> {
    let page = node.send(CopyKeys::new().prefix(prefix))?;
    let pairs = page.pairs.into_iter().map(|KeyView { key, value, hex, .. }| Pair { key, value, hex });
    let copy = Backup { revision: page.revision, pairs: pairs.filter(|pair| !is_reserved(pair)).collect() };
    let temporary = file.with_extension("part");
    let write = || {
        let mut out = BufWriter::new(File::create(&temporary)?);
        serde_json::to_writer(&mut out, &copy)?;
        // Flushing the buffer can fail too, if the disk is full.
        out.into_inner()?.sync_all()?;
        fs::rename(&temporary, file)
    };
    write().with_context(|| format!("can't write {}", file.display()))?;
    if node.send(GetCaller::new()).is_ok_and(|caller| caller.role != "administrator") {
        note_missing_secrets();
    }
    Ok(format!("{} keys as of revision {}", copy.pairs.len(), copy.revision))
}

#[expect(clippy::print_stderr, reason = "standard output has the summary alone")]
fn note_missing_secrets() {
    eprintln!("note: the backup has no secrets, since only administrators may read them");
}

/// Restores the keys of a backup.
pub(super) fn restore(node: &Node, file: &Path, replace: bool) -> Result<String> {
    let (own, pairs): (Vec<_>, Vec<_>) = read_backup(file)?.pairs.into_iter().partition(is_reserved);

    let mut batch = Batch::default();
    let mut done = 0;
    let all = pairs.len();
    for Pair { key, value, hex } in pairs {
        let absent =
            (!replace).then(|| TransactionCondition { key: key.clone(), revision: Some(0), ..Default::default() });
        let put =
            TransactionOperation { put: Some(key), value: value.filter(|_| hex.is_none()), hex, ..Default::default() };

        let bytes = serde_json::to_vec(&(&absent, &put))?.len();
        if !batch.has_room(bytes) {
            done += std::mem::take(&mut batch).put(node, done, all)?;
        }
        batch.bytes += bytes;
        batch.transaction.compare.extend(absent);
        batch.transaction.then.push(put);
    }
    batch.put(node, done, all)?;

    let left_out =
        if own.is_empty() { String::new() } else { format!(", {} of the cluster's own left out", own.len()) };
    Ok(format!("{all} keys restored{left_out}"))
}

/// Reads a backup, also if an editor has added a byte-order mark or converted it to UTF-16.
fn read_backup(file: &Path) -> Result<Backup> {
    let what = || format!("{} is not a backup of keys", file.display());
    let bytes = fs::read(file).with_context(|| format!("can't read {}", file.display()))?;
    match bytes.first() {
        // JSON in UTF-8 never begins with these bytes.
        Some(0xef | 0xfe | 0xff) => serde_json::from_str(&input::text(&bytes).with_context(what)?).with_context(what),
        _ => serde_json::from_slice(&bytes).with_context(what),
    }
}

/// Backups of earlier versions contain keys that only the cluster writes.
fn is_reserved(pair: &Pair) -> bool {
    RESERVED_PREFIXES.iter().any(|own| tiebeam_api::reserves(own, &pair.key))
}

/// The keys of one transaction.
#[derive(Default)]
struct Batch {
    transaction: Transaction,
    /// About how long its JSON is.
    bytes: usize,
}

impl Batch {
    const fn has_room(&self, bytes: usize) -> bool {
        let keys = self.transaction.then.len();
        keys == 0 || keys < KEYS_MAX && self.bytes + bytes <= TEXT_BYTES
    }

    /// Commits the transaction and returns how many keys it has. `done` of `all` were restored before.
    fn put(self, node: &Node, done: usize, all: usize) -> Result<usize> {
        let count = self.transaction.then.len();
        if count == 0 {
            return Ok(0);
        }
        let before = || format!("{done} of {all} keys were restored before");
        let result = node.send(RunTransaction::new(self.transaction)).with_context(before)?;
        if result.held {
            return Ok(count);
        }
        let found = result.pairs.unwrap_or_default();
        let first = found.first().map(|pair| json!(pair.key).to_string()).unwrap_or_default();
        let more = if found.len() > 1 { format!(" and {} more keys", found.len() - 1) } else { String::new() };
        bail!("already there: {first}{more}; {}; hint: --replace overwrites existing keys", before())
    }
}
