//! Runs the schedules on the core that leads `meta`. It reads their changes from its own replica, so it needs no watch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tiebeam_kv::{Keys, KvState, Revision};
use tiebeam_log::Group;
use tiebeam_subsystem::Replicas;
use tiebeam_wire::GroupId;
use tiebeam_world::error_chain;
use tracing::Instrument as _;

use crate::error::ScheduleError;
use crate::round::{self, POLL_INTERVAL};
use crate::schedules::Schedules;
use crate::store::{self, RECORDS, StoredSchedule};

/// The longest pause between a change of the keys and the look for a first schedule.
const STANDBY_PAUSE: Duration = Duration::from_millis(500);

/// How often the scheduler reads the changes and the clock. A timer alone would miss a correction of the clock.
const TICK: Duration = Duration::from_millis(100);

/// The number of schedules on which the scheduler works at a time.
const ROUNDS_MAX: usize = 256;

/// Runs the scheduler whenever this core leads `meta` and there are schedules. Never returns.
pub(crate) async fn run(schedules: Schedules, replicas: Replicas) {
    schedules.reporter.clear();
    let meta = replicas.wait_for::<KvState>(GroupId::META).await;
    let has_schedules = || meta.read(|state| state.list(RECORDS).next().is_some());

    loop {
        if !meta.is_leader() {
            meta.wait_until_leader().await;
        }
        let applied = meta.applied();
        if !has_schedules() {
            meta.applied_past(applied).await;
        }
        tiebeam_world::tick(STANDBY_PAUSE).await;

        let mut agenda = Agenda::default();
        let mut rounds = FuturesUnordered::new();
        while meta.is_leader() && has_schedules() {
            if agenda.seen.is_none() {
                tracing::debug!("this core leads meta and runs the schedules");
            }

            let clock = schedules.context.cluster.clock();
            let now_ms = clock.now_ms();
            agenda.read_changes(&schedules, &meta, now_ms);
            schedules.reporter.set_lag(agenda.lag_ms(now_ms));

            while rounds.len() < ROUNDS_MAX
                && let Some(name) = clock.verified_now_ms().and_then(|now_ms| agenda.take_due(now_ms))
            {
                rounds.push(run_round(&schedules, name));
            }
            tokio::select! {
                biased;
                Some((name, next_ms)) = rounds.next() => agenda.end_round(name, next_ms),
                () = tiebeam_world::sleep(agenda.pause(now_ms)) => {}
            }
        }

        if agenda.seen.is_some() {
            tracing::debug!(is_leader = meta.is_leader(), "scheduler stops, since it doesn't lead or has no schedule");
        }
        schedules.reporter.clear();
    }
}

/// Does a round for a schedule, and returns the time of its next one.
async fn run_round(schedules: &Schedules, name: String) -> (String, Option<i64>) {
    let clock = schedules.context.cluster.clock();
    let round = async {
        let (mut schedule, entry) = store::read(&schedules.store(), &name).await?;
        let former = schedule.clone();
        let now_ms = clock.verified_now_ms().ok_or(ScheduleError::NoTime)?;
        round::run(schedules.targets(), &schedules.context.kv, &mut schedule, now_ms).await?;
        let is_current = schedule == former || schedules.commit(&mut schedule, &entry, None).await?;
        if !is_current {
            tracing::debug!(schedule = name, "schedule was changed during its round, repeating the round");
        }
        Ok(if is_current { round::next_round_ms(&schedule, clock.now_ms()) } else { Some(now_ms) })
    };

    let span = tracing::debug_span!("schedule", schedule = name);
    let next_ms = Box::pin(round).instrument(span).await.unwrap_or_else(|error: ScheduleError| {
        tracing::debug!(schedule = name, error = error_chain(&error), "round of a schedule has failed");
        let waits_for_change = matches!(error, ScheduleError::NotFound(_) | ScheduleError::Damaged(_));
        (!waits_for_change).then(|| clock.now_ms() + POLL_INTERVAL.as_millis() as i64)
    });
    (name, next_ms)
}

/// The time of each schedule's next round. A round that comes too early only reads, so the earlier of two times wins.
#[derive(Default)]
struct Agenda {
    /// The revision up to which the changes are known.
    seen: Option<Revision>,
    by_name: BTreeMap<String, i64>,
    /// The same times, except those of the schedules that are in a round.
    by_time: BTreeSet<(i64, String)>,
    /// The schedules that are in a round, with the time at which that was due.
    in_round: BTreeMap<String, i64>,
}

impl Agenda {
    fn read_changes(&mut self, schedules: &Schedules, meta: &Group<KvState>, now_ms: i64) {
        let (revision, changes): (_, Vec<_>) = meta.read(|state| {
            match self.seen.and_then(|seen| state.changes(&Keys::Prefix(RECORDS.to_owned()), seen).ok()) {
                Some((upto, all)) => {
                    let changes = all.into_iter().flat_map(|commit| commit.changes);
                    (upto, changes.map(|change| (change.key, change.value)).collect())
                }
                None => (state.revision(), state.list(RECORDS).map(|pair| (pair.key, Some(pair.value))).collect()),
            }
        });
        self.seen = Some(revision);

        for (key, value) in changes {
            let name = store::name_of(&key);
            match value.map(|value| StoredSchedule::decode(&key, &value)) {
                Some(Ok(schedule)) => {
                    self.add(name.to_owned(), round::next_round_ms(&schedule, now_ms));
                    schedules.reporter.register(name);
                }
                Some(Err(error)) => tracing::warn!(%error, "schedule doesn't run"),
                None => {
                    self.remove(name);
                    schedules.reporter.forget(name);
                }
            }
        }
    }

    fn add(&mut self, name: String, at_ms: Option<i64>) {
        let Some(at_ms) = self.remove(&name).into_iter().chain(at_ms).min() else { return };
        if !self.in_round.contains_key(&name) {
            self.by_time.insert((at_ms, name.clone()));
        }
        self.by_name.insert(name, at_ms);
    }

    fn remove(&mut self, name: &str) -> Option<i64> {
        let (name, at_ms) = self.by_name.remove_entry(name)?;
        self.by_time.remove(&(at_ms, name));
        Some(at_ms)
    }

    fn take_due(&mut self, now_ms: i64) -> Option<String> {
        let (at_ms, name) = self.by_time.first().filter(|(at_ms, _)| *at_ms <= now_ms)?.clone();
        self.remove(&name);
        self.in_round.insert(name.clone(), at_ms);
        Some(name)
    }

    fn end_round(&mut self, name: String, next_ms: Option<i64>) {
        self.in_round.remove(&name);
        self.add(name, next_ms);
    }

    fn lag_ms(&self, now_ms: i64) -> u64 {
        let oldest = self.by_time.first().map(|(at_ms, _)| at_ms).into_iter().chain(self.in_round.values()).min();
        oldest.map_or(0, |at_ms| (now_ms - at_ms).try_into().unwrap_or(0))
    }

    fn pause(&self, now_ms: i64) -> Duration {
        let next = self.by_time.first().filter(|(at_ms, _)| *at_ms > now_ms);
        next.map_or(TICK, |(at_ms, _)| TICK.min(Duration::from_millis(at_ms.abs_diff(now_ms))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a change during a round is lost, or if a schedule gets two rounds at once.
    #[test]
    fn change_during_a_round_brings_the_next_round_forward() {
        let mut agenda = Agenda::default();
        agenda.add("a".into(), Some(10));
        assert_eq!((agenda.take_due(9), agenda.take_due(10)), (None, Some("a".into())));
        agenda.add("a".into(), Some(11));
        assert_eq!((agenda.take_due(20), agenda.lag_ms(20)), (None, 10));
        agenda.end_round("a".into(), Some(1_000));
        assert_eq!(agenda.take_due(20), Some("a".into()));
        agenda.end_round("a".into(), None);
        assert_eq!((agenda.take_due(i64::MAX), agenda.lag_ms(20)), (None, 0));
    }
}
