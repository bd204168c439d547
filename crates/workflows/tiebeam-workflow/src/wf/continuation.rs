//! Lets code run without an end, by beginning again with an empty journal.

use bytes::Bytes;
use serde::Serialize;
use tiebeam_wire::ClusterVersion;

use super::Wf;
use crate::limits::INPUT_BYTES_MAX;
use crate::typed::json;

/// Why an instance can't continue as new.
#[derive(Debug, thiserror::Error)]
enum ContinueError {
    #[error("this needs cluster version 4; hint: run tiebeam upgrade finalize, then retry it")]
    NeedsVersion4,
    #[error("input has {bytes} bytes, more than the limit of {INPUT_BYTES_MAX}")]
    InputTooLarge { bytes: usize },
    #[error("input doesn't fit the workflow: {0}")]
    UnreadableInput(json::DecodeError),
    #[error("an instance has at most {} runs", u32::MAX)]
    TooManyRuns,
}

impl Wf {
    /// Ends this run of the function, and calls it again with `input` and an empty history. Never returns.
    ///
    /// That is one commit. The instance keeps its id, its attributes and its unread signals.
    /// Queries get this run's answers until the next run gives others. This run's history and compensations are
    /// dropped, as are its steps in progress; its children continue.
    ///
    /// The instance is stuck if `input` doesn't fit the function or exceeds 256 KiB as JSON, or if the
    /// cluster's version is below 4.
    ///
    /// ```
    /// # use tiebeam_workflow::typed::Signal;
    /// # use tiebeam_workflow::{Wf, WorkflowError};
    /// # const ADD: Signal<u64> = Signal::new("add");
    /// async fn meter(wf: Wf, mut total: u64) -> Result<(), WorkflowError> {
    ///     for _ in 0..100 {
    ///         total += wf.receive(&ADD).await;
    ///     }
    ///     wf.continue_as_new(&total).await
    /// }
    /// ```
    pub async fn continue_as_new<T>(&self, input: &impl Serialize) -> T {
        let input = json::encode(input).map_err(|why| format!("code can't continue as new: {why}"));
        self.continue_with_json(self.or_halt(input).await).await
    }

    pub(super) async fn continue_with_json<T>(&self, input: Bytes) -> T {
        let requested = self.request_next_run(input);
        self.or_halt(requested.map_err(|why| format!("code can't continue as new: {why}"))).await;
        std::future::pending().await
    }

    /// Returns 1, plus the number of times that the instance has [continued as new](Wf::continue_as_new).
    #[must_use]
    pub fn run_number(&self) -> u32 {
        self.run.number
    }

    fn request_next_run(&self, input: Bytes) -> Result<(), ContinueError> {
        if self.run.cluster_version() < ClusterVersion::V4 {
            return Err(ContinueError::NeedsVersion4);
        }
        if input.len() > INPUT_BYTES_MAX {
            return Err(ContinueError::InputTooLarge { bytes: input.len() });
        }

        // After the commit, no corrected code could fix the input.
        let input_check = self.run.state().input_check;
        if let Some(check) = input_check {
            check(&input).map_err(ContinueError::UnreadableInput)?;
        }

        if self.run.number == u32::MAX {
            return Err(ContinueError::TooManyRuns);
        }
        self.run.state().next_input.get_or_insert(input);
        Ok(())
    }
}
