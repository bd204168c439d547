//! Checks commands against the limits. That of reasons for ending an instance is missing here, because it depends on
//! the version of the command.

use crate::command::{Message, Refusal, TaskReport};
use crate::event::Event;
use crate::limits::{
    ACTIVITY_NAME_BYTES_MAX, ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, CAUSE_BYTES_MAX, DEFINITION_BYTES_MAX,
    DEFINITION_NAME_BYTES_MAX, ERROR_BYTES_MAX, NAME_BYTES_MAX, RESULT_BYTES_MAX, STEP_BYTES_MAX, TASK_TOKEN_BYTES_MAX,
};
use crate::search::Attributes;

pub(super) fn check_attributes(attributes: &Attributes) -> Result<(), Refusal> {
    // The partition adds these by itself, which must not make later changes fail.
    if attributes.keys().filter(|name| !name.starts_with("tiebeam.")).count() > ATTRIBUTES_MAX
        || attributes.len() > 2 * ATTRIBUTES_MAX
    {
        return Err(Refusal::TooManyAttributes { limit: ATTRIBUTES_MAX as u64 });
    }
    attributes.iter().try_for_each(|(name, value)| {
        check_size("attribute name", name.len(), 1, NAME_BYTES_MAX)?;
        check_size(&format!("attribute {name}"), value.len(), 1, ATTRIBUTE_VALUE_BYTES_MAX)
    })
}

pub(super) fn check_definition(name: &str, source: &str) -> Result<(), Refusal> {
    check_size("definition name", name.len(), 1, DEFINITION_NAME_BYTES_MAX)?;
    check_size("definition", source.len(), 1, DEFINITION_BYTES_MAX)
}

pub(super) fn check_size(what: &str, size: usize, min: usize, max: usize) -> Result<(), Refusal> {
    if (min..=max).contains(&size) {
        return Ok(());
    }
    Err(size_refusal(what, size, min, max))
}

pub(super) fn size_refusal(what: &str, size: usize, min: usize, max: usize) -> Refusal {
    Refusal::Size { what: what.to_owned(), size: size as u64, min: min as u64, max: max as u64 }
}

pub(super) fn check_events(events: &[Event], step_error_bytes_max: usize) -> Result<(), Refusal> {
    let last_index = events.len().checked_sub(1).ok_or(Refusal::Shape)?;
    for (index, event) in events.iter().enumerate() {
        if (event.is_end() && index != last_index) || matches!(event, Event::Resumed | Event::Retried { .. }) {
            return Err(Refusal::Shape);
        }

        match event {
            Event::StepStarted { step, args, .. } => check_size("step name", step.name.len(), 1, NAME_BYTES_MAX)
                .and_then(|()| check_size("step arguments", args.len(), 0, STEP_BYTES_MAX))?,
            Event::StepCompleted { result, .. } => check_size("step result", result.len(), 0, STEP_BYTES_MAX)?,
            Event::Completed { result } => check_size("result", result.len(), 0, RESULT_BYTES_MAX)?,
            Event::StepFailed { error, .. } => check_size("error", error.len(), 0, step_error_bytes_max)?,
            Event::Compensated { error } | Event::Failed { error } => {
                check_size("error", error.len(), 0, ERROR_BYTES_MAX)?;
            }
            Event::Stuck { reason } => check_size("reason", reason.len(), 0, ERROR_BYTES_MAX)?,
            Event::TaskSucceeded { output, .. } => check_size("task output", output.len(), 1, STEP_BYTES_MAX)?,
            Event::TaskFailed { error, cause, .. } => check_size("task error", error.len(), 0, ERROR_BYTES_MAX)
                .and_then(|()| check_size("task cause", cause.len(), 0, CAUSE_BYTES_MAX))?,
            Event::TaskAwaited { token, activity, input, .. } => {
                check_size("task token", token.len(), 1, TASK_TOKEN_BYTES_MAX)
                    .and_then(|()| check_size("activity", activity.len(), 0, ACTIVITY_NAME_BYTES_MAX))
                    .and_then(|()| check_size("task input", input.len(), 0, STEP_BYTES_MAX))?
            }
            Event::TaskStarted { worker, .. } => check_size("worker", worker.len(), 0, NAME_BYTES_MAX)?,
            Event::TaskSubmitted { output, .. } => check_size("task output", output.len(), 1, STEP_BYTES_MAX)?,
            Event::CompensationStarted { .. }
            | Event::CompensationCompleted { .. }
            | Event::CancelRequested { .. }
            | Event::Cancelled { .. }
            | Event::Resumed
            | Event::ExecutionStarted { .. }
            | Event::TimerFired { .. }
            | Event::TasksRestarted { .. }
            | Event::TaskDropped { .. }
            | Event::TaskHeartbeat { .. }
            | Event::Retried { .. } => {}
        }
    }
    Ok(())
}

pub(super) fn check_message(message: &Message) -> Result<(), Refusal> {
    match message {
        Message::Signal { name, payload } => check_size("signal name", name.len(), 1, NAME_BYTES_MAX)
            .and_then(|()| check_size("signal payload", payload.len(), 0, STEP_BYTES_MAX)),
        Message::TakeTask { worker, .. } => check_size("worker", worker.len(), 0, NAME_BYTES_MAX),
        Message::Cancel { .. } | Message::ReportTask { report: TaskReport::Alive, .. } => Ok(()),
        Message::ReportTask { report: TaskReport::Succeeded { output }, .. } => {
            check_size("task output", output.len(), 1, STEP_BYTES_MAX)
        }
        Message::ReportTask { report: TaskReport::Failed { error, cause }, .. } => {
            check_size("task error", error.len(), 0, ERROR_BYTES_MAX)
                .and_then(|()| check_size("task cause", cause.len(), 0, CAUSE_BYTES_MAX))
        }
    }
}
