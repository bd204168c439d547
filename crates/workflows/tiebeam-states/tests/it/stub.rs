//! Runs an execution to its end with recorded replies, on a clock that jumps to whatever is due next.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Identity, Outcome, Output, TaskId, TaskRequest, TimerId};
use tiebeam_states::value::Value;

/// When executions begin unless the case says otherwise: 2024-10-27.
const START_MS: i64 = 1_730_000_000_000;

/// The result of an execution.
pub(crate) struct Run {
    pub(crate) identity: Identity,
    pub(crate) history: Vec<Value>,
    pub(crate) outcome: Outcome,
    /// All events with their times: the journal.
    pub(crate) journal: Vec<(i64, Event)>,
    pub(crate) outputs: Vec<Vec<Output>>,
}

pub(crate) fn identity(express: bool) -> Identity {
    let id = "arn:aws:states:us-east-1:111111111111:execution:machine-name:execution-name";
    let express_id = "arn:aws:states:us-east-1:111111111111:express:machine-name:execution-name:run";
    Identity {
        id: if express { express_id } else { id }.into(),
        state_machine_id: "arn:aws:states:us-east-1:111111111111:stateMachine:machine-name".into(),
        redrive_count: (!express).then_some(0),
        role_arn: "arn:aws:iam::111111111111:role/role".into(),
        region: "us-east-1".into(),
        seed: [1, 2],
    }
}

/// Runs `case`: its definition, input, recorded task calls and calls from outside.
pub(crate) fn run(case: &Value) -> Result<Run, String> {
    let machine = StateMachine::new(case.get("definition").unwrap()).map_err(|problems| {
        let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
        format!("definition is refused: {}", problems.join("; "))
    })?;
    let input = case.get("input").cloned().unwrap_or_default();
    let calls = case.get("task_calls").and_then(Value::as_array);
    let replies = calls.map_or_else(|| reply_in_output(case).into_iter().collect(), <[Value]>::to_vec);
    let express = case.get("machine_type").and_then(Value::as_str) == Some("EXPRESS");
    let stops = case.get("external_calls").is_some_and(|calls| calls.to_string().contains("stop_execution"));
    let mut identity = identity(express);
    // The context objects of the oldest recordings are from before executions could be redriven.
    let sent = replies.iter().map(Value::to_string).collect::<String>();
    if sent.contains(r#""StateMachine":{"Id""#) && !sent.contains("RedriveCount") {
        identity.redrive_count = None;
    }
    let machine = Arc::new(machine);
    let mut driver = Driver {
        execution: Execution::new(Arc::clone(&machine), identity.clone()),
        machine,
        now_ms: START_MS,
        replies: replies.into(),
        files: case.get("s3_objects").and_then(Value::as_array).unwrap_or_default().to_vec(),
        recorded: case.get("expected").and_then(|e| e.get("events")?.as_array()).unwrap_or_default().to_vec(),
        echoes: case.get("lambda_functions").is_some_and(|functions| functions.to_string().contains("id_function")),
        events: VecDeque::from([Event::Started { input }]),
        timers: BTreeMap::new(),
        run: Run { identity, history: Vec::new(), outcome: Outcome::Aborted, journal: Vec::new(), outputs: Vec::new() },
    };
    if stops {
        driver.events.push_back(Event::Stopped { error: None, cause: None });
    }
    driver.drive()
}

/// Synchronous executions were recorded without their calls. Those with a function have its reply in their output: as
/// a caught error, or in the field `final`.
fn reply_in_output(case: &Value) -> Option<Value> {
    let output = case.get("expected")?.get("output").filter(|_| case.get("machine_type").is_some())?;
    Some(match output.get("final") {
        Some(reply) => Value::object([("outcome", "Succeeded".into()), ("output", reply.clone())]),
        None => {
            let error = output.get("Error")?.clone();
            let cause = output.get("Cause")?.clone();
            Value::object([("outcome", "Failed".into()), ("error", error), ("cause", cause)])
        }
    })
}

struct Driver {
    machine: Arc<StateMachine>,
    execution: Execution,
    now_ms: i64,
    replies: VecDeque<Value>,
    /// The files in S3.
    files: Vec<Value>,
    /// The recorded history.
    recorded: Vec<Value>,
    /// Whether the case has a function that returns its input.
    echoes: bool,
    events: VecDeque<Event>,
    timers: BTreeMap<TimerId, i64>,
    run: Run,
}

impl Driver {
    fn drive(mut self) -> Result<Run, String> {
        while !self.execution.has_ended() {
            let event = match self.events.pop_front() {
                Some(event) => event,
                None => {
                    let due = self.timers.iter().min_by_key(|(timer, at)| (**at, **timer));
                    let (timer, at) = due.map(|(timer, at)| (*timer, *at)).ok_or("the execution waits for nothing")?;
                    self.timers.remove(&timer);
                    self.now_ms = self.now_ms.max(at);
                    Event::TimerFired { timer }
                }
            };
            self.run.journal.push((self.now_ms, event.clone()));
            let outputs = self.execution.handle(self.now_ms, event);
            self.run.outputs.push(outputs.clone());
            for output in outputs {
                self.carry_out(output);
            }
            // So the recordings of AWS also show that a checkpoint loses nothing.
            if !self.recorded.is_empty() && self.execution.can_checkpoint() {
                let new = Execution::new(Arc::clone(&self.machine), self.run.identity.clone());
                self.execution = new.restore(&self.execution.checkpoint(&[])).ok_or("the checkpoint is unreadable")?.0;
            }
        }
        Ok(self.run)
    }

    /// Reads a file, or lists them.
    fn file(&self, request: &TaskRequest) -> Value {
        if request.resource.name().ends_with(":getObject") {
            let file = self.files.iter().find(|file| file.get("key") == request.input.get("Key"));
            return file.and_then(|file| file.get("body")).cloned().unwrap_or_default();
        }
        let entry = |file: &Value| {
            let size = file.get("body").and_then(Value::as_str).map_or(0, str::len);
            Value::object([
                ("Etag", Value::from("etag")),
                ("LastModified", "now".into()),
                ("Key", file.get("key").cloned().unwrap_or_default()),
                ("Size", size.into()),
                ("StorageClass", "STANDARD".into()),
            ])
        };
        self.files.iter().map(entry).collect::<Vec<_>>().into()
    }

    /// Returns the recorded events of a task between its start and its end.
    fn progress(&self, task: TaskId, reply: &Value) -> Vec<Event> {
        let mut found = Vec::new();
        let mut last = reply.get("event").and_then(Value::as_i64);
        while let Some(event) = last
            && let Some(next) =
                self.recorded.iter().find(|next| next.get("previousEventId").and_then(Value::as_i64) == Some(event))
        {
            let detail = |name: &str, field: &str| next.get(name)?.get(field).cloned();
            match next.get("type").and_then(Value::as_str) {
                Some("TaskSubmitted") => {
                    let output = payload(detail("taskSubmittedEventDetails", "output").as_ref());
                    found.push(Event::TaskSubmitted { task, output });
                }
                Some("ActivityStarted") => {
                    let worker = detail("activityStartedEventDetails", "workerName");
                    let worker = worker.and_then(|worker| worker.as_str().map(Into::into));
                    found.push(Event::TaskStarted { task, worker });
                }
                Some("TaskStarted") => {}
                _ => break,
            }
            last = next.get("id").and_then(Value::as_i64);
        }
        found
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::History(event) => self.run.history.push(event.to_value()),
            Output::StartTask(request) => {
                let task = request.id;
                if request.resource.name().starts_with("arn:aws:states:::s3:") && !self.files.is_empty() {
                    let output = self.file(&request);
                    return self.events.push_back(Event::TaskSucceeded { task, output });
                }
                match self.replies.pop_front() {
                    Some(reply) => {
                        self.events.extend(self.progress(task, &reply));
                        self.events.extend(answer(task, &reply));
                    }
                    // The calls of child executions weren't recorded; this function returns its input.
                    None if self.echoes => {
                        self.events.push_back(Event::TaskSucceeded { task, output: request.input });
                    }
                    None => {}
                }
            }
            Output::SetTimer { timer, at_ms } => drop(self.timers.insert(timer, at_ms)),
            Output::CancelTimer(timer) => drop(self.timers.remove(&timer)),
            Output::CancelTask(_) => {}
            Output::Ended(outcome) => self.run.outcome = outcome,
        }
    }
}

/// Restores a payload of the recording. Payloads are JSON, of which only objects were parsed.
fn payload(recorded: Option<&Value>) -> Value {
    let recorded = recorded.cloned().unwrap_or_default();
    recorded.as_str().and_then(|text| Value::parse(text).ok()).unwrap_or(recorded)
}

/// Returns the recorded outcome of a task, or `None` if it timed out.
fn answer(task: TaskId, reply: &Value) -> Option<Event> {
    let text = |name: &str| {
        let value = reply.get(name)?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned).into())
    };
    match reply.get("outcome")?.as_str()? {
        "Succeeded" => Some(Event::TaskSucceeded { task, output: payload(reply.get("output")) }),
        "Failed" => Some(Event::TaskFailed { task, error: text("error"), cause: text("cause") }),
        _ => None,
    }
}
