//! The attempts of a task have one idempotency key, so they must send one request.

use std::sync::Arc;

use serde_json::json;
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{CallbackTarget, Event, Execution, Output, Revision, TaskRequest, TimerId};
use tiebeam_states::value::Value;

use crate::stub::identity;

const CALLBACK: &str = "arn:aws:states:::http:invoke.waitForTaskToken";

/// An execution with one task state, of which each event is a minute after the one before it.
struct Attempts {
    machine: Arc<StateMachine>,
    execution: Execution,
    now_ms: i64,
    requests: Vec<TaskRequest>,
    pause: Option<TimerId>,
}

impl Attempts {
    fn start(revision: Revision, state: serde_json::Value, input: &str) -> Self {
        let mut attempts = Self::prepare(revision, state);
        attempts.handle(Event::Started { input: input.into() });
        attempts
    }

    fn prepare(revision: Revision, mut state: serde_json::Value) -> Self {
        state["Type"] = "Task".into();
        state["End"] = true.into();
        let definition = json!({ "QueryLanguage": "JSONata", "StartAt": "A", "States": { "A": state } });
        let machine = Arc::new(StateMachine::new(&Value::parse(&definition.to_string()).unwrap()).unwrap());
        let execution = Execution::new(Arc::clone(&machine), identity(false)).with_revision(revision);

        Self { machine, execution, now_ms: 0, requests: Vec::new(), pause: None }
    }

    fn handle(&mut self, event: Event) {
        self.now_ms += 60_000;
        self.execution.receive(self.now_ms, event);
        self.collect();
    }

    fn collect(&mut self) {
        while self.execution.step() {}
        for output in self.execution.take_outputs() {
            match output {
                Output::StartTask(request) => self.requests.push(*request),
                Output::SetTimer { timer, .. } => self.pause = Some(timer),
                _ => {}
            }
        }
    }

    fn fail(&mut self) {
        let task = self.requests.last().unwrap().id;
        self.handle(Event::TaskFailed { task, error: Some("States.Http.Socket".into()), cause: None });
    }

    fn end_pause(&mut self) {
        self.handle(Event::TimerFired { timer: self.pause.unwrap() });
    }

    /// Continues from a checkpoint in an execution that doesn't know the seed.
    fn restore(&mut self) {
        let mut unseeded = identity(false);
        unseeded.seed = [0; 2];
        let checkpoint = self.execution.checkpoint(&[]);
        self.execution = Execution::new(Arc::clone(&self.machine), unseeded).restore(&checkpoint).unwrap().0;
    }
}

fn varying() -> serde_json::Value {
    json!({ "id": "{% $uuid() %}", "lot": "{% $random() %}", "time": "{% $millis() %}" })
}

fn retried(resource: &str) -> serde_json::Value {
    let mut arguments = varying();
    if resource == CALLBACK {
        arguments["token"] = "{% $states.context.Task.Token %}".into();
    }
    json!({ "Resource": resource, "Arguments": arguments, "Retry": [{ "ErrorEquals": ["States.ALL"], "MaxAttempts": 1 }] })
}

#[test]
fn retry_and_redrive_send_the_first_request_again() {
    for resource in [CALLBACK, "https://shop.example/charge"] {
        for (revision, is_same) in [(Revision::Third, false), (Revision::Fourth, true)] {
            let mut attempts = Attempts::start(revision, retried(resource), "");
            attempts.fail();
            attempts.restore();
            attempts.end_pause();
            attempts.fail();
            assert!(attempts.execution.redrive(3_600_000));
            attempts.collect();

            let [first, retried, redriven] = &attempts.requests[..] else { panic!("{:?}", attempts.requests) };
            assert_eq!([retried.input == first.input, redriven.input == first.input], [is_same; 2], "{resource}");
        }
    }
}

#[test]
fn each_attempt_of_an_activity_has_a_token_of_its_own() {
    let mut attempts = Attempts::start(Revision::Fourth, retried("arn:aws:states:local:0:activity:pack"), "");
    attempts.fail();
    attempts.end_pause();

    assert_ne!(attempts.requests[0].token, attempts.requests[1].token);
    assert_eq!(attempts.execution.callback_target(&attempts.requests[0].token), None);
}

#[test]
fn other_work_under_the_same_key_has_another_token() {
    let token = |input| Arc::clone(&Attempts::start(Revision::Fourth, retried(CALLBACK), input).requests[0].token);
    assert_eq!(token("order-7"), token("order-7"));
    assert_ne!(token("order-7"), token("order-8"));
}

#[test]
fn attempts_of_a_compensation_send_the_same_request() {
    for (revision, is_same) in [(Revision::Third, false), (Revision::Fourth, true)] {
        let mut attempts = Attempts::start(revision, json!({ "Resource": "do", "Compensate": retried("undo") }), "");
        attempts.fail();
        attempts.fail();
        attempts.end_pause();

        let [_, first, second] = &attempts.requests[..] else { panic!("{:?}", attempts.requests) };
        assert_eq!(first.input == second.input, is_same);
    }
}

#[test]
fn first_token_counts_for_the_pause_and_for_the_next_attempt() {
    for revision in [Revision::Third, Revision::Fourth] {
        let mut attempts = Attempts::start(revision, retried(CALLBACK), "");
        let token = Arc::clone(&attempts.requests[0].token);

        attempts.fail();
        assert_eq!(attempts.execution.callback_target(&token), attempts.pause.map(CallbackTarget::NextAttempt));
        attempts.end_pause();
        assert_eq!(attempts.execution.callback_target(&token), Some(CallbackTarget::Attempt(attempts.requests[1].id)));
        attempts.fail();
        assert_eq!(attempts.execution.callback_target(&token), None);
    }
}

#[test]
fn reported_failure_does_not_count_for_the_next_attempt_too() {
    let mut attempts = Attempts::start(Revision::Fourth, retried(CALLBACK), "");
    attempts.handle(Event::TaskSubmitted { task: attempts.requests[0].id, output: Value::Null });
    attempts.fail();

    assert_eq!(attempts.execution.callback_target(&attempts.requests[0].token), None);
}

#[test]
fn ended_request_is_followed_by_one_with_another_key_and_token() {
    let mut attempts = Attempts::start(Revision::Fourth, retried(CALLBACK), "");
    let entry = attempts.requests[0].entry;
    let first_key = attempts.execution.key(entry);
    attempts.execution.end_request(attempts.requests[0].id);
    attempts.fail();

    // One key that isn't inherited, was never renewed and has ended; no environments; the seed; no callbacks or tasks.
    let golden = [1, 1, 0, 0, 1, 0, 0, 1, 2, 0, 0];
    let checkpoint = attempts.execution.checkpoint(&[]);
    assert_eq!(checkpoint[checkpoint.len() - golden.len()..], golden);

    attempts.restore();
    attempts.end_pause();
    assert_eq!(attempts.execution.key(entry), format!("{first_key}.r2"));
    assert_ne!(attempts.requests[1].token, attempts.requests[0].token);
    assert_ne!(attempts.requests[1].input.get("id"), attempts.requests[0].input.get("id"));
}

#[test]
fn inherited_environment_outlasts_a_checkpoint_and_all_attempts() {
    let mut old = Attempts::prepare(Revision::Third, retried(CALLBACK));
    old.execution.record_environments();
    old.handle(Event::Started { input: "".into() });

    let mut new = Attempts::prepare(Revision::Fourth, retried(CALLBACK));
    new.now_ms = 3_600_000;
    new.execution.inherit_environments(old.execution.recorded_environments(&|_| true));
    new.handle(Event::Started { input: "".into() });
    new.fail();
    new.restore();
    new.end_pause();

    assert_eq!(new.requests.len(), 2);
    for request in &new.requests {
        assert_eq!((&request.input, &request.token), (&old.requests[0].input, &old.requests[0].token));
    }
}

/// Journals have checkpoints, and services have tokens, so later versions must keep both.
#[test]
fn checkpoint_ends_with_the_seed_and_the_golden_token_of_a_pause() {
    let mut attempts = Attempts::start(Revision::Fourth, retried(CALLBACK), "");
    attempts.fail();
    let token = Arc::clone(&attempts.requests[0].token);
    assert_eq!(token.rsplit('/').next(), Some("42d977b0-d2df-4e76-b116-15064f1277f3"));

    // The seed, one branch with one attempt, its token, that it wasn't delivered, and no open tasks.
    let golden = [&[1, 2, 1, 1, 1, 2, 3, 112][..], token.as_bytes(), &[0, 0]].concat();
    let checkpoint = attempts.execution.checkpoint(&[]);
    assert_eq!(checkpoint[checkpoint.len() - golden.len()..], golden);

    attempts.restore();
    assert_eq!(attempts.execution.earlier_callbacks(), [(attempts.requests[0].id, &*token)].into());
}
