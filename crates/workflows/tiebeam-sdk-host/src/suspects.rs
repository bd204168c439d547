//! Finds the work that crashes or blocks a program, so that it doesn't keep all other work from running.
//!
//! All jobs and turns that a program has when it ends are suspects, and each runs alone the next time. If the program
//! ends again and again during the same one, that one fails instead of running.
//!
//! Steps take too long to run alone. A suspect among them waits instead, for a random time that grows with its losses.
//! So the harmless ones finish in the pauses of the deadly one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_durable_code::effects::ActorId;
use tiebeam_durable_code::job::{Input, Job};
use tiebeam_wire::checksum;
use tiebeam_workflow::Backoff;
use tiebeam_world::lock;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::limits::{CRASHES_MAX, STEP_LOSSES_MAX};

const STEP_PAUSE: Backoff = Backoff { first: Duration::from_secs(4), max: Duration::from_secs(60) };

/// The number of suspects at which all are forgotten. A suspect stays if its work goes on at another node.
const SUSPECTS_KEPT: usize = 100_000;

/// A piece of work that is the same whenever it is tried again.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// The first call of a job, by the checksum of its method and arguments.
    Call(ActorId, u32),
    /// The turn of a workflow instance that follows the outcome of this operation, or 0 for the first one.
    Turn(String, u64),
    /// The step that is this operation of a workflow instance.
    Step(String, u64),
}

/// How often each piece of work was lost, with any program on this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suspects(Arc<Mutex<BTreeMap<Work, u32>>>);

/// Lets work into one program. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Admission {
    suspects: Suspects,
    /// A suspect takes this for writing.
    program: Arc<RwLock<()>>,
}

/// Work that a program has. Dropping this without [`Admitted::finish`] counts as its loss.
pub(crate) struct Admitted<'a> {
    suspects: &'a Suspects,
    /// Each with its losses before.
    work: Vec<(Work, u32)>,
    _share: Share<'a>,
}

#[expect(dead_code, reason = "the guards only have to live")]
enum Share<'a> {
    Part(RwLockReadGuard<'a, ()>),
    Whole(RwLockWriteGuard<'a, ()>),
}

impl Work {
    pub(crate) fn of_job(job: &Job) -> Self {
        let of =
            |input: &Input| checksum::extend(checksum::crc32c(input.method.as_bytes()), input.arguments.as_bytes());
        Self::Call(job.actor.clone(), job.inputs.first().map_or(0, of))
    }
}

impl Admission {
    pub(crate) fn new(suspects: Suspects) -> Self {
        Self { suspects, program: Arc::default() }
    }

    pub(crate) fn is_suspect(&self, work: &Work) -> bool {
        lock(&self.suspects.0).contains_key(work)
    }

    /// Returns whether `work` must fail this time. It then gets one more try, since its code may be corrected by then.
    pub(crate) fn take_failure(&self, work: &Work) -> bool {
        let mut suspects = lock(&self.suspects.0);
        let losses_max = if matches!(work, Work::Step(..)) { STEP_LOSSES_MAX } else { CRASHES_MAX };
        let Some(losses) = suspects.get_mut(work).filter(|losses| **losses >= losses_max) else { return false };
        *losses = losses_max - 1;
        true
    }

    /// Returns how long a step waits before it runs. A single loss costs no time, since most are ordinary restarts.
    pub(crate) fn pause_before(&self, step: &Work) -> Duration {
        match lock(&self.suspects.0).get(step) {
            Some(losses @ 2..) => STEP_PAUSE.delay(losses - 2, tiebeam_world::random()),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn note_lost_step(&self, step: &Work) {
        *lock(&self.suspects.0).entry(step.clone()).or_default() += 1;
    }

    pub(crate) fn note_answered_step(&self, step: &Work) {
        lock(&self.suspects.0).remove(step);
    }

    /// Waits until the program may get `work`. If it has a suspect, the program gets nothing else meanwhile.
    pub(crate) async fn admit(&self, work: Vec<Work>) -> Admitted<'_> {
        let share = if work.iter().any(|work| self.is_suspect(work)) {
            tracing::debug!(?work, "a program has ended during this work, so it runs alone");
            Share::Whole(self.program.write().await)
        } else {
            Share::Part(self.program.read().await)
        };

        let suspects = lock(&self.suspects.0);
        let with_losses = |work| {
            let losses = suspects.get(&work).copied().unwrap_or(0);
            (work, losses)
        };
        Admitted { suspects: &self.suspects, work: work.into_iter().map(with_losses).collect(), _share: share }
    }
}

impl Admitted<'_> {
    /// Notes that the program never got the work, as when it had ended during the wait for it.
    pub(crate) fn withdraw(mut self) {
        self.work.clear();
    }

    /// Notes that the program has answered in time.
    pub(crate) fn finish(mut self) {
        let mut suspects = lock(&self.suspects.0);
        for (work, _) in self.work.drain(..) {
            suspects.remove(&work);
        }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut suspects = lock(&self.suspects.0);
        if suspects.len() >= SUSPECTS_KEPT {
            suspects.clear();
        }

        // A program that hangs may get the same work several times, and loses it only once.
        for (work, before) in self.work.drain(..) {
            let losses = suspects.entry(work).or_default();
            *losses = (*losses).max(before + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn turn(operation: u64) -> Work {
        Work::Turn("i".to_owned(), operation)
    }

    #[tokio::test]
    async fn work_fails_after_three_losses_in_a_row_and_then_gets_one_more_try() {
        let admission = Admission::new(Suspects::default());
        for _ in 0..CRASHES_MAX {
            assert!(!admission.take_failure(&turn(1)));
            drop(admission.admit(vec![turn(1)]).await);
        }
        assert_eq!([(); 2].map(|()| admission.take_failure(&turn(1))), [true, false]);

        admission.admit(vec![turn(1)]).await.finish();
        assert!(!admission.is_suspect(&turn(1)));
    }

    #[tokio::test]
    async fn work_that_one_program_had_several_times_is_lost_once_and_then_runs_alone() {
        let admission = Admission::new(Suspects::default());
        drop(futures::future::join_all((0..5).map(|_| admission.admit(vec![turn(1)]))).await);
        assert!(!admission.take_failure(&turn(1)));

        let _alone = admission.admit(vec![turn(1)]).await;
        assert!(admission.admit(vec![turn(2)]).now_or_never().is_none());
    }
}
