//! Lets a confined edge read the keys that describe its work, and write none.

use std::sync::Arc;

use bytes::Bytes;
use tiebeam_api::LOG_FILTER_SETTING;
use tiebeam_api::certificate::{CHALLENGES_PREFIX, ISSUED_PREFIX};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{PeerIdentity, Service};
use tiebeam_deployments::{Deployment, Outline, keys};
use tiebeam_kv::message::{Query, QueryReply, decode, encode};
use tiebeam_kv::setting_keys;
use tiebeam_kv::{EPOCH_QUERY, Keys};
use tiebeam_layout::LayoutManager;
use tiebeam_log::confined::{answer_of, query_of, reply_with};
use tiebeam_wire::{GroupId, NodeId};

use super::{Guard, GuardError};

/// The most characters of a key that a refusal quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// Answers a request to a Raft group.
pub(super) async fn answer(guard: Arc<Guard>, from: PeerIdentity, request: Bytes) -> Result<Bytes, GuardError> {
    // The edge will soon register instances, and that check can't wait.
    guard.assignments.note_need();

    let edge = from.node;
    let cluster = &guard.context.cluster;
    let Some(query) = query_of(&request, GroupId::META) else {
        return Err(GuardError::Refused("writing keys, or using topics, durable actors or workflows".to_owned()));
    };
    if query == EPOCH_QUERY {
        return cluster.answer_checked(Service::GROUP, from, request).await.map_err(GuardError::from);
    }

    let query: Query = decode(&query).map_err(|_| GuardError::Undecodable)?;
    check(&guard, &from, &query).await?;

    let reply = cluster.answer_checked(Service::GROUP, from.clone(), request).await?;
    let Some(answer) = answer_of(&reply).map_err(|_| GuardError::Undecodable)? else { return Ok(reply) };
    let mut answer: QueryReply = decode(&answer).map_err(|_| GuardError::Undecodable)?;

    if matches!(query, Query::Changes { keys: None, .. }) {
        keep_changes_of(edge, &mut answer);
    }
    reduce_records(&mut answer);
    withhold_certificates(&guard, &from, &mut answer).await?;
    Ok(reply_with(encode(&answer)))
}

/// Refuses a query that selects a key which the edge may not read.
async fn check(guard: &Guard, from: &PeerIdentity, query: &Query) -> Result<(), GuardError> {
    let selected = match query {
        Query::Get(key) | Query::GetIfNewer(key, _) => &Keys::One(key.clone()),
        Query::List { keys, .. } | Query::Changes { keys: Some(keys), .. } => keys,
        // Its answer is filtered.
        Query::Changes { keys: None, .. } => return Ok(()),
        Query::KeepLeaseAlive(_) => return Err(GuardError::Refused("renewing a lease of keys".to_owned())),
    };

    let (name, is_allowed) = match selected {
        // No key is empty, so this asks only for the revision.
        Keys::One(key) if key.is_empty() || is_always_readable(from.node, key) => (key, true),
        Keys::One(key) if setting_keys(&from.name, LOG_FILTER_SETTING).contains(key) => (key, true),
        Keys::One(key) => (key, guard.grants.allows(from, |grant| grant.has_key(key)).await?),
        Keys::Prefix(prefix) if has_readable_prefix(from.node, prefix) => (prefix, true),
        Keys::Prefix(prefix) => (prefix, guard.grants.allows(from, |grant| grant.has_prefix(prefix)).await?),
        Keys::Range(first, _) => (first, false),
    };
    if is_allowed {
        return Ok(());
    }

    let quoted: String = name.chars().take(QUOTED_CHARS_MAX).collect();
    Err(GuardError::Refused(format!("reading {quoted:?}")))
}

/// Returns whether the edge may read `key` whatever is assigned to it.
fn is_always_readable(edge: NodeId, key: &str) -> bool {
    LayoutManager::reads_key(key) || has_readable_prefix(edge, key)
}

fn has_readable_prefix(edge: NodeId, key: &str) -> bool {
    // The values of records and certificates are reduced.
    let prefixes = [&keys::assignments_of(edge), keys::DEPLOYMENTS, ISSUED_PREFIX, CHALLENGES_PREFIX];
    prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// Removes the changes that the edge may not watch from those of the whole store.
fn keep_changes_of(edge: NodeId, answer: &mut QueryReply) {
    let QueryReply::Changes { changes: revisions, .. } = answer else { return };
    for revision in revisions.iter_mut() {
        revision.changes.retain(|change| is_always_readable(edge, &change.key));
    }
    revisions.retain(|revision| !revision.changes.is_empty());
}

/// Replaces the records of deployments by their outlines.
fn reduce_records(answer: &mut QueryReply) {
    for (_, value) in values_below(answer, keys::DEPLOYMENTS) {
        let outline = Outline::decode(value).and_then(|outline| serde_json::to_vec(&outline));
        *value = outline.unwrap_or_default().into();
    }
}

/// Empties the certificates that aren't the edge's. Their keys stay, since a page without keys would end a list.
async fn withhold_certificates(guard: &Guard, from: &PeerIdentity, answer: &mut QueryReply) -> Result<(), GuardError> {
    let certificates = values_below(answer, ISSUED_PREFIX);
    if certificates.is_empty() {
        return Ok(());
    }

    let records = guard.context.kv.list(keys::DEPLOYMENTS).await?;
    let deployments = decode_all(records.iter().map(|record| &*record.value))?;
    let own = Deployment::hosts_for_confined(&deployments, &from.name);

    for (host, certificate) in certificates.into_iter().filter(|(host, _)| !own.contains(*host)) {
        tracing::debug!(edge = %from.node, host, "certificate is withheld: the edge may not run the deployments of its host");
        certificate.clear();
    }
    Ok(())
}

/// Skips no record, since an unreadable one may be the one that keeps a host from an edge.
fn decode_all<'a>(records: impl Iterator<Item = &'a [u8]>) -> Result<Vec<Deployment>, GuardError> {
    records.map(|record| serde_json::from_slice(record).map_err(|_| GuardError::Undecodable)).collect()
}

/// Returns the values in an answer whose keys begin with `prefix`, each with the rest of its key.
fn values_below<'a>(answer: &'a mut QueryReply, prefix: &str) -> Vec<(&'a str, &'a mut Bytes)> {
    let below = |key: &'a String, value: Option<&'a mut Bytes>| key.strip_prefix(prefix).zip(value);
    match answer {
        QueryReply::Pairs { pairs, .. } => {
            pairs.iter_mut().filter_map(|pair| below(&pair.key, Some(&mut pair.value))).collect()
        }
        QueryReply::Changes { changes: revisions, .. } => {
            let changes = revisions.iter_mut().flat_map(|revision| &mut revision.changes);
            changes.filter_map(|change| below(&change.key, change.value.as_mut())).collect()
        }
        QueryReply::Compacted { .. } | QueryReply::LeaseKept(_) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_record_fails_the_read_of_certificates() {
        assert!(matches!(decode_all([&b"{"[..]].into_iter()), Err(GuardError::Undecodable)));
        assert!(decode_all(std::iter::empty()).unwrap().is_empty());
    }
}
