//! The bindings as the key store holds them.

use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_admin::Problem;
use tiebeam_api::binding::Bindings;
use tiebeam_kv::{Compare, Kv, Op, Revision, Txn, TxnReply, VALUE_BYTES_MAX};
use tiebeam_workflow::binding::BindingSource;
use tiebeam_world::lock;

/// The key that holds all bindings, connections and substitutions, in JSON.
const ENTRIES_KEY: &str = "tiebeam/bindings/entries";

/// An empty key that changes with the entries. Each task reads it, and the entries only after a change. It sorts
/// after them, so that a restore writes it last.
const CHANGED_KEY: &str = "tiebeam/bindings/revision";

/// Reads and changes the bindings of a cluster. Cheap to clone.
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

    /// Returns the current bindings.
    pub(crate) async fn read(&self) -> Result<Arc<Bindings>, Problem> {
        let revision = self.kv.get(CHANGED_KEY).await?.map(|pair| pair.revision).unwrap_or_default();
        let (known, bindings) = lock(&self.cached).clone();
        if known == revision {
            return Ok(bindings);
        }
        let bindings = match self.kv.get(ENTRIES_KEY).await? {
            Some(pair) => Arc::new(decode(&pair.value)?),
            None => Arc::default(),
        };
        *lock(&self.cached) = (revision, Arc::clone(&bindings));
        Ok(bindings)
    }

    /// Replaces the bindings by what `change` makes of their stored form, which is empty if there are none.
    pub(crate) async fn change(
        &self,
        change: impl Fn(&[u8]) -> Result<Bindings, Problem>,
    ) -> Result<Bindings, Problem> {
        loop {
            let (revision, before) =
                self.kv.get(ENTRIES_KEY).await?.map(|pair| (pair.revision, pair.value)).unwrap_or_default();
            let bindings = change(&before)?;
            let value = serde_json::to_vec(&bindings).map_err(Problem::internal)?;
            if value.len() > VALUE_BYTES_MAX {
                let reason = format!("the bindings would have {} bytes, more than {VALUE_BYTES_MAX}", value.len());
                return Err(Problem::too_large(format!("{reason}; hint: one pattern with * can replace many")));
            }
            let puts = vec![Op::put(ENTRIES_KEY, value), Op::put(CHANGED_KEY, "")];
            match self.kv.txn(&Txn { compare: vec![Compare::changed(ENTRIES_KEY, revision)], ..Txn::of(puts) }).await? {
                TxnReply::Done(_) => return Ok(bindings),
                TxnReply::Conflict(_) => {}
                TxnReply::Invalid(reason) => return Err(Problem::internal(reason)),
            }
        }
    }
}

/// The error doesn't quote the value, whose URLs may hold keys.
pub(crate) fn decode(stored: &[u8]) -> Result<Bindings, Problem> {
    if stored.is_empty() {
        return Ok(Bindings::default());
    }
    serde_json::from_slice(stored).map_err(|_| {
        Problem::internal(format!("key {ENTRIES_KEY} holds no bindings; hint: tiebeam workflow bind --replace FILE"))
    })
}

impl BindingSource for BindingStore {
    fn bindings(&self) -> BoxFuture<'_, Result<Arc<Bindings>, String>> {
        self.read().map(|read| read.map_err(|problem| problem.to_string())).boxed()
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::binding::BINDINGS_PREFIX;

    use super::*;

    /// Later versions must read these bytes, from the key store and from backups.
    #[test]
    fn encoding_matches_golden_bytes() {
        let golden = r#"{"bindings":{"a":{"to":{"url":"https://a.example/"},"connection":"b"},"b":{"to":{"activity":"a"}},"c":{"to":{"service":"a"}},"d":{"to":{"topic":"a"}},"dynamodb":{"to":{"key":"a/{Key.id}"}},"s3":{"to":{"storage":{"endpoint":"https://a.example","region":"r","bucket":"b"}},"connection":"k"}},"connections":{"b":{"hosts":["a.example"],"headers":{"A":"b"},"secrets":{"C":"tiebeam/secrets/c"},"query_secrets":{"d":"tiebeam/secrets/d"},"auth":{"basic":{"user":"u","password":"tiebeam/secrets/p"}}},"k":{"auth":{"access_key":{"id":"i","secret":"tiebeam/secrets/s"}}},"o":{"auth":{"oauth":{"url":"https://a.example/","client_id":"i","client_secret":"tiebeam/secrets/s","scope":"s"}}}},"substitutions":{"A":"b"}}"#;
        let bindings = decode(golden.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&bindings).unwrap(), golden);
        assert_eq!(crate::check::check(&bindings), Ok(()));
        assert!(tiebeam_api::RESERVED_PREFIXES.contains(&BINDINGS_PREFIX));
        assert!([ENTRIES_KEY, CHANGED_KEY].iter().all(|key| key.starts_with(BINDINGS_PREFIX)));
    }
}
