//! The cluster's keys below the prefixes in `module.allow.keys` and `module.allow.read_keys`. Reads are linearizable.
//!
//! Each function fails if the deployment doesn't grant the key, or if the cores can't be reached.

use serde::Deserialize;
use tiebeam_wire::codec;

use crate::node::{ClusterRequest, Error, Request, parse};

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Pair {
    /// The whole key, including the prefix by which it was listed.
    pub key: String,
    /// The bytes that are stored under the key.
    pub value: Vec<u8>,
    /// The revision that has last changed it.
    pub revision: u64,
}

/// Reads a key.
pub async fn get(key: &str) -> Result<Option<Pair>, Error> {
    Ok(read(ClusterRequest::GetKey(key))?.pop())
}

/// Reads the first keys with `prefix` that follow `after`, in order: up to 1,000 of them, or about 4 MiB. The list is
/// empty only if none is left.
pub async fn list(prefix: &str, after: &str) -> Result<Vec<Pair>, Error> {
    read(ClusterRequest::ListKeys { prefix, after })
}

/// Sets a key, and returns its new revision.
pub async fn put(key: &str, value: impl AsRef<[u8]>) -> Result<u64, Error> {
    Ok(parse(&Request::Cluster(ClusterRequest::PutKey { key, revision: None }).try_ask(value.as_ref())?))
}

/// Sets a key if it still has `revision`, or for 0 if it doesn't exist. Returns the new revision if so.
pub async fn put_if(key: &str, revision: u64, value: impl AsRef<[u8]>) -> Result<Option<u64>, Error> {
    Ok(parse(&Request::Cluster(ClusterRequest::PutKey { key, revision: Some(revision) }).try_ask(value.as_ref())?))
}

/// Deletes a key, if it exists.
pub async fn delete(key: &str) -> Result<(), Error> {
    Request::Cluster(ClusterRequest::DeleteKey(key)).try_ask(&[]).map(drop)
}

fn read(request: ClusterRequest<'_>) -> Result<Vec<Pair>, Error> {
    codec::decode(1, &Request::Cluster(request).try_ask(&[])?).map_err(|error| Error(error.to_string()))
}
