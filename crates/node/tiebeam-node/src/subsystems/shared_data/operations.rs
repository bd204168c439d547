//! The admin operations on shared data. Each works on the copy of the node that gets it.

use std::future::ready;

use tiebeam_admin::{Call, Need, Operations, Problem, Verdict};
use tiebeam_api::operations::{
    AddToSharedCounter, ClearSharedMap, ClearSharedSet, DeleteSharedCounter, GetSharedCounter, GetSharedEntry,
    InsertSharedElement, ListSharedData, ListSharedElements, ListSharedEntries, PutSharedEntry, RemoveSharedElement,
    RemoveSharedEntry,
};
use tiebeam_api::rights::{Action, Callee};
use tiebeam_api::shared_data::{SharedChange, SharedCollection, SharedEntry, SharedKind};
use tiebeam_api::{Data, Operation as _};
use tiebeam_shared_data::host::{self, Kind, NameFilter};
use tiebeam_shared_data::{SharedData, SharedDataError};

use crate::handle::Handle;

const PAGE_DEFAULT: u32 = 100;

/// The largest page that a request may ask for.
const PAGE_MAX: u32 = 1000;

pub(super) fn all(handle: &Handle) -> Operations {
    let reads = [
        GetSharedCounter::DECLARATION,
        ListSharedElements::DECLARATION,
        ListSharedEntries::DECLARATION,
        GetSharedEntry::DECLARATION,
    ];
    let changes = change_operations(handle);
    let writes: Vec<_> = changes.declarations().collect();

    Operations::default()
        .with_state(handle, list)
        .with_state(handle, get_counter)
        .with_state(handle, list_elements)
        .with_state(handle, list_entries)
        .with_state(handle, get_entry)
        .merge(changes)
        .allow_by_acls(&[ListSharedData::DECLARATION], &[need_any()])
        .allow_by_acls(&reads, &[need(Action::Read)])
        .allow_by_acls(&writes, &[need(Action::Write)])
}

fn change_operations(handle: &Handle) -> Operations {
    Operations::default()
        .with_state(handle, add)
        .with_state(handle, |node, _, DeleteSharedCounter { name, .. }| {
            change(node, |data| data.counter(name).delete().map(|()| None))
        })
        .with_state(handle, |node, _, InsertSharedElement { name, element, .. }| {
            change(node, |data| data.set(name).insert(element).map(|()| None))
        })
        .with_state(handle, |node, _, RemoveSharedElement { name, element, .. }| {
            change(node, move |data| data.set(name).remove(&element).map(|()| None))
        })
        .with_state(handle, |node, _, ClearSharedSet { name, .. }| {
            change(node, |data| data.set(name).clear().map(|()| None))
        })
        .with_state(handle, |node, _, PutSharedEntry { name, key, value, .. }| {
            change(node, |data| data.map(name).put(key, value).map(|()| None))
        })
        .with_state(handle, |node, _, RemoveSharedEntry { name, key, .. }| {
            change(node, move |data| data.map(name).remove(&key).map(|()| None))
        })
        .with_state(handle, |node, _, ClearSharedMap { name, .. }| {
            change(node, |data| data.map(name).clear().map(|()| None))
        })
}

/// Requires `action` on the collection that a request names.
fn need(action: Action) -> Need {
    Need::custom(["name"], move |permissions, [name]| {
        let name = name.unwrap_or_default();
        let is_met = permissions.allows_use(Some(action), Callee::SharedData, &name);
        ready(Ok(Verdict::new(is_met, format!("{action} on shared-data {name:?}"))))
    })
}

fn need_any() -> Need {
    Need::custom([], |permissions, []| {
        ready(Ok(Verdict::new(permissions.has_acl_to_call(Callee::SharedData), "read on shared-data".to_owned())))
    })
}

async fn list(node: Handle, call: Call, request: ListSharedData) -> Result<Vec<SharedCollection>, Problem> {
    let ListSharedData { kind, prefix, after, limit, .. } = request;
    let limit = page_size(limit)?;
    let stored_kind = match kind {
        SharedKind::Set => Kind::Set,
        SharedKind::Map => Kind::Map,
        _ => Kind::Counter,
    };
    let data = copy(&node).await?;

    let is_shown =
        |name: &str| call.acls().is_none_or(|acls| acls.allows_use(Some(Action::Read), Callee::SharedData, name));
    let names =
        NameFilter { prefix: prefix.as_deref().unwrap_or_default(), after: after.as_deref(), is_shown: &is_shown };
    let found = host::collections(&data, stored_kind, &names, limit);
    Ok(found.into_iter().map(|(name, count)| SharedCollection::new(kind, name, count)).collect())
}

async fn get_counter(node: Handle, _: Call, request: GetSharedCounter) -> Result<SharedCollection, Problem> {
    let value = copy(&node).await?.counter(&request.name).get();
    Ok(SharedCollection::new(SharedKind::Counter, request.name, value))
}

async fn list_elements(node: Handle, _: Call, request: ListSharedElements) -> Result<Vec<String>, Problem> {
    let ListSharedElements { name, after, limit, .. } = request;
    let found = host::entries(&copy(&node).await?, Kind::Set, &name, after.as_deref(), page_size(limit)?);
    Ok(found.into_iter().map(|(element, _)| element).collect())
}

async fn list_entries(node: Handle, _: Call, request: ListSharedEntries) -> Result<Vec<SharedEntry>, Problem> {
    let ListSharedEntries { name, after, limit, .. } = request;
    let found = host::entries(&copy(&node).await?, Kind::Map, &name, after.as_deref(), page_size(limit)?);
    Ok(found.into_iter().map(|(key, value)| SharedEntry::new(key, Data::from(&*value.unwrap_or_default()))).collect())
}

async fn get_entry(node: Handle, _: Call, request: GetSharedEntry) -> Result<SharedEntry, Problem> {
    let GetSharedEntry { name, key, .. } = request;
    match copy(&node).await?.map(&name).get(&key) {
        Some(value) => Ok(SharedEntry::new(key, Data::from(&*value))),
        None => Err(Problem::not_found(format!("map {name:?} has no key {key:?}"))),
    }
}

async fn add(node: Handle, call: Call, request: AddToSharedCounter) -> Result<SharedChange, Problem> {
    if call.idempotency_key()?.is_some() {
        return Err(Problem::invalid(
            "a counter can't recognise a repeated addition; hint: use a set, or a durable actor",
        ));
    }
    change(node, |data| data.counter(request.name).add(request.by.unwrap_or(1)).map(Some)).await
}

/// Applies a change, which returns the new value of a counter, and waits for the cores.
async fn change(
    node: Handle,
    apply: impl FnOnce(&SharedData) -> Result<Option<i64>, SharedDataError>,
) -> Result<SharedChange, Problem> {
    let data = copy(&node).await?;
    let count = apply(&data).map_err(|error| match error {
        SharedDataError::TooLarge { .. } => Problem::too_large(error),
        SharedDataError::Stopped => Problem::unavailable(error),
        _ => Problem::conflict(error),
    })?;

    // An error would make the caller repeat an addition that is in effect.
    let flushed =
        data.flush().await.inspect_err(|error| tracing::debug!(%error, "change of shared data isn't stored yet"));
    Ok(SharedChange::new(flushed.is_ok(), count))
}

async fn copy(node: &Handle) -> Result<SharedData, Problem> {
    node.shared_data().await.map_err(|error| Problem::unavailable(format!("shared data isn't available: {error}")))
}

fn page_size(limit: Option<u32>) -> Result<usize, Problem> {
    match limit.unwrap_or(PAGE_DEFAULT) {
        limit @ 1..=PAGE_MAX => Ok(limit as usize),
        limit => Err(Problem::invalid(format!("limit is {limit}, expected 1 to {PAGE_MAX}"))),
    }
}
