use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_api::schedule::{AppliedSchedule, RunOutcome, SchedulePause, ScheduleRun, ScheduleSpec, ScheduleView};
use tiebeam_declared::{Attempts, Author, Entry, Store, Write};
use tiebeam_kv::Keys;
use tiebeam_subsystem::{CommandRunner, Context};
use tiebeam_wire::ClusterVersion;
use tiebeam_workflow::Workflows;

use crate::backfill::Backfill;
use crate::error::ScheduleError;
use crate::report::Reporter;
use crate::round::Targets;
use crate::rounding;
use crate::runs::{DueRun, REASON_BYTES_MAX, Trigger};
use crate::store::{self, SCHEDULES, StoredSchedule};
use crate::timetable::Timetable;
use crate::{alias, commands, cron, round, view};

/// A schedule was created or changed.
///
/// Data: `schedule`, `by`.
const APPLIED_EVENT: &str = "schedule.applied";

/// A schedule was paused.
///
/// Data: `schedule`, `by`.
const PAUSED_EVENT: &str = "schedule.paused";

/// A schedule was resumed.
///
/// Data: `schedule`, `by`.
const RESUMED_EVENT: &str = "schedule.resumed";

/// A schedule was deleted.
///
/// Data: `schedule`, `by`.
const DELETED_EVENT: &str = "schedule.deleted";

/// The number of schedules in one page of a list. A higher number is refused.
const PAGE_MAX: u32 = 1_000;

/// How long a change waits for the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a trigger waits for the start of its run.
const START_WAIT: Duration = Duration::from_secs(10);

/// The pause between two looks at a triggered run.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

type Outcome<'a, T> = BoxFuture<'a, Result<T, ScheduleError>>;

/// A client of the cluster's schedules. Cheap to clone; works on every node.
///
/// A change is durable when its method returns. All methods except [`Schedules::trigger`] are safe to repeat.
#[derive(Clone)]
pub struct Schedules {
    pub(crate) context: Context,
    pub(crate) workflows: Workflows,
    commands: Arc<dyn CommandRunner>,
    pub(crate) reporter: Reporter,
    /// The user whom changes name.
    by: Arc<str>,
}

impl Schedules {
    /// Makes the client of a node.
    #[must_use]
    #[doc(hidden)]
    pub fn new(context: &Context, workflows: Workflows, commands: Arc<dyn CommandRunner>) -> Self {
        let reporter = Reporter::new(context);
        Self { context: context.clone(), workflows, commands, reporter, by: Arc::clone(&context.name) }
    }

    pub(crate) fn targets(&self) -> Targets<'_> {
        Targets { workflows: &self.workflows, commands: &*self.commands }
    }

    /// Returns a client whose changes name `user` instead of the node.
    pub(crate) fn by(&self, user: &str) -> Self {
        Self { by: user.into(), ..self.clone() }
    }

    /// Creates or changes a schedule. Its times count from now. The same spec again changes nothing, so a program may
    /// apply its schedules at each start.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if the spec is invalid, or its definition isn't deployed.
    pub fn apply(&self, mut spec: ScheduleSpec) -> Outcome<'_, AppliedSchedule> {
        Box::pin(async move {
            self.require_version(ClusterVersion::V3, "a schedule").await?;
            spec.check()?;
            let timetable = Timetable::new(&spec)?;
            let paused = spec.paused.take();
            timetable.check_not_empty()?;
            if spec.cron.as_deref().is_some_and(cron::needs_version_4) {
                self.require_version(ClusterVersion::V4, "this form of a cron expression").await?;
            }
            if spec.input_json.is_some() {
                self.require_version(ClusterVersion::V5, "a schedule with input_json").await?;
            }
            self.check_target(&spec).await?;

            let mut applied =
                self.repeat(&spec.name, |now_ms| self.try_apply(&spec, &timetable, paused, now_ms).boxed()).await?;
            if let Some(warning) = spec.workflow_code.as_ref().and_then(|name| self.workflows.missing_code(name)) {
                tracing::warn!(schedule = spec.name, "{warning}");
                applied.warnings.push(warning);
            }
            applied.warnings.extend(spec.input.as_ref().and_then(rounding::warning));
            Ok(applied)
        })
    }

    /// Returns a schedule with its next and its recent runs.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if there is no such schedule.
    pub fn get<'a>(&'a self, name: &'a str) -> Outcome<'a, ScheduleView> {
        Box::pin(async move {
            let (schedule, _) = store::read(&self.store(), name).await?;
            let mut view = view::details(schedule, self.context.cluster.clock().now_ms());
            match view.spec.deployment.clone() {
                Some(deployment) => {
                    // A deployment that can't be read must not hide the schedule.
                    let started = self.commands.runs(&deployment).await.unwrap_or_default();
                    commands::add_statuses(&started, &mut view);
                }
                None => view::add_statuses(&self.workflows, &mut view).await,
            }
            Ok(view)
        })
    }

    /// Returns up to `limit` schedules whose names follow `after`, each with its next and its last run. The first page
    /// follows the empty name, and the page after the last one is empty.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if `limit` isn't between 1 and 1,000.
    pub fn list<'a>(&'a self, after: &'a str, limit: u32) -> Outcome<'a, Vec<ScheduleView>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            if !(1..=PAGE_MAX).contains(&limit) {
                return Err(ScheduleError::invalid("limit", format!("{limit} is not between 1 and {PAGE_MAX}")));
            }
            let page = self.context.kv.range(&Keys::Prefix(store::RECORDS.into()), &store::key(after), limit).await?;
            let now_ms = self.context.cluster.clock().now_ms();
            let views = page.pairs.iter().map(|pair| match StoredSchedule::decode(&pair.key, &pair.value) {
                Ok(schedule) => view::summary(schedule, now_ms),
                Err(error) => view::damaged(store::name_of(&pair.key), &ScheduleError::from(error)),
            });
            Ok(views.collect())
        })
    }

    /// Pauses a schedule, and skips its waiting runs and its backfill. A run whose start has begun still starts.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if there is no such schedule.
    pub fn pause<'a>(&'a self, name: &'a str, note: &'a str) -> Outcome<'a, ScheduleView> {
        if note.len() > REASON_BYTES_MAX {
            let reason = format!("it has {} bytes, and the limit is {REASON_BYTES_MAX}", note.len());
            return Box::pin(async {
                tiebeam_world::consume_budget().await;
                Err(ScheduleError::invalid("note", reason))
            });
        }
        self.repeat(name, move |now_ms| self.try_set_pause(name, Some(note), now_ms).boxed()).boxed()
    }

    /// Resumes a schedule with its next time. The runs of the pause aren't made up for.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if there is no such schedule.
    pub fn resume<'a>(&'a self, name: &'a str) -> Outcome<'a, ScheduleView> {
        self.repeat(name, move |now_ms| self.try_set_pause(name, None, now_ms).boxed()).boxed()
    }

    /// Adds a run that is due now, also to a paused schedule. Returns it once it has an outcome, or as waiting if it is
    /// queued or hasn't started within ten seconds.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if the overlap policy would skip the run.
    pub fn trigger<'a>(&'a self, name: &'a str) -> Outcome<'a, ScheduleRun> {
        Box::pin(async move {
            let (run, is_queued) = self.repeat(name, |now_ms| self.try_trigger(name, now_ms).boxed()).await?;
            if is_queued {
                return Ok(run);
            }
            let outcome = tiebeam_world::timeout(START_WAIT, self.wait_for_outcome(name, &run.id)).await;
            Ok(outcome.ok().flatten().unwrap_or(run))
        })
    }

    /// Adds the runs that were due from `from` to just before `until`, or else to now, also to a paused schedule. Both
    /// are written like [`ScheduleSpec::starts_at`].
    ///
    /// The runs start in their order, and one at a time unless the overlap policy is `allow`. A time whose instance
    /// exists is skipped.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if the period has no run, or another backfill has runs left.
    pub fn backfill<'a>(&'a self, name: &'a str, from: &'a str, until: Option<&'a str>) -> Outcome<'a, ScheduleView> {
        Box::pin(async move {
            self.require_version(ClusterVersion::V4, "a backfill").await?;
            let (schedule, _) = store::read(&self.store(), name).await?;
            self.check_target(&schedule.spec).await?;
            self.repeat(name, |now_ms| self.try_backfill(name, from, until, now_ms).boxed()).await
        })
    }

    /// Deletes a schedule with its waiting runs. A run whose start has begun may still start.
    ///
    /// # Errors
    /// [`ScheduleError`], for instance if there is no such schedule.
    pub fn delete<'a>(&'a self, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move { self.delete_and_count_skipped(name).await.map(drop) })
    }

    /// Deletes a schedule. Reports the runs that waited or that its backfill had left as skipped, and returns their number.
    pub(crate) async fn delete_and_count_skipped(&self, name: &str) -> Result<u64, ScheduleError> {
        let deleted = self.store().delete(name).await?;
        self.reporter.changed(DELETED_EVENT, name, &self.by);
        let Ok(mut schedule) = deleted.require::<StoredSchedule>() else { return Ok(0) };

        let reason = "the schedule was deleted";
        let now_ms = self.context.cluster.clock().now_ms();
        schedule.runs.skip_waiting(&schedule.spec, 0, reason, now_ms);
        schedule.runs.end_backfill(&schedule.spec, reason, now_ms);

        let skipped = &schedule.runs.unreported;
        for run in skipped.iter().rev() {
            self.reporter.outcome(name, run);
        }
        Ok(skipped.iter().map(|run| run.count).sum())
    }

    pub(crate) fn store(&self) -> Store {
        self.context.store(&SCHEDULES)
    }

    /// Stores a schedule in place of `entry`, and reports its new outcomes. Returns false after a conflict.
    ///
    /// A change of only its runs has no author.
    pub(crate) async fn commit(
        &self,
        schedule: &mut StoredSchedule,
        entry: &Entry,
        author: Option<Author>,
    ) -> Result<bool, ScheduleError> {
        let mut write = Write::put(entry, schedule.encode());
        if let Some(author) = author {
            write = write.by(author);
        }
        let is_stored = self.store().commit(write).await?.is_some();
        let outcomes = schedule.runs.unreported.drain(..).rev().filter(|_| is_stored);
        outcomes.for_each(|run| self.reporter.outcome(&schedule.spec.name, &run));
        Ok(is_stored)
    }

    /// Refuses a schedule whose definition, version, alias or deployment doesn't exist.
    async fn check_target(&self, spec: &ScheduleSpec) -> Result<(), ScheduleError> {
        if let Some(definition) = &spec.workflow {
            // The versions of a removed definition are still found by their number.
            for version in [None].into_iter().chain(spec.version.map(Some)) {
                let missing = || ScheduleError::NotDeployed { definition: definition.clone(), version };
                self.workflows.definition(definition, version).await?.ok_or_else(missing)?;
            }
        }
        if let Some(deployment) = &spec.deployment {
            self.require_version(ClusterVersion::V5, "a schedule with a command").await?;
            self.commands.check(deployment).await.map_err(ScheduleError::of_deployment)?;
        }
        if spec.alias.is_some() {
            self.require_version(ClusterVersion::V4, "a schedule with an alias").await?;
            alias::select_version(&self.context.kv, spec).await?;
        }
        Ok(())
    }

    async fn require_version(&self, needed: ClusterVersion, feature: &'static str) -> Result<(), ScheduleError> {
        // An edge that has just started doesn't know the version yet.
        let version = self.context.client.cluster_version(VERSION_TIMEOUT).await;
        Ok(version.map_err(|_| ScheduleError::NoVersion)?.require(needed, feature)?)
    }

    /// Calls `attempt` with the cluster's time until it has a result.
    async fn repeat<'a, T>(
        &self,
        name: &str,
        attempt: impl Fn(i64) -> Outcome<'a, Option<T>>,
    ) -> Result<T, ScheduleError> {
        tiebeam_world::consume_budget().await;
        let mut attempts = Attempts::new(&SCHEDULES, name);
        loop {
            let Some(now_ms) = self.context.cluster.clock().verified_now_ms() else {
                attempts.back_off().await.map_err(|_| ScheduleError::NoTime)?;
                continue;
            };
            if let Some(result) = attempt(now_ms).await? {
                return Ok(result);
            }
            attempts.back_off().await?;
        }
    }

    async fn try_apply(
        &self,
        spec: &ScheduleSpec,
        timetable: &Timetable,
        paused: Option<bool>,
        now_ms: i64,
    ) -> Result<Option<AppliedSchedule>, ScheduleError> {
        let entry = self.store().read(&spec.name).await?;
        let former: Option<StoredSchedule> = entry.decode()?;
        let mut schedule = former.clone().unwrap_or_else(|| StoredSchedule::new(spec.clone(), now_ms));

        if schedule.spec != *spec || former.is_none() {
            // The runs that are due belong to the former spec. After a long outage, the scheduler catches up first.
            let former_times = Timetable::new(&schedule.spec).ok();
            if let Some(times) = &former_times
                && !round::decide(self.targets(), &mut schedule, times, now_ms).await?
            {
                return Ok(None);
            }
            if former_times.as_ref() != Some(timetable) {
                schedule.runs.continue_from(now_ms);
                schedule.runs.end_backfill(spec, "the times were changed", now_ms);
            }

            schedule.version += 1;
            schedule.by = self.by.to_string();
            schedule.at_ms = now_ms;
            schedule.spec = spec.clone();
            schedule.runs.fit_waiting(spec, now_ms);
        }

        if let Some(paused) = paused.filter(|paused| *paused != schedule.pause.is_some()) {
            self.set_pause(&mut schedule, paused.then_some(""), now_ms);
        }

        let mut applied = AppliedSchedule::default();
        applied.changed = former.as_ref() != Some(&schedule);
        if applied.changed {
            if !self.commit(&mut schedule, &entry, Some(Author::new(&self.by, now_ms))).await? {
                return Ok(None);
            }
            self.reporter.changed(APPLIED_EVENT, &spec.name, &self.by);
        }
        applied.schedule = view::details(schedule, now_ms);
        Ok(Some(applied))
    }

    async fn try_set_pause(
        &self,
        name: &str,
        note: Option<&str>,
        now_ms: i64,
    ) -> Result<Option<ScheduleView>, ScheduleError> {
        let (mut schedule, entry) = store::read(&self.store(), name).await?;
        let ends_backfill = note.is_some() && schedule.runs.backfill.is_some();
        if schedule.pause.as_ref().map(|pause| &*pause.note) != note || ends_backfill {
            self.set_pause(&mut schedule, note, now_ms);
            if !self.commit(&mut schedule, &entry, Some(Author::new(&self.by, now_ms))).await? {
                return Ok(None);
            }
            self.reporter.changed(if note.is_some() { PAUSED_EVENT } else { RESUMED_EVENT }, name, &self.by);
        }
        Ok(Some(view::details(schedule, now_ms)))
    }

    /// Pauses a schedule with a note, or resumes it.
    fn set_pause(&self, schedule: &mut StoredSchedule, note: Option<&str>, now_ms: i64) {
        match note {
            Some(_) => {
                let reason = "the schedule was paused";
                schedule.runs.skip_waiting(&schedule.spec, 0, reason, now_ms);
                schedule.runs.end_backfill(&schedule.spec, reason, now_ms);
            }
            None => schedule.runs.continue_from(now_ms),
        }
        schedule.pause = note.map(|note| {
            let mut pause = SchedulePause::default();
            pause.by = self.by.to_string();
            pause.at_ms = now_ms;
            pause.note = note.to_owned();
            pause
        });
    }

    /// Returns the run, and whether it is queued behind another one.
    async fn try_trigger(&self, name: &str, now_ms: i64) -> Result<Option<(ScheduleRun, bool)>, ScheduleError> {
        let (mut schedule, entry) = store::read(&self.store(), name).await?;
        round::update_running(self.targets(), &mut schedule).await?;
        let StoredSchedule { spec, runs, .. } = &mut schedule;
        if let Some(reason) = runs.overlap(spec).or_else(|| runs.overflow()) {
            return Err(ScheduleError::Overlap { name: name.to_owned(), reason });
        }
        let trigger = Trigger { by: self.by.to_string(), nonce: tiebeam_world::random() as u32 };
        let run = DueRun { trigger: Some(trigger), ..DueRun::at(now_ms) };
        let result = (run.view(spec, RunOutcome::Waiting, None, now_ms), runs.would_queue(spec));
        runs.enqueue(spec, run, now_ms);
        Ok(self.commit(&mut schedule, &entry, None).await?.then_some(result))
    }

    async fn try_backfill(
        &self,
        name: &str,
        from: &str,
        until: Option<&str>,
        now_ms: i64,
    ) -> Result<Option<ScheduleView>, ScheduleError> {
        let (mut schedule, entry) = store::read(&self.store(), name).await?;
        let backfill = Backfill::new(&Timetable::new(&schedule.spec)?, from, until, now_ms)?;
        if schedule.runs.backfill.replace(backfill).is_some() {
            return Err(ScheduleError::Backfilling(name.to_owned()));
        }
        let is_stored = self.commit(&mut schedule, &entry, None).await?;
        Ok(is_stored.then(|| view::details(schedule, now_ms)))
    }

    /// Returns none if the schedule can't be read.
    async fn wait_for_outcome(&self, name: &str, id: &str) -> Option<ScheduleRun> {
        loop {
            tiebeam_world::sleep(RETRY_PAUSE).await;
            let (schedule, _) = store::read(&self.store(), name).await.ok()?;
            if let Some(run) = schedule.runs.recent.into_iter().find(|run| run.id == id) {
                return Some(run);
            }
        }
    }
}

impl fmt::Debug for Schedules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedules").finish_non_exhaustive()
    }
}
