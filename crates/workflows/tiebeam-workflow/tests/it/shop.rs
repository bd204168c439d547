//! A kit whose tasks call a service that remembers idempotency keys.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiebeam_workflow::{
    InstanceFilter, Registry, Status, TakenTask, TaskCall, TaskError, TaskReport, TaskRunner, TestKit, Workflows,
};

pub(crate) const WAIT: Duration = Duration::from_secs(600);

/// Has an effect for the first call with each key. A call is named by its action and its input, as in `charge 1`.
#[derive(Default)]
pub(crate) struct Service {
    effects: Mutex<BTreeMap<String, String>>,
    refused: Mutex<Vec<String>>,
}

impl Service {
    pub(crate) fn call(&self, key: &str, name: String) -> Result<(), String> {
        if self.refused.lock().unwrap().contains(&name) {
            return Err(format!("{name} is refused"));
        }
        self.effects.lock().unwrap().entry(key.to_owned()).or_insert(name);
        Ok(())
    }

    /// Refuses these calls from now on, and no others.
    pub(crate) fn refuse(&self, names: &[&str]) {
        *self.refused.lock().unwrap() = names.iter().map(ToString::to_string).collect();
    }

    /// Returns the names of the calls that had an effect, sorted.
    pub(crate) fn effects(&self) -> Vec<String> {
        let mut names: Vec<String> = self.effects.lock().unwrap().values().cloned().collect();
        names.sort();
        names
    }
}

impl TaskRunner for Service {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<tiebeam_states::value::Value, TaskError>> {
        let action = task.resource.name().rsplit('/').next().unwrap();
        // A compensation gets the input of its task in a field.
        let input = task.input.get("Input").unwrap_or(&task.input);
        let called = self.call(&task.key, format!("{action} {input}"));
        Box::pin(ready(called.map(|()| task.input).map_err(|cause| TaskError::new("Refused", cause))))
    }
}

pub(crate) struct Shop {
    pub(crate) kit: TestKit,
    pub(crate) service: Arc<Service>,
}

impl Shop {
    pub(crate) async fn open() -> Self {
        Self::with_code(|_, _| {}).await
    }

    pub(crate) async fn with_code(register: impl FnOnce(&mut Registry, Arc<Service>)) -> Self {
        let service = Arc::new(Service::default());
        let mut registry = Registry::new();
        register(&mut registry, Arc::clone(&service));

        let kit = TestKit::start(registry).await;
        kit.set_actor_runner(service.clone());
        Self { kit, service }
    }

    pub(crate) const fn workflows(&self) -> &Workflows {
        self.kit.workflows()
    }

    pub(crate) async fn deploy(&self, name: &str, states: &[(&str, Value)]) {
        self.workflows().deploy(name, &flow(states).to_string()).await.unwrap();
    }

    /// Starts an instance, and waits until it has failed.
    pub(crate) async fn run_to_failure(&self, id: &str, definition: &str, input: Value) {
        self.workflows().start_deployed(id, definition, None, input.to_string()).await.unwrap();
        self.expect(id, Status::Failed).await;
    }

    /// Waits for the end of an instance, and checks its status.
    pub(crate) async fn expect(&self, id: &str, status: Status) {
        let view = self.workflows().wait(id, WAIT).await.unwrap().unwrap().view;
        assert_eq!(view.status, status, "{id}: {}", view.error);
    }

    pub(crate) async fn dead_letters(&self) -> Vec<String> {
        self.kit.skip(Duration::ZERO).await;
        let filter = InstanceFilter { dead_letters: true, ..InstanceFilter::default() };
        self.workflows().list(&filter, 100).await.unwrap().into_iter().map(|found| found.view.id).collect()
    }

    /// Takes a task of the activity `pack`.
    pub(crate) async fn take(&self) -> Option<TakenTask> {
        self.workflows().take_task("pack", "ada", Duration::from_secs(5)).await.unwrap()
    }

    pub(crate) async fn succeed(&self, token: &str, output: &'static str) {
        self.workflows().report_task(token, TaskReport::Succeeded { output: output.into() }).await.unwrap();
    }
}

/// Returns a definition whose states follow each other.
pub(crate) fn flow(states: &[(&str, Value)]) -> Value {
    let mut flow = json!({ "StartAt": states[0].0, "States": {} });
    for (index, (name, state)) in states.iter().enumerate() {
        flow["States"][name] = state.clone();
        match states.get(index + 1) {
            Some((next, _)) => flow["States"][name]["Next"] = json!(next),
            None => flow["States"][name]["End"] = json!(true),
        }
    }
    flow
}

pub(crate) fn call(action: &str) -> Value {
    json!({ "Type": "Task", "Resource": format!("durable:shop/{action}") })
}

pub(crate) fn pack() -> Value {
    json!({ "Type": "Task", "Resource": "arn:aws:states:local:0:activity:pack" })
}

pub(crate) fn pause(seconds: u32) -> Value {
    json!({ "Type": "Wait", "Seconds": seconds })
}

pub(crate) fn child(definition: &str) -> Value {
    json!({ "Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync:2", "OutputPath": "$.Output",
        "Parameters": { "StateMachineArn": definition, "Input.$": "$" } })
}

pub(crate) fn named_child(definition: &str) -> Value {
    let mut task = child(definition);
    task["Parameters"]["Name.$"] = json!("States.Format('no-{}', $)");
    task
}

pub(crate) fn each(task: Value) -> Value {
    json!({ "Type": "Map", "ItemProcessor": flow(&[("Item", task)]) })
}
