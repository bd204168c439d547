mod input_and_payload;
mod result;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::input_and_payload::InputAndPayload;

/// An instance of a workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowView {
    /// Its id, unique in the cluster.
    pub id: String,
    /// The workflow that it runs; empty if it ended under version 0.1.0.
    pub definition: String,
    /// Its status: `running`, `compensating`, `stuck`, `completed`, `compensated`, `failed` or `cancelled`.
    pub status: String,
    /// Attempts of steps and tasks that have ended.
    pub attempts: u32,
    /// Its result if it completed, else empty. In JSON, `result_json` beside it has the result as a value.
    #[serde(flatten, with = "result")]
    #[schemars(with = "result::ResultMembers")]
    pub result: String,
    /// Why it failed or is stuck, else empty.
    pub error: String,
    /// The version of its deployed definition; 0 for a workflow in code.
    #[serde(default)]
    pub version: u32,
    /// Its input. Empty in lists, and once its history is removed.
    #[serde(default)]
    pub input: String,
    /// When it was started, in milliseconds since 1970; 0 if unknown.
    #[serde(default)]
    pub started_ms: i64,
    /// When it ended; 0 if it hasn't, or if unknown.
    #[serde(default)]
    pub finished_ms: i64,
    /// Until when it waits, if it does nothing else. The largest number stands for a wait without a deadline.
    #[serde(default)]
    pub sleeps_until_ms: Option<i64>,
    /// The note with which an operator resolved it after a failure; empty if there is none.
    #[serde(default)]
    pub resolution: String,
    /// The texts by which it can be found, by name.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
    /// What holds it back: `capacity`, `limit`, `code` or `endpoint:NAME`. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Whether it was cancelled and hasn't handled that yet. Lists leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cancel_pending: bool,
}

/// One run of a distributed map. If the map makes batches, each batch counts as one item.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MapRunView {
    /// Its number within the instance, from 1.
    pub run: usize,
    /// The name of its state.
    pub state: String,
    /// Its status: `running`, `succeeded`, `failed` or `aborted`.
    pub status: String,
    /// When it began, in milliseconds since 1970.
    pub started_ms: i64,
    /// When it ended; 0 if it hasn't.
    pub finished_ms: i64,
    /// The number of items that haven't begun.
    pub pending: usize,
    /// The number of items that run.
    pub running: usize,
    /// The number of items that have succeeded.
    pub succeeded: usize,
    /// The number of items that have failed.
    pub failed: usize,
    /// The number of items that were running when the map ended.
    pub aborted: usize,
}

/// An item of a distributed map, or a batch of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MapItemView {
    /// Its number among the items of all map runs of the instance, from 1.
    pub number: usize,
    /// The number of its map run.
    pub run: usize,
    /// Its index within that run, from 0.
    pub index: usize,
    /// Its status: `pending`, `running`, `succeeded`, `failed` or `aborted`.
    pub status: String,
    /// Its key, if the items are the fields of an object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The item, or the array of those in the batch, before any `ItemSelector`; null if it takes more than 4 MiB.
    pub item: Value,
    /// Its result if it has succeeded, else null.
    pub result: Value,
    /// The name of its error if it has failed, else empty.
    pub error: String,
    /// The cause of that error.
    pub cause: String,
}

/// Attributes that workflow instances must have: `customer=7,shop=north`. A backslash escapes the next character.
#[derive(Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[schemars(with = "String")]
pub struct AttributeFilter(pub BTreeMap<String, String>);

impl FromStr for AttributeFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        let mut name = None;
        let mut part = String::new();
        let mut chars = text.chars();
        loop {
            match chars.next() {
                Some('\\') => part.push(chars.next().unwrap_or('\\')),
                Some('=') if name.is_none() => name = Some(std::mem::take(&mut part)),
                end @ (Some(',') | None) => {
                    let name = name.take().map(|name| name.trim().to_owned());
                    let Some(name) = name.filter(|name| !name.is_empty() && !part.is_empty()) else {
                        return Err("expected NAME=VALUE, several separated by commas".to_owned());
                    };

                    if all.insert(name, std::mem::take(&mut part)).is_some() {
                        return Err("an attribute has only one value".to_owned());
                    }
                    if end.is_none() {
                        return Ok(Self(all));
                    }
                }
                Some(other) => part.push(other),
            }
        }
    }
}

impl fmt::Display for AttributeFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let escaped = |text: &str| text.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
        let pairs: Vec<_> =
            self.0.iter().map(|(name, value)| format!("{}={}", escaped(name), escaped(value))).collect();
        f.write_str(&pairs.join(","))
    }
}

/// An event in the history of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowEvent {
    /// Its number, from 1.
    pub number: u64,
    /// When it was recorded, in milliseconds since 1970; 0 if unknown.
    pub at_ms: i64,
    /// The node that ran the instance then; 0 if unknown.
    pub node: u64,
    /// The Raft term in which that node led the instance's partition.
    pub term: u64,
    /// What happened, such as `TaskStateEntered` or `StepCompleted`.
    pub event: String,
    /// The state or step that it happened to; empty if it happened to the whole instance.
    pub name: String,
    /// Details of the event, as an object. A number that a double would round is a string.
    pub details: Value,
}

/// What would have followed if a task of an instance had ended differently.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DryRunView {
    /// The status that the instance would have; `running` if that depends on a task whose outcome isn't known.
    pub status: String,
    /// How many events of the history really happened.
    pub recorded: u64,
    /// States whose task would run, with an unknown outcome.
    pub unknown: Vec<String>,
    /// States whose recorded outcome was used although their input would have been different.
    pub assumed: Vec<String>,
    /// The `recorded` events that really happened, and then those that would have followed.
    pub history: Vec<WorkflowEvent>,
}

/// A version of a deployed definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DefinitionView {
    /// The name that all versions of the definition share, and by which instances are started.
    pub name: String,
    /// Its version, from 1.
    pub version: u32,
    /// When it was deployed, in milliseconds since 1970.
    pub deployed_ms: i64,
    /// Its text as it was deployed. Empty in lists.
    #[serde(default)]
    pub source: String,
}

/// The result of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeployedView {
    /// The definition's name.
    pub name: String,
    /// The number of the definition's newest version, from 1.
    pub version: u32,
    /// Whether the version is new; otherwise the newest one had the same text.
    pub is_new: bool,
}

/// The result of a request to start an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartedView {
    /// The instance's id.
    pub id: String,
    /// The version that new instances run; 0 for a workflow in code.
    pub version: u32,
    /// Whether the instance was started now; otherwise there was one of that id.
    pub is_new: bool,
    /// `running` for a new instance; otherwise the status of the instance that had this id before.
    pub status: String,
}

/// The result of a bulk action on one page of instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BulkView {
    /// The number of instances to which the action was applied.
    pub done: u64,
    /// The instances for which it was refused.
    pub refused: Vec<RefusedInstanceView>,
    /// Where the next page begins; none after the last.
    pub next: Option<PlaceView>,
}

/// An instance for which an action was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedInstanceView {
    /// The instance's id.
    pub id: String,
    /// Why the action was refused for this instance, as text for people.
    pub error: String,
}

/// A position in a list of instances, as the parameters of the next request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlaceView {
    /// When the last instance before it was started, in milliseconds since 1970.
    pub before_ms: i64,
    /// The id of that last instance, which orders those that were started in the same millisecond.
    pub before: String,
}

/// A signal that a workflow instance hasn't read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SignalView {
    /// The name by which the instance would wait for it.
    pub name: String,
    /// The payload if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    /// Otherwise the payload as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

/// A signal, a worker, a callback or a compensation for which a workflow instance waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WaitView {
    /// The kind of the wait: `signal`, `activity`, `callback` or `compensation`.
    pub kind: String,
    /// The name of the signal, of the activity, of the step to undo, or of the state whose task token the callback needs.
    pub name: String,
    /// The worker that has taken the task of the activity; empty if it gave no name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
}

impl fmt::Display for WaitView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, name, worker } = self;
        match (kind.as_str(), worker.as_deref()) {
            ("activity", None) => write!(f, "a worker to take activity {name}"),
            ("activity", Some("")) => write!(f, "a worker to finish activity {name}"),
            ("activity", Some(worker)) => write!(f, "worker {worker} to finish activity {name}"),
            ("callback", _) => write!(f, "the callback of state {name}"),
            _ => write!(f, "{kind} {name}"),
        }
    }
}

/// An answer that a workflow's code has set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AnswerView {
    /// The value if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Otherwise the value as hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hex: Option<String>,
}

crate::operation::choices! {
    /// What is done to many instances at once.
    pub enum BulkAction {
        /// Continues those that are stuck or have failed.
        Retry = "retry",
        /// Ends them.
        Cancel = "cancel",
        /// Marks them as resolved.
        Resolve = "resolve",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_filter_is_read_as_it_is_written() {
        let filter: AttributeFilter = r"who=Lovelace\, Ada, key=a=b\\".parse().unwrap();
        assert_eq!(format!("{:?}", filter.0), r#"{"key": "a=b\\", "who": "Lovelace, Ada"}"#);
        assert_eq!(filter.to_string().parse(), Ok(filter));
        for text in ["", "a", "a=", "=b", "a=b,", "a=1,a=2"] {
            assert!(text.parse::<AttributeFilter>().is_err(), "{text}");
        }
    }

    #[test]
    fn result_as_a_value_keeps_long_numbers_and_takes_one_line() {
        let given = serde_json::json!({
            "id": "a", "definition": "b", "status": "completed", "attempts": 0, "error": "",
            "result": "[\r\n25000000000000000001]",
        });
        let view: WorkflowView = serde_json::from_value(given).unwrap();
        let written = serde_json::to_string(&view).unwrap();
        assert!(written.contains(r#""result_json":[25000000000000000001]"#), "{written}");
    }

    #[test]
    fn result_is_also_given_as_a_value_if_every_reader_can_parse_that() {
        let deep = "[".repeat(127) + &"]".repeat(127);
        for (result, expected) in
            [(r#"{"n":1}"#, Some(r#"{"n":1}"#)), ("null", Some("null")), ("", None), ("done", None), (&deep, None)]
        {
            let given = serde_json::json!({
                "id": "a", "definition": "b", "status": "completed", "attempts": 0, "result": result, "error": "",
            });
            let view: WorkflowView = serde_json::from_value(given).unwrap();
            let written = serde_json::to_value(&view).unwrap();
            assert_eq!(written.get("result_json").map(Value::to_string).as_deref(), expected);
            assert_eq!(serde_json::from_str::<WorkflowView>(&written.to_string()).unwrap(), view);
        }
    }
}
