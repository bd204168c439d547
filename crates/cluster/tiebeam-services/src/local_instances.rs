//! The instances that this node has registered, with their lifetimes and health.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_actor::{Addr, Pid, Supervisor, System};
use tiebeam_registry::context::spawn;
use tiebeam_registry::replicated::{ClusterRegistryError, check_name};
use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock, undo};
use tokio::sync::Notify;

use crate::check::Check;
use crate::context::ServicesContext;
use crate::health::{self, CheckResult, CheckState, Condition, Health};
use crate::instance::{
    CHECKS_MAX, Details, INSTANCES_MAX, InstanceKey, InstanceSpec, METADATA_BYTES_MAX, NO_ACTOR_SERIAL, RegisterError,
    SharedDetails, WhenCutOff,
};

/// The maximum size of a version or zone in bytes.
const TEXT_BYTES_MAX: usize = 64;
/// The largest weight of an instance; a registration with more is refused.
const WEIGHT_MAX: u32 = 1_000;

/// Determines when a registration ends, apart from the end of its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    Actor(Pid),
    Guard,
    Ttl(Duration),
}

/// All instances of this node, by service and id.
#[derive(Default)]
pub struct LocalInstances {
    state: Mutex<State>,
    /// Signals a new registration to the task that stops instances while the node is cut off.
    registered: Notify,
}

impl fmt::Debug for LocalInstances {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalInstances").field("count", &lock(&self.state).instances.len()).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct State {
    instances: BTreeMap<LocalKey, LocalInstance>,
    /// Numbers registrations, so that tasks of an earlier one don't affect a later one.
    serial: u64,
}

/// Identifies an instance among those of this node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LocalKey {
    service: String,
    id: String,
}

impl LocalKey {
    fn new(service: &str, id: &str) -> Self {
        Self { service: service.to_owned(), id: id.to_owned() }
    }

    /// Returns the key of the instance in the registry of the cluster.
    fn in_registry(&self, holder: Pid) -> InstanceKey {
        InstanceKey { service: self.service.clone(), id: self.id.clone(), holder }
    }
}

struct LocalInstance {
    serial: u64,
    lifetime: Lifetime,
    pid: Pid,
    details: Details,
    /// The supervisor that stops the instance while the node is cut off, if it is to be stopped.
    stopped_by: Option<Addr<Supervisor>>,
    check_states: Vec<CheckState>,
    /// When a TTL registration expires.
    until: Instant,
    /// The tasks that run its checks and end its TTL.
    _tasks: Vec<TaskGuard>,
}

impl LocalInstances {
    /// Registers an instance and starts its checks. Returns the number of the registration.
    pub(crate) fn add(
        &self,
        node: &Arc<dyn ServicesContext>,
        spec: InstanceSpec,
        lifetime: Lifetime,
    ) -> Result<u64, RegisterError> {
        let service = spec.service.clone();
        let id = spec.id.clone();
        let serial = self.put(node, spec, lifetime, None)?;

        undo::record("service instance", || {
            let node = Arc::clone(node);
            async move {
                node.local_instances().remove(&*node, &service, &id, Some(serial));
            }
        });
        Ok(serial)
    }

    /// Replaces an instance that a [`Registration`](super::Registration) keeps registered.
    pub(crate) fn replace(
        &self,
        node: &Arc<dyn ServicesContext>,
        spec: InstanceSpec,
        serial: u64,
    ) -> Result<u64, RegisterError> {
        self.put(node, spec, Lifetime::Guard, Some(serial))
    }

    /// Registers an instance, starts its checks, and returns the serial of the registration. `former` is the serial of
    /// the registration that a guard replaces.
    fn put(
        &self,
        node: &Arc<dyn ServicesContext>,
        spec: InstanceSpec,
        lifetime: Lifetime,
        former: Option<u64>,
    ) -> Result<u64, RegisterError> {
        validate(&spec, lifetime)?;
        let pid = match lifetime {
            Lifetime::Actor(pid) if !node.system().is_alive(pid) => {
                return Err(ClusterRegistryError::NoProc { pid }.into());
            }
            Lifetime::Actor(pid) => pid,
            Lifetime::Guard | Lifetime::Ttl(_) => {
                Pid { node: node.me().node, incarnation: node.me().incarnation, serial: NO_ACTOR_SERIAL }
            }
        };

        let InstanceSpec { service, id, mut details, zone, checks, when_cut_off } = spec;
        details.zone = zone.unwrap_or_else(|| node.zone().to_owned());
        let should_stop = when_cut_off.unwrap_or_else(|| node.when_cut_off()) == WhenCutOff::Stop;
        let stopped_by = supervisor_of(node.system(), pid).filter(|_| should_stop);
        if when_cut_off == Some(WhenCutOff::Stop) && stopped_by.is_none() {
            let why = "no supervisor can stop it and start it again";
            return Err(RegisterError::Unusable { service, id, why });
        }

        let local_key = LocalKey { service, id };
        let mut state = lock(&self.state);
        if let Some(instance) = state.instances.get(&local_key) {
            if !instance.can_be_replaced_by(&**node, lifetime, former) {
                return Err(RegisterError::Taken { service: local_key.service, id: local_key.id });
            }
        } else if state.instances.len() >= INSTANCES_MAX {
            return Err(RegisterError::TooMany { limit: INSTANCES_MAX });
        }

        let former = state.instances.get(&local_key);
        let passed = former
            .is_some_and(|instance| instance.pid == pid && instance.details.health.condition == Condition::Passing);
        let begin = if passed { CheckState::assume_passing } else { CheckState::new };
        let check_states: Vec<CheckState> = checks.iter().map(|check| begin(check.rise, check.fall)).collect();
        let (condition, reason) = health::worst(&check_states);
        details.health = health_now(condition, reason);

        let key = local_key.in_registry(pid);
        let shared = SharedDetails(Arc::new(details.clone()));
        // Keep the lock, so that the registry and the local state are updated in the same order.
        node.services().change(node, pid, &key, |_| Ok::<_, ClusterRegistryError>(Some(shared)))?;

        state.serial += 1;
        let serial = state.serial;
        let until = if let Lifetime::Ttl(ttl) = lifetime { tiebeam_world::now() + ttl } else { Instant { nanos: 0 } };
        let mut tasks: Vec<TaskGuard> = checks
            .into_iter()
            .enumerate()
            .map(|(index, check)| run_check(node, local_key.clone(), serial, index, check))
            .collect();
        if matches!(lifetime, Lifetime::Ttl(_)) {
            tasks.push(expire_ttl(node, local_key.clone(), serial));
        }

        let instance = LocalInstance { serial, lifetime, pid, details, stopped_by, check_states, until, _tasks: tasks };
        if let Some(former) = state.instances.insert(local_key, instance).filter(|former| former.pid != pid) {
            node.services().withdraw(&**node, &InstanceKey { holder: former.pid, ..key });
        }
        self.registered.notify_one();
        Ok(serial)
    }

    /// Restarts the TTL of a registration. Returns whether there was one.
    pub(crate) fn renew(&self, service: &str, id: &str) -> bool {
        let mut state = lock(&self.state);
        let Some(instance) = state.instances.get_mut(&LocalKey::new(service, id)) else { return false };
        let Lifetime::Ttl(ttl) = instance.lifetime else { return false };
        instance.until = tiebeam_world::now() + ttl;
        true
    }

    /// Ends a registration, only the one with this number if one is given. Returns whether there was one.
    pub(crate) fn remove(&self, node: &dyn ServicesContext, service: &str, id: &str, serial: Option<u64>) -> bool {
        let local_key = LocalKey::new(service, id);
        let mut state = lock(&self.state);
        if state.instances.get(&local_key).is_none_or(|instance| serial.is_some_and(|serial| serial != instance.serial))
        {
            return false;
        }

        let Some(instance) = state.instances.remove(&local_key) else { return false };
        node.services().withdraw(node, &local_key.in_registry(instance.pid));
        true
    }

    /// Ends a registration whose TTL has expired, unless it was renewed at the last moment. Returns whether it ended.
    fn remove_expired(&self, node: &dyn ServicesContext, local_key: &LocalKey, serial: u64) -> bool {
        let now = tiebeam_world::now();
        let is_over = |instance: &LocalInstance| instance.serial == serial && instance.until <= now;
        let mut state = lock(&self.state);
        if !state.instances.get(local_key).is_some_and(is_over) {
            return false;
        }

        let Some(instance) = state.instances.remove(local_key) else { return false };
        node.services().withdraw(node, &local_key.in_registry(instance.pid));
        true
    }

    /// Forgets the registrations of an actor that has ended. The registry has already removed them.
    pub(crate) fn ended(&self, pid: Pid) {
        lock(&self.state)
            .instances
            .retain(|_, instance| instance.pid != pid || !matches!(instance.lifetime, Lifetime::Actor(_)));
    }

    /// Forgets all registrations and ends their checks, because the node leaves.
    pub fn clear(&self) {
        lock(&self.state).instances.clear();
    }

    /// Returns the actors that are stopped while this node is cut off, with their supervisors.
    pub(crate) fn stopped_when_cut_off(&self) -> BTreeMap<Pid, Addr<Supervisor>> {
        let state = lock(&self.state);
        state.instances.values().filter_map(|instance| Some((instance.pid, instance.stopped_by.clone()?))).collect()
    }

    /// Waits for a new registration.
    pub(crate) async fn wait_for_registration(&self) {
        self.registered.notified().await;
    }

    /// Records the result of a check, and publishes the condition if it changed. Returns whether the registration
    /// still exists.
    fn record(
        &self,
        node: &Arc<dyn ServicesContext>,
        local_key: &LocalKey,
        serial: u64,
        index: usize,
        result: CheckResult,
    ) -> bool {
        let mut state = lock(&self.state);
        let Some(instance) = state.instances.get_mut(local_key).filter(|instance| instance.serial == serial) else {
            return false;
        };

        instance.check_states[index].record(result);
        let (condition, reason) = health::worst(&instance.check_states);
        let before = instance.details.health.condition;
        if condition == before {
            return true;
        }

        tracing::info!(
            service = local_key.service,
            instance = local_key.id,
            ?before,
            ?condition,
            reason,
            "condition of instance changed"
        );
        instance.details.health = health_now(condition, reason);

        let key = local_key.in_registry(instance.pid);
        let pid = instance.pid;
        let shared = SharedDetails(Arc::new(instance.details.clone()));
        // Keep the lock, as for a new registration. An instance that ended in the meantime must not be registered
        // again.
        let shared = node.services().change(node, pid, &key, |registry| match registry.owner(&key) {
            Some(_) => Ok(Some(shared)),
            None => Err(ClusterRegistryError::NoProc { pid }),
        });
        if let Err(error) = shared {
            tracing::debug!(service = local_key.service, instance = local_key.id, %error, "condition not published");
        }
        true
    }

    /// Returns when a TTL registration expires, or `None` if the registration no longer exists.
    fn until(&self, local_key: &LocalKey, serial: u64) -> Option<Instant> {
        lock(&self.state)
            .instances
            .get(local_key)
            .filter(|instance| instance.serial == serial)
            .map(|instance| instance.until)
    }
}

impl LocalInstance {
    /// Returns whether another registration may replace this one.
    fn can_be_replaced_by(&self, node: &dyn ServicesContext, lifetime: Lifetime, former: Option<u64>) -> bool {
        match (self.lifetime, lifetime) {
            (Lifetime::Actor(held), Lifetime::Actor(by)) if held == by => true,
            (Lifetime::Actor(held), _) => !node.system().is_alive(held),
            (Lifetime::Ttl(_), Lifetime::Ttl(_)) => true,
            (Lifetime::Guard, Lifetime::Guard) => former == Some(self.serial),
            (Lifetime::Guard | Lifetime::Ttl(_), _) => false,
        }
    }
}

fn validate(spec: &InstanceSpec, lifetime: Lifetime) -> Result<(), RegisterError> {
    check_name("service", &spec.service)?;
    check_name("instance", &spec.id)?;

    let metadata: usize = spec.details.metadata.iter().map(|(name, value)| name.len() + value.len()).sum();
    if metadata > METADATA_BYTES_MAX {
        return Err(
            ClusterRegistryError::TooLarge { what: "metadata", size: metadata, limit: METADATA_BYTES_MAX }.into()
        );
    }
    for (what, text) in [("version", &spec.details.version), ("zone", spec.zone.as_ref().unwrap_or(&String::new()))] {
        if text.len() > TEXT_BYTES_MAX {
            return Err(ClusterRegistryError::TooLarge { what, size: text.len(), limit: TEXT_BYTES_MAX }.into());
        }
    }

    let invalid_reason = match spec {
        _ if spec.checks.len() > CHECKS_MAX => Some("an instance may have at most 8 checks"),
        _ if spec.details.weight > WEIGHT_MAX => Some("the weight must be between 0 and 1,000"),
        _ if lifetime == Lifetime::Ttl(Duration::ZERO) => Some("the TTL must be greater than zero"),
        _ => spec.checks.iter().find_map(Check::invalid_reason),
    };
    invalid_reason
        .map_or(Ok(()), |why| Err(RegisterError::Unusable { service: spec.service.clone(), id: spec.id.clone(), why }))
}

fn health_now(condition: Condition, reason: &str) -> Health {
    Health { condition, reason: reason.to_owned(), since_ms: tiebeam_world::wall_clock_ms() }
}

/// Runs a check periodically until the registration ends.
fn run_check(
    node: &Arc<dyn ServicesContext>,
    local_key: LocalKey,
    serial: u64,
    index: usize,
    check: Check,
) -> TaskGuard {
    let weak = Arc::downgrade(node);
    let checking = async move {
        loop {
            let result = check.run().await;
            let Some(node) = weak.upgrade() else { return };
            if !node.local_instances().record(&node, &local_key, serial, index, result) {
                return;
            }
            drop(node);
            tiebeam_world::sleep(check.next_delay(tiebeam_world::random())).await;
        }
    };
    spawn(node.runtime(), "cluster.check", checking).into_guard()
}

/// Ends a TTL registration that isn't renewed in time.
fn expire_ttl(node: &Arc<dyn ServicesContext>, local_key: LocalKey, serial: u64) -> TaskGuard {
    let weak = Arc::downgrade(node);
    let waiting = async move {
        loop {
            let Some(until) = weak.upgrade().and_then(|node| node.local_instances().until(&local_key, serial)) else {
                return;
            };
            if until > tiebeam_world::now() {
                tiebeam_world::sleep_until(until).await;
                continue;
            }

            let Some(node) = weak.upgrade() else { return };
            if node.local_instances().remove_expired(&*node, &local_key, serial) {
                tracing::info!(service = local_key.service, instance = local_key.id, "registration expired");
                return;
            }
        }
    };
    spawn(node.runtime(), "cluster.lease", waiting).into_guard()
}

/// Returns the supervisor that started an actor and can restart it.
fn supervisor_of(system: &System, actor: Pid) -> Option<Addr<Supervisor>> {
    let parent = system.process_info(system.process_info(actor)?.parent?)?;
    (parent.kind == std::any::type_name::<Supervisor>()).then(|| system.addr(parent.pid))
}
