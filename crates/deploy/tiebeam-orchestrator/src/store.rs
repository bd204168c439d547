//! Decodes the records of deployments, and stores the planner's changes under the orchestrator's fence.

use serde::de::DeserializeOwned;
use tiebeam_declared::{Author, Content, Entry, Kind, StoreError};
use tiebeam_deployments::{Change, Deployment, Version, Write, keys};
use tiebeam_kv::{Compare, Keys, Kv, KvError, OPS_MAX, Op, Pair, Revision, Txn, TxnReply};
use tiebeam_log::ProposeError;
use tiebeam_wire::ClusterVersion;

/// The number of deployments of a cluster.
const DEPLOYMENTS_MAX: usize = 1_000;

pub(crate) static DEPLOYMENTS: Kind = Kind::new("deployment", "deployments", ClusterVersion::V3, inspect)
    .stored_at(keys::DEPLOYMENTS)
    .with_history(keys::VERSIONS, |value| serde_json::from_slice::<Version>(value).is_ok())
    .limited_to(DEPLOYMENTS_MAX)
    .with_commands("tiebeam deploy list", "tiebeam deploy delete");

/// Why a round of the orchestrator has failed. The next one reads everything again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error("this core can't confirm that it leads meta")]
    Deposed(#[source] Option<ProposeError>),
    #[error("another orchestrator has taken the fence")]
    Fenced,
    #[error(transparent)]
    Keys(#[from] KvError),
    #[error(transparent)]
    Damaged(#[from] DamagedRecord),
    #[error("a record can't be encoded")]
    Encode(#[from] serde_json::Error),
}

/// Says that a key doesn't hold the record that it should.
#[derive(Debug, thiserror::Error)]
#[error("key {key} can't be decoded at line {line}, column {column}")]
pub(crate) struct DamagedRecord {
    key: String,
    line: usize,
    column: usize,
}

pub(crate) fn decode<T: DeserializeOwned>(pair: &Pair) -> Result<T, DamagedRecord> {
    // Serde's own message may quote the record, whose variables may be private.
    let damaged = |at: serde_json::Error| DamagedRecord { key: pair.key.clone(), line: at.line(), column: at.column() };
    serde_json::from_slice(&pair.value).map_err(damaged)
}

fn inspect(name: &str, value: &[u8]) -> Content {
    match serde_json::from_slice::<Deployment>(value) {
        Ok(record) if record.name == name => {
            Content::Readable(Some(Author::new(&record.target.by, record.target.at_ms)))
        }
        _ => Content::Unreadable,
    }
}

/// Decodes a key below [`keys::DEPLOYMENTS`].
pub(crate) fn decode_deployment(pair: &Pair) -> Result<Deployment, StoreError> {
    Entry::new(&DEPLOYMENTS, &pair.key[keys::DEPLOYMENTS.len()..], Some(pair)).require()
}

/// Stores `changes` in their order, as long as the fence was last written at the revision `fence`.
pub(crate) async fn store(kv: &Kv, fence: Revision, changes: &[Change]) -> Result<(), RoundError> {
    for txn in transactions(fence, changes)? {
        if let TxnReply::Conflict(pairs) = kv.txn(&txn).await? {
            // Otherwise an administrator has changed the deployment, and the next round sees that.
            if !pairs.iter().any(|pair| pair.key == keys::FENCE && pair.revision == fence) {
                return Err(RoundError::Fenced);
            }
            tracing::debug!("a deployment has changed since the planner's decision, so it decides again");
        }
    }
    Ok(())
}

fn transactions(fence: Revision, changes: &[Change]) -> Result<Vec<Txn>, serde_json::Error> {
    let runs = changes.chunk_by(|a, b| a.condition().is_none() && b.condition().is_none());
    let transaction = |changes: &[Change]| {
        let mut txn = Txn { compare: vec![Compare::changed(keys::FENCE, fence)], ..Txn::default() };
        for change in changes {
            txn.compare.extend(change.condition().map(|(key, revision)| Compare::changed(key, Revision(revision))));
            if let Change::Remove { name, .. } = change {
                txn.then.push(Op::Delete(Keys::One(DEPLOYMENTS.author_key(name))));
            }
            txn.then.extend(change.writes()?.into_iter().map(|write| match write {
                Write::Put(key, value) => Op::put(key, value),
                Write::Delete(key) => Op::Delete(Keys::One(key)),
                Write::DeletePrefix(prefix) => Op::Delete(Keys::Prefix(prefix)),
            }));
        }
        Ok(txn)
    };
    runs.flat_map(|run| run.chunks(OPS_MAX)).map(transaction).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_deployments::{Assignment, AssignmentId, Cause, Resources, Terms};
    use tiebeam_kv::KvState;
    use tiebeam_wire::NodeId;

    use super::*;

    fn assign(instance: u32) -> Change {
        Change::Assign(Assignment {
            id: AssignmentId::default(),
            node: NodeId(4),
            deployment: "a".to_owned(),
            instance,
            version: 1,
            resources: Resources::default(),
            is_exclusive: false,
            cause: Cause::Missing,
            is_waiting: false,
            module: None,
            terms: Terms::default(),
        })
    }

    fn put(state: &mut KvState, key: &str) -> Revision {
        state.commit(&Txn::of(vec![Op::put(key, "")]));
        state.revision()
    }

    fn commit(state: &mut KvState, fence: Revision, changes: &[Change]) -> usize {
        for txn in transactions(fence, changes).unwrap() {
            txn.validate().unwrap();
            state.commit(&txn);
        }
        state.list(keys::ASSIGNMENTS).count()
    }

    #[test]
    fn deposed_orchestrator_changes_nothing() {
        let mut state = KvState::default();
        let old = put(&mut state, keys::FENCE);
        let new = put(&mut state, keys::FENCE);
        let revision = put(&mut state, &keys::deployment("a")).0;
        let changes = [assign(0), Change::Remove { revision, name: "a".to_owned() }];
        assert_eq!((commit(&mut state, old, &changes), state.revision().0), (0, revision));
        assert_eq!((commit(&mut state, new, &changes), state.get(&keys::deployment("a"))), (1, None));
    }

    #[test]
    fn many_changes_are_stored_around_a_deployment_that_was_changed_meanwhile() {
        let mut state = KvState::default();
        let fence = put(&mut state, keys::FENCE);
        let outdated = put(&mut state, &keys::deployment("a"));
        put(&mut state, &keys::deployment("a"));
        let mut changes: Vec<_> = (0..1_000).map(assign).collect();
        changes.insert(500, Change::Remove { revision: outdated.0, name: "a".to_owned() });
        assert_eq!(commit(&mut state, fence, &changes), 1_000);
        assert!(state.get(&keys::deployment("a")).is_some());
    }
}
