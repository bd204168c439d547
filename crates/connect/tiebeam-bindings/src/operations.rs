//! The admin operations of bindings.

use tiebeam_admin::{AccessRole, Call, Operations, Problem};
use tiebeam_api::binding::{BindingTarget, Bindings, Connection, ConnectionAuth, origin};
use tiebeam_api::operations::{ApplyBindings, DeleteBinding, GetBindings};
use tiebeam_declared::{Entry, Kind, Providers, StoreError};
use tiebeam_subsystem::{Subsystem, Tree};

use crate::check::{check, check_version};
use crate::host::BindingHost;
use crate::record::Record;
use crate::store::{BINDINGS, ENTRIES, change, check_no_unreadable_user, decode};

impl Subsystem for BindingHost {
    /// Tasks run within their instances, so the subsystem has no children.
    fn supervise(&mut self, _: &Tree) {}

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&BINDINGS]
    }

    fn providers(&self) -> Providers {
        crate::provider::providers(self)
    }

    fn pages(&self) -> tiebeam_dashboard::Pages {
        crate::page::pages()
    }

    fn operations(&self) -> Operations {
        Operations::default().with_state(self, get).with_state(self, apply).with_state(self, delete)
    }
}

async fn get(host: BindingHost, call: Call, _: GetBindings) -> Result<Bindings, Problem> {
    let entry = host.context.store(&BINDINGS).read(ENTRIES).await?;
    let mut all = decode(&entry)?.readable;
    if call.caller().role().is_none_or(|role| role < AccessRole::Administrator) {
        hide_keys(&mut all);
    }
    Ok(all)
}

/// Removes the headers and the paths of URLs, which may hold keys.
fn hide_keys(all: &mut Bindings) {
    let shorten = |url: &mut String| url.truncate(origin(url).len());
    for binding in all.bindings.values_mut() {
        if let BindingTarget::Url(url) = &mut binding.to {
            shorten(url);
        }
    }

    for Connection { headers, auth, .. } in all.connections.values_mut() {
        headers.clear();
        if let Some(ConnectionAuth::Oauth { url, .. }) = auth {
            shorten(url);
        }
    }
}

pub(crate) async fn apply(host: BindingHost, call: Call, request: ApplyBindings) -> Result<Bindings, Problem> {
    let store = host.context.store(&BINDINGS);
    store.check_version().await?;

    // A secret that was given in place of its path must be refused before an error quotes that path.
    let mut connections = Bindings::default();
    connections.connections.clone_from(&request.entries.connections);
    check(&connections).map_err(Problem::invalid)?;
    check_version(&connections, host.context.cluster.version()).map_err(Problem::conflict)?;
    for path in connections.connections.values().flat_map(Connection::secret_paths) {
        host.credentials.secret(path).await?;
    }

    let merge = |entry: &Entry| {
        let mut record = if request.replace == Some(true) { Record::default() } else { decode(entry)? };
        if let Some(name) = record.obstacle(&request.entries) {
            return Err(Problem::from(StoreError::unreadable(&BINDINGS, name)));
        }

        record.readable.merge(request.entries.clone());
        check(&record.usable()).map_err(Problem::invalid)?;
        Ok(Some(record))
    };
    change(&store, call.caller().name(), merge).await
}

async fn delete(host: BindingHost, call: Call, request: DeleteBinding) -> Result<(), Problem> {
    let store = host.context.store(&BINDINGS);
    let without_name = |entry: &Entry| {
        if entry.is_unreadable() && request.name == ENTRIES {
            return Ok(None);
        }
        let mut record = decode(entry)?;
        remove(&mut record, &request.name)?;
        Ok(Some(record))
    };
    change(&store, call.caller().name(), without_name).await?;
    Ok(())
}

fn remove(record: &mut Record, name: &str) -> Result<(), Problem> {
    if let Some(index) = record.unreadable.iter().position(|entry| entry.name == name) {
        record.unreadable.remove(index);
        return check(&record.usable()).map_err(Problem::conflict);
    }

    check_no_unreadable_user(record, name)?;

    let all = &mut record.readable;
    let removed = [
        all.bindings.remove(name).is_some(),
        all.connections.remove(name).is_some(),
        all.substitutions.remove(name).is_some(),
    ];
    match removed.into_iter().filter(|is_removed| *is_removed).count() {
        0 => Err(Problem::not_found(format!("nothing is named {name:?}; hint: tiebeam workflow bindings"))),
        1 => check(&record.usable()).map_err(Problem::conflict),
        _ => Err(Problem::conflict(format!(
            "entries of several kinds are named {name:?}; hint: tiebeam workflow bind --replace FILE"
        ))),
    }
}
