//! Lists the cluster's services, and registers instances that run outside of the cluster.

use std::time::Duration;

use tiebeam_api::operations::{DeregisterInstance, ListInstances, ListServices, RegisterInstance, RenewInstance};
use tiebeam_api::{InstanceView, NewInstance, ServiceView};
use tiebeam_cluster::ClusterRegistryError;
use tiebeam_cluster::services::{Check, Condition, Instance, InstanceSpec, RegisterError};

use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// How long a registration may last without being renewed, in milliseconds.
const TTL_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;

/// Returns the operations on services and their instances.
#[must_use]
pub fn operations() -> Operations {
    Operations::default().with(names).with(list).with(register).with(renew).with(deregister)
}

async fn names(call: Call, _: ListServices) -> Result<Vec<ServiceView>, Problem> {
    let services = call.source().services();
    let view = |service: String| {
        let instances = services.list(&service);
        let passing = instances.iter().filter(|instance| instance.details.health.condition == Condition::Passing);
        ServiceView { passing: passing.count(), instances: instances.len(), service }
    };
    Ok(services.names().into_iter().map(view).collect())
}

async fn list(call: Call, ListInstances { service, .. }: ListInstances) -> Result<Vec<InstanceView>, Problem> {
    let instances = call.source().services().list(&service);
    if instances.is_empty() {
        return Err(Problem::not_found(format!("service {service:?} has no instance")));
    }
    Ok(instances.iter().map(view).collect())
}

async fn register(call: Call, request: RegisterInstance) -> Result<(), Problem> {
    let RegisterInstance { service, id, ms, instance, .. } = request;
    if !TTL_MS.contains(&ms) {
        let (least, most) = TTL_MS.into_inner();
        return Err(Problem::invalid(format!("ms is {ms}, expected {least} to {most}")));
    }
    let spec = spec(service, id, instance)?;
    call.source().services().register_with_ttl(spec, Duration::from_millis(ms)).map_err(|error| match error {
        RegisterError::Taken { .. } => Problem::conflict(error),
        RegisterError::Unusable { .. } => Problem::invalid(error),
        RegisterError::Share(ClusterRegistryError::TooLarge { .. }) => Problem::too_large(error),
        _ => Problem::unavailable(error),
    })
}

async fn renew(call: Call, request: RenewInstance) -> Result<(), Problem> {
    call.source().services().renew(&request.service, &request.id).map_err(Problem::not_found)
}

async fn deregister(call: Call, DeregisterInstance { service, id, .. }: DeregisterInstance) -> Result<(), Problem> {
    if call.source().services().deregister(&service, &id) {
        Ok(())
    } else {
        Err(Problem::not_found(format!("instance {id:?} of service {service:?} is not registered at this node")))
    }
}

fn spec(service: String, id: String, instance: NewInstance) -> Result<InstanceSpec, Problem> {
    let NewInstance { address, version, zone, weight, metadata, check } = instance;
    let mut spec = InstanceSpec::new(service, id).address(address).version(version).weight(weight.unwrap_or(1));
    if let Some(zone) = zone {
        spec = spec.zone(zone);
    }
    for (name, value) in metadata {
        spec = spec.metadata(name, value);
    }
    Ok(match check.as_deref() {
        None => spec,
        Some("tcp") => spec.check(Check::tcp(address)),
        Some(path) if path.starts_with('/') => spec.check(Check::http(address, path, 200)),
        Some(other) => {
            return Err(Problem::invalid(format!("check is {other:?}, expected tcp or a path that begins with /")));
        }
    })
}

fn view(instance: &Instance) -> InstanceView {
    let details = &instance.details;
    let condition = match details.health.condition {
        Condition::Passing => "passing",
        Condition::Warning => "warning",
        Condition::Critical => "critical",
    };

    InstanceView {
        id: instance.id.clone(),
        node: instance.node.0,
        actor: instance.actor.map(|pid| pid.to_string().trim_matches(['<', '>']).to_owned()),
        address: details.address.map(|address| address.to_string()),
        version: details.version.clone(),
        zone: details.zone.clone(),
        weight: details.weight,
        metadata: details.metadata.clone(),
        condition: condition.to_owned(),
        reason: details.health.reason.clone(),
        since_ms: details.health.since_ms,
    }
}
