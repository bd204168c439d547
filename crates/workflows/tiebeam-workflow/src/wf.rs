//! The context of workflow code, and the recording of its steps.

mod attempts;
mod attribute;
mod call;
mod child;
mod code;
mod compensate;
mod continuation;
mod drive;
mod fingerprint;
mod foreign;
mod hash_order;
mod inherited;
mod order;
mod patch;
mod result;
mod run;
mod shown;
mod state;
mod step;
mod stream;
mod wait;

use std::fmt;
use std::panic::Location;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::ClusterVersion;

pub use self::call::{TypedStep, Undo};
pub(crate) use self::code::{Code, RunFuture, replay};
pub(crate) use self::drive::{Exit, Write, drive};
pub use self::foreign::{ForeignWf, OpenTurn};
pub(crate) use self::inherited::{StepRequests, has_inherited_result};
pub(crate) use self::result::RESULT_VERSION;
pub(crate) use self::run::{NodeParts, Record, Run, VersionSource};
pub(crate) use self::shown::shown_result;
use self::state::InputCheck;
pub(crate) use self::state::Purpose;
pub use self::step::{Step, StepCall};
pub(crate) use self::wait::query_result_step;
use crate::retry::WorkflowError;
use crate::typed::json;

/// How the error begins with which code fails an instance whose input it can't read. Leaders recognise this text in the
/// records of all releases.
pub(crate) const UNREADABLE_INPUT_PREFIX: &str = "input doesn't fit workflow ";

/// How two of the reasons begin for which a leader offers an instance to other code, before it lets it get stuck.
pub(crate) const UNREADABLE_RESULT_PREFIX: &str = "recorded result of ";
pub(crate) const DEADLY_CODE_PREFIX: &str = "code has crashed or blocked its program ";

/// The context of a running workflow. Code must have all its effects in steps, which survive the loss of a node.
///
/// Effects happen **at least once**: if a node dies before the outcome of an attempt is recorded, the next node repeats
/// the attempt. All attempts of a step have the same idempotency key, `<instance>/<step>/<occurrence>`. Pass it to the
/// service that has the effect. The outcome is recorded exactly once.
#[derive(Clone)]
pub struct Wf {
    run: Arc<Run>,
}

impl fmt::Debug for Wf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wf").field("id", &self.id()).finish_non_exhaustive()
    }
}

impl Wf {
    pub(crate) const fn new(run: Arc<Run>) -> Self {
        Self { run }
    }

    /// Returns the id of the instance.
    #[must_use]
    pub fn id(&self) -> &str {
        self.run.id()
    }

    /// Describes a step; nothing happens before [`Step::run`].
    pub(crate) fn new_step(&self, name: &str) -> Step {
        Step::new(Arc::clone(&self.run), name.to_owned())
    }

    /// Returns the arguments that stand for the input of the step `name`, and for the caller's place in the code.
    #[track_caller]
    fn fingerprint<I: Serialize>(&self, name: &str, input: &I) -> Bytes {
        // Hosts of earlier releases would take a fingerprint for arguments that their code lacks.
        if self.run.cluster_version() < ClusterVersion::V4 {
            return Bytes::new();
        }
        fingerprint::of(input, Location::caller()).unwrap_or_else(|why| {
            self.run.state().halt(format!("input of step {name} can't be written: {why}"));
            Bytes::new()
        })
    }

    /// Writes the JSON for the next step called `name`. Earlier releases recorded steps with NaN, which must replay.
    fn encode_for_step<T: Serialize>(&self, name: &str, value: &T) -> Result<Bytes, String> {
        if self.run.is_next_recorded(name) { json::encode_lossy(value) } else { json::encode(value) }
    }

    /// Notes that the code reads its input as an `I`.
    pub(crate) fn declare_input<I: DeserializeOwned>(&self) {
        let check: InputCheck = |next| json::decode::<I>(next).map(drop);
        self.run.state().input_check = Some(check);
    }

    /// Returns the value, or makes the instance stuck with the error as its reason.
    pub(crate) async fn or_halt<T>(&self, result: Result<T, String>) -> T {
        match result {
            Ok(value) => value,
            Err(reason) => self.run.halt(reason).await,
        }
    }

    /// Fails an instance whose input the code can't read. If it has steps, other code could read it, and those steps
    /// may need compensations that only this other code has. So it is stuck instead.
    pub(crate) async fn refuse_input<T>(&self, reason: String) -> Result<T, WorkflowError> {
        let has_steps = !self.run.state().steps.is_empty();
        if has_steps {
            self.run.halt(format!("code changed: {reason}")).await
        } else {
            Err(WorkflowError::Abort(reason))
        }
    }
}
