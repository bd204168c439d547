//! Topics and services.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Addr;
use crate::node::{ClusterRequest, Error, Request, parse, timeout_ms};

/// Where a topic keeps a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The number of the topic's partition, from 0. Records with the same key are in the same one.
    pub partition: u32,
    /// The offset within it.
    pub offset: u64,
}

/// Writes a record, and waits until a majority has stored it. Records with the same key stay in order.
///
/// # Errors
/// If `module.allow.topics` lacks the topic, if that doesn't exist or refuses the record, or after 30 seconds.
pub async fn publish(topic: &str, key: Option<&str>, value: impl AsRef<[u8]>) -> Result<Position, Error> {
    Ok(parse(&Request::Cluster(ClusterRequest::Publish { topic, key }).try_ask(value.as_ref())?))
}

/// Calls a healthy instance of any deployment with JSON.
///
/// # Errors
/// If `module.allow.services` lacks it, or the call fails.
pub async fn call_service<R: DeserializeOwned>(
    name: &str,
    request: &impl Serialize,
    timeout: Duration,
) -> Result<R, Error> {
    let body = serde_json::to_vec(request).map_err(|error| Error(format!("the request isn't JSON: {error}")))?;
    let answer =
        Request::Cluster(ClusterRequest::CallService { name, timeout_ms: timeout_ms(timeout) }).try_ask(&body)?;
    serde_json::from_slice(&answer).map_err(|error| Error(format!("the answer of {name} can't be read: {error}")))
}

/// Returns the actors that are healthy instances of a service.
///
/// # Errors
/// If `module.allow.services` lacks it.
pub fn instances<A>(service: &str) -> Result<Vec<Addr<A>>, Error> {
    Ok(parse(&Request::Instances(service).try_ask(&[])?))
}
