//! The instances of this node, as calls reach them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Supervisor, System};
use tiebeam_cluster::services::{self, InstanceSpec, RegisterError, Registration, Services, WhenCutOff};
use tiebeam_world::{ReadMostly, lock};

use crate::backend::Backend;
use crate::byte_stream::ByteStream;
use crate::exchange::{Answer, OnConnected, ProxyRequest};
use crate::headers::content_length;
use crate::message::{Call, Failure, Reply};
use crate::meter::{EndpointLoad, Meter, Phase, RunningCall};
use crate::pool;

/// The metadata of an instance that takes HTTP through tunnels. Nodes of releases without tunnels never set it.
const HTTP_KEY: &str = "tiebeam.http";

/// The same for TCP connections.
const TCP_KEY: &str = "tiebeam.tcp";

/// How often a call looks whether its upload is complete.
const UPLOAD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Lets calls reach one instance on this node while it is registered. Dropping it deregisters the instance.
#[derive(Debug)]
pub struct Endpoint {
    endpoints: Endpoints,
    services: Services,
    system: System,
    instance: Arc<Instance>,
    registered: Option<(Name, Option<Registration>)>,
}

/// The service and the id of an instance.
pub(crate) type Name = (String, String);

/// The registered endpoints of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endpoints(Arc<ReadMostly<BTreeMap<Name, Arc<Instance>>>>);

#[derive(Debug)]
struct Instance {
    backend: Backend,
    meter: Arc<Meter>,
    exposure: Mutex<Exposure>,
}

/// What the ingress offers of an instance to everybody. That is all that confined edges may use of it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Exposure {
    pub(crate) takes_requests: bool,
    pub(crate) takes_connections: bool,
}

impl Endpoint {
    pub(crate) fn new(endpoints: Endpoints, services: Services, system: System, backend: Backend) -> Self {
        let instance = Arc::new(Instance { backend, meter: Arc::default(), exposure: Mutex::default() });
        Self { endpoints, services, system, instance, registered: None }
    }

    /// Lets confined edges send requests to the instance, since its deployment is public.
    pub fn expose_requests(&self) {
        lock(&self.instance.exposure).takes_requests = true;
    }

    /// Lets confined edges connect to the instance, since its deployment has a TCP port at the ingress.
    pub fn expose_connections(&self) {
        lock(&self.instance.exposure).takes_connections = true;
    }

    /// Returns the backend, for health checks.
    #[must_use]
    pub fn backend(&self) -> &Backend {
        &self.instance.backend
    }

    /// Registers the instance as a service, so that it gets calls. Does nothing if it is registered. `id` must differ
    /// from those of the service's other instances on this node.
    ///
    /// # Errors
    /// [`RegisterError`]; then the instance gets no calls.
    pub fn register(&mut self, service: &str, id: &str, version: &str) -> Result<(), RegisterError> {
        if self.registered.is_some() {
            return Ok(());
        }
        let spec = self.spec(service, id, version);
        // Keep the lock, so that the first call finds the instance.
        let mut endpoints = self.endpoints.0.write();
        let guard = match self.instance.backend.actor {
            // The registry keeps only the pid, so the type of the address doesn't matter.
            Some(actor) => self.services.register(spec, &self.system.addr::<Supervisor>(actor)).map(|()| None)?,
            None => Some(self.services.register_guarded(spec)?),
        };
        tracing::debug!(deployment = service, instance = id, version, "instance is registered, and gets calls");
        let name = (service.to_owned(), id.to_owned());
        endpoints.insert(name.clone(), Arc::clone(&self.instance));
        self.registered = Some((name, guard));
        Ok(())
    }

    /// Changes the version with which an actor is registered, without a gap. Does nothing if it isn't registered.
    pub fn set_version(&mut self, version: &str) {
        if let Some(((service, id), _)) = &self.registered
            && let Some(actor) = self.instance.backend.actor
        {
            let spec = self.spec(service, id, version);
            if let Err(error) = self.services.register(spec, &self.system.addr::<Supervisor>(actor)) {
                tracing::debug!(
                    deployment = service,
                    instance = id,
                    %error,
                    "instance stays registered with its old version"
                );
            }
        }
    }

    /// Ends the registration. Calls that are running continue; those that arrive later go to other instances.
    pub fn deregister(&mut self) {
        let Some((name, _guard)) = self.registered.take() else { return };
        let mut endpoints = self.endpoints.0.write();
        // The successor of an actor that has ended may have taken the name.
        if endpoints.get(&name).is_some_and(|instance| Arc::ptr_eq(instance, &self.instance)) {
            endpoints.remove(&name);
            let (service, id) = &name;
            tracing::debug!(deployment = service, instance = id, "instance is deregistered, and gets no further calls");
            self.services.deregister(service, id);
        }
    }

    /// Ends the registration, and waits until no call is running. The caller limits the time. Cancel safe.
    pub async fn drain(&mut self) {
        self.deregister();
        self.instance.meter.idle().await;
    }

    /// Resets the TCP connections and WebSockets that are still open, and waits until no call is running. The caller
    /// limits the time. Cancel safe.
    pub async fn close_connections(&mut self) {
        self.instance.meter.close_connections();
        self.drain().await;
    }

    /// Returns the calls up to now.
    #[must_use]
    pub fn load(&self) -> EndpointLoad {
        self.instance.meter.load()
    }

    /// Returns how many calls wait, within their deadlines, for the instance to begin its answer.
    #[must_use]
    pub fn unanswered(&self) -> u64 {
        self.instance.meter.count(&[Phase::Whole, Phase::Head, Phase::Upload])
    }

    /// Returns how many of the unanswered calls are still being uploaded. Their clients decide how long they take.
    #[must_use]
    pub fn uploads(&self) -> u64 {
        self.instance.meter.count(&[Phase::Upload])
    }

    /// Returns how many answers are being passed on. Those of unknown length count only while one of them moves.
    /// WebSockets, TCP connections and subscriptions to events never do.
    #[must_use]
    pub fn transfers(&self) -> u64 {
        self.instance.meter.transfers()
    }

    /// Returns how many answers, and pieces of streams, the instance has sent since the endpoint was made.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.instance.meter.answered()
    }

    fn spec(&self, service: &str, id: &str, version: &str) -> InstanceSpec {
        let mut spec = InstanceSpec::new(service, id).version(version).when_cut_off(WhenCutOff::ServeStale);
        if self.backend().pool().is_some() {
            spec = spec.metadata(HTTP_KEY, "1");
        }
        if self.backend().tcp_address().is_some() {
            spec = spec.metadata(TCP_KEY, "1");
        }
        spec
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.deregister();
    }
}

impl Endpoints {
    /// Refuses a confined edge unless `is_exposed` holds for the instance.
    ///
    /// During an update, an instance of another version may be exposed, so the caller should try that.
    pub(crate) fn check_exposed(&self, name: &Name, is_exposed: fn(Exposure) -> bool) -> Result<(), Failure> {
        let exposure = self.0.read().get(name).map(|instance| *lock(&instance.exposure));
        if exposure.is_some_and(is_exposed) {
            return Ok(());
        }

        tracing::debug!(deployment = name.0, ?exposure, "call of a confined edge refused");
        Err(Failure::Busy("it takes no such calls from a confined edge, or has stopped".to_owned()))
    }

    /// Passes a call to the instance that it names.
    pub(crate) async fn handle(&self, call: Call) -> Reply {
        let Call { service, instance, timeout_ms, request } = call;
        let (instance, mut running) = self.begin(&(service, instance), Phase::Whole)?;
        let reply = instance.backend.send(request, Duration::from_millis(timeout_ms)).await;
        if matches!(reply, Ok(_) | Err(Failure::Worker(_))) {
            running.begin_answer(Phase::Transfer);
        }
        reply
    }

    /// Passes a proxied request to an instance, and waits for the head of its answer.
    pub(crate) async fn exchange(
        &self,
        name: &Name,
        request: &ProxyRequest,
        on_connected: OnConnected<'_>,
    ) -> Result<Answer, Failure> {
        let phase = if request.body.whole().is_some() { Phase::Head } else { Phase::Upload };
        let (instance, mut running) = self.begin(name, phase)?;
        let pool = instance.backend.pool().ok_or_else(|| Failure::Busy("it no longer speaks HTTP".to_owned()))?;
        let mut answer = tokio::select! {
            biased;
            answer = pool.send(request, on_connected) => answer?,
            never = follow_upload(request, &mut running), if phase == Phase::Upload => match never {},
        };
        running.begin_answer(answer.phase(&request.method));
        answer.running = Some(running);
        Ok(answer)
    }

    /// Connects to the TCP port of an instance.
    pub(crate) async fn connect(&self, name: &Name) -> Result<(ByteStream, RunningCall), Failure> {
        let (instance, running) = self.begin(name, Phase::Open)?;
        let address = instance.backend.tcp_address().ok_or_else(|| Failure::Busy("it has no TCP port".to_owned()))?;
        Ok((ByteStream::tcp(pool::connect(address).await?, &[]), running))
    }

    /// Counts the call under the lock, so that [`Endpoint::drain`] waits for every call that found the instance.
    fn begin(&self, name: &Name, phase: Phase) -> Result<(Arc<Instance>, RunningCall), Failure> {
        let endpoints = self.0.read();
        let instance = endpoints.get(name).ok_or_else(|| Failure::Busy("it takes no more calls".to_owned()))?;
        Ok((Arc::clone(instance), instance.meter.begin(phase)?))
    }
}

/// Lets a call count as an upload only until its request is complete. After that, its deadline bounds it.
async fn follow_upload(request: &ProxyRequest, running: &mut RunningCall) -> Infallible {
    while !request.body.is_complete(content_length(&request.headers)) {
        tiebeam_world::sleep(UPLOAD_CHECK_INTERVAL).await;
    }
    running.enter(Phase::Head);
    std::future::pending().await
}

/// Returns whether an instance on any node takes requests whose bodies stream.
pub(crate) fn streams_http(instance: &services::Instance) -> bool {
    instance.details.metadata.contains_key(HTTP_KEY)
}

/// Returns whether an instance on any node takes TCP connections.
pub(crate) fn streams_tcp(instance: &services::Instance) -> bool {
    instance.details.metadata.contains_key(TCP_KEY)
}
