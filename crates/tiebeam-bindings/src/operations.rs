//! The admin operations of bindings.

use tiebeam_admin::{AccessRole, Call, Operations, Problem};
use tiebeam_api::binding::{BindingTarget, Bindings, Connection, ConnectionAuth, origin};
use tiebeam_api::operations::{ApplyBindings, DeleteBinding, GetBindings};
use tiebeam_subsystem::{Subsystem, Tree};
use tiebeam_wire::ClusterVersion;

use crate::check::check;
use crate::host::BindingHost;
use crate::store::decode;

impl Subsystem for BindingHost {
    /// Tasks run within their instances, so the subsystem has no children.
    fn supervise(&mut self, _: &Tree) {}

    fn operations(&self) -> Operations {
        Operations::default().with(with(self, get)).with(with(self, apply)).with(with(self, delete))
    }
}

/// Gives a handler its own clone of `host` for each request.
fn with<O, F, H: Fn(BindingHost, Call, O) -> F>(
    host: &BindingHost,
    handler: H,
) -> impl Fn(Call, O) -> F + use<O, F, H> {
    let host = host.clone();
    move |call, request| handler(host.clone(), call, request)
}

async fn get(host: BindingHost, call: Call, _: GetBindings) -> Result<Bindings, Problem> {
    let mut all = Bindings::clone(&*host.store.read().await?);
    if call.caller().role() < Some(AccessRole::Administrator) {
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
    Ok(all)
}

async fn apply(host: BindingHost, _: Call, request: ApplyBindings) -> Result<Bindings, Problem> {
    host.context.cluster.version().require(ClusterVersion::V3, "bindings").map_err(Problem::conflict)?;
    let merged = |stored: &[u8]| {
        let mut all = if request.replace == Some(true) { Bindings::default() } else { decode(stored)? };
        all.merge(request.entries.clone());
        check(&all).map(|()| all).map_err(Problem::invalid)
    };
    // A secret that was given in place of its path must be refused before an error quotes that path.
    let mut connections = Bindings::default();
    connections.connections.clone_from(&request.entries.connections);
    check(&connections).map_err(Problem::invalid)?;
    for path in connections.connections.values().flat_map(Connection::secret_paths) {
        host.credentials.secret(path).await?;
    }
    host.store.change(merged).await
}

async fn delete(host: BindingHost, _: Call, DeleteBinding { name, .. }: DeleteBinding) -> Result<(), Problem> {
    let without = |stored: &[u8]| {
        let mut all = decode(stored)?;
        let removed = [
            all.bindings.remove(&name).is_some(),
            all.connections.remove(&name).is_some(),
            all.substitutions.remove(&name).is_some(),
        ];
        match removed.into_iter().filter(|is_removed| *is_removed).count() {
            0 => Err(Problem::not_found(format!("nothing is named {name:?}; hint: tiebeam workflow bindings"))),
            1 => check(&all).map(|()| all).map_err(Problem::conflict),
            _ => Err(Problem::conflict(format!(
                "entries of several kinds are named {name:?}; hint: tiebeam workflow bind --replace FILE"
            ))),
        }
    };
    host.store.change(without).await.map(drop)
}
