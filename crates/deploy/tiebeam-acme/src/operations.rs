//! Lists the certificates, and asks for an order.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::certificate::CertificateView;
use tiebeam_api::operations::{ListCertificates, RenewCertificate};
use tiebeam_subsystem::Context;

use crate::store::Store;

pub(crate) fn operations(context: &Context) -> Operations {
    Operations::default().with_state(context, list).with_state(context, renew)
}

async fn list(context: Context, _: Call, _: ListCertificates) -> Result<Vec<CertificateView>, Problem> {
    let hosts = Store(context.kv.clone()).hosts().await?;
    let now_ms = context.cluster.clock().now_ms();
    let views = hosts.records.iter().map(|(host, stored)| {
        if hosts.exposed.contains(host) { stored.record.view(host, now_ms) } else { stored.record.unused_view(host) }
    });
    Ok(views.collect())
}

async fn renew(context: Context, _: Call, request: RenewCertificate) -> Result<(), Problem> {
    let host = &request.host;
    let store = Store(context.kv.clone());
    let mut hosts = store.hosts().await?;
    if !hosts.exposed.contains(host) {
        return Err(Problem::not_found(format!(
            "no deployment has {host:?} in expose.hosts; hint: tiebeam certificate list"
        )));
    }
    let Some(mut stored) = hosts.records.remove(host) else {
        return Err(Problem::conflict(format!(
            "no core has ordered a certificate for {host:?}; hint: a core needs services.acme_directory, and the host \
             must be within its services.acme_domains and no wildcard"
        )));
    };

    let before = stored.record.clone();
    stored.record.request_attempt(context.cluster.clock().now_ms());
    // If the record has changed meanwhile, a core has begun an order.
    if stored.record != before {
        store.update(host, &stored).await?;
    }
    Ok(())
}
