//! A restore runs an execution again, perhaps in another order and at another time. Its work must keep its keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde_json::json;
use tiebeam_states::definition::StateMachine;
use tiebeam_states::execution::{Event, Execution, Output, Revision, TaskRequest};
use tiebeam_states::value::Value;

use crate::stub::identity;

const CHILD: &str = "arn:aws:states:::states:startExecution.sync:2";

#[derive(Clone, Copy, PartialEq)]
enum Course {
    /// The oldest task ends first.
    Original,
    /// The newest task ends first, the time and the seed differ, and each step follows a checkpoint.
    Repeated,
}

/// Returns the key number and the token of each task of two branches and of the state after them, by state.
fn run(revision: Revision, course: Course) -> BTreeMap<String, (u64, Arc<str>)> {
    let branch = |first: &str, second: &str| {
        json!({ "StartAt": first, "States": {
            first: { "Type": "Task", "Resource": "prepare", "Next": second },
            second: { "Type": "Task", "Resource": CHILD, "Parameters": { "StateMachineArn": "child" }, "End": true },
        }})
    };
    let definition = json!({ "StartAt": "Both", "States": {
        "Both": { "Type": "Parallel", "Branches": [branch("A1", "A2"), branch("B1", "B2")], "Next": "Last" },
        "Last": { "Type": "Task", "Resource": "finish", "End": true },
    }});
    let machine = Arc::new(StateMachine::new(&Value::parse(&definition.to_string()).unwrap()).unwrap());
    let now_ms = if course == Course::Original { 1 } else { 60_000 };
    let mut identity = identity(false);
    identity.seed[1] = now_ms as u64;

    let mut execution = Execution::new(Arc::clone(&machine), identity.clone()).with_revision(revision);
    execution.receive(now_ms, Event::Started { input: Value::Null });
    let mut open: VecDeque<TaskRequest> = VecDeque::new();
    let mut tasks = BTreeMap::new();
    loop {
        while execution.step() {}
        for output in execution.take_outputs() {
            if let Output::StartTask(request) = output {
                let number = execution.key_number(request.entry);
                tasks.insert(request.state.to_string(), (number, Arc::clone(&request.token)));
                open.push_back(*request);
            }
        }

        let next = if course == Course::Original { open.pop_front() } else { open.pop_back() };
        let Some(request) = next else { return tasks };
        if course == Course::Repeated {
            let checkpoint = execution.checkpoint(&[]);
            execution = Execution::new(Arc::clone(&machine), identity.clone()).restore(&checkpoint).unwrap().0;
        }
        execution.receive(now_ms, Event::TaskSucceeded { task: request.id, output: Value::Null });
    }
}

fn key_numbers(revision: Revision, course: Course) -> Vec<u64> {
    run(revision, course).into_values().map(|(number, _)| number).collect()
}

/// Services store keys, so the numbers are golden.
#[test]
fn keys_of_parallel_tasks_do_not_depend_on_their_order() {
    let numbers = key_numbers(Revision::Fourth, Course::Original);
    assert_eq!(
        numbers,
        [7_796_879_487_985_769_098, 7_796_879_487_985_769_099, 6_686_182_976_942_825_418, 6_686_182_976_942_825_419, 2]
    );
    assert_eq!(BTreeSet::from_iter(&numbers).len(), numbers.len());
    assert_eq!(key_numbers(Revision::Fourth, Course::Repeated), numbers);
}

#[test]
fn third_revision_keeps_the_keys_that_it_has_sent() {
    assert_eq!(key_numbers(Revision::Third, Course::Original), [2, 4, 3, 5, 6]);
    assert_eq!(key_numbers(Revision::Third, Course::Repeated), [2, 5, 3, 4, 6]);
}

#[test]
fn child_gets_the_same_token_in_each_course() {
    let original = run(Revision::Fourth, Course::Original);
    let repeated = run(Revision::Fourth, Course::Repeated);

    assert_eq!([&original["A2"], &original["B2"]], [&repeated["A2"], &repeated["B2"]]);
    assert_ne!(original["A2"].1, original["B2"].1);
}

/// Returns the token of a task that starts a child and waits for its report.
fn token_of_callback(revision: Revision, seed: u64, now_ms: i64) -> Arc<str> {
    let definition = json!({ "StartAt": "A", "States": { "A": {
        "Type": "Task",
        "Resource": "arn:aws:states:::states:startExecution.waitForTaskToken",
        "Parameters": { "StateMachineArn": "child", "Input": { "token.$": "$$.Task.Token" } },
        "End": true,
    }}});
    let machine = Arc::new(StateMachine::new(&Value::parse(&definition.to_string()).unwrap()).unwrap());
    let mut identity = identity(false);
    identity.seed[0] = seed;

    let mut execution = Execution::new(machine, identity).with_revision(revision);
    execution.receive(now_ms, Event::Started { input: Value::Null });
    while execution.step() {}
    let token = |output| if let Output::StartTask(request) = output { Some(request.token) } else { None };
    execution.take_outputs().into_iter().find_map(token).unwrap()
}

#[test]
fn child_of_a_callback_has_the_same_name_in_each_course_and_a_secret_token() {
    let original = token_of_callback(Revision::Fourth, 1, 1);
    assert_eq!(original.rsplit('/').next(), Some("53346a76-f812-4dea-9101-6b1680ea83f4.4c8ba0f0dbc489227289c689"));
    assert_eq!(token_of_callback(Revision::Fourth, 1, 60_000), original);

    let started_again = token_of_callback(Revision::Fourth, 2, 60_000);
    assert_eq!(TaskRequest::child_name(&started_again), TaskRequest::child_name(&original));
    assert_ne!(started_again, original);
}

#[test]
fn child_of_the_third_revision_keeps_its_name() {
    let token = token_of_callback(Revision::Third, 1, 1);
    assert_eq!(Some(TaskRequest::child_name(&token)), token.rsplit('/').next());
}
