//! Starts the tasks of an execution, and stops those that it no longer needs.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tiebeam_states::execution::{TaskId, TaskRequest};
use tiebeam_states::failure::names;
use tiebeam_states::split_items;
use tiebeam_states::value::Value;
use tiebeam_world::TaskGuard;
use tracing::Instrument as _;

use super::children::Child;
use super::{Halt, Runner, TaskOutcome, task_outcome_event};
use crate::binding::Dispatched;
use crate::child;
use crate::event::Event;
use crate::execution::{Attempts, ExecutionState};
use crate::permits::{ChildWait, RequestContext};
use crate::task::{TaskCall, TaskError, activity_name, is_file_task, signal_name};

type Work = BoxFuture<'static, Result<Dispatched, TaskError>>;

/// A running task. Dropping it stops the task.
pub(super) struct RunningTask {
    _guard: TaskGuard,
    pub(super) context: Arc<RequestContext>,
    /// The workflow that the task waits for.
    child: Option<String>,
    _child_wait: Option<ChildWait>,
}

impl Runner {
    /// Returns the tasks that call a service and don't only wait for a signal or a report.
    pub(super) fn calls(&self) -> impl Iterator<Item = (&TaskId, &TaskRequest)> {
        self.execution.tasks().iter().filter(|(id, task)| {
            let waits = signal_name(task.resource.name()).is_some() || activity_name(&task.resource).is_some();
            !waits && !self.awaited.get(id.0).is_some_and(|awaited| awaited.is_started || awaited.is_open())
        })
    }

    /// Starts the tasks that the execution waits for, and stops those that it no longer needs.
    pub(super) async fn reconcile_tasks(&mut self) {
        // Update this before a child is started, because the child may have to run in place of this instance.
        let awaits_child = |task: &TaskRequest| matches!(Child::of(task), Some(Ok(child)) if child.is_awaited());
        let only_waits = self.calls().next().is_some() && self.calls().all(|(_, task)| awaits_child(task));
        self.waiting_guard = only_waits.then(|| self.waiting_guard.take().unwrap_or_else(|| self.waiting.begin()));
        if let Some(guard) = &self.waiting_guard
            && self
                .calls()
                .filter_map(|(_, task)| Child::of(task)?.ok())
                .any(|child| child.definition() == self.definition)
        {
            guard.release_permit();
        }

        let tasks = self.execution.tasks();
        self.running.retain(|task, _| tasks.contains_key(task));

        self.waiting.regain_permit().await;
        if self.cancel_request().is_some() {
            // It has arrived meanwhile, and is handled next.
            return;
        }

        let new = self.calls().filter(|(id, _)| !self.running.contains_key(*id));
        let started: Vec<_> = new.map(|(id, request)| (*id, self.start(request))).collect();
        self.running.extend(started);
        self.inherited_children.clear();
    }

    /// Stops all tasks but those of children, which are still to be cancelled.
    pub(super) fn stop_requests(&mut self) {
        self.running.retain(|_, task| task.child.is_some());
    }

    /// As [`Runner::stop_requests`], for the tasks that the execution no longer waits for.
    pub(super) fn stop_unneeded_requests(&mut self) {
        let tasks = self.execution.tasks();
        self.running.retain(|id, task| task.child.is_some() || tasks.contains_key(id));
    }

    /// Notes the children for which the journal waits. Their tasks may be abandoned before this run starts them.
    pub(super) fn inherit_children(&mut self) {
        let children = self.calls().filter_map(|(id, task)| Some((*id, self.child(task)?.ok()?)));
        self.inherited_children =
            children.filter(|(_, child)| child.is_awaited()).map(|(id, child)| (id, child.id)).collect();
    }

    /// Cancels the child workflows that the execution no longer waits for. If the node dies at this moment, they may
    /// continue.
    pub(super) fn cancel_unneeded_children(&mut self) {
        self.cancel_children(|execution, task| !execution.tasks().contains_key(task));
    }

    /// Stops the tasks that `is_abandoned` selects, and cancels their child workflows.
    pub(super) fn cancel_children(&mut self, is_abandoned: impl Fn(&ExecutionState, &TaskId) -> bool) {
        let Some(workflows) = self.registry.workflows() else { return };

        // The tasks stop first, because a task revives a child that its parent has cancelled.
        let stopped = self.running.extract_if(.., |task, _| is_abandoned(&self.execution, task));
        let mut children: Vec<String> = stopped.filter_map(|(_, running)| running.child).collect();
        let inherited = self.inherited_children.extract_if(.., |task, _| is_abandoned(&self.execution, task));
        children.extend(inherited.map(|(_, child)| child));

        for child in children {
            tiebeam_world::spawn("workflow.cancel", child::abandon(workflows.clone(), child, self.id.clone()));
        }
    }

    /// Returns the child that a task starts, or `None` if it starts none.
    fn child(&self, request: &TaskRequest) -> Option<Result<Child, TaskError>> {
        let mut child = Child::of(request)?;
        if let Ok(child) = &mut child
            && let Some(earlier) = self.execution.earlier_child(request)
        {
            child.follow(earlier, &self.id);
        }
        Some(child)
    }

    fn start(&self, request: &TaskRequest) -> RunningTask {
        let outcomes = self.outcome_sender.clone();
        let id = request.id;
        let child = self.child(request);
        let waits_for = child.as_ref().and_then(|child| child.as_ref().ok()).filter(|child| child.is_awaited());
        let child_waits = self.registry.dispatcher().child_waits();
        let child_wait = waits_for.and_then(|child| child_waits.begin(&self.definition, child.definition()));
        let waits_for = waits_for.map(|child| child.id.clone());

        let work = match child {
            Some(child) => self.start_child(child, self.execution.attempts(request)),
            None => self.call_with_key(request, self.execution.key(request)),
        };
        let context = RequestContext::new(self.execution.definition(), self.id.as_str().into(), self.started_ms);
        let work = context.scope(work);

        let task = async move {
            // An error means that the instance has stopped.
            let _ = outcomes.send((id, work.await)).await;
        };
        RunningTask {
            _guard: tiebeam_world::spawn("workflow.task", task.in_current_span()).into_guard(),
            context,
            child: waits_for,
            _child_wait: child_wait,
        }
    }

    fn start_child(&self, child: Result<Child, TaskError>, attempts: Attempts) -> Work {
        let none = || TaskError::new(names::TASK_FAILED, "this node has nothing that starts workflows");
        match child.and_then(|child| Ok((child, self.registry.workflows().cloned().ok_or_else(none)?))) {
            Ok((mut child, workflows)) => {
                child.is_handler = self.is_handler;
                let published = self.registry.published_versions();
                child
                    .run(workflows, published, self.id.clone(), self.started_ms, attempts)
                    .map_ok(Dispatched::Done)
                    .boxed()
            }
            Err(error) => ready(Err(error)).boxed(),
        }
    }

    pub(super) fn call_with_key(&self, request: &TaskRequest, key: String) -> Work {
        let TaskRequest { state, attempt, resource, input, timeout_seconds, .. } = request.clone();
        let call = TaskCall { key, state, attempt, resource, input, timeout_seconds };
        self.registry.dispatch(call, request.credentials.as_ref())
    }

    pub(super) async fn task_ended(&mut self, outcome: Option<TaskOutcome>) -> Result<(), Halt> {
        let Some((id, outcome)) = outcome else { return Ok(()) };
        let running = self.running.remove(&id);
        // The execution may have ended in the meantime, or may no longer wait for the task.
        let Some(request) = self.execution.tasks().get(&id) else { return Ok(()) };

        let outcome = match outcome {
            Ok(Dispatched::Offered { activity, input }) => {
                let token = request.token.to_string();
                let input = input.to_string().into();
                return self.apply_event(0, Event::TaskAwaited { task: id.0, token, activity, input }).await;
            }
            Ok(Dispatched::Done(output)) if is_file_task(&request.resource) => return self.file_read(id, output).await,
            Ok(Dispatched::Done(output)) => {
                if request.attempt == 1 && !self.inherited_tasks.contains(&id) {
                    self.succeeded_once.extend(running.map(|running| running.context));
                }
                Ok(output)
            }
            Err(error) => {
                // The name and the cause of the error may contain values of the user.
                tracing::debug!(instance = self.id, state = &*request.state, attempt = request.attempt, "task failed");
                Err(error)
            }
        };

        let event = match task_outcome_event(id, outcome) {
            Event::TaskSucceeded { task, output } if request.resource.waits_for_token() => {
                Event::TaskSubmitted { task, output }
            }
            event => event,
        };
        self.apply_event(0, event).await
    }

    /// Records the content of a file of items, in parts if it is too large for one event.
    async fn file_read(&mut self, id: TaskId, content: Value) -> Result<(), Halt> {
        let (parts, end) = split_items(content);
        for part in parts {
            self.apply_event(0, Event::TaskSubmitted { task: id.0, output: part.to_string().into() }).await?;
        }
        self.apply_event(0, task_outcome_event(id, Ok(end))).await
    }
}
