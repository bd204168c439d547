//! Runs instances as containers, and removes those that the node has left behind.

mod image;

use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{ImageError, PrepareError};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tiebeam_actor::{ExitReason, Starter};
use tiebeam_api::deployment::ContainerSpec;
use tiebeam_deployments::Assignment;
use tiebeam_docker::{Container, ContainerExit, ContainerHandle, Docker, DockerError};
use tiebeam_gateway::Backend;
use tiebeam_world::sleep;

use crate::host::{ContainerEngine, Host};
use crate::instance::Instance;
use crate::launch::{Launch, ReadExitStatus, Started, backend};
use crate::usage::Reading;
use crate::variables::Variables;

/// The most processes and threads of a container, so that one can't use up those of the machine. The container can't
/// start more.
const PROCESSES_MAX: u32 = 4096;

/// The pause between two measurements, each of which takes the engine one or two seconds.
const CPU_PAUSE: Duration = Duration::from_secs(2);

const ORPHANS_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) async fn launch(
    instance: &Instance,
    container: &ContainerSpec,
    variables: &Variables,
) -> Result<Launch, PrepareError> {
    let host = Arc::clone(&instance.host);
    let docker = engine(&host).docker.clone();
    if instance.expects_data() {
        check_volumes_exist(instance, container).await?;
    }

    let image = fetch_image(instance, container).await?;
    let container = ContainerSpec { image, ..container.clone() };
    let spec = describe(instance, &container, variables);

    let running = instance.running();
    let handle = spec.handle();
    let output = handle.subscribe().map(|line| line.text).boxed();
    let usage = usage(handle.clone());
    let cleanup = removed(handle.clone()).boxed();

    let start = move |starter: Starter| {
        async move {
            if !container.volumes.is_empty() {
                // A predecessor that has outlived a crash of the node may still write to them.
                sweep(&host).await.map_err(ExitReason::other)?;
            }

            for network in &container.networks {
                // A sweep that began before this assignment would remove the network while it is still unused.
                drop(host.sweep.lock().await);
                docker.ensure_network(network).await.map_err(ExitReason::other)?;
            }
            for volume in container.volumes.keys() {
                docker.ensure_volume(volume).await.map_err(ExitReason::other)?;
            }

            let pid = starter.spawn::<Container>(spec).await?.pid();
            let address = handle.current().and_then(|current| current.address);
            Ok(Started {
                pid,
                backend: address.map_or_else(Backend::none, |address| backend(&running.spec, address)),
                listens_at: address.filter(|_| running.spec.tcp.is_some()),
                code: None,
                exit_status: Some(exit_status(handle)),
                background: None,
            })
        }
        .boxed()
    };
    Ok(Launch { start: Box::new(start), output, usage, observer: None, cleanup: Some(cleanup) })
}

async fn removed(handle: ContainerHandle) {
    handle.released().await;
}

/// Removes the container that the node started for `instance` before a restart, in case no run has adopted it.
pub(crate) async fn remove_inherited(instance: &Instance) {
    let host = &instance.host;
    let container = name(host, &instance.assignment);
    tracing::debug!(%instance, container, "removing any container from before the node's restart");
    if let Err(error) = engine(host).docker.remove_container(&container, instance.stop_timeout()).await {
        tracing::error!(%instance, container, %error, "gave up removing a container, which may still run");
    }
}

fn exit_status(handle: ContainerHandle) -> ReadExitStatus {
    Box::new(move || match handle.last_exit()? {
        ContainerExit::Code(code) => code.try_into().ok(),
        _ => None,
    })
}

/// Pulls the image if necessary, and returns the name from which the container is created.
pub(crate) async fn fetch_image(instance: &Instance, container: &ContainerSpec) -> Result<String, ImageError> {
    Box::pin(image::prepare(instance, engine(&instance.host).docker.image(&container.image))).await
}

/// A database would take a new volume for its first start, and serve no data.
async fn check_volumes_exist(instance: &Instance, container: &ContainerSpec) -> Result<(), PrepareError> {
    for volume in container.volumes.keys() {
        if !engine(&instance.host).docker.has_volume(volume).await? {
            return Err(PrepareError::MissingVolume {
                volume: volume.clone(),
                deployment: instance.spec.name.clone(),
                node: instance.host.context.name.to_string(),
            });
        }
    }
    Ok(())
}

/// Removes the node's containers that have no assignment, at the start and then from time to time. Never returns.
pub(crate) async fn remove_orphans(host: Arc<Host>) {
    let mut assignments = host.assignments.subscribe();
    loop {
        if assignments.wait_for(|file| file.as_ref().is_some_and(|file| file.has_used_docker)).await.is_err() {
            return;
        }
        if let Err(error) = sweep(&host).await {
            tracing::warn!(%error, "can't remove the containers that have no assignment");
        }
        // A node that started from its file learns only later which of its containers have moved.
        let _ = tiebeam_world::timeout(ORPHANS_INTERVAL, assignments.changed()).await;
    }
}

async fn sweep(host: &Host) -> Result<(), DockerError> {
    let _sweeping = host.sweep.lock().await;
    let keep: Vec<_> = {
        let file = host.assignments.borrow();
        let assigned = file.iter().flat_map(|file| &file.assigned);
        // A network is unused between its creation and the start of its first container.
        let networks = assigned.clone().flat_map(|kept| &kept.spec.container).flat_map(|spec| spec.networks.clone());
        assigned.map(|kept| name(host, &kept.assignment)).chain(networks).collect()
    };

    let removed = engine(host).docker.remove_orphans(&keep).await?;
    if !removed.is_empty() {
        tracing::debug!(?removed, "removed containers that have no assignment");
    }
    Ok(())
}

fn describe(instance: &Instance, container: &ContainerSpec, variables: &Variables) -> tiebeam_docker::ContainerSpec {
    let host = &instance.host;
    let resources = instance.spec.resources;
    let port = container.port.or_else(|| instance.spec.tcp?.container_port);
    let with_port =
        |word: &String| port.map_or_else(|| word.clone(), |port| word.replace("${PORT}", &port.to_string()));

    let mut spec = (engine(host).docker.container(name(host, &instance.assignment), &container.image))
        .command(container.command.iter().map(with_port))
        .init()
        .pids(PROCESSES_MAX)
        .redact(instance.hide_secrets())
        .start_timeout(instance.spec.update.timeout.duration())
        .stop_timeout(instance.spec.update.stop_timeout.duration());
    for (name, value) in variables.environment() {
        spec = spec.env(name, value);
    }
    if instance.spec.rights.is_some() {
        spec = spec.machine_name(crate::token::MACHINE_NAME);
    }

    for network in &container.networks {
        spec = spec.network(network);
    }
    // Only an instance answers at the deployment's name, and passes the health check of its image.
    if instance.is_command() {
        spec = spec.without_health_check();
    } else if container.networks.iter().any(|network| tiebeam_docker::ContainerSpec::has_aliases(network)) {
        spec = spec.alias(&instance.spec.name);
    }
    for (volume, path) in &container.volumes {
        spec = spec.volume(volume, path);
    }

    if let Some(port) = port {
        spec = spec.port(port).env("PORT", port.to_string());
    }
    if let Some(user) = &container.user {
        spec = spec.user(user);
    }

    if let Some(cpu) = resources.cpu {
        spec = spec.cpus(f64::from(cpu.millicores) / 1e3);
    }
    if let Some(memory) = resources.memory {
        spec = spec.memory(memory.bytes);
    }
    if container.read_only { spec.read_only() } else { spec }
}

/// Returns the engine, and the owner of this node's containers. Local clusters have the same names of nodes, so the
/// owner also depends on the data directory.
fn engine(host: &Host) -> &ContainerEngine {
    host.engine.get_or_init(|| {
        let dir = host.node.dir.canonicalize().unwrap_or_else(|_| host.node.dir.clone());
        let owner = format!("{}-{:08x}", host.context.name, crc32c::crc32c(dir.as_os_str().as_bytes()));
        ContainerEngine { docker: Docker::new(&host.section.docker_socket, &owner), owner }
    })
}

fn name(host: &Host, Assignment { deployment, instance, id, .. }: &Assignment) -> String {
    format!("{deployment}-{instance}-{id}-{}", engine(host).owner)
}

fn usage(handle: ContainerHandle) -> BoxStream<'static, Reading> {
    let next = async |handle: ContainerHandle| {
        sleep(CPU_PAUSE).await;
        let (cpus, memory_bytes) = handle.usage().await.map_or((0.0, 0), |usage| (usage.cpus, usage.memory_bytes));
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
        Some((Reading { cpu_millis: (cpus * 1e3) as u64, memory_bytes }, handle))
    };
    stream::unfold(handle, next).boxed()
}
