//! Clients for linearizability tests. They read, write and replace keys, and record what they saw, for
//! `tiebeam-history` to check.

use std::collections::BTreeMap;

use tiebeam_history::RegisterOperation;

use crate::{Kv, KvError, Pair, Revision, Txn, TxnReply};

/// What a client last saw of a key: its value and revision.
type Seen = (Option<u64>, Revision);

/// Runs one operation after the other on keys that hold numbers.
#[derive(Debug)]
pub struct Caller {
    kv: Kv,
    seen: BTreeMap<String, Seen>,
}

/// An operation that a client is about to run.
#[derive(Clone, Copy, Debug)]
pub enum Intent {
    /// Reads the key.
    Read,
    /// Writes this value.
    Write(u64),
    /// Writes this value if the key hasn't changed since the client last saw it.
    Replace(Seen, u64),
}

impl Intent {
    /// Returns the operation as the history records it while it has no answer, or `None` for a read.
    #[must_use]
    pub const fn unanswered(&self) -> Option<RegisterOperation> {
        match *self {
            Self::Read => None,
            Self::Write(value) => Some(RegisterOperation::Write(value)),
            Self::Replace((expected, _), value) => Some(RegisterOperation::Replace { expected, value, was_done: None }),
        }
    }
}

impl Caller {
    /// Makes a client that uses `kv`.
    #[must_use]
    pub const fn new(kv: Kv) -> Self {
        Self { kv, seen: BTreeMap::new() }
    }

    /// Forgets all keys that don't begin with `prefix`.
    pub fn keep(&mut self, prefix: &str) {
        self.seen.retain(|key, _| key.starts_with(prefix));
    }

    /// Chooses an operation on `key` by the random number `chance`. `value` must be unique among all clients.
    #[must_use]
    pub fn intend(&self, key: &str, value: u64, chance: u64) -> Intent {
        match (chance % 10, self.seen.get(key)) {
            (0..3, _) => Intent::Write(value),
            (3..6, Some(before)) => Intent::Replace(*before, value),
            _ => Intent::Read,
        }
    }

    /// Runs the operation. Returns it with its result and whether it was answered, or `None` if it certainly had no
    /// effect.
    pub async fn act(&mut self, key: &str, intent: Intent) -> Option<(RegisterOperation, bool)> {
        match intent {
            Intent::Read => {
                let pair = self.kv.get(key).await.ok()?;
                let (value, revision) = pair.map_or((None, Revision(0)), |pair| (number(&pair), pair.revision));
                self.seen.insert(key.to_owned(), (value, revision));
                Some((RegisterOperation::Read(value), true))
            }
            Intent::Write(value) => {
                let written = self.kv.put(key, value.to_le_bytes().to_vec()).await;
                Some((RegisterOperation::Write(value), known_outcome(written)?.is_some()))
            }
            Intent::Replace((expected, revision), value) => {
                let txn = Txn::put_if(key, revision, value.to_le_bytes().to_vec());
                let reply = known_outcome(self.kv.txn(&txn).await)?;
                let was_done = reply.map(|reply| matches!(reply, TxnReply::Done(_)));
                Some((RegisterOperation::Replace { expected, value, was_done }, was_done.is_some()))
            }
        }
    }
}

fn number(pair: &Pair) -> Option<u64> {
    Some(u64::from_le_bytes(pair.value[..].try_into().ok()?))
}

/// Returns the answer, `Some(None)` if the outcome is unknown, or `None` if nothing was changed.
fn known_outcome<T>(result: Result<T, KvError>) -> Option<Option<T>> {
    match result {
        Ok(answer) => Some(Some(answer)),
        Err(KvError::Invalid(_) | KvError::Refused(_)) => None,
        Err(_) => Some(None),
    }
}
