//! Adopts a container, or creates and starts one.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, NetworkConnectRequest};
use bollard::query_parameters::CreateContainerOptions;

use super::removal::Removal;
use crate::error::{DockerError, ObjectKind};
use crate::exit::ContainerExit;
use crate::handle::{ContainerHandle, Running, Shared};
use crate::image::Image;
use crate::resource::Resource;
use crate::spec::ContainerSpec;

/// Adopts the running container of this name if it fits `spec`, and otherwise replaces or creates it. `removal` becomes
/// due only when the container is this start's, so that an earlier failure leaves an existing one alone.
pub(super) async fn adopt_or_create(spec: &ContainerSpec, removal: &mut Removal) -> Result<Running, DockerError> {
    let engine = &spec.handle.0.engine;
    let name = spec.name();

    // Whatever is missing must fail the start before the old container is removed.
    let image_id = image_id(spec).await?;
    for network in &spec.networks {
        Resource::network(engine, network).require().await?;
    }
    for (volume, _) in &spec.volumes {
        Resource::volume(engine, volume).require().await?;
    }

    if let Some(existing) = engine.own_container(name).await? {
        let is_running = existing.state.as_ref().is_some_and(|state| ContainerExit::from_state(state).is_none());
        if is_running && spec.describes(&existing, &image_id) {
            tracing::debug!(container = name, "adopting a running container that fits its spec");
            removal.set_due();
            return Ok(Running { is_adopted: true, ..running(spec, existing) });
        }
        tracing::info!(container = name, is_running, "replacing a container that has ended or whose spec has changed");
        engine.remove_container(name, spec.stop_timeout).await?;
    }

    removal.set_due();
    let created = create(spec, &image_id, removal).await;
    if created.as_ref().is_err_and(|error| !error.is_retryable()) {
        tracing::debug!(container = name, "engine refused the container, removing what was created");
        removal.remove(Duration::ZERO, std::future::ready(())).await;
    }
    created
}

/// Creates the container, connects it to its further networks, and starts it. Fails before the start if the engine has
/// dropped one of its limits.
async fn create(spec: &ContainerSpec, image_id: &str, removal: &mut Removal) -> Result<Running, DockerError> {
    let engine = &spec.handle.0.engine;
    let name = spec.name();
    let client = engine.client().await?;

    tracing::debug!(container = name, image_id, "creating a container");
    let creation = request_creation(spec.handle(), spec.create_request(image_id));
    let id = removal.await_creation(Box::pin(creation)).await?;

    let inspect = async || engine.inspect(&id).await?.ok_or_else(|| DockerError::NotRunning { name: name.to_owned() });
    if let Some(limit) = spec.dropped_limit(&inspect().await?) {
        let action = format!("limit the {limit} of the container {name}");
        return Err(DockerError::Refused { action, reason: "its kernel or cgroups don't support that".to_owned() });
    }

    for network in spec.networks.iter().skip(1) {
        let request = NetworkConnectRequest { container: id.clone(), endpoint_config: Some(spec.endpoint(network)) };
        let action = format!("connect the container {name} to the network {network}");
        engine.request(&action, client.connect_network(network, request)).await?;
    }

    engine.request(&format!("start the container {name}"), client.start_container(&id, None)).await?;
    Ok(running(spec, inspect().await?))
}

/// Returns the id of the new container.
async fn request_creation(handle: ContainerHandle, body: ContainerCreateBody) -> Result<String, DockerError> {
    let Shared { engine, name, .. } = &*handle.0;
    let client = engine.client().await?;

    let options = CreateContainerOptions { name: Some(name.clone()), ..Default::default() };
    let create = client.create_container(Some(options), body);
    let created = engine.request(&format!("create the container {name}"), create).await?;
    Ok(created.id)
}

fn running(spec: &ContainerSpec, container: ContainerInspectResponse) -> Running {
    let published = |key| container.network_settings?.ports?.remove(&key)??.pop()?.host_port?.parse().ok();
    let address = spec.port_key().and_then(published).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    Running { id: container.id.unwrap_or_default(), address, is_adopted: false }
}

/// Returns the id of the image, which changes when its tag is given to a new build.
async fn image_id(spec: &ContainerSpec) -> Result<String, DockerError> {
    let image = Image::new(Arc::clone(&spec.handle.0.engine), spec.image.clone());
    let mut found = image.inspect().await?;
    if found.is_none() && spec.may_pull {
        image.pull(&mut |_| {}).await?;
        found = image.inspect().await?;
    }
    found
        .and_then(|found| found.id)
        .ok_or_else(|| DockerError::Missing { kind: ObjectKind::Image, name: spec.image.clone() })
}
