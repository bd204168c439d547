//! One run of an instance, from its start until it has ended or was stopped.

use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{Either, OptionFuture, join};
use futures::stream::BoxStream;
use rustix::process::Signal;
use tiebeam_actor::{ExitReason, Pid, Starter, Supervisor};
use tiebeam_api::deployment::{ServiceSpec, TimeSpan, Workload};
use tiebeam_cluster::Lease;
use tiebeam_cluster::leases::LeaseError;
use tiebeam_deployments::{Assignment, InstanceState, Load, Version, keys};
use tiebeam_gateway::Endpoint;
use tiebeam_ports::PortObserver;
use tiebeam_world::{lock, now, sleep, timeout};
use tokio::sync::{OwnedMutexGuard, watch};

use crate::check::{self, FailedCheck};
use crate::error::{HealthTimeout, PrepareError, RunError};
use crate::health::Health;
use crate::hosted::{HostedNode, Readiness};
use crate::instance::{Instance, Phase};
use crate::launch::{Cleanup, Launch, Start, Started};
use crate::probe::Probe;
use crate::program_setup::ProgramSetup;
use crate::usage::Reading;
use crate::variables::Variables;
use crate::{drain, handover, load, program, token};

/// How long a run waits for the last output, which often says why the instance ended.
const LAST_OUTPUT_WAIT: Duration = Duration::from_millis(50);

/// The pause after the versions of a deployment couldn't be read.
const READ_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// How long an actor serves after its deregistration. Other actors send to it directly until they learn of that.
const DEREGISTRATION_WAIT: Duration = Duration::from_millis(500);

/// The time beyond `stop_timeout` in which a port or a container kills its process and cleans up.
pub(crate) const CLEANUP_WAIT: Duration = Duration::from_secs(5);

const LEASE_WAIT: Duration = Duration::from_secs(5);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The last exit of an actor that is linked to the runner.
pub(crate) type Exits = watch::Sender<Option<(Pid, ExitReason)>>;

/// Runs the instance once. Returns `Ok` if it was told to stop, and otherwise why it ended or didn't start. If the
/// future is dropped, the instance is killed.
pub(crate) async fn once(instance: &Arc<Instance>, starter: Starter, exits: &Exits) -> Result<(), RunError> {
    let run_lock = Arc::clone(&instance.run_lock).lock_owned().await;
    let mut guard = RunGuard {
        instance: Arc::clone(instance),
        observer: None,
        cleanup: None,
        setup: None,
        lease: None,
        run_lock: Some(run_lock),
    };

    let Launch { start, mut output, usage, observer, cleanup } = tokio::select! {
        biased;
        () = instance.reached(Phase::Stopping) => return Ok(()),
        launch = Box::pin(prepare(instance, &mut guard)) => launch?,
    };
    instance.set_preparing(None);
    guard.observer = observer;
    guard.cleanup = cleanup;

    let readiness = guard.setup.as_ref().and_then(|setup| setup.node.as_ref()).map(HostedNode::readiness);
    let mut starter = starter.named(process_name(instance));
    if let Some(lease) = &guard.lease {
        starter = starter.until(lease.deadline());
    }

    let lease_lost = async {
        let Some(lease) = &mut guard.lease else { return pending().await };
        lease.lost().await;
    };
    let mut copy_output = std::pin::pin!(async {
        while let Some(line) = output.next().await {
            instance.log(&line);
        }
        pending().await
    });

    let work = match &instance.assignment.terms.command {
        Some(command) => Either::Left(start_and_wait(instance, start, starter, command.spec.timeout, exits)),
        None => Either::Right(start_and_serve(instance, start, starter, usage, readiness, exits)),
    };

    let result = tokio::select! {
        biased;
        () = lease_lost => Err(RunError::LeaseLost),
        result = work => result,
        result = &mut copy_output => result,
    };

    let result = result.map_err(|reason| guard.explain(reason));
    if result.is_ok() && guard.observer.as_ref().is_some_and(was_killed) {
        let timeout = instance.stop_timeout();
        instance.note(&format!(
            "was killed, since it hadn't ended after {timeout:?}; hint: process.signal, update.stop_timeout"
        ));
    }

    drop(guard);
    instance.update_load(|load| *load = Load::default());
    let _ = timeout(LAST_OUTPUT_WAIT, copy_output).await;
    result
}

/// Waits until nothing of the instance is left. Call it after its last run.
pub(crate) async fn wait_until_gone(instance: &Instance) {
    drop(instance.run_lock.lock().await);

    #[cfg(feature = "docker")]
    if instance.spec.container.is_some() && instance.is_inherited() {
        crate::containers::remove_inherited(instance).await;
    }
}

fn was_killed(observer: &PortObserver) -> bool {
    observer.status().last_exit.is_some_and(|exit| exit.signal() == Some(Signal::KILL.as_raw()))
}

/// Checks that the instance may run, and collects what its start needs.
async fn prepare(instance: &Arc<Instance>, guard: &mut RunGuard) -> Result<Launch, PrepareError> {
    let RunGuard { lease, setup, .. } = guard;
    let host = &instance.host;
    let spec = &instance.spec;
    host.allowed().permit(spec)?;

    // A restart adds nothing to the load that the node has accepted.
    if instance.phase() == Phase::New {
        // A node that restarts runs its instances also without the cores.
        let is_new_instance = !instance.is_restored() && !instance.is_command();
        if !spec.exclusive && is_new_instance && may_follow_exclusive(instance).await? {
            // Its predecessor may still run on a node that is split off, until the lease ends.
            tracing::debug!(%instance, "an earlier version is exclusive, so the start waits for its lease to end");
            drop(acquire_lease(instance).await?);
        }
        host.context.resources.admit()?;
        instance.advance(Phase::Admitted);
    }

    #[cfg(feature = "wasm")]
    crate::module::choose_version(instance);
    if spec.program.is_some() {
        *setup = Some(ProgramSetup::prepare(instance).await?);
        instance.set_preparing(None);
    }

    let mut variables = Variables::read(instance).await?;
    token::add_variables(instance, &mut variables).await?;
    if spec.exclusive {
        variables.set_fence(lease.insert(acquire_lease(instance).await?).fence());
    }

    match spec.workload() {
        Some(Workload::Program(program)) => {
            let setup = setup.as_ref().expect("a program was set up above");
            program::launch(instance, program, setup, &variables, lease.as_ref().map(Lease::deadline))
        }
        Some(Workload::Actor(actor)) => Launch::actor(instance, actor, &variables),
        #[cfg(feature = "docker")]
        Some(Workload::Container(container)) if !spec.exclusive => {
            crate::containers::launch(instance, container, &variables).await
        }
        #[cfg(feature = "wasm")]
        Some(Workload::Module(module)) => {
            let args = variables.substitute("module", &module.args)?;
            crate::module::launch(instance, args, lease.as_ref().map(Lease::deadline)).await
        }
        _ => Err(PrepareError::UnsupportedWorkload),
    }
}

/// Returns whether one of the stored versions of the instance's deployment is exclusive.
async fn may_follow_exclusive(instance: &Instance) -> Result<bool, PrepareError> {
    let prefix = keys::versions_of(&instance.assignment.deployment);
    let versions = loop {
        match instance.host.context.kv.list(&prefix).await {
            Ok(versions) => break versions,
            // An outage of the cores is no failure of this version.
            Err(error) if error.is_retryable() => {
                tracing::debug!(%instance, %error, "start waits: versions of the deployment can't be read");
                sleep(READ_RETRY_PAUSE).await;
            }
            Err(error) => return Err(PrepareError::Versions(error)),
        }
    };
    let is_exclusive = |bytes: &[u8]| serde_json::from_slice(bytes).is_ok_and(|stored: Version| stored.spec.exclusive);
    Ok(versions.iter().any(|pair| is_exclusive(&pair.value)))
}

async fn acquire_lease(instance: &Instance) -> Result<Lease, PrepareError> {
    instance.set_state(InstanceState::Starting);
    let leases = instance.host.context.cluster.leases();
    let resource = format!("tiebeam/deployments/{instance}");
    let mut has_noted = false;
    loop {
        match leases.acquire(&resource, LEASE_WAIT).await {
            Ok(lease) => {
                tracing::debug!(%instance, fence = lease.fence().0, "instance has got its lease");
                return Ok(lease);
            }
            Err(error @ LeaseError::Timeout { .. }) if !std::mem::replace(&mut has_noted, true) => {
                instance.note(&format!("waits for its lease: {error}"));
            }
            Err(error) if error.is_retryable() => sleep(POLL_INTERVAL).await,
            Err(error) => return Err(PrepareError::Lease(error)),
        }
    }
}

/// Starts a command, and waits for its end. It is stopped after `limit`.
async fn start_and_wait(
    instance: &Instance,
    start: Start,
    starter: Starter,
    limit: TimeSpan,
    exits: &Exits,
) -> Result<(), RunError> {
    let started = tokio::select! {
        started = start(starter) => started.map_err(RunError::Exit)?,
        () = instance.reached(Phase::Stopping) => return Ok(()),
    };
    instance.note("has started");

    let result = tokio::select! {
        biased;
        reason = exit_reason(exits, started.pid) => {
            return Err(match started.exit_status.as_ref().and_then(|read| read()) {
                Some(status) => RunError::Exited { status, reason },
                None => RunError::Exit(reason),
            });
        }
        () = instance.reached(Phase::Stopping) => Ok(()),
        () = sleep(limit.duration()) => Err(RunError::TimedOut(limit)),
    };
    stop(instance, &started, instance.host.clients.gateway.endpoint(started.backend.clone())).await;
    result
}

async fn start_and_serve(
    instance: &Instance,
    start: Start,
    starter: Starter,
    usage: BoxStream<'static, Reading>,
    readiness: Option<Readiness>,
    exits: &Exits,
) -> Result<(), RunError> {
    instance.set_state(InstanceState::Starting);
    let started = tokio::select! {
        started = start(starter) => started.map_err(RunError::Exit)?,
        () = instance.reached(Phase::Stopping) => return Ok(()),
    };

    instance.note("has started");
    instance.update_details(|details| details.address = started.listens_at.map(|address| address.to_string()));

    let endpoint = Mutex::new(endpoint_of(instance, &started));
    let checks = AtomicU64::new(0);
    let measure = async {
        if instance.spec.runs_actors() {
            load::of_actor(instance, started.pid, &checks).await
        } else {
            join(load::of_endpoint(instance, &endpoint), load::of_usage(instance, usage)).await.0
        }
    };

    let result = tokio::select! {
        reason = ended(exits, started.pid) => return Err(reason),
        () = instance.reached(Phase::Stopping) => Ok(()),
        error = follow_health(instance, &started, readiness.as_ref(), &endpoint, &checks) => {
            Err(RunError::Unhealthy(error))
        }
        never = measure => match never {},
    };
    stop(instance, &started, endpoint.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner)).await;
    result
}

/// Makes the endpoint of an instance, which confined edges may use as far as the ingress offers it to everybody.
fn endpoint_of(instance: &Instance, started: &Started) -> Endpoint {
    let endpoint = instance.host.clients.gateway.endpoint(started.backend.clone());
    if instance.spec.expose.as_ref().is_some_and(|expose| expose.public) {
        endpoint.expose_requests();
    }
    if instance.spec.tcp.is_some() {
        endpoint.expose_connections();
    }
    endpoint
}

async fn ended(exits: &Exits, pid: Pid) -> RunError {
    match exit_reason(exits, pid).await {
        ExitReason::Normal => RunError::EndedNormally,
        reason => RunError::Exit(reason),
    }
}

async fn exit_reason(exits: &Exits, pid: Pid) -> ExitReason {
    let mut exits = exits.subscribe();
    let exit = exits.wait_for(|exit| exit.as_ref().is_some_and(|(from, _)| *from == pid)).await;
    exit.ok().and_then(|exit| exit.clone()).map_or(ExitReason::Normal, |(_, reason)| reason)
}

/// Keeps the instance registered while it is healthy. Returns when it should be restarted, with the reason.
async fn follow_health(
    instance: &Instance,
    started: &Started,
    readiness: Option<&Readiness>,
    endpoint: &Mutex<Endpoint>,
    checks: &AtomicU64,
) -> HealthTimeout {
    let mut running = instance.running();
    let mut health = Health::new(&running.spec, now());
    let mut probe = Probe::default();
    loop {
        // While its code changes, the actor may not know this check. The upgrade has its own.
        let _ = instance.versions.subscribe().wait_for(|new| !new.is_mixed || new.refusal.is_some()).await.map(drop);
        let before = std::mem::replace(&mut running, instance.running());
        let Assignment { deployment, instance: number, id, version, .. } = &running.assignment;
        let spec = &running.spec;
        if before.version_id() != running.version_id() {
            health.follow(spec);
            lock(endpoint).set_version(&version.to_string());
        }
        checks.fetch_add(spec.health.call.is_some().into(), Ordering::Relaxed);

        let was_healthy = *lock(&instance.healthy_version) == Some(running.version_id());
        if was_healthy {
            health.set_healthy_before(spec);
        }
        if was_healthy || instance.began_proven() {
            health.set_proven();
            if let Some(readiness) = readiness {
                readiness.set_proven();
            }
        }

        let Some(result) = check_unless_busy(spec, started, readiness, endpoint, &mut probe).await else {
            if !health.record_busy(now()) {
                tracing::debug!(%instance, "checks time out behind running calls, so the instance gets no new ones");
                lock(endpoint).deregister();
            }
            sleep(POLL_INTERVAL).await;
            continue;
        };
        if let Err(failed) = &result {
            tracing::debug!(%instance, reason = %instance.public_reason(failed.to_string()), "health check has failed");
        }

        let state = match health.record(now(), result.map_err(|failed| failed.reason)) {
            Ok(state) if health.takes_calls() => {
                *lock(&instance.healthy_version) = Some(running.version_id());
                match lock(endpoint).register(deployment, &format!("{number}.{id}"), &version.to_string()) {
                    Ok(()) => state,
                    Err(error) => InstanceState::Unhealthy(error.to_string()),
                }
            }
            Ok(state) => {
                lock(endpoint).deregister();
                state
            }
            Err(reason) => return reason,
        };
        instance.set_state(state);

        let mut versions = instance.versions.subscribe();
        let upgraded = versions.wait_for(|versions| versions.running.version_id() != running.version_id());
        let _ = timeout(health.pause(now()), async { upgraded.await.is_ok() }).await;
    }
}

/// Checks the instance once. Returns `None` if the check has timed out behind a call that is within its deadline.
async fn check_unless_busy(
    spec: &ServiceSpec,
    started: &Started,
    readiness: Option<&Readiness>,
    endpoint: &Mutex<Endpoint>,
    probe: &mut Probe,
) -> Option<Result<(), FailedCheck>> {
    if let Some(readiness) = readiness
        && let Err(reason) = readiness.check()
    {
        return Some(Err(FailedCheck::new(reason.to_string())));
    }

    let answered = lock(endpoint).answered();
    let Err(failed) = check::check(spec, started, probe).await else { return Some(Ok(())) };

    let endpoint = lock(endpoint);
    let has_answered = endpoint.answered() > answered;
    let has_own_check = spec.health.http.is_some() || spec.health.call.is_some();
    if failed.is_timeout && has_answered && !has_own_check {
        // The default check asks only for a sign of life.
        return Some(Ok(()));
    }
    let is_busy = failed.is_timeout && (has_answered || endpoint.unanswered() > 0);
    if is_busy { None } else { Some(Err(failed)) }
}

/// Lets the instance finish its calls, and then gives it `stop_timeout` to end.
async fn stop(instance: &Instance, started: &Started, mut endpoint: Endpoint) {
    let pid = started.pid;
    let system = &instance.host.context.system;
    let stop_timeout = instance.stop_timeout();
    let (deregistration, cleanup) = if instance.spec.runs_actors() {
        (DEREGISTRATION_WAIT, Duration::ZERO)
    } else if instance.spec.program.is_some() {
        // The children of a shell may get the time again.
        (Duration::ZERO, stop_timeout + CLEANUP_WAIT)
    } else {
        (Duration::ZERO, CLEANUP_WAIT)
    };

    tracing::debug!(%instance, ?stop_timeout, "instance gets no more calls, and ends after the running ones");
    let finishing_calls = instance.finishing_calls.lock().await;
    join(drain::finish_calls(instance, &mut endpoint), sleep(deregistration.min(stop_timeout))).await;
    if let Some(code) = &started.code {
        code.session.hand_back(stop_timeout).await;
    }
    drop(finishing_calls);

    handover::leave_state(instance, pid).await;
    // A stop goes to any actor, whatever the type of the address.
    let actor = system.addr::<Supervisor>(pid);
    if timeout(stop_timeout + cleanup, actor.stop(ExitReason::Shutdown)).await.is_err() {
        tracing::debug!(%instance, ?stop_timeout, "instance hasn't ended in time, so it is killed");
    }
}

/// The name by which a run finds its actor, even one whose `init` hasn't returned.
fn process_name(instance: &Instance) -> String {
    format!("tiebeam.services/{}/{}", instance.assignment.deployment, instance.child_id())
}

/// Kills what is left of a run when it is dropped. It keeps the lease and the lock until that has ended.
struct RunGuard {
    instance: Arc<Instance>,
    observer: Option<PortObserver>,
    cleanup: Option<Cleanup>,
    setup: Option<ProgramSetup>,
    lease: Option<Lease>,
    run_lock: Option<OwnedMutexGuard<()>>,
}

impl RunGuard {
    /// Adds what the node knows to the reason why the run has ended.
    fn explain(&self, reason: RunError) -> RunError {
        // The deadline may end the instance before the lease reports its loss. And if the node froze just after a
        // renewal, the program was killed at the deadline before, although the lease is still held.
        if self.lease.as_ref().is_some_and(|lease| !lease.is_held())
            || self.observer.as_ref().is_some_and(PortObserver::has_missed_deadline)
        {
            return RunError::LeaseLost;
        }
        if self.setup.as_ref().is_some_and(ProgramSetup::has_run_out_of_memory) {
            return RunError::OutOfMemory(Box::new(reason));
        }
        reason
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        self.instance.set_preparing(None);
        self.instance.update_details(|details| details.address = None);

        let system = &self.instance.host.context.system;
        let actor = system.whereis(&process_name(&self.instance));
        let ended = actor.map(|actor| system.wait(actor));
        if let Some(actor) = actor {
            system.exit(actor, ExitReason::Kill);
        }

        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let cleanup = self.cleanup.take();
        let held = (self.setup.take(), self.lease.take(), self.run_lock.take());
        drop(tiebeam_world::spawn("agent.kill", async move {
            OptionFuture::from(ended).await;
            OptionFuture::from(cleanup).await;
            drop(held);
        }));
    }
}
