//! Reads, writes and watches the cluster's keys as JSON.

pub(crate) mod guarded;
mod lease;
mod secret;
mod txn;

use axum::http::StatusCode;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tiebeam_api::operations::{CopyKeys, DeleteKey, GetKey, ListKeys, PutKey, RunTransaction, WatchKeys};
use tiebeam_api::{KeyPage, KeyView, Operation as _, RevisionView};
use tiebeam_kv_client::{Change, Changes, Compare, Keys, KvError, LeaseId, Op, Page, Pair, Revision, Txn, TxnReply};
use tiebeam_rights::Action::{Read, Write};
use tiebeam_rights::ResourceType::Key;
use tiebeam_world::error_chain;

use crate::acl_check::{Need, Verdict};
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;
use crate::respond::StreamItem;

/// Returns the operations on keys, transactions and leases.
#[must_use]
pub fn operations() -> Operations {
    let keys = Operations::default().with(list).with(get).with(put).with(delete).with(watch).with(copy);
    keys.with(txn::run)
        .with(lease::grant)
        .with(lease::renew)
        .with(lease::revoke)
        .allow_by_acls(&[GetKey::DECLARATION], &[Need::named(Read, Key, "key")])
        .allow_by_acls(&[PutKey::DECLARATION, DeleteKey::DECLARATION], &[Need::named(Write, Key, "key")])
        .allow_by_acls(&[ListKeys::DECLARATION, WatchKeys::DECLARATION, CopyKeys::DECLARATION], &[read_prefix()])
        .allow_by_acls(&[RunTransaction::DECLARATION], &[Need::any(Write, Key)])
}

/// Requires the right to read the keys with the parameter `prefix`. The handler leaves out those that are denied.
fn read_prefix() -> Need {
    Need::custom(["prefix"], |permissions, [prefix]| async move {
        let prefix = prefix.unwrap_or_default();
        let is_met = permissions.allows_prefix(Read, Key, &prefix);
        Ok(Verdict::new(is_met, format!("read on key prefix {prefix:?}")))
    })
}

async fn get(call: Call, GetKey { key, .. }: GetKey) -> Result<KeyView, Problem> {
    let pair = call.keys().get(&key).await?;
    pair.map(pair_view).ok_or_else(|| Problem::not_found(format!("there is no key {key:?}")))
}

async fn list(call: Call, request: ListKeys) -> Result<KeyPage, Problem> {
    let kv = call.keys();
    let keys = Keys::Prefix(request.prefix.unwrap_or_default());
    let after = request.after.unwrap_or_default();
    let page = kv.range(&keys, &after, request.limit.unwrap_or(u32::MAX)).await?;
    // The store also ends a page by its size, so the number of pairs doesn't tell whether it is the last one.
    let next = kv.range(&keys, page.pairs.last().map_or(&after, |pair| &pair.key), 1).await?;
    Ok(KeyPage { more: !next.pairs.is_empty(), ..page_view(page) })
}

/// Leaves out keys that are attached to a lease or reserved, since they can't be restored.
async fn copy(call: Call, request: CopyKeys) -> Result<KeyPage, Problem> {
    let kv = call.keys();
    let reserved_prefixes = call.source().keys().reserved_prefixes;
    let mut page = kv.snapshot(&Keys::Prefix(request.prefix.unwrap_or_default())).await?;
    page.pairs.retain(|pair| !reserved_prefixes.iter().any(|prefix| tiebeam_api::reserves(prefix, &pair.key)));
    Ok(page_view(page))
}

async fn put(call: Call, PutKey { key, revision, lease, value, .. }: PutKey) -> Result<RevisionView, Problem> {
    commit(&call, &key, revision, Op::Put { key: key.clone(), value, lease: lease.map(LeaseId) }).await
}

async fn delete(call: Call, DeleteKey { key, revision, .. }: DeleteKey) -> Result<RevisionView, Problem> {
    commit(&call, &key, revision, Op::Delete(Keys::One(key.clone()))).await
}

async fn commit(call: &Call, key: &str, revision: Option<u64>, op: Op) -> Result<RevisionView, Problem> {
    let kv = call.keys();
    let reserved_prefixes = call.source().keys().reserved_prefixes;
    if let Some(prefix) = reserved_prefixes.iter().find(|prefix| tiebeam_api::reserves(prefix, key)) {
        let reason = format!("key {key:?} is the cluster's own, like all keys below {prefix:?}");
        return Err(Problem::forbidden(reason));
    }
    let compare = revision.map(|revision| Compare::changed(key, Revision(revision)));
    match kv.txn(&Txn { compare: compare.into_iter().collect(), ..Txn::of(vec![op]) }).await? {
        TxnReply::Done(revision) => Ok(RevisionView { revision: revision.0 }),
        TxnReply::Conflict(found) => {
            let now = found.first().map_or(0, |pair| pair.revision.0);
            Err(Problem::conflict(format!("key {key:?} was last changed at revision {now}")))
        }
        TxnReply::Invalid(reason) => Err(Problem::invalid(reason)),
    }
}

/// Sends one event for each changed key. Ends with an error if changes were compacted.
async fn watch(call: Call, request: WatchKeys) -> Result<BoxStream<'static, StreamItem<KeyView>>, Problem> {
    let kv = call.keys();
    let permit = call.stream_permit()?;
    let watch = kv.watch(Keys::Prefix(request.prefix.unwrap_or_default()), request.after.map(Revision)).await?;
    let batches = stream::unfold(Some((watch, permit)), |state| async move {
        let (mut watch, permit) = state?;
        Some(match watch.next().await {
            Ok(changes) => (change_events(changes), Some((watch, permit))),
            Err(error) => (vec![StreamItem::Error(error.to_string())], None),
        })
    });
    Ok(batches.flat_map(stream::iter).boxed())
}

fn change_events(Changes { revision, changes }: Changes) -> Vec<StreamItem<KeyView>> {
    let view = |change: Change| {
        let (value, hex) = change.value.map(|value| text_or_hex(&value)).unwrap_or_default();
        let lease = change.lease.map(|lease| lease.0);
        KeyView { key: change.key, value, hex, revision: revision.0, created: None, lease }
    };
    changes.into_iter().map(view).map(StreamItem::Event).collect()
}

fn page_view(page: Page) -> KeyPage {
    KeyPage { revision: page.revision.0, pairs: page.pairs.into_iter().map(pair_view).collect(), more: false }
}

fn pair_view(pair: Pair) -> KeyView {
    let Pair { key, value, revision, created, lease } = pair;
    let (value, hex) = text_or_hex(&value);
    KeyView { key, value, hex, revision: revision.0, created: Some(created.0), lease: lease.map(|lease| lease.0) }
}

fn text_or_hex(value: &[u8]) -> (Option<String>, Option<String>) {
    match std::str::from_utf8(value) {
        Ok(text) => (Some(text.to_owned()), None),
        Err(_) => (None, Some(hex::encode(value))),
    }
}

impl From<KvError> for Problem {
    fn from(error: KvError) -> Self {
        let status = match error {
            KvError::Invalid(_) | KvError::Refused(_) => StatusCode::BAD_REQUEST,
            KvError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            KvError::Compacted { .. } => StatusCode::GONE,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}
