//! The parts of a run that a proxy needs, which stands for code in another process.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::run::Run;
use super::state::PATCH_PREFIX;
use super::step::Step;
use super::wait::SignalCheck;
use super::{DEADLY_CODE_PREFIX, UNREADABLE_INPUT_PREFIX, UNREADABLE_RESULT_PREFIX, Wf, fingerprint, result};
use crate::child::ChildWorkflow;
use crate::retry::{Retry, StepError, WorkflowError};

/// The context of a workflow whose code runs in another process. Values are JSON, and places look like `app.py:12`.
#[derive(Clone, Debug)]
pub struct ForeignWf(Wf);

/// Tells the engine that the code computes, until it is dropped.
///
/// The engine takes pending code for code that waits. It would hand out the next outcome, declare the replay finished,
/// begin a cancellation, or put the instance to sleep. While a turn is open, it does none of that.
#[derive(Debug)]
pub struct OpenTurn(Arc<Run>);

impl ForeignWf {
    /// Wraps the context that a registered function gets.
    #[must_use]
    pub const fn new(wf: Wf) -> Self {
        Self(wf)
    }

    /// Returns the context, for the operations that need nothing special.
    #[must_use]
    pub const fn wf(&self) -> &Wf {
        &self.0
    }

    /// Opens a turn. Poll no other operation until it is closed, or their outcomes may be recorded in another order
    /// than the code gets them.
    #[must_use]
    pub fn open_turn(&self) -> OpenTurn {
        self.0.run.state().open_turns += 1;
        OpenTurn(Arc::clone(&self.0.run))
    }

    /// Returns whether a turn is open.
    #[must_use]
    pub fn is_in_turn(&self) -> bool {
        self.0.run.is_in_turn()
    }

    /// Lets the engine record the outcomes so far, although the open turn will never end. Otherwise a turn that crashes
    /// its process would repeat the step before it each time.
    pub fn lose_turn(&self) {
        self.0.run.state().has_lost_turn = true;
    }

    /// Returns the patches that the journal has. Ask before the first operation.
    #[must_use]
    pub fn recorded_patches(&self) -> Vec<String> {
        let state = self.0.run.state();
        let patches = state.steps.keys().filter_map(|step| step.name.strip_prefix(PATCH_PREFIX));
        patches.chain(state.patches.keys().map(String::as_str)).map(str::to_owned).collect()
    }

    /// Returns whether the code has come further than any run before it, so that it gets new patches.
    #[must_use]
    pub fn is_past_journal(&self) -> bool {
        self.0.run.state().is_past_journal()
    }

    /// Returns how often a compensation has made the instance stuck. This is the same throughout a run.
    #[must_use]
    pub fn given_up_compensations(&self) -> u32 {
        self.0.run.state().given_up_compensations
    }

    /// Notes the place of the next operation, for the case that the code differs from the journal.
    pub fn note_place(&self, place: &str) {
        let mut state = self.0.run.state();
        if state.first_new_step.is_none() {
            state.place = Some(place.to_owned());
        }
    }

    /// Describes a step with the fingerprint of `input`.
    pub fn step(&self, name: &str, input: &str, place: &str) -> Step {
        self.0.new_step(name).args(self.fingerprint(name, input, place))
    }

    /// Gives a step a compensation, which gets the step's key and its result.
    pub fn compensate(
        step: Step,
        retry: Option<Retry>,
        undo: impl Fn(String, Option<Bytes>) -> BoxFuture<'static, Result<(), StepError>> + Send + Sync + 'static,
    ) -> Step {
        step.compensated_by(retry, move |key, recorded| {
            undo(key, recorded.and_then(|bytes| result::decode(bytes).ok()))
        })
    }

    /// As [`Wf::sleep_until`], for a time in milliseconds since 1970.
    pub async fn sleep_until(&self, until_ms: i64, place: &str) {
        self.0.sleep_until_ms(until_ms, self.fingerprint("sleep until", &until_ms.to_string(), place)).await;
    }

    /// As [`Wf::receive`]. A recorded payload isn't checked again.
    pub async fn receive(&self, name: &str, check: &SignalCheck<'_>) -> Bytes {
        self.0.take_signal(name, check).await
    }

    /// As [`Wf::call_child`], with the fingerprint of `input`.
    ///
    /// # Errors
    /// As that.
    pub async fn child(&self, child: ChildWorkflow, input: &str, place: &str) -> Result<Bytes, WorkflowError> {
        let name = child.name().to_owned();
        let args = self.fingerprint(&name, input, place);
        self.0.child_step(&name, child, args).await
    }

    /// As [`Wf::continue_as_new`].
    pub async fn continue_as_new<T>(&self, input: Bytes) -> T {
        self.0.continue_with_json(input).await
    }

    /// Fails an instance whose input the code of `workflow` can't read, unless other code can.
    ///
    /// # Errors
    /// Always, if it returns.
    pub async fn refuse_input<T>(&self, workflow: &str, why: &str) -> Result<T, WorkflowError> {
        self.0.refuse_input(format!("{UNREADABLE_INPUT_PREFIX}{workflow}: {why}")).await
    }

    /// Makes the instance stuck because the code can't read the result of `what`, unless other code can.
    pub async fn refuse_result<T>(&self, what: &str) -> T {
        self.halt(format!("{UNREADABLE_RESULT_PREFIX}{what}")).await
    }

    /// Makes the instance stuck because its code keeps ending its process, unless other code doesn't.
    pub async fn refuse_deadly_code<T>(&self, details: &str) -> T {
        self.halt(format!("{DEADLY_CODE_PREFIX}{details}")).await
    }

    /// Makes the instance stuck.
    pub async fn halt<T>(&self, reason: String) -> T {
        self.0.run.halt(reason).await
    }

    fn fingerprint(&self, name: &str, input: &str, place: &str) -> Bytes {
        fingerprint::of_json(input, place).unwrap_or_else(|why| {
            self.0.run.state().halt(format!("input of step {name} at {place} can't be read: {why}"));
            Bytes::new()
        })
    }
}

impl Drop for OpenTurn {
    fn drop(&mut self) {
        self.0.state().open_turns -= 1;
    }
}
