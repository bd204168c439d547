//! Registers and finds instances of services.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::{Actor, Addr, Handler};
use tiebeam_registry::visible_entries::TopicFilter;
use tiebeam_registry::watch::{ChangeOf, MonitorHandle, RegistryWatch, WatchError};

use crate::balancer::Policy;
use crate::client::ServiceClient;
use crate::context::{ServicesContext, ServicesSchema};
use crate::health::Condition;
use crate::instance::{Instance, InstanceSpec, RegisterError, SharedDetails, instance};
use crate::local_instances::Lifetime;

/// Registers, finds and calls services.
#[derive(Clone)]
pub struct Services {
    node: Arc<dyn ServicesContext>,
}

/// Reports a change of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceEvent {
    /// An instance was registered, or its node is connected again.
    Added(Instance),
    /// The description or the health of an instance changed.
    Changed {
        /// The instance as it was reported last.
        before: Instance,
        /// The instance as it is now.
        after: Instance,
    },
    /// An instance was removed, or its node was lost. It is shown as it was reported last.
    Removed(Instance),
}

/// Yields the changes of a service: first all current instances, then each change once. For a slow reader, changes of
/// the same instance are merged, as for groups.
pub struct ServiceEvents {
    watch: RegistryWatch<ServicesSchema>,
}

/// Keeps an instance that is not an actor registered until this is dropped.
#[must_use = "an instance is registered as long as its registration lives"]
pub struct Registration {
    node: Arc<dyn ServicesContext>,
    service: String,
    id: String,
    serial: u64,
}

/// Reports that an instance has no TTL registration on this node: it expired or never existed. Register again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("instance {id:?} of service {service:?} has no TTL registration on this node")]
pub struct NoTtlRegistration {
    /// The name of the service that the caller has given.
    pub service: String,
    /// The instance id that has no such registration.
    pub id: String,
}

impl Services {
    /// Gives access to the services that a node knows.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn ServicesContext>) -> Self {
        Self { node }
    }

    /// Registers an actor of this node until it ends, and replaces its earlier registration with the same id. If the
    /// earlier one passed its checks, the new one counts as passing until a check fails.
    ///
    /// # Errors
    /// [`RegisterError`]; then nothing was changed.
    pub fn register<A: Actor>(&self, spec: InstanceSpec, actor: &Addr<A>) -> Result<(), RegisterError> {
        self.node.local_instances().add(&self.node, spec, Lifetime::Actor(actor.pid())).map(drop)
    }

    /// Registers an instance that is not an actor, until the [`Registration`] is dropped.
    ///
    /// # Errors
    /// [`RegisterError`]; then nothing was changed.
    pub fn register_guarded(&self, spec: InstanceSpec) -> Result<Registration, RegisterError> {
        let service = spec.service.clone();
        let id = spec.id.clone();
        let serial = self.node.local_instances().add(&self.node, spec, Lifetime::Guard)?;
        Ok(Registration { node: Arc::clone(&self.node), service, id, serial })
    }

    /// Registers an instance that an external program keeps alive: the registration expires after `ttl` unless the
    /// program [renews](Services::renew) it on this node. Replaces an earlier TTL registration with the same id.
    ///
    /// # Errors
    /// [`RegisterError`]; then nothing was changed.
    pub fn register_with_ttl(&self, spec: InstanceSpec, ttl: Duration) -> Result<(), RegisterError> {
        self.node.local_instances().add(&self.node, spec, Lifetime::Ttl(ttl)).map(drop)
    }

    /// Renews a TTL registration of this node for its full TTL.
    ///
    /// # Errors
    /// [`NoTtlRegistration`].
    pub fn renew(&self, service: &str, id: &str) -> Result<(), NoTtlRegistration> {
        if self.node.local_instances().renew(service, id) {
            Ok(())
        } else {
            Err(NoTtlRegistration { service: service.to_owned(), id: id.to_owned() })
        }
    }

    /// Ends a registration of this node, whatever its type. Returns whether there was one.
    pub fn deregister(&self, service: &str, id: &str) -> bool {
        self.node.local_instances().remove(&*self.node, service, id, None)
    }

    /// Returns the names of the services that have instances, in order.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.node.services().read(|state| state.entries.topics().cloned().collect())
    }

    /// Returns all instances of a service, healthy or not, in order of ids and nodes.
    #[must_use]
    pub fn list(&self, service: &str) -> Vec<Instance> {
        let name = service.to_owned();
        let service = Arc::<str>::from(service);
        self.node.services().read(|state| {
            state.entries.of_topic(&name).map(|(entry, details)| instance(&service, entry, details)).collect()
        })
    }

    /// Returns the instances of a service that pass their checks.
    #[must_use]
    pub fn passing(&self, service: &str) -> Vec<Instance> {
        let mut list = self.list(service);
        list.retain(|instance| instance.details.health.condition == Condition::Passing);
        list
    }

    /// Subscribes to the changes of a service.
    ///
    /// # Errors
    /// [`WatchError::TooMany`] if this node already has 524,288 monitors and streams of services.
    pub fn events(&self, service: &str) -> Result<ServiceEvents, WatchError> {
        let name = service.to_owned();
        Ok(ServiceEvents { watch: RegistryWatch::new(&self.node, TopicFilter::One(name))? })
    }

    /// Sends the changes of a service to an actor of this node, as messages, until the actor ends.
    ///
    /// # Errors
    /// As [`Services::events`].
    pub fn monitor<B: Handler<ServiceEvent, Reply = ()>>(
        &self,
        service: &str,
        watcher: &Addr<B>,
    ) -> Result<MonitorHandle, WatchError> {
        Ok(self.events(service)?.watch.notify(watcher, event))
    }

    /// Creates a client for a service whose instances are actors of type `A`. Clones share their breakers and retry
    /// budget, so create one client and keep it.
    ///
    /// # Panics
    /// If the breaker of `policy` has 0 for `probes_max`, `successes_to_close` or `slots`, or if its window or that of
    /// the retry budget is shorter than a nanosecond per slot.
    #[must_use]
    pub fn client<A: Actor>(&self, service: impl Into<String>, policy: Policy) -> ServiceClient<A> {
        ServiceClient::new(Arc::clone(&self.node), service.into(), policy)
    }
}

impl Registration {
    /// Replaces the description of the instance. Its service and id remain, whatever `spec` says.
    ///
    /// # Errors
    /// [`RegisterError`]; then the instance remains registered as before.
    pub fn update(&mut self, mut spec: InstanceSpec) -> Result<(), RegisterError> {
        spec.service = self.service.clone();
        spec.id = self.id.clone();
        self.serial = self.node.local_instances().replace(&self.node, spec, self.serial)?;
        Ok(())
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.node.local_instances().remove(&*self.node, &self.service, &self.id, Some(self.serial));
    }
}

impl ServiceEvents {
    /// Waits for the next change, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<ServiceEvent> {
        self.watch.next().await.map(event)
    }
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Services").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl fmt::Debug for Registration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registration({:?} of {:?})", self.id, self.service)
    }
}

impl fmt::Debug for ServiceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceEvents").finish_non_exhaustive()
    }
}

fn event(change: ChangeOf<ServicesSchema>) -> ServiceEvent {
    let service = Arc::from(change.topic);
    let entry = change.key;
    let to_instance = |details: &SharedDetails| instance(&service, &entry, details);
    match (&change.before, &change.after) {
        (Some(before), Some(after)) => ServiceEvent::Changed { before: to_instance(before), after: to_instance(after) },
        (None, Some(after)) => ServiceEvent::Added(to_instance(after)),
        // A change always has a value before it or after it.
        (before, None) => {
            ServiceEvent::Removed(to_instance(before.as_ref().expect("a change has a value before it or after it")))
        }
    }
}
