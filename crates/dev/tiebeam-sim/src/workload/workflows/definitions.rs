//! Workflows in Amazon States Language, and the service that they call.

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};

use super::records::Client;
use crate::node_context::{random_in, sleep_ms_in};

/// The activity of a batch. It has no timeout that could cover up a lost report.
pub(super) const PACK: &str = "pack";
/// The activity of a delivery. Its tasks time out, and are offered again.
pub(super) const SHIP: &str = "ship";
/// The name of the signal that brings the list of a batch.
pub(super) const ITEMS: &str = "items";

/// Two branches run at the same time, so messages for one arrive while the other works, writes or falls asleep.
pub(super) const BATCH: (&str, &str) = (
    "batch",
    r#"{"StartAt": "Both", "States": {"Both": {"Type": "Parallel", "End": true, "Branches": [
        {"StartAt": "Receive", "States": {
            "Receive": {"Type": "Task", "Resource": "signal:items", "Next": "Each"},
            "Each": {"Type": "Map", "End": true,
                "ItemProcessor": {"StartAt": "Keep", "States": {"Keep": {"Type": "Pass", "End": true}}},
                "ResultSelector": {"count.$": "States.ArrayLength($)"}, "OutputPath": "$.count"}}},
        {"StartAt": "Pack", "States": {
            "Pack": {"Type": "Task", "Resource": "arn:aws:states:local:0:activity:pack", "End": true}}}]}}}"#,
);

pub(super) const DELIVERY: (&str, &str) = (
    "delivery",
    r#"{"StartAt": "Both", "States": {"Both": {"Type": "Parallel", "End": true, "Branches": [
        {"StartAt": "Ship", "States": {
            "Ship": {"Type": "Task", "Resource": "arn:aws:states:local:0:activity:ship", "End": true,
                "TimeoutSeconds": 10, "HeartbeatSeconds": 5,
                "Retry": [{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1000, "BackoffRate": 1}]}}},
        {"StartAt": "Wait", "States": {
            "Wait": {"Type": "Wait", "Seconds": 1, "Next": "Notify"},
            "Notify": {"Type": "Task", "Resource": "arn:aws:states:::http:invoke", "End": true,
                "Retry": [{"ErrorEquals": ["States.ALL"], "MaxAttempts": 1000, "BackoffRate": 1}]}}}]}}}"#,
);

/// Answers the HTTP tasks of definitions with new values, without a request. First attempts sometimes fail.
pub(super) struct Service(pub(super) Client);

impl TaskRunner for Service {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let value = self.0.new_value(&task.key, "notify");
        async move {
            sleep_ms_in(0..300).await;
            if task.attempt == 1 && random_in(0..5) == 0 {
                Err(TaskError::new("Intended", ""))
            } else {
                Ok(value.into())
            }
        }
        .boxed()
    }
}
