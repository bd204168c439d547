//! Tasks that end when their outcome is reported: by a worker that took the task of an activity, or by the service that
//! was called with the task's token.

use std::collections::BTreeSet;

use bytes::Bytes;
use tiebeam_states::definition::Resource;
use tiebeam_states::execution::{CallbackTarget, Execution, TaskId, TaskRequest, TimerId};

use super::{Runner, task_outcome_event};
use crate::binding;
use crate::command::{Message, TaskReport};
use crate::event::Event;
use crate::execution::parse;
use crate::partition::Received;
use crate::task::{TASK_NOT_SENT, activity_name, is_task_outcome};

/// How the engine treats a message about a task.
enum ReportAction {
    /// The message is recorded as this event.
    Record(Event),
    /// The message is the outcome of a task that pauses until this timer. It stays in the inbox for the next attempt,
    /// which begins at once and ends before its request is sent.
    EndPause(TimerId),
    /// The message stays in the inbox, because it may matter later.
    Defer,
    /// The execution doesn't wait for the task any more, so the message is dropped.
    Discard,
}

impl Runner {
    /// Records which compensation runs, and which tasks wait for a report, so that workers and reports find them. A
    /// task is called only after that.
    pub(super) fn record_status_events(&mut self) {
        if self.unwritten.is_empty() {
            self.at_ms = self.clock.now_ms();
        }
        let now = self.execution.compensating_step();
        let term = self.term;
        if now != self.compensating_step {
            let before = std::mem::replace(&mut self.compensating_step, now.clone());
            let ended = before.map(|step| Event::CompensationCompleted { step });
            let begun = now.map(|step| Event::CompensationStarted { step, term });
            ended.into_iter().chain(begun).for_each(|event| self.buffer_event(event));
        }
        if self.execution.outcome().is_none() {
            self.record_awaited_tasks();
        }
    }

    fn record_awaited_tasks(&mut self) {
        let tasks = self.execution.tasks();
        let earlier = self.execution.interpreter().map(Execution::earlier_callbacks).unwrap_or_default();
        let is_gone = |task: &u64| !tasks.contains_key(&TaskId(*task)) && !earlier.contains_key(&TaskId(*task));
        let gone: Vec<u64> = self.awaited.iter().map(|(task, _)| task).filter(is_gone).collect();
        let is_new = |request: &&TaskRequest| {
            let is_awaited = request.resource.waits_for_token() || activity_name(&request.resource).is_some();
            is_awaited && self.awaited.get(request.id.0).is_none()
        };
        let mut new: Vec<Event> = tasks.values().filter(is_new).map(awaited).collect();

        // The token of an earlier attempt stays valid, but no worker may take that attempt any more.
        for (TaskId(task), token) in earlier {
            if self.awaited.get(task).is_none_or(|awaited| !awaited.activity.is_empty()) {
                let token = token.to_owned();
                new.push(Event::TaskAwaited { task, token, activity: String::new(), input: Bytes::new() });
            }
        }

        let gone = gone.into_iter().map(|task| Event::TaskDropped { task });
        gone.chain(new).for_each(|event| self.buffer_event(event));
    }

    /// Returns the next report about a task as an event. `due_ms` is the time of a timer that is due: reports from
    /// before that time come first.
    pub(super) fn next_report(&mut self, due_ms: Option<i64>) -> Option<Event> {
        let mut found = None;
        let mut handled = Vec::new();
        for Received { number, message, .. } in self.inbox.borrow().messages() {
            if self.handled_messages.contains(number) {
                continue;
            }
            match self.classify_report(message, due_ms) {
                Some(ReportAction::Record(event)) => {
                    found = Some(event);
                    handled.push(*number);
                    break;
                }
                Some(ReportAction::EndPause(TimerId(timer))) => {
                    tracing::debug!(instance = self.id, "callback was reported between two attempts, ending the pause");
                    found = Some(Event::TimerFired { timer });
                    break;
                }
                Some(ReportAction::Discard) => handled.push(*number),
                Some(ReportAction::Defer) | None => {}
            }
        }

        for number in handled {
            self.handled_messages.insert(number);
            self.received.push(number);
        }
        found
    }

    /// Drops the heartbeats of tasks that have ended. A map may have thousands of both, so this is one pass over each.
    pub(super) fn discard_obsolete_heartbeats(&mut self) {
        let inbox = self.inbox.borrow();
        if inbox.messages().is_empty() {
            return;
        }
        let tokens: BTreeSet<&str> = self.awaited.iter().map(|(_, task)| task.token.as_str()).collect();
        for Received { number, message, .. } in inbox.messages() {
            if let Message::ReportTask { token, report: TaskReport::Alive, .. } = message
                && !tokens.contains(token.as_str())
                && self.handled_messages.insert(*number)
            {
                self.received.push(*number);
            }
        }
    }

    /// Returns how to treat a message, or `None` if it isn't about a task.
    fn classify_report(&self, message: &Message, due_ms: Option<i64>) -> Option<ReportAction> {
        let (task, event) = match message {
            // Compensations can't be cancelled.
            Message::Cancel { .. } if self.compensating_step.is_some() => return Some(ReportAction::Discard),
            Message::Cancel { .. } | Message::Signal { .. } => return None,
            Message::TakeTask { task, worker } => {
                (Some(*task), Event::TaskStarted { task: *task, worker: worker.clone() })
            }
            // A heartbeat is recorded only when a timer is due. Otherwise a task that runs for days would fill the
            // journal.
            Message::ReportTask { report: TaskReport::Alive, .. } if due_ms.is_none() => {
                return Some(ReportAction::Defer);
            }
            Message::ReportTask { token, at_ms, report } => {
                // The report came after the timer, which is handled first and may end the task.
                if due_ms.is_some_and(|due_ms| *at_ms > due_ms) {
                    return Some(ReportAction::Defer);
                }

                let task = match self.report_target(token) {
                    Some(CallbackTarget::Attempt(TaskId(task))) => Some(task),
                    Some(CallbackTarget::NextAttempt(timer)) if is_task_outcome(report) => {
                        return Some(ReportAction::EndPause(timer));
                    }
                    None if self.execution.interpreter().is_some_and(|execution| execution.expects_callback(token)) => {
                        return Some(ReportAction::Defer);
                    }
                    _ => None,
                };
                let number = task.unwrap_or_default();
                let event = match report {
                    TaskReport::Alive => Event::TaskHeartbeat { task: number, at_ms: *at_ms },
                    TaskReport::Succeeded { output } => self.reported_success(TaskId(number), output),
                    // The execution still needs the task, so it is offered again like a new one.
                    TaskReport::Failed { error, .. } if error == TASK_NOT_SENT => Event::TaskDropped { task: number },
                    TaskReport::Failed { error, cause } => {
                        Event::TaskFailed { task: number, error: error.clone(), cause: cause.clone() }
                    }
                };
                (task, event)
            }
        };

        // A task that the execution has abandoned stays in the journal until the next record.
        let is_awaited = task.is_some_and(|task| self.execution.tasks().contains_key(&TaskId(task)));
        Some(if is_awaited { ReportAction::Record(event) } else { ReportAction::Discard })
    }

    /// Returns the attempt for which a report with `token` counts. The token may be that of an earlier attempt.
    fn report_target(&self, token: &str) -> Option<CallbackTarget> {
        match self.awaited.find(token).map(TaskId) {
            Some(task) if self.execution.tasks().contains_key(&task) => Some(CallbackTarget::Attempt(task)),
            _ => self.execution.interpreter()?.callback_target(token),
        }
    }

    /// Returns the event for the output of a worker. A task that a binding has offered to an activity gets the result
    /// that its resource has in AWS.
    fn reported_success(&self, id: TaskId, output: &Bytes) -> Event {
        let is_bound =
            |task: &&TaskRequest| matches!(task.resource, Resource::Service { .. }) && !task.resource.waits_for_token();
        match self.execution.tasks().get(&id).filter(is_bound).and_then(|task| Some((task, parse(output).ok()?))) {
            Some((task, output)) => task_outcome_event(id, Ok(binding::result(&task.resource, &task.input, output))),
            None => Event::TaskSucceeded { task: id.0, output: output.clone() },
        }
    }
}

fn awaited(request: &TaskRequest) -> Event {
    let activity = activity_name(&request.resource).unwrap_or_default().to_owned();
    let input = if activity.is_empty() { String::new() } else { request.input.to_string() };
    Event::TaskAwaited { task: request.id.0, token: request.token.to_string(), activity, input: input.into() }
}
