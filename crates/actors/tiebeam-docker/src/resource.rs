//! Networks and volumes as children.

use std::collections::HashMap;
use std::sync::Arc;

use bollard::errors::Error as ClientError;
use bollard::models::{NetworkCreateRequest, VolumeCreateRequest};
use bollard::query_parameters::{ListNetworksOptions, RemoveVolumeOptions};
use tiebeam_actor::{Actor, ChildSpec, Ctx, ExitReason, Info, Shutdown};

use crate::claims::Claim;
use crate::engine::{Engine, INSPECT_INTERVAL, REQUEST_TIMEOUT, RETRY_PAUSE};
use crate::error::{DockerError, ObjectKind};

/// How often a network is created again because another program has created one of its name at the same time.
const CREATION_RETRIES: u32 = 8;

/// Describes a network that is created or adopted when its child starts, and removed when the child stops.
///
/// A network that containers still use stays.
#[derive(Clone, Debug)]
pub struct NetworkSpec(Resource);

/// Describes a volume that is created or adopted when its child starts. By default it stays when the child stops.
#[derive(Clone, Debug)]
pub struct VolumeSpec(Resource, AtStop);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AtStop {
    Keep,
    Remove,
}

impl NetworkSpec {
    pub(crate) const fn new(network: Resource) -> Self {
        Self(network)
    }

    /// Returns a permanent child with the id `network/NAME`. Add it before the containers that use the network.
    #[must_use]
    pub fn child(self) -> ChildSpec {
        self.0.child(AtStop::Remove)
    }
}

impl VolumeSpec {
    pub(crate) const fn new(volume: Resource) -> Self {
        Self(volume, AtStop::Keep)
    }

    /// Removes the volume with its data whenever its child stops, unless a container still uses it.
    #[must_use]
    pub fn remove_at_stop(self) -> Self {
        Self(self.0, AtStop::Remove)
    }

    /// Returns a permanent child with the id `volume/NAME`. Add it before the containers that use the volume.
    #[must_use]
    pub fn child(self) -> ChildSpec {
        let Self(volume, at_stop) = self;
        volume.child(at_stop)
    }
}

/// A network or a volume, which may not exist.
#[derive(Clone, Debug)]
pub(crate) struct Resource {
    engine: Arc<Engine>,
    kind: ObjectKind,
    name: String,
}

pub(crate) struct Found {
    id: String,
    is_own: bool,
}

impl Resource {
    pub(crate) fn network(engine: &Arc<Engine>, name: &str) -> Self {
        Self { engine: Arc::clone(engine), kind: ObjectKind::Network, name: name.to_owned() }
    }

    pub(crate) fn volume(engine: &Arc<Engine>, name: &str) -> Self {
        Self { kind: ObjectKind::Volume, ..Self::network(engine, name) }
    }

    fn child(self, at_stop: AtStop) -> ChildSpec {
        let id = format!("{}/{}", self.kind, self.name);
        ChildSpec::actor::<DockerResource>(id, (self, at_stop)).shutdown(Shutdown::Timeout(REQUEST_TIMEOUT))
    }

    pub(crate) async fn require(&self) -> Result<Found, DockerError> {
        self.find().await?.ok_or_else(|| DockerError::Missing { kind: self.kind, name: self.name.clone() })
    }

    pub(crate) async fn find(&self) -> Result<Option<Found>, DockerError> {
        let Self { engine, kind, name } = self;
        kind.check_name(name)?;
        let client = engine.client().await?;
        let action = format!("inspect the {kind} {name}");
        if *kind == ObjectKind::Volume {
            let volume = engine.find(&action, client.inspect_volume(name)).await?;
            return Ok(volume.map(|volume| Found { is_own: engine.owns(name, Some(&volume.labels)), id: volume.name }));
        }
        let network = engine.find(&action, client.inspect_network(name, None)).await?;
        // The engine also takes a name for the beginning of an id.
        let network = network.filter(|network| network.name.as_ref() == Some(name));
        Ok(network
            .and_then(|network| Some(Found { is_own: engine.owns(name, network.labels.as_ref()), id: network.id? })))
    }

    pub(crate) async fn ensure(&self) -> Result<Found, DockerError> {
        let _creation = self.engine.creation.lock().await;
        for _ in 0..CREATION_RETRIES {
            match self.find_or_create().await {
                Err(DockerError::Refused { .. } | DockerError::Missing { .. }) if self.kind == ObjectKind::Network => {
                    self.remove_own_duplicates().await?;
                }
                result => return result,
            }
            // The other program may have removed its network too, and must not create the next one at the same time.
            tiebeam_world::sleep(RETRY_PAUSE * (tiebeam_world::random() % 100) as u32 / 100).await;
        }
        self.find_or_create().await
    }

    /// If two programs create a network at the same time, a newer engine refuses one. Engines before 25.0 create two,
    /// and then refuse each use of the name as ambiguous.
    async fn remove_own_duplicates(&self) -> Result<(), DockerError> {
        let Self { engine, name, .. } = self;
        let client = engine.client().await?;
        let filters = HashMap::from([("name".to_owned(), vec![name.clone()])]);
        let list = client.list_networks(Some(ListNetworksOptions { filters: Some(filters) }));
        let mut networks = engine.request("list networks", list).await?;
        networks.retain(|network| network.name.as_ref() == Some(name));
        let own = networks.iter().filter(|network| networks.len() > 1 && engine.owns(name, network.labels.as_ref()));
        for id in own.filter_map(|network| network.id.clone()).collect::<Vec<_>>() {
            // Fails if a container uses it. Then the other program removes its own.
            let _ = engine.request(&format!("remove the network {name}"), client.remove_network(&id)).await;
        }
        Ok(())
    }

    async fn find_or_create(&self) -> Result<Found, DockerError> {
        let Self { engine, kind, name } = self;
        if let Some(found) = self.find().await? {
            return Ok(found);
        }

        let client = engine.client().await?;
        tracing::debug!(%kind, name, "creating an object that the engine lacks");
        let action = format!("create the {kind} {name}");
        let labels = Some(engine.labels(name));
        let name = name.clone();
        if *kind == ObjectKind::Volume {
            let volume = VolumeCreateRequest { name: Some(name), labels, ..Default::default() };
            engine.request(&action, client.create_volume(volume)).await?;
        } else {
            let network = NetworkCreateRequest { name, labels, ..Default::default() };
            engine.request(&action, client.create_network(network)).await?;
        }
        self.require().await
    }

    /// Returns whether it was the owner's, and is removed now.
    pub(crate) async fn remove_if_unused(&self) -> Result<bool, DockerError> {
        let Some(Found { id, is_own: true }) = self.find().await? else { return Ok(false) };
        let client = self.engine.client().await?;
        let remove = async {
            let result = match self.kind {
                ObjectKind::Volume => client.remove_volume(&id, None::<RemoveVolumeOptions>).await,
                _ => client.remove_network(&id).await,
            };
            match result {
                // A container uses the network (403) or the volume (409).
                Err(ClientError::DockerResponseServerError { status_code: 403 | 409, .. }) => Ok(false),
                result => result.map(|()| true),
            }
        };
        self.engine.request(&format!("remove the {} {}", self.kind, self.name), remove).await
    }
}

/// The actor of a network or a volume. It ends if somebody removes that, so that its restart creates it again.
struct DockerResource {
    resource: Resource,
    at_stop: AtStop,
    claim: Claim,
}

impl Actor for DockerResource {
    type Args = (Resource, AtStop);

    async fn init((resource, at_stop): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let Resource { engine, kind, name } = &resource;
        let claim = engine.claims.claim(*kind, name).await.map_err(ExitReason::other)?;
        if !resource.ensure().await.map_err(ExitReason::other)?.is_own {
            return Err(ExitReason::other(engine.name_taken(*kind, name)));
        }
        ctx.trap_exit();
        ctx.send_after(INSPECT_INTERVAL, 0);
        Ok(Self { resource, at_stop, claim })
    }

    async fn info(&mut self, info: Info, ctx: &mut Ctx<Self>) {
        let Resource { kind, name, .. } = &self.resource;
        match info {
            Info::Exit { reason, .. } if reason != ExitReason::Normal => ctx.stop(reason),
            Info::Timer(_) => match self.resource.find().await {
                Ok(None) => ctx.stop(ExitReason::Other(format!("{kind} {name}: removed from the engine"))),
                _ => _ = ctx.send_after(INSPECT_INTERVAL, 0),
            },
            _ => {}
        }
    }

    async fn terminate(&mut self, _: &ExitReason, _: &mut Ctx<Self>) {
        self.claim.set_ending();
        let Resource { kind, name, .. } = &self.resource;
        if self.at_stop == AtStop::Remove
            && let Err(error) = self.resource.remove_if_unused().await
        {
            tracing::warn!(%kind, name, %error, "left an object in the Docker Engine");
        }
    }

    fn format_status(&self) -> Option<String> {
        Some(format!("{} {}", self.resource.kind, self.resource.name))
    }
}
