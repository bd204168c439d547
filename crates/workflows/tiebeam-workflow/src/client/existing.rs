//! Tells the repetition of a start from a start under the id of another workflow.

use std::time::Duration;

use tiebeam_log::ClientError;

use super::{Workflows, WorkflowsError};
use crate::command::{Refusal, Reply};
use crate::query::CODE_VERSION;

impl Workflows {
    /// Returns the `reply` to a start of `definition` as `id`, or a refusal if that has found an instance of another
    /// workflow. `version` is 0 for code. Each reply to a start must pass through here.
    ///
    /// The partition compares only ids. Comparing the rest here works with the leaders of all releases.
    pub(super) async fn check_existing(
        &self,
        id: &str,
        definition: &str,
        version: u32,
        reply: Reply,
    ) -> Result<Reply, WorkflowsError> {
        if !matches!(reply, Reply::AlreadyStarted { .. }) {
            return Ok(reply);
        }
        let Some(existing) = self.details(id).await? else {
            let partition = self.partition_of(id);
            let last = format!("an earlier instance {id:?} was removed during the start");
            let source = ClientError { group: self.routes[partition as usize].group, waited: Duration::ZERO, last };
            return Err(WorkflowsError::Client { partition, source });
        };
        let is_code = existing.is_code();
        let is_same = existing.view.definition == definition && is_code == (version == CODE_VERSION);
        // Release 0.1.0 didn't keep the definitions of finished instances.
        if is_same || existing.view.definition.is_empty() {
            return Ok(reply);
        }
        Ok(Reply::Refused(Refusal::IdTaken { definition: existing.view.definition, is_code }))
    }
}
