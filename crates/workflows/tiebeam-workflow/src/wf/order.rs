//! Returns recorded outcomes to the code in the order in which they happened.
//!
//! If each recorded step returned at once, the first branch of a race would win before the others had asked for their
//! steps, and concurrent branches would ask for steps of the same name in another order than they first did. So a step
//! that overlapped with others waits on replay, too. Whenever the code can't continue, the earliest outcome is
//! released.
//!
//! New outcomes wait in the same way before they are recorded. Otherwise the first run could take several at once, and
//! ask for the next steps in another order than a replay does.

use std::collections::BTreeMap;
use std::task::{Poll, Waker};

use crate::event::StepId;

/// The order of the outcomes of steps that overlapped with others.
#[derive(Default)]
pub(super) struct ReplayOrder {
    /// The step that started last, unless the journal has an event of another step after that start.
    undisturbed: Option<StepId>,
    /// The turn of each recorded outcome.
    turns: BTreeMap<StepId, usize>,
    last_turn: usize,
    /// The outcomes that the code waits for, by turn.
    waiting: BTreeMap<usize, Waker>,
}

/// The source of an outcome.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Journal,
    /// It isn't recorded yet.
    ThisRun,
}

impl ReplayOrder {
    /// Notes the first start of a step.
    pub(super) fn started(&mut self, step: &StepId) {
        self.undisturbed = Some(step.clone());
    }

    /// Notes the outcome of a step in the journal.
    pub(super) fn ended(&mut self, step: &StepId) {
        if let Some(turn) = self.new_turn(step) {
            self.turns.insert(step.clone(), turn);
        }
    }

    /// Makes the outcome of `step` wait, and returns its turn. Returns `None` if the code may have it at once.
    pub(super) fn enqueue(&mut self, step: &StepId, origin: Origin) -> Option<usize> {
        let turn = match origin {
            Origin::Journal => *self.turns.get(step)?,
            Origin::ThisRun => self.new_turn(step)?,
        };
        self.waiting.insert(turn, Waker::noop().clone());
        Some(turn)
    }

    fn new_turn(&mut self, step: &StepId) -> Option<usize> {
        self.last_turn += 1;
        (self.undisturbed.take().as_ref() != Some(step)).then_some(self.last_turn)
    }

    /// Returns whether `turn` was released. Otherwise `waker` is woken when it is.
    pub(super) fn poll(&mut self, turn: usize, waker: &Waker) -> Poll<()> {
        let Some(registered) = self.waiting.get_mut(&turn) else { return Poll::Ready(()) };
        registered.clone_from(waker);
        Poll::Pending
    }

    /// Removes an outcome for which the code doesn't wait any more.
    pub(super) fn remove(&mut self, turn: usize) {
        self.waiting.remove(&turn);
    }

    /// Releases the earliest outcome that the code waits for. Returns whether there was one.
    pub(super) fn release_next(&mut self) -> bool {
        let Some((_, waker)) = self.waiting.pop_first() else { return false };
        // No new outcome may come before this one.
        self.undisturbed = None;
        waker.wake();
        true
    }
}
