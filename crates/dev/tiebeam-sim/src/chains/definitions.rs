//! The definitions of links. [`super::tasks`] answers their HTTP tasks.

use serde_json::{Value, json};
use tiebeam_workflow::{AWS_ARN_PREFIX, HTTP_INVOKE};

use super::link::{Link, LinkKind};

/// The signal that brings an instance its item.
pub(super) const SIGNAL: &str = "item";

/// The activity that the worker on the edge serves.
pub(super) const ACTIVITY: &str = "pack";

/// The error after which a callback's task is retried.
pub(super) const BUSY_ERROR: &str = "Busy";

/// The children of a family.
const APPROVAL: &str = "approval";
const DELIVERY: &str = "delivery";

/// Returns the names and the texts of a link's definitions, children first.
pub(super) fn of_link(link: Link) -> Vec<(String, Value)> {
    let own = |definition| (link.name(), definition);
    match link.kind {
        LinkKind::Definition => vec![own(signalled())],
        LinkKind::Task => vec![own(single("Deliver", http_task()))],
        LinkKind::Family => {
            let approval = single("Approve", http_task());
            vec![(APPROVAL.to_owned(), approval), (DELIVERY.to_owned(), delivery()), own(parent())]
        }
        LinkKind::Activity => vec![own(single("Pack", activity(link)))],
        LinkKind::Callback => vec![own(single("Ask", callback()))],
        LinkKind::Map => vec![own(map(link))],
        _ => Vec::new(),
    }
}

fn signalled() -> Value {
    json!({"StartAt": "Approve", "States": {
        "Approve": {"Type": "Task", "Resource": HTTP_INVOKE, "Next": "Receive"},
        "Receive": {"Type": "Task", "Resource": format!("signal:{SIGNAL}"), "Next": "Deliver"},
        "Deliver": {"Type": "Task", "Resource": HTTP_INVOKE, "End": true},
    }})
}

fn parent() -> Value {
    let mut deliver = child(DELIVERY);
    deliver["Parameters"]["Name.$"] = json!("$.child_name");

    parallel([after_pause("StartApproval", child(APPROVAL)), after_pause("StartDelivery", deliver)])
}

/// It outlasts the approval, so the parent cancels it whenever the approval fails.
fn delivery() -> Value {
    parallel([after_pause("Deliver", http_task()), after_pause("Rest", json!({"Type": "Wait", "Seconds": 1}))])
}

fn parallel(branches: [Value; 2]) -> Value {
    single("Both", json!({"Type": "Parallel", "Branches": branches}))
}

/// Returns a branch that reaches `state` after a random time. So branches advance in another order after a restore.
fn after_pause(name: &str, state: Value) -> Value {
    let pause = format!("PauseBefore{name}");
    let mut branch = single(name, state);
    branch["States"][&pause] = json!({"Type": "Task", "Resource": HTTP_INVOKE, "Next": name});
    branch["StartAt"] = json!(pause);
    branch
}

fn child(name: &str) -> Value {
    json!({
        "Type": "Task",
        "Resource": "arn:aws:states:::states:startExecution.sync:2",
        "Parameters": {"StateMachineArn": format!("{AWS_ARN_PREFIX}stateMachine:{name}"), "Input.$": "$"},
    })
}

fn activity(link: Link) -> Value {
    let mut task = json!({"Type": "Task", "Resource": format!("{AWS_ARN_PREFIX}activity:{ACTIVITY}")});
    // Only a timeout ends the task of a dead worker. But it would also cover up a task that the cluster has stranded.
    if link.may_lose_worker {
        task["TimeoutSeconds"] = json!(15);
    }
    task
}

fn callback() -> Value {
    json!({
        "Type": "Task",
        "Resource": format!("{HTTP_INVOKE}.waitForTaskToken"),
        "Parameters": {
            "ApiEndpoint": "http://service.invalid/",
            "Method": "POST",
            "RequestBody": {"input.$": "$", "token.$": "$$.Task.Token"},
        },
        "Retry": [{"ErrorEquals": [BUSY_ERROR], "IntervalSeconds": 1}],
    })
}

/// All iterations reach the same state, in a random order. The map of every other link is distributed.
fn map(link: Link) -> Value {
    let mut iteration = after_pause("Iterate", http_task());
    if link.index % 2 == 1 {
        iteration["ProcessorConfig"] = json!({"Mode": "DISTRIBUTED", "ExecutionType": "STANDARD"});
    }

    let list = json!({"input.$": "$", "work": ["Approve", "Deliver", "Rest"]});
    json!({"StartAt": "List", "States": {
        "List": {"Type": "Pass", "Parameters": list, "Next": "Each"},
        "Each": {
            "Type": "Map",
            "ItemsPath": "$.work",
            "ItemSelector": {"input.$": "$.input", "work.$": "$$.Map.Item.Value"},
            "ItemProcessor": iteration,
            "End": true,
        },
    }})
}

fn http_task() -> Value {
    json!({"Type": "Task", "Resource": HTTP_INVOKE})
}

/// Returns a definition or a branch with one state.
fn single(name: &str, mut state: Value) -> Value {
    state["End"] = json!(true);
    json!({"StartAt": name, "States": {name: state}})
}
