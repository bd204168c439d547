//! Workflows: functions and state machines that record each step, and continue on another node after a crash.
//!
//! A workflow is a function that runs its effects through [`Wf`], or a definition in the Amazon States Language.
//! [`Workflows`] starts and operates both kinds, on a node ([`Handle::workflows`](crate::Handle::workflows)) and in an
//! external client ([`Client::workflows`](crate::Client::workflows)):
//!
//! ```no_run
//! use std::sync::Arc;
//! use std::time::Duration;
//! use tiebeam::workflow::{Retry, Wf, WorkflowApp, WorkflowError};
//! use tiebeam::{Bytes, Handle, Node};
//!
//! async fn order(_: Handle, wf: Wf, customer: Bytes) -> Result<Bytes, WorkflowError> {
//!     let invoice: u64 = wf.run("bill", Retry::default(), |_| async { Ok(7) }).await?;
//!     wf.sleep(Duration::from_secs(1)).await;
//!     Ok(format!("invoice {invoice}").into())
//! }
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Node::in_memory_with(vec![Arc::new(WorkflowApp::new("order", order))]).await?;
//! let workflows = node.handle().workflows();
//! workflows.start("order-1", "order", "ada").await?;
//! println!("{:?}", workflows.wait("order-1", Duration::from_secs(10)).await?);
//! # Ok(())
//! # }
//! ```
//!
//! `docs/guides/workflows.md` shows definitions, compensations, signals and activities.

// Writing workflows.
#[doc(inline)]
pub use tiebeam_node::{
    WorkflowApp,
    workflow::{Backoff, ChildWorkflow, Registry, Retry, Step, StepCall, StepError, Wf, WorkflowError},
};

// Starting, inspecting and operating them.
#[doc(inline)]
pub use tiebeam_node::workflow::{
    BulkAction, BulkOutcome, Counts, Definition, DefinitionProblem, DefinitionSummary, DeployError, Deployed, DryRun,
    DryRunError, Failure, ForkError, HistoryEntry, HistoryError, InstanceDetails, InstanceFilter, InstanceView,
    NewInstance, OperateError, Refusal, StartDeployedError, StartError, Started, Status, TakenTask, TaskOutcome,
    TaskReport, Workflows, WorkflowsError,
};

/// The JSON values in histories, and the places in a definition that a [`DefinitionProblem`] names.
///
/// ```
/// use tiebeam::workflow::json::Value;
///
/// let details = Value::parse(r#"{"seats": 2}"#).unwrap();
/// assert_eq!(details.get("seats").and_then(Value::as_i64), Some(2));
/// ```
pub mod json {
    #[doc(inline)]
    pub use tiebeam_states::definition::{Location, Step};
    #[doc(inline)]
    pub use tiebeam_states::source::Position;
    #[doc(inline)]
    pub use tiebeam_states::value::{Array, Fields, Object, Value};
}
