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

/// Returns the key without the id, and the token of each task of two branches and of the state after them, by state.
fn run(revision: Revision, course: Course) -> BTreeMap<String, (String, Arc<str>)> {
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
                let key = own_key(&execution, &request);
                tasks.insert(request.state.to_string(), (key, Arc::clone(&request.token)));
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

fn own_key(execution: &Execution, request: &TaskRequest) -> String {
    execution.key(request.entry).strip_prefix(&format!("{}/", identity(false).id)).unwrap().to_owned()
}

fn keys(revision: Revision, course: Course) -> Vec<String> {
    run(revision, course).into_values().map(|(key, _)| key).collect()
}

/// Services store keys, so they are golden.
#[test]
fn keys_of_parallel_tasks_do_not_depend_on_their_order() {
    let original = keys(Revision::Fourth, Course::Original);
    assert_eq!(
        original,
        ["A1.1.9b987f7aaf6e63f7", "A2.1.3746ed7007f5095b", "B1.1.759bc70ace230e84", "B2.1.97a62cb08f9d069b", "Last.1"]
    );
    assert_eq!(keys(Revision::Fourth, Course::Repeated), original);
}

#[test]
fn third_revision_keeps_the_keys_that_it_has_sent() {
    assert_eq!(keys(Revision::Third, Course::Original), ["2", "4", "3", "5", "6"]);
    assert_eq!(keys(Revision::Third, Course::Repeated), ["2", "5", "3", "4", "6"]);
}

/// Returns the keys of the first ten tasks of a definition. Each task follows a checkpoint.
fn keys_of(definition: &serde_json::Value) -> Vec<String> {
    let machine = Arc::new(StateMachine::new(&Value::parse(&definition.to_string()).unwrap()).unwrap());
    let mut execution = Execution::new(Arc::clone(&machine), identity(false));
    execution.receive(1, Event::Started { input: Value::parse("[0,0]").unwrap() });

    let mut open = VecDeque::new();
    let mut keys = Vec::new();
    while keys.len() < 10 {
        while execution.step() {}
        let task = |output| if let Output::StartTask(request) = output { Some(request) } else { None };
        open.extend(execution.take_outputs().into_iter().filter_map(task));
        let Some(request) = open.pop_front() else { break };

        let checkpoint = execution.checkpoint(&[]);
        execution = Execution::new(Arc::clone(&machine), identity(false)).restore(&checkpoint).unwrap().0;
        keys.push(own_key(&execution, &request));
        execution.receive(1, Event::TaskSucceeded { task: request.id, output: Value::Null });
    }
    keys
}

/// Returns a definition whose tasks follow each other.
fn tasks(names: &[&str]) -> serde_json::Value {
    let mut flow = json!({ "StartAt": names[0], "States": {} });
    for (index, name) in names.iter().enumerate() {
        flow["States"][name] = match names.get(index + 1) {
            Some(next) => json!({ "Type": "Task", "Resource": "work", "Next": next }),
            None => json!({ "Type": "Task", "Resource": "work", "End": true }),
        };
    }
    flow
}

fn parallel(branches: &[serde_json::Value]) -> serde_json::Value {
    json!({ "StartAt": "All", "States": { "All": { "Type": "Parallel", "Branches": branches, "End": true } } })
}

#[test]
fn key_names_its_state_and_counts_only_that() {
    assert_eq!(keys_of(&tasks(&["Charge", "Ship"])), ["Charge.1", "Ship.1"]);
    assert_eq!(keys_of(&tasks(&["Check", "Charge", "Refund"])), ["Check.1", "Charge.1", "Refund.1"]);

    let mut endless = tasks(&["Poll", "Save", "Unreached"]);
    endless["States"]["Save"]["Next"] = json!("Poll");
    endless["States"]["Save"]["Catch"] = json!([{ "ErrorEquals": ["States.ALL"], "Next": "Unreached" }]);
    assert_eq!(keys_of(&endless)[..4], ["Poll.1", "Save.1", "Poll.2", "Save.2"]);
}

#[test]
fn new_branch_or_state_changes_no_key_of_a_parallel_state() {
    let before = keys_of(&parallel(&[tasks(&["Charge"])]));
    let after = keys_of(&parallel(&[tasks(&["Mail"]), tasks(&["Check", "Charge"])]));
    assert_eq!(after[2..], before);
}

#[test]
fn items_and_states_of_one_name_have_keys_of_their_own() {
    let map = json!({ "StartAt": "Each", "States": {
        "Each": { "Type": "Map", "ItemProcessor": tasks(&["Charge"]), "End": true },
    }});
    assert_eq!(BTreeSet::from_iter(keys_of(&parallel(&[map.clone(), map]))).len(), 4);
}

#[test]
fn any_name_gives_a_short_key_that_fits_into_a_header() {
    let long = ["x".repeat(79), "x".repeat(80)];
    let keys = keys_of(&tasks(&["ab", "a b", "a/b", "a.b", "größe", "発送", "返金", &long[0], &long[1]]));

    assert_eq!(BTreeSet::from_iter(&keys).len(), 9);
    for key in keys {
        let is_plain = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
        assert!(is_plain && key.len() < 64, "{key}");
    }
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
    assert_eq!(original.rsplit('/').next(), Some("7aa4f032-91c2-4c13-818d-8b68d40a8a3c.4d918302905ba3bb9e77040d"));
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
