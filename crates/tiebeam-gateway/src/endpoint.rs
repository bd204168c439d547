//! The instances of this node, as calls reach them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Supervisor, System};
use tiebeam_cluster::services::{InstanceSpec, RegisterError, Registration, Services, WhenCutOff};
use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::watch;

use crate::backend::Backend;
use crate::message::{Call, Failure, Reply};

/// The maximum number of calls that run at one instance. Further calls go to another instance, or wait.
const CALLS_MAX: u64 = 1024;

/// Lets calls reach one instance on this node while it is registered. Dropping it deregisters the instance.
#[derive(Debug)]
pub struct Endpoint {
    endpoints: Endpoints,
    services: Services,
    system: System,
    instance: Arc<Instance>,
    registered: Option<(Name, Option<Registration>)>,
}

/// The calls of an [`Endpoint`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointLoad {
    /// How many calls are running, or waiting inside the instance.
    pub in_flight: u64,
    /// How many calls have begun since the endpoint was made.
    pub calls: u64,
    /// For how long at least one call was in flight since the endpoint was made.
    pub busy: Duration,
}

/// The service and the id of an instance.
type Name = (String, String);

/// The registered endpoints of a node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endpoints(Arc<Mutex<BTreeMap<Name, Arc<Instance>>>>);

#[derive(Debug)]
struct Instance {
    backend: Backend,
    meter: watch::Sender<Meter>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Meter {
    load: EndpointLoad,
    /// Up to when `load.busy` is counted.
    counted: Option<Instant>,
}

/// Counts a call until it is dropped, which also happens when the caller stops waiting.
struct RunningCall(Arc<Instance>);

impl Endpoint {
    pub(crate) fn new(endpoints: Endpoints, services: Services, system: System, backend: Backend) -> Self {
        let instance = Arc::new(Instance { backend, meter: watch::Sender::default() });
        Self { endpoints, services, system, instance, registered: None }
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
        let spec = InstanceSpec::new(service, id).version(version).when_cut_off(WhenCutOff::ServeStale);
        // Keep the lock, so that the first call finds the instance.
        let mut endpoints = lock(&self.endpoints.0);
        let guard = match self.instance.backend.actor {
            // The registry keeps only the pid, so the type of the address doesn't matter.
            Some(actor) => self.services.register(spec, &self.system.addr::<Supervisor>(actor)).map(|()| None)?,
            None => Some(self.services.register_guarded(spec)?),
        };
        let name = (service.to_owned(), id.to_owned());
        endpoints.insert(name.clone(), Arc::clone(&self.instance));
        self.registered = Some((name, guard));
        Ok(())
    }

    /// Changes the version with which an actor is registered, without a gap. Does nothing if it isn't registered.
    pub fn set_version(&mut self, version: &str) {
        if let Some((((service, id), _), actor)) = self.registered.as_ref().zip(self.instance.backend.actor) {
            let spec = InstanceSpec::new(service, id).version(version).when_cut_off(WhenCutOff::ServeStale);
            // After an error it stays registered as before.
            let _ = self.services.register(spec, &self.system.addr::<Supervisor>(actor));
        }
    }

    /// Ends the registration. Calls that are running continue; those that arrive later go to other instances.
    pub fn deregister(&mut self) {
        let Some((name, _guard)) = self.registered.take() else { return };
        let mut endpoints = lock(&self.endpoints.0);
        // The successor of an actor that has ended may have taken the name.
        if endpoints.get(&name).is_some_and(|instance| Arc::ptr_eq(instance, &self.instance)) {
            endpoints.remove(&name);
            self.services.deregister(&name.0, &name.1);
        }
    }

    /// Ends the registration, and waits until no call is running. The caller limits the time. Cancel safe.
    pub async fn drain(&mut self) {
        self.deregister();
        // The sender lives as long as `self`.
        let _ = self.instance.meter.subscribe().wait_for(|meter| meter.load.in_flight == 0).await;
    }

    /// Returns the calls up to now.
    #[must_use]
    pub fn load(&self) -> EndpointLoad {
        let mut meter = *self.instance.meter.borrow();
        meter.advance(tiebeam_world::now());
        meter.load
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.deregister();
    }
}

impl Endpoints {
    /// Passes a call to the instance that it names.
    pub(crate) async fn handle(&self, call: Call) -> Reply {
        let Call { service, instance, timeout_ms, request } = call;
        let running = self.begin(&(service, instance))?;
        running.0.backend.send(request, Duration::from_millis(timeout_ms)).await
    }

    /// Counts the call under the lock, so that [`Endpoint::drain`] waits for every call that found the instance.
    fn begin(&self, name: &Name) -> Result<RunningCall, Failure> {
        let endpoints = lock(&self.0);
        let instance = endpoints.get(name).ok_or_else(|| Failure::Busy("it takes no more calls".to_owned()))?;
        if instance.meter.borrow().load.in_flight >= CALLS_MAX {
            return Err(Failure::Busy(format!("it has {CALLS_MAX} calls in flight, the limit")));
        }
        instance.meter.send_modify(|meter| {
            meter.advance(tiebeam_world::now());
            meter.load.in_flight += 1;
            meter.load.calls += 1;
        });
        Ok(RunningCall(Arc::clone(instance)))
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        self.0.meter.send_modify(|meter| {
            meter.advance(tiebeam_world::now());
            meter.load.in_flight -= 1;
        });
    }
}

impl Meter {
    fn advance(&mut self, now: Instant) {
        if let Some(counted) = self.counted.replace(now)
            && self.load.in_flight > 0
        {
            self.load.busy += now.since(counted);
        }
    }
}
