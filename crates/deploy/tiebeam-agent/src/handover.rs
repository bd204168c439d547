//! Passes the state of a native actor from an instance to its successor, through a key.
//!
//! The key names the newest assignment that has started. An older one can't write any more, so a state that comes too
//! late is never used. A start takes the state away, so a restart after a crash doesn't return to it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tiebeam_actor::{ExitReason, ExportedState, Handover, Pid, Starter};
use tiebeam_deployments::{AssignmentId, keys};
use tiebeam_kv::{Compare, Keys, KvError, Op, Revision, Txn, TxnReply};
use tiebeam_world::{error_chain, sleep, timeout};

use crate::instance::{Instance, Phase};

/// The largest state, which one transaction must hold. A larger one is lost, and the node records `actor.state-lost`.
const STATE_BYTES_MAX: usize = 15 * 1024 * 1024;

/// How long an exported state waits for the key store, beyond `update.stop_timeout`. A failover takes less time.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(15);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The value of the key. The keys below it hold the state.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Head {
    assignment: AssignmentId,
    /// The offer and the version of the state, if there is one.
    state: Option<(String, u32)>,
}

struct Stored {
    head: Head,
    revision: Revision,
    bytes: Vec<u8>,
}

/// Why a stopping actor hasn't left its state to its successor.
#[derive(Debug, thiserror::Error)]
enum StateLost {
    #[error("update.stop_timeout has passed before its export")]
    ExportTimedOut,
    #[error("it has ended before its export")]
    ActorEnded,
    #[error("it has {bytes} bytes, and the limit is {}", STATE_BYTES_MAX)]
    TooLarge { bytes: usize },
    #[error("{}", error_chain(.error))]
    Store { error: KvError },
    #[error("the key store hasn't answered in time")]
    StoreTimedOut,
    #[error("its successor has started already")]
    TooLate,
}

fn handover_of(instance: &Instance) -> Option<(&str, Arc<Handover>)> {
    let offer = &instance.spec.actor.as_ref()?.offer;
    Some((offer, instance.host.context.system.handover_of(offer)?))
}

/// Starts an offered actor, with the state of its predecessor if that has left one. A failed import keeps the state.
pub(crate) async fn start(
    instance: &Arc<Instance>,
    starter: Starter,
    offer: &str,
    args: Value,
) -> Result<Pid, ExitReason> {
    if instance.has_taken_state.load(Ordering::Relaxed) {
        return starter.spawn_offered(offer, args).await;
    }

    let Some((_, handover)) = handover_of(instance) else {
        let pid = starter.spawn_offered(offer, args).await?;
        instance.has_taken_state.store(true, Ordering::Relaxed);
        drop(tiebeam_world::spawn("agent.handover", discard_state(Arc::clone(instance))));
        return Ok(pid);
    };

    let failed = |error: KvError| ExitReason::Other(format!("its state can't be read: {}", error_chain(&error)));
    let Stored { head, revision, bytes } = retry(|| read(instance)).await.map_err(failed)?;
    let pid = match head.state.filter(|(name, _)| name == offer) {
        Some((_, version)) => {
            let imported = (handover.import)(starter, args, ExportedState { version, state: bytes }).await;
            let explain =
                |reason| ExitReason::Other(format!("it can't import the state of version {version}: {reason}"));
            imported.map_err(explain).inspect(|_| instance.note("has imported the state of its predecessor"))?
        }
        None => starter.spawn_offered(offer, args).await?,
    };

    let head = Head { assignment: head.assignment.max(instance.assignment.id), state: None };
    if !retry(|| write(instance, revision, &head, &[])).await.map_err(failed)? {
        return Err(ExitReason::other("its predecessor's state has arrived during its start"));
    }
    instance.has_taken_state.store(true, Ordering::Relaxed);
    Ok(pid)
}

/// Deletes a state that this instance can't take, since it would be outdated for a later one.
async fn discard_state(instance: Arc<Instance>) {
    let discard = || async {
        let Stored { head, revision, .. } = read(&instance).await?;
        let empty = Head { assignment: instance.assignment.id, state: None };
        let is_left = head.state.is_some() && head.assignment < empty.assignment;
        Ok(is_left && write(&instance, revision, &empty, &[]).await?)
    };
    tokio::select! {
        () = instance.reached(Phase::Stopped) => {}
        is_discarded = retry(discard) => if is_discarded.unwrap_or(false) {
            instance.note("has discarded the state of its predecessor, because it has no handover");
            instance.host.context.aggregator.add_lost_state(&instance.to_string(), "its successor has no handover");
        },
    }
}

/// Stops an actor that hands over its state, and stores that. It does nothing for other instances.
pub(crate) async fn leave_state(instance: &Instance, pid: Pid) {
    let Some((offer, handover)) = handover_of(instance).filter(|_| instance.phase() >= Phase::Stopping) else { return };
    let leave = async {
        let exported = timeout(instance.stop_timeout(), (handover.export)(&instance.host.context.system, pid)).await;
        let exported = exported.map_err(|_| StateLost::ExportTimedOut)?;
        let ExportedState { version, state } = exported.map_err(|_| StateLost::ActorEnded)?;
        if state.len() > STATE_BYTES_MAX {
            return Err(StateLost::TooLarge { bytes: state.len() });
        }

        let head = Head { assignment: instance.assignment.id, state: Some((offer.to_owned(), version)) };
        let store = || async {
            let stored = read(instance).await?;
            // The key is gone if the deployment is, and then nothing needs the state.
            if stored.revision == Revision(0) {
                return Ok(true);
            }
            let is_own = stored.head.assignment == head.assignment;
            Ok(is_own && write(instance, stored.revision, &head, &state).await?)
        };
        let is_stored = retry(store).await.map_err(|error| StateLost::Store { error })?;
        if is_stored { Ok(()) } else { Err(StateLost::TooLate) }
    };

    match timeout(instance.stop_timeout() + STORE_TIMEOUT, leave).await.unwrap_or(Err(StateLost::StoreTimedOut)) {
        Ok(()) => instance.note("has left its state to its successor, if it gets one"),
        Err(error) => {
            let reason = error.to_string();
            tracing::warn!(%instance, reason, "state of an instance is lost");
            instance.log(&format!("tiebeam: instance has lost its state: {reason}"));
            instance.host.context.aggregator.add_lost_state(&instance.to_string(), &reason);
        }
    }
}

fn key(instance: &Instance) -> String {
    keys::state(&instance.assignment.deployment, instance.assignment.instance)
}

async fn read(instance: &Instance) -> Result<Stored, KvError> {
    let pairs = instance.host.context.kv.snapshot(&Keys::Prefix(key(instance))).await?.pairs;
    let head = pairs.first().and_then(|pair| serde_json::from_slice(&pair.value).ok()).unwrap_or_default();
    let bytes = pairs.iter().skip(1).map(|part| &*part.value).collect::<Vec<_>>().concat();
    Ok(Stored { head, revision: pairs.first().map_or(Revision(0), |pair| pair.revision), bytes })
}

/// Returns whether the key still had `revision`.
async fn write(instance: &Instance, revision: Revision, head: &Head, bytes: &[u8]) -> Result<bool, KvError> {
    let key = key(instance);
    let head = serde_json::json!(head).to_string();
    let puts = keys::parts(&key, head.as_bytes(), bytes).map(|(key, part)| Op::put(key, part.to_vec()));
    let then = [Op::Delete(Keys::Prefix(key.clone()))].into_iter().chain(puts).collect();
    let txn = Txn { compare: vec![Compare::changed(&key, revision)], then, ..Txn::default() };
    Ok(match instance.host.context.kv.txn(&txn).await? {
        TxnReply::Done(_) => true,
        // An earlier attempt may have succeeded without an answer.
        TxnReply::Conflict(pairs) => pairs.first().is_some_and(|pair| pair.value == head),
        TxnReply::Invalid(_) => false,
    })
}

async fn retry<T, F: Future<Output = Result<T, KvError>>>(attempt: impl Fn() -> F) -> Result<T, KvError> {
    loop {
        match attempt().await {
            Err(error) if error.is_retryable() => {
                tracing::debug!(%error, "the key of a handed-over state can't be reached, retrying");
                sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next release must read what this one leaves during a rolling restart.
    #[test]
    fn head_is_golden() {
        let head = Head { assignment: AssignmentId { fence: 17, sequence: 4 }, state: Some(("cart".to_owned(), 2)) };
        let golden = r#"{"assignment":{"fence":17,"sequence":4},"state":["cart",2]}"#;
        assert_eq!(serde_json::from_str::<Head>(golden).unwrap(), head);
        assert_eq!(serde_json::to_string(&head).unwrap(), golden);
    }
}
