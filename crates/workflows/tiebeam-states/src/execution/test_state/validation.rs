//! Checks the mocked result of a tested state as its `fieldValidationMode` says.

use super::request::invalid;
use super::{StateTest, TestStateError};
use crate::definition::{Resource, StateKind};
use crate::service_models::ServiceModels;

impl StateTest {
    /// Checks the mocked result against the API model of the task's service. `mock.fieldValidationMode` is `STRICT`,
    /// `PRESENT`, with which required fields may be missing, or `NONE`. Without a mode, the check is strict if `models`
    /// has the model, and is left out otherwise.
    ///
    /// Only integrations with the API of a service have a model; all other states may have any result.
    ///
    /// # Errors
    /// [`TestStateError`] if the result doesn't fit, or the requested check can't be made.
    pub fn check_mock(&self, models: Option<&ServiceModels>) -> Result<(), TestStateError> {
        let mode = self.validation_mode.as_deref();
        let cannot_check = |reason: &str| match mode {
            Some(mode) => Err(invalid(format!("fieldValidationMode is {mode}, but can only be NONE: {reason}"))),
            None => Ok(()),
        };
        let needs_required = match mode {
            None | Some("STRICT") => true,
            Some("PRESENT") => false,
            Some("NONE") => return Ok(()),
            Some(other) => {
                return Err(invalid(format!("fieldValidationMode is {other:?}, but must be STRICT, PRESENT or NONE")));
            }
        };

        let Some(models) = models else {
            return cannot_check("the API models of AWS aren't known; hint: set tasks.aws_models");
        };
        let (StateKind::Task(task), Some(result)) = (&self.state.kind, &self.mocked_result) else { return Ok(()) };
        let Resource::Service { arn, service, action } = &task.resource else { return Ok(()) };

        // These return the answer of whatever they call.
        let is_proxy =
            matches!((&**service, &**action), ("http" | "apigateway", _) | ("eks", "call" | "runJob" | "runJob.sync"));
        if is_proxy || task.resource.waits_for_token() {
            return Ok(());
        }

        let reply = models.reply(service, action);
        match reply.map_err(|error| invalid(format!("The API model of {arn} can't be read: {error}")))? {
            Some(reply) => reply
                .check(result, needs_required)
                .map_err(|mismatch| invalid(format!("Mock result schema validation error: {mismatch}"))),
            None => cannot_check(&format!("no API model is known for the result of {arn}")),
        }
    }
}
