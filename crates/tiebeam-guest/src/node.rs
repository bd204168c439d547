//! Requests to the node.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::signal::{ExitReason, Pid, Ref};
use crate::sys;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Request<'a> {
    Log,
    Panic,
    Now,
    Random,
    Pid,
    Stop(&'a ExitReason),
    TrapExit(bool),
    Link(Pid),
    Unlink(Pid),
    Monitor(Pid),
    Demonitor(Ref),
    Exit { pid: Pid, reason: &'a ExitReason },
    SendAfter { ms: u64, tag: u64 },
    CancelTimer(u64),
    SetTimeout(u64),
    Sleep(u64),
    Spawn { actor: &'a str, link: bool },
    Call { to: Pid, tag: u32, timeout_ms: u32 },
    Cast { to: Pid, tag: u32, wait: bool },
    Reply(u64),
    DropReply(u64),
    Instances(&'a str),
    Cluster(ClusterRequest<'a>),
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClusterRequest<'a> {
    GetKey(&'a str),
    ListKeys { prefix: &'a str, after: &'a str },
    PutKey { key: &'a str, revision: Option<u64> },
    DeleteKey(&'a str),
    Publish { topic: &'a str, key: Option<&'a str> },
    CallService { name: &'a str, timeout_ms: u32 },
    CallDurable { kind: &'a str, key: &'a str, method: &'a str, idempotency_key: Option<&'a str>, timeout_ms: u32 },
}

/// Says why the node has refused a request, or why it has failed. Unless it was refused, it may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, serde::Deserialize)]
#[error("{0}")]
pub struct Error(pub(crate) String);

impl Request<'_> {
    /// Returns the answer, or an error in JSON.
    pub(crate) fn send(&self, body: &[u8]) -> Result<Vec<u8>, Vec<u8>> {
        sys::request(&serde_json::to_vec(self).expect("a request has no maps"), body)
    }

    pub(crate) fn try_ask<E: DeserializeOwned>(&self, body: &[u8]) -> Result<Vec<u8>, E> {
        self.send(body).map_err(|error| parse(&error))
    }

    /// Sends a request that has neither an answer nor an error.
    pub(crate) fn tell(&self) {
        let _ = self.send(&[]);
    }

    /// Sends a request that can't fail.
    pub(crate) fn ask<T: DeserializeOwned>(&self) -> T {
        parse(&self.send(&[]).unwrap_or_else(|error| error))
    }
}

pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> T {
    serde_json::from_slice(json).unwrap_or_else(|_| panic!("unexpected answer {}", String::from_utf8_lossy(json)))
}

/// Rounds up, so that no wait is too short.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

pub(crate) fn timeout_ms(timeout: Duration) -> u32 {
    u32::try_from(millis(timeout)).unwrap_or(u32::MAX)
}

/// Writes a line to the deployment's log.
pub fn log(line: &str) {
    let _ = Request::Log.send(line.as_bytes());
}

/// Returns the node's time in milliseconds since 1970. The clocks of `std::time` panic within a module.
#[must_use]
pub fn now_ms() -> i64 {
    Request::Now.ask()
}

/// Returns a random number. It is not fit for secrets.
#[must_use]
pub fn random() -> u64 {
    Request::Random.ask()
}

/// Waits. Meanwhile the actor handles no message and can't be upgraded, so prefer [`Ctx::send_after`](crate::Ctx::send_after).
pub async fn sleep(duration: Duration) {
    Request::Sleep(millis(duration)).tell();
}
