//! Backs up keys to a file, and restores them.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam_api::RESERVED_PREFIXES;
use tiebeam_net::input;

use super::{Outcome, Pair};
use crate::http::{Node, percent_encode, read};

#[derive(Deserialize, Serialize)]
struct Backup {
    revision: u64,
    pairs: Vec<Pair>,
}

/// The largest number of keys in a transaction.
const KEYS_MAX: usize = 100;
/// About how large a transaction's text gets, unless one key takes more. Earlier versions accept at most 2 MB.
const TEXT_BYTES: usize = 1024 * 1024;

/// Writes a backup, completely or not at all.
pub(super) fn backup(node: &Node, file: &Path, prefix: &str) -> Result<String> {
    let url = node.url(&format!("/api/copy?prefix={}", percent_encode(prefix)));
    let mut copy: Backup = read(&mut node.check_response(node.agent.get(url).call())?)?;
    copy.pairs.retain(|pair| !is_reserved(pair));
    let temporary = file.with_extension("part");
    let write = || {
        let mut out = BufWriter::new(File::create(&temporary)?);
        serde_json::to_writer(&mut out, &copy)?;
        // Flushing the buffer can fail too, if the disk is full.
        out.into_inner()?.sync_all()?;
        fs::rename(&temporary, file)
    };
    write().with_context(|| format!("can't write {}", file.display()))?;
    Ok(format!("{} keys as of revision {}", copy.pairs.len(), copy.revision))
}

/// Restores the keys of a backup.
pub(super) fn restore(node: &Node, file: &Path, replace: bool) -> Result<String> {
    let (own, pairs): (Vec<_>, Vec<_>) = read_backup(file)?.pairs.into_iter().partition(is_reserved);
    let (mut batch, mut done) = (Batch::default(), 0);
    for pair in &pairs {
        let put = match &pair.hex {
            Some(hex) => json!({ "put": pair.key, "hex": hex }),
            None => json!({ "put": pair.key, "value": pair.value }),
        };
        let put = put.to_string();
        if !batch.has_room(put.len()) {
            done += std::mem::take(&mut batch).put(node, done, pairs.len())?;
        }
        let absent = (!replace).then(|| json!({ "key": pair.key, "revision": 0 }).to_string());
        batch.add(absent, put);
    }
    batch.put(node, done, pairs.len())?;
    let left_out =
        if own.is_empty() { String::new() } else { format!(", {} of the cluster's own left out", own.len()) };
    Ok(format!("{} keys restored{left_out}", pairs.len()))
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
    RESERVED_PREFIXES.iter().any(|own| pair.key.starts_with(own))
}

/// The keys of one transaction, as JSON.
#[derive(Default)]
struct Batch {
    compare: Vec<String>,
    then: Vec<String>,
    bytes: usize,
}

impl Batch {
    const fn has_room(&self, bytes: usize) -> bool {
        self.then.is_empty() || self.then.len() < KEYS_MAX && self.bytes + bytes <= TEXT_BYTES
    }

    fn add(&mut self, absent: Option<String>, put: String) {
        self.bytes += put.len() + absent.as_ref().map_or(0, String::len);
        self.compare.extend(absent);
        self.then.push(put);
    }

    /// Commits the transaction and returns how many keys it has. `done` of `all` were restored before.
    fn put(self, node: &Node, done: usize, all: usize) -> Result<usize> {
        if self.then.is_empty() {
            return Ok(0);
        }
        let text = format!(r#"{{"compare":[{}],"then":[{}]}}"#, self.compare.join(","), self.then.join(","));
        let before = || format!("{done} of {all} keys were restored before");
        match node.try_txn(text.as_bytes()).with_context(before)? {
            Outcome::Done(_) => Ok(self.then.len()),
            Outcome::Refused(found) => {
                let keys = found.as_array().map(Vec::as_slice).unwrap_or_default();
                let first = keys.first().map(|pair| pair["key"].to_string()).unwrap_or_default();
                let more = if keys.len() > 1 { format!(" and {} more keys", keys.len() - 1) } else { String::new() };
                bail!("already there: {first}{more}; {}; hint: --replace overwrites existing keys", before())
            }
        }
    }
}
