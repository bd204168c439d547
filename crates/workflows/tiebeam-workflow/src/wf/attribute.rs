//! Sets the attributes by which an instance is found.

use super::Wf;
use crate::retry::{Retry, StepError, WorkflowError};
use crate::search::Attributes;

/// The name of the step that sets an attribute. Its arguments are the attribute's name.
const STEP: &str = "tiebeam.attribute";

/// The beginnings of the names that Tiebeam itself sets.
const RESERVED: [&str; 2] = ["tiebeam.", "aws."];

impl Wf {
    /// Sets an attribute of this instance, by which [`Workflows::search`](crate::Workflows::search) finds it. An empty
    /// value removes the attribute. This is a step, so adding it to code that instances have passed needs a patch.
    ///
    /// # Errors
    /// [`WorkflowError::Step`] if the name begins with `tiebeam.` or `aws.`, a limit of attributes is exceeded, or the
    /// cluster's version is below 3.
    pub async fn set_attribute(&self, name: &str, value: impl Into<String>) -> Result<(), WorkflowError> {
        let attributes = Attributes::from([(name.to_owned(), value.into())]);
        let work = |_| async {
            if let Some(prefix) = RESERVED.iter().find(|prefix| name.starts_with(**prefix)) {
                return Err(StepError::Permanent(format!("attribute {name} can't be set: {prefix}* is reserved")));
            }
            let none = || StepError::Permanent("this node has no client of workflows".to_owned());
            match self.run.workflows().ok_or_else(none)?.set_attributes(self.id(), attributes.clone()).await {
                // The result shows the attribute in the history.
                Ok(()) => Ok(attributes.clone()),
                Err(error) if error.is_retryable() => Err(StepError::Transient(error.to_string())),
                Err(error) => Err(StepError::Permanent(error.to_string())),
            }
        };
        // An outage of the instance's own partition must not fail it.
        self.new_step(STEP).args(name.to_owned()).retry(Retry::attempts(u32::MAX)).run(work).await.map(drop)
    }
}
