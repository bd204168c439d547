//! Lets changed code tell old instances from new ones. A patch is recorded as a step with a reserved name.

use bytes::Bytes;
use tiebeam_wire::codec;

use super::Wf;
use super::result::RESULT_VERSION;
use super::state::{Claim, DEPRECATED_PATCH_PREFIX, PATCH_PREFIX, StepDeclaration, StepKind};
use crate::event::StepId;

impl Wf {
    /// Returns whether this instance takes the new path of the change `name`: `false` if it came past this point with
    /// older code, otherwise `true`. An instance always gets the same answer for a name, also in a loop.
    ///
    /// ```
    /// # use tiebeam_workflow::{Wf, WorkflowError};
    /// # async fn order(wf: Wf) -> Result<(), WorkflowError> {
    /// if wf.patched("fraud-check") {
    ///     wf.call_with("check", (), async |_, ()| Ok(())).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A node whose code doesn't know the patch leaves an instance that took the new path alone, so that it continues
    /// when a node with newer code gets it.
    #[must_use]
    pub fn patched(&self, name: &str) -> bool {
        self.patch(name, PATCH_PREFIX)
    }

    /// Replaces [`Wf::patched`] once no instance takes the old path, and that path is removed. The call can be deleted
    /// when all instances that started before it was deployed have ended.
    pub fn deprecate_patch(&self, name: &str) {
        self.patch(name, DEPRECATED_PATCH_PREFIX);
    }

    /// Decides on the patch `name`. If it is new, it is recorded with `prefix`.
    fn patch(&self, name: &str, prefix: &str) -> bool {
        let marker = StepId { name: format!("{PATCH_PREFIX}{name}"), occurrence: 1 };
        let marker = {
            let mut state = self.run.state();
            if let Some(is_patched) = state.patches.get(name) {
                return *is_patched;
            }
            let marker = if state.steps.contains_key(&marker) {
                Some(marker.name)
            } else {
                state.is_past_journal().then(|| format!("{prefix}{name}"))
            };
            state.patches.insert(name.to_owned(), marker.is_some());
            marker
        };
        let Some(marker) = marker else { return false };

        let declared = StepDeclaration { kind: StepKind::Wait, compensation: None, args: Bytes::new() };
        if let (step, Claim::Started { .. }) = self.run.claim(marker, declared) {
            self.run.record_completion(step, 1, codec::encode(RESULT_VERSION, &Bytes::new()).into());
        }
        true
    }
}
