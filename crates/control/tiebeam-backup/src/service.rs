//! Starts jobs, on request and on a schedule.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_api::{BackupJobKind, BackupJobView, NodeStatus};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::backup::BackupError;
use tiebeam_wire::{ClusterVersion, Role};
use tiebeam_world::lock;
use tokio::sync::mpsc;
use tracing::Instrument as _;

use crate::empty_cluster::{AWAITS_RESTORE, WOULD_DISPLACE, has_backups, is_empty};
use crate::job::{Environment, Job, Request};
use crate::progress::Progress;
use crate::repository::{self, Repository};
use crate::state::{Claim, Snapshot};
use crate::store::Retries;
use crate::writer::Mode;

/// How often a core with a repository reads the state of backups, for its metrics and its schedule.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long the request for a cluster's first backup waits to learn whether the cluster awaits a restore.
const EMPTY_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a list of backups waits for the id of the cluster.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(3);

/// The backups of one node. It outlives the node's processes.
pub(crate) struct Service {
    environment: Environment,
    /// Holds the job between its claim and its start. The claim ensures that there is only one.
    queue: mpsc::Sender<Job>,
    queued: tokio::sync::Mutex<mpsc::Receiver<Job>>,
    /// The value that was read last. Only the status, metrics and lists use it.
    seen: Mutex<Snapshot>,
    started_ms: i64,
    sent_bytes: Arc<AtomicU64>,
    /// Whether the schedule waits because the cluster is new and empty.
    awaits_restore: AtomicBool,
}

impl Service {
    pub(crate) fn new(environment: Environment) -> Self {
        let (queue, queued) = mpsc::channel(1);
        let started_ms = environment.context.cluster.clock().now_ms();
        Self {
            environment,
            queue,
            queued: queued.into(),
            seen: Mutex::default(),
            started_ms,
            sent_bytes: Arc::default(),
            awaits_restore: AtomicBool::new(false),
        }
    }

    pub(crate) const fn environment(&self) -> &Environment {
        &self.environment
    }

    /// Returns whether this node runs jobs.
    pub(crate) fn runs_jobs(&self) -> bool {
        !self.environment.section.location.is_empty() && self.environment.context.cluster.role() == Role::Core
    }

    pub(crate) async fn repository(&self) -> Result<Repository, BackupError> {
        if self.environment.section.location.is_empty() {
            return Err(self.no_repository());
        }
        Repository::open(&self.environment.section, Retries::Brief).await
    }

    pub(crate) async fn read(&self) -> Result<Snapshot, BackupError> {
        let snapshot = Snapshot::read(&self.environment.context.kv).await?;
        if self.runs_jobs() {
            lock(&self.seen).clone_from(&snapshot);
        }
        Ok(snapshot)
    }

    /// Returns the id under which this cluster makes backups; 0 if it isn't known. Also works without a majority, when
    /// operators need the list of backups most.
    pub(crate) async fn cluster_id(&self) -> u64 {
        match tiebeam_world::timeout(CLUSTER_ID_TIMEOUT, self.read()).await {
            Ok(Ok(snapshot)) => snapshot.state.cluster_id,
            _ => {
                tracing::debug!("state of backups can't be read, using the cluster id that was seen last");
                lock(&self.seen).state.cluster_id
            }
        }
    }

    pub(crate) fn new_backup_id(&self) -> String {
        repository::new_id(self.now_ms())
    }

    /// Starts a job for the backup `id` on this node.
    pub(crate) async fn start(&self, request: Request, id: String) -> Result<BackupJobView, BackupError> {
        if !self.runs_jobs() {
            return Err(self.no_repository());
        }
        let started = self.try_start(request, id, self.read().await?).await?;
        started.ok_or_else(|| BackupError::Refused("another job has just begun; hint: tiebeam backup jobs".to_owned()))
    }

    /// Returns none if another job has begun since `seen` was read.
    async fn try_start(
        &self,
        request: Request,
        id: String,
        seen: Snapshot,
    ) -> Result<Option<BackupJobView>, BackupError> {
        self.check(&request, &id, &seen)?;
        let is_first_backup = matches!(request, Request::Backup(_)) && seen.state.success_ms == 0;
        if is_first_backup {
            // The job checks this too, but its refusal counts as a failed backup.
            let check = tiebeam_world::timeout(EMPTY_CHECK_TIMEOUT, Box::pin(self.is_empty_beside_backups())).await;
            if matches!(check, Ok(Ok(true))) {
                return Err(BackupError::Refused(WOULD_DISPLACE.to_owned()));
            }
        }

        let context = &self.environment.context;
        let mut view = BackupJobView::default();
        view.id = seen.state.jobs.first().map_or(1, |newest| newest.id + 1);
        view.kind = match request {
            Request::Backup(_) => BackupJobKind::Backup,
            Request::Verify => BackupJobKind::Verify,
            Request::Restore(_) | Request::Drill => BackupJobKind::Restore,
        };
        view.backup = id;
        view.node = context.name.to_string();
        view.started_ms = self.now_ms();

        let Some(claim) = Claim::take(&context.kv, seen, &view).await? else {
            tracing::debug!(kind = %view.kind, backup = %view.backup, "job isn't started: another one has just begun");
            return Ok(None);
        };
        let progress = Progress::new(view.clone(), Arc::clone(&self.sent_bytes));
        if self.queue.try_send(Job { request, claim, progress }).is_err() {
            return Err(BackupError::Failed(format!("node {} runs no jobs now; hint: ask another core", context.name)));
        }
        Ok(Some(view))
    }

    fn check(&self, request: &Request, id: &str, seen: &Snapshot) -> Result<(), BackupError> {
        let version = self.environment.context.cluster.version();
        version
            .require(ClusterVersion::V3, "a backup or restore")
            .map_err(|error| BackupError::Refused(error.to_string()))?;

        if let Some(BackupJobView { kind, backup, node, .. }) = &seen.running {
            let reason = format!("a job is running on {node}: {kind} {backup}; hint: see `tiebeam backup jobs`");
            return Err(BackupError::Refused(reason));
        }
        if let Some(reason) = self.environment.context.client_gate.refusal()
            && matches!(request, Request::Backup(_))
        {
            return Err(BackupError::Refused(format!("no backup is made: {reason}")));
        }
        if seen.is_drill && matches!(request, Request::Backup(_)) {
            return Err(BackupError::Refused(crate::drill::NO_BACKUPS.to_owned()));
        }

        let Some(unfinished) = seen.state.restores.iter().find(|restore| restore.topic.is_none()) else {
            return Ok(());
        };
        match (request, &unfinished.backup) {
            (Request::Verify, _) => Ok(()),
            (Request::Restore(None) | Request::Drill, backup) if backup == id => Ok(()),
            (_, backup) => Err(BackupError::Refused(format!(
                "restore of backup {backup} hasn't finished; hint: run `tiebeam backup restore {backup}` again, or \
                 begin with a new cluster"
            ))),
        }
    }

    /// Runs the jobs that this node starts.
    pub(crate) async fn run_jobs(self: Arc<Self>) {
        let mut queued = self.queued.lock().await;
        while let Some(job) = queued.recv().await {
            let span = tracing::debug_span!("backup", backup = %job.progress.view().backup);
            job.run(&self.environment).instrument(span).await;
        }
    }

    /// Starts a backup whenever one is due and no other core is faster.
    pub(crate) async fn run_schedule(self: Arc<Self>) {
        let pause = match self.environment.section.interval_ms {
            0 => POLL_INTERVAL,
            interval_ms => POLL_INTERVAL.min(Duration::from_millis(interval_ms / 4)),
        };
        let mut is_failing = false;
        loop {
            let error = self.start_if_due().await.err();
            if let Some(error) = error.as_ref().filter(|_| !is_failing) {
                tracing::warn!(%error, "no backup can be started, trying again");
            }
            is_failing = error.is_some();
            tiebeam_world::tick(pause).await;
        }
    }

    async fn start_if_due(&self) -> Result<(), BackupError> {
        let Environment { section, context, .. } = &self.environment;
        let seen = self.read().await?;
        if context.client_gate.refusal().is_some() {
            return Ok(());
        }

        let now_ms = context.cluster.clock().verified_now_ms();
        if section.interval_ms > 0 && now_ms.is_some_and(|now_ms| seen.is_due(now_ms, section.interval_ms)) {
            let awaits_restore = seen.state.success_ms == 0 && self.is_empty_beside_backups().await?;
            let awaited_restore = self.awaits_restore.swap(awaits_restore, Ordering::Relaxed);
            if awaits_restore {
                if !awaited_restore {
                    tracing::info!("{AWAITS_RESTORE}");
                }
                return Ok(());
            }
            tracing::debug!(last_attempt_ms = seen.state.attempt_ms, "scheduled backup is due");
            self.try_start(Request::Backup(Mode::Incremental), self.new_backup_id(), seen).await?;
        }
        Ok(())
    }

    async fn is_empty_beside_backups(&self) -> Result<bool, BackupError> {
        if !is_empty(&self.environment.sources).await? {
            return Ok(false);
        }
        if self.awaits_restore.load(Ordering::Relaxed) {
            return Ok(true);
        }
        // If the repository fails, a job begins and reports that.
        let Ok(repository) = self.repository().await else { return Ok(false) };
        Ok(has_backups(&repository).await.unwrap_or(false))
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let seen = lock(&self.seen);
        let success_ms = seen.state.success_ms;
        let help = "When the newest successful backup of the cluster began, in seconds since 1970; 0 if there is none.";
        scrape.gauge("tiebeam_backup_last_success_timestamp_seconds", help, success_ms.max(0) as u64 / 1_000);
        let help = "1 if backups have a schedule, and none has succeeded for two intervals.";
        scrape.gauge("tiebeam_backup_overdue", help, u32::from(self.is_overdue(&seen)));
        let help = "1 if the newest backup of the cluster has failed or was interrupted.";
        scrape.gauge("tiebeam_backup_last_failed", help, u32::from(seen.has_failed()));
        let help = "1 while the cluster runs a backup, a verification or a restore.";
        scrape.gauge("tiebeam_backup_running", help, u32::from(seen.running.is_some()));
        let help = "Bytes that this node has sent to the repository of backups.";
        scrape.counter("tiebeam_backup_sent_bytes_total", help, self.sent_bytes.load(Ordering::Relaxed));
    }

    pub(crate) fn describe(&self, status: &mut NodeStatus) {
        let seen = lock(&self.seen);
        status.backup_failures = BackupJobView::failures(&seen.state.jobs);
        status.is_backup_overdue = self.is_overdue(&seen);
    }

    fn is_overdue(&self, seen: &Snapshot) -> bool {
        let success_ms = seen.state.success_ms;
        let interval_ms = self.environment.section.interval_ms;
        let age_ms = self.now_ms().abs_diff(if success_ms == 0 { self.started_ms } else { success_ms });
        let awaits_restore = seen.state.attempt_ms == 0 && self.awaits_restore.load(Ordering::Relaxed);
        let is_paused = seen.is_drill || self.environment.context.client_gate.refusal().is_some();
        self.runs_jobs() && interval_ms > 0 && !awaits_restore && !is_paused && age_ms / 2 > interval_ms
    }

    fn now_ms(&self) -> i64 {
        self.environment.context.cluster.clock().now_ms()
    }

    fn no_repository(&self) -> BackupError {
        BackupError::Refused(format!(
            "node {} is not a core with a repository; hint: ask a core whose configuration has backup.location",
            self.environment.context.name
        ))
    }
}
