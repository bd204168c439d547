//! Takes the running instance of a module to each version that it is assigned.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::Value;
use tiebeam_actor::{ExitReason, Pid, System};
use tiebeam_api::deployment::TimeSpan;
use tiebeam_gateway::Backend;
use tiebeam_wasm::{ActorGroup, Release, UpgradeError};
use tiebeam_wire::Instant;
use tiebeam_world::{now, sleep, timeout};

use super::{load, suspect};
use crate::assignment_file::Assigned;
use crate::check::{self, FailedCheck};
use crate::error::ModuleError;
use crate::instance::Instance;

/// How far back the crashes of the running version count as its usual rate.
const USUAL_PERIOD: Duration = Duration::from_secs(60);

/// How often crashes are counted, usually and during a trial.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const TRIAL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Upgrader {
    instance: Arc<Instance>,
    group: Arc<ActorGroup>,
    backend: Backend,
    /// The release of the running version.
    good: Arc<Release>,
    /// The arguments of the first actor.
    args: Value,
    /// Its crashes up to each of the last seconds.
    samples: VecDeque<(Instant, u64)>,
    durable: Option<DurableHost>,
}

/// Why an instance hasn't reached a version.
#[derive(Debug, thiserror::Error)]
enum UpgradeFailed {
    #[error(transparent)]
    Module(#[from] ModuleError),
    #[error(transparent)]
    Actors(#[from] UpgradeError),
    #[error(transparent)]
    Check(#[from] FailedCheck),
    #[error("its durable actors can't be offered: {0}")]
    DurableHost(ExitReason),
    #[error("crashes have risen to {crashes}; {last}")]
    Crashes { crashes: u64, last: String },
    #[error("it wasn't upgraded within {limit}; see update.timeout")]
    TimedOut { limit: TimeSpan },
}

/// Runs the durable actors of a release until it is dropped. Engines repeat the jobs that it leaves.
struct DurableHost {
    system: System,
    pid: Pid,
    release: Arc<Release>,
}

impl Upgrader {
    pub(super) async fn new(
        instance: Arc<Instance>,
        group: Arc<ActorGroup>,
        good: Arc<Release>,
        args: Value,
        backend: Backend,
    ) -> Result<Self, ExitReason> {
        instance.host.modules.add_group(&instance.assignment.deployment, &group);
        let samples = [(now(), 0)].into();
        let mut upgrader = Self { instance, group, backend, good: Arc::clone(&good), args, samples, durable: None };
        upgrader.host_durable_actors(&good).await.map_err(ExitReason::other).map(|()| upgrader)
    }

    /// Never returns. Dropping it ends the actors.
    pub(super) async fn run(mut self) {
        let mut changes = self.instance.versions.subscribe();
        loop {
            let versions = changes.borrow_and_update().clone();
            let wanted = versions.wanted;
            if versions.refusal.is_some() || wanted.version_id() == versions.running.version_id() && !versions.is_mixed
            {
                let _ = timeout(SAMPLE_INTERVAL, changes.changed()).await;
                self.sample().await;
                continue;
            }

            let replaced = async { changes.wait_for(|versions| !Arc::ptr_eq(&versions.wanted, &wanted)).await.is_ok() };
            let version = wanted.assignment.version;
            tracing::debug!(instance = %self.instance, version, "upgrading the actors to the assigned version");
            let limit = wanted.spec.update.timeout;
            let tried = tokio::select! {
                tried = timeout(limit.duration(), self.try_version(&wanted)) => tried,
                _ = replaced => {
                    tracing::debug!(instance = %self.instance, version, "upgrade is dropped: the assignment changed");
                    continue;
                }
            };
            match tried.unwrap_or(Err(UpgradeFailed::TimedOut { limit })) {
                Ok(release) => self.accept(&wanted, release),
                Err(error) => self.give_up(&wanted, error.to_string()).await,
            }
        }
    }

    async fn sample(&mut self) {
        let (crashes, _) = self.good.crashes();
        self.samples.push_back((now(), crashes));
        while self.samples.len() > 2 && self.samples.front().is_some_and(|(at, _)| now().since(*at) > USUAL_PERIOD) {
            self.samples.pop_front();
        }
        // Nothing supervises the host, and an administrator may kill it.
        if let Some(host) = self.durable.as_ref().filter(|host| !host.is_alive()) {
            let release = Arc::clone(&host.release);
            let result = self.host_durable_actors(&release).await;
            tracing::debug!(instance = %self.instance, ?result, "host of durable actors had ended, starting it again");
        }
    }

    /// Returns how often the running version has crashed in each second lately.
    fn usual_rate(&self) -> f64 {
        let Some((since, before)) = self.samples.front() else { return 0.0 };
        let (crashes, _) = self.good.crashes();
        (crashes - before) as f64 / now().since(*since).max(SAMPLE_INTERVAL).as_secs_f64()
    }

    /// Upgrades the canary's share of the actors and then all, and fails as soon as they crash too often. A version
    /// without a canary, or the running one, gets no trial.
    async fn try_version(&mut self, version: &Arc<Assigned>) -> Result<Arc<Release>, UpgradeFailed> {
        let usual_rate = self.usual_rate();
        let is_running = version.version_id() == self.instance.running().version_id();
        let release = if is_running { Arc::clone(&self.good) } else { load(&self.instance, version).await? };
        self.instance.versions.send_modify(|versions| versions.is_mixed = true);

        let Some(canary) = version.assignment.module.and_then(|module| module.canary_percent).filter(|_| !is_running)
        else {
            return self.restore(&release).await.map(|()| release);
        };
        release.check_start(&self.good, &self.args).await?;

        let began = now();
        let crashes = async {
            loop {
                sleep(TRIAL_INTERVAL).await;
                if let Err(reason) = judge(release.crashes(), usual_rate, now().since(began)) {
                    return reason;
                }
            }
        };

        let steps = async {
            for percent in [canary, 100] {
                let done = self.group.upgrade(&release, percent).await?;
                if done.actors == 0 && percent > canary {
                    break;
                }

                // Only now, since a durable state that was migrated can't return.
                self.host_durable_actors(&release).await?;
                self.instance.host.modules.upgraded_actors.fetch_add(done.actors as u64, Ordering::Relaxed);
                let actors = done.actors;
                let pause = done.longest_pause;
                self.instance
                    .log_as(version, &format!("tiebeam: upgraded actors: {actors}; the longest pause was {pause:.1?}"));

                // The first actor comes last, and its old code may not know the new check.
                if self.group.outdated(&release) == 0 {
                    suspect(&self.instance, version);
                    check::call(&version.spec, &self.backend).await?;
                }
                sleep(version.spec.update.healthy_after.duration()).await;
                if canary == 100 {
                    break;
                }
            }
            check::call(&version.spec, &self.backend).await?;
            judge(release.crashes(), usual_rate, now().since(began))
        };

        tokio::select! {
            reason = crashes => Err(reason),
            result = steps => result.map(|()| Arc::clone(&release)),
        }
    }

    fn accept(&mut self, version: &Arc<Assigned>, release: Arc<Release>) {
        if !Arc::ptr_eq(&self.good, &release) {
            let (crashes, _) = release.crashes();
            self.samples = [(now(), crashes)].into();
            self.good = release;
        }
        self.instance.versions.send_modify(|versions| {
            versions.running = Arc::clone(version);
            versions.is_mixed = false;
        });
        self.instance.note(&format!("runs version {}", version.assignment.version));
        self.instance.host.changes.send_replace(());
    }

    /// Returns the actors to the running version. It reports first, since other instances may try the same version.
    async fn give_up(&mut self, version: &Arc<Assigned>, reason: String) {
        self.instance.host.modules.failed_upgrades.fetch_add(1, Ordering::Relaxed);
        let reason = self.instance.public_reason(reason);
        tracing::warn!(instance = %self.instance, version = version.assignment.version, reason, "upgrade has failed");
        self.instance.log_as(version, &format!("tiebeam: the upgrade has failed: {reason}"));

        self.instance.versions.send_if_modified(|versions| {
            let is_wanted = Arc::ptr_eq(&versions.wanted, version);
            versions.refusal = is_wanted.then_some(reason);
            is_wanted
        });
        self.instance.host.changes.send_replace(());

        // Those that got to a good version stay there. After a failure here, the orchestrator's return tries again.
        let was_on_trial = version.assignment.module.is_some_and(|module| module.canary_percent.is_some());
        let limit = version.spec.update.timeout.duration();
        if was_on_trial && matches!(timeout(limit, self.restore(&Arc::clone(&self.good))).await, Ok(Ok(()))) {
            self.instance.versions.send_modify(|versions| versions.is_mixed = false);
        }
    }

    async fn restore(&mut self, release: &Arc<Release>) -> Result<(), UpgradeFailed> {
        self.host_durable_actors(release).await?;
        Ok(self.group.restore(release).await?)
    }

    /// Starts the new host before it stops the old one, so that calls always find one.
    async fn host_durable_actors(&mut self, release: &Arc<Release>) -> Result<(), UpgradeFailed> {
        let context = &self.instance.host.context;
        let kinds = release.durable_kinds().to_vec();
        let code = Arc::clone(release);
        let is_hosted = |host: &DurableHost| Arc::ptr_eq(&host.release, release) && host.is_alive();

        if kinds.is_empty() {
            self.durable = None;
        } else if !self.durable.as_ref().is_some_and(is_hosted) {
            let run = Arc::new(move |jobs| -> futures::future::BoxFuture<'static, _> {
                let code = Arc::clone(&code);
                Box::pin(async move { code.run_jobs(jobs).await })
            });
            let code = tiebeam_durable::HostedCode { kinds, http_methods: release.http_methods().to_vec(), run };
            let started = code.start(context.system.starter(), context.cluster.clone()).await;
            let pid = started.map_err(UpgradeFailed::DurableHost)?;
            self.durable = Some(DurableHost { system: context.system.clone(), pid, release: Arc::clone(release) });
        }
        Ok(())
    }
}

impl DurableHost {
    fn is_alive(&self) -> bool {
        self.system.is_alive(self.pid)
    }
}

impl Drop for DurableHost {
    fn drop(&mut self) {
        self.system.exit(self.pid, ExitReason::Shutdown);
    }
}

/// Fails if new code has crashed more than twice as often as the code before usually does in that time. After code that
/// didn't crash, one crash is too many.
fn judge((crashes, last): (u64, String), usual_rate: f64, time: Duration) -> Result<(), UpgradeFailed> {
    let expected = usual_rate * time.max(SAMPLE_INTERVAL).as_secs_f64();
    if crashes as f64 <= (2.0 * expected).ceil() { Ok(()) } else { Err(UpgradeFailed::Crashes { crashes, last }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_count_against_twice_the_usual_rate() {
        let passes =
            |crashes, rate, seconds| judge((crashes, String::new()), rate, Duration::from_secs(seconds)).is_ok();
        assert_eq!([passes(0, 0.0, 9), passes(1, 0.0, 9)], [true, false]);
        assert_eq!([passes(1, 0.02, 2), passes(2, 0.02, 2)], [true, false]);
        assert_eq!([passes(10, 5.0, 0), passes(100, 5.0, 10), passes(101, 5.0, 10)], [true, true, false]);
    }
}
