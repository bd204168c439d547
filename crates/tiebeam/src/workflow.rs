//! Workflows: functions and state machines that record each step, and continue on another node after a crash.
//!
//! A workflow is a function that runs its effects through [`Wf`], or a definition in the Amazon States Language.
//! [`Workflows`] starts and operates both kinds, on a node ([`Handle::workflows`](crate::Handle::workflows)) and in an
//! external client ([`Client::workflows`](crate::Client::workflows)):
//!
//! ```no_run
//! use std::sync::Arc;
//! use std::time::Duration;
//! use tiebeam::Node;
//! use tiebeam::workflow::{Wf, WorkflowError};
//!
//! #[tiebeam::workflow]
//! async fn order(wf: Wf, customer: String) -> Result<String, WorkflowError> {
//!     let invoice: u64 = wf.call_with("bill", &customer, async |_, _customer| Ok(7)).await?;
//!     wf.sleep(Duration::from_secs(1)).await;
//!     Ok(format!("invoice {invoice} for {customer}"))
//! }
//!
//! # async fn example() -> tiebeam::Result<()> {
//! let node = Node::in_memory_with(vec![Arc::new(ORDER)]).await?;
//! let workflows = node.handle().workflows();
//! println!("{}", workflows.start(&ORDER, "order-1", &"Ada".to_owned()).await?.result().await?);
//! # Ok(())
//! # }
//! ```
//!
//! `docs/guides/workflows-in-rust.md` shows signals, compensations, changes of code and tests, and
//! `docs/guides/workflows.md` definitions and activities.

// Writing workflows.
#[doc(inline)]
pub use tiebeam_node::{
    WorkflowApp,
    workflow::typed::{Query, Signal, Workflow, WorkflowCode, WorkflowFn},
    workflow::{
        AttemptError, Backoff, ChildWorkflow, Permanent, Registry, Retry, StepCall, StepError, TypedStep, Undo, Wf,
        WorkflowError,
    },
};

// Testing them, and checking changes.
#[doc(inline)]
pub use tiebeam_node::workflow::{ReplayMismatch, ReplayReport, TaskError, TestKit};

// Using typed instances.
#[doc(inline)]
pub use tiebeam_node::workflow::typed::{ResultError, StartTarget, WorkflowHandle};

// Starting, inspecting and operating them.
#[doc(inline)]
pub use tiebeam_node::workflow::{
    Attributes, BulkAction, BulkOutcome, Counts, Definition, DefinitionProblem, DefinitionSummary, DeployError,
    Deployed, DryRun, DryRunError, Failure, ForkError, Found, HistoryEntry, HistoryError, InstanceDetails,
    InstanceFilter, InstanceView, NewInstance, OperateError, Refusal, Replaced, Replacement, ReplacementKeys,
    RequestError, Search, StartDeployedError, StartError, Started, Status, TakenTask, TaskOutcome, TaskReport,
    UnreadSignal, Workflows,
};

pub use crate::error::workflow::Error;

// The builder that the deprecated `Wf::step` returns.
#[doc(hidden)]
pub use tiebeam_node::workflow::Step;

/// The former name of [`RequestError`].
#[doc(hidden)]
#[deprecated(since = "0.1.5", note = "renamed to `RequestError`; it converts into `workflow::Error`")]
pub type WorkflowsError = RequestError;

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
