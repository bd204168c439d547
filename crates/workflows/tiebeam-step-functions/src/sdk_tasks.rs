//! Does the tasks `arn:aws:states:::aws-sdk:sfn:ACTION` with the actions of this API.
//!
//! As in all SDK integrations of AWS, members begin with a capital letter, times are text, and the name of an error has
//! the service before it and ends with `Exception`.

use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use sha2::{Digest as _, Sha256};
use tiebeam_admin::Availability;
use tiebeam_states::format_timestamp;
use tiebeam_states::value::Value;
use tiebeam_subsystem::Context;
use tiebeam_workflow::binding::step_functions_action;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner, Workflows};
use tiebeam_workflow_host::TasksSection;

use crate::api::Api;
use crate::fault::Fault;
use crate::routes::dispatch;

/// The parameters that the API takes as JSON text, and that a task may give as a value.
const JSON_TEXTS: [&str; 7] = ["Input", "Output", "Definition", "Cause", "Variables", "Context", "Result"];

/// How long a request is repeated while the cluster can't answer it. A failover takes less time.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs the tasks that call the Step Functions API of their own cluster.
#[derive(Debug)]
pub struct SdkTasks {
    api: Api,
}

impl SdkTasks {
    /// Makes the runner of a node.
    #[must_use]
    pub fn new(section: &TasksSection, context: &Context, workflows: Workflows) -> Self {
        let aws_models = section.aws_models_folder().map(PathBuf::from);
        Self { api: Api { workflows, kv: context.kv.clone(), registry: None, aws_models, task_id: None } }
    }
}

impl TaskRunner for SdkTasks {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let api = Api { task_id: Some(task_id(&task.key)), ..self.api.clone() };
        Box::pin(async move { call(&api, &task).await.map_err(task_error) })
    }
}

async fn call(api: &Api, task: &TaskCall) -> Result<Value, Fault> {
    let action = with_initial(step_functions_action(&task.resource).unwrap_or_default(), str::make_ascii_uppercase);
    let body = to_request(&task.input).to_string();
    // The engine drops the task if this node is cut off, so no wait has to end for that.
    let availability = Availability::default();
    let began = tiebeam_world::now();
    loop {
        match Box::pin(dispatch(api, &availability, &action, body.as_bytes())).await {
            Ok(answer) => return Ok(to_result(&Value::parse(&answer.to_string()).map_err(Fault::invalid)?)),
            Err(fault) if fault.is_retryable() && tiebeam_world::now().since(began) < RETRY_PERIOD => {}
            Err(fault) => return Err(fault),
        }
        tiebeam_world::sleep(RETRY_PAUSE).await;
    }
}

/// Returns the id for an idempotency key. It must never change, or an upgrade could start an execution twice.
fn task_id(key: &str) -> String {
    let mut id = hex::encode(Sha256::digest(key));
    id.truncate(32);
    id
}

fn task_error(Fault { name, message }: Fault) -> TaskError {
    TaskError::new(format!("Sfn.{}Exception", name.trim_end_matches("Exception")), message)
}

fn with_initial(name: &str, change: fn(&mut str)) -> String {
    let mut name = name.to_owned();
    if let Some(initial) = name.get_mut(..1) {
        change(initial);
    }
    name
}

fn to_request(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(to_request).collect::<Vec<_>>().into(),
        Value::Object(members) if !members.is_number() => Value::object(members.iter().map(|(name, member)| {
            let is_value = JSON_TEXTS.contains(&&**name) && !matches!(member, Value::String(_) | Value::Null);
            let member = if is_value { Value::from(member.to_string()) } else { to_request(member) };
            (with_initial(name, str::make_ascii_lowercase), member)
        })),
        other => other.clone(),
    }
}

fn to_result(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(to_result).collect::<Vec<_>>().into(),
        Value::Object(members) if !members.is_number() => Value::object(members.iter().map(|(name, member)| {
            let is_time = name.ends_with("Date") || &**name == "timestamp";
            let member = match member.as_f64() {
                Some(seconds) if is_time => Value::from(format_timestamp((seconds * 1_000.0).round() as i64)),
                // Its keys are the names of variables.
                _ if &**name == "assignedVariables" => member.clone(),
                _ => to_result(member),
            };
            (with_initial(name, str::make_ascii_uppercase), member)
        })),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_times_are_converted_and_data_is_kept() {
        let request = Value::parse(r#"{"Input":{"Seats":2},"Tags":[{"Key":"A"}]}"#).unwrap();
        assert_eq!(to_request(&request).to_string(), r#"{"input":"{\"Seats\":2}","tags":[{"key":"A"}]}"#);
        let answer = Value::parse(r#"{"events":[{"timestamp":1.001,"assignedVariables":{"n":"1"}}]}"#).unwrap();
        let expected = r#"{"Events":[{"Timestamp":"1970-01-01T00:00:01.001Z","AssignedVariables":{"n":"1"}}]}"#;
        assert_eq!(to_result(&answer).to_string(), expected);
    }

    #[test]
    fn id_of_a_task_matches_golden_bytes() {
        assert_eq!(task_id("abc"), "ba7816bf8f01cfea414140de5dae2223");
    }
}
