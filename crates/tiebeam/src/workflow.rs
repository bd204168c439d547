//! Workflows: functions and state machines that record each step, and continue on another node after a crash.
//!
//! The attribute [`workflow`](macro@crate::workflow) turns the function `order` into the constant `ORDER`. A node runs
//! it as an application, and [`Workflows`] starts an instance with an id and an input:
//!
//! ```
//! use std::time::Duration;
//! use tiebeam::Node;
//! use tiebeam::workflow::{Wf, WorkflowError};
//!
//! #[tiebeam::workflow]
//! async fn order(wf: Wf, customer: String) -> Result<String, WorkflowError> {
//!     // A step has a name, an input, and a closure that does the work.
//!     let invoice = wf.call_with("bill", &customer, async |_, _| Ok(7_u64)).await?;
//!     wf.sleep(Duration::from_millis(10)).await;
//!     Ok(format!("invoice {invoice} for {customer}"))
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let node = Node::builder().app(ORDER).in_memory().start().await?;
//!     let workflows = node.handle().workflows();
//!     let order = workflows.start(&ORDER, "order-1", &"Ada".to_owned()).await?;
//!     assert_eq!(order.result().await?, "invoice 7 for Ada");
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! After a crash or a long wait, the function runs again from its start, and its finished steps return what they
//! recorded. So it must take the same path each time:
//!
//! - Do all I/O in steps. Within a step, `?` accepts any error, and the step is retried.
//! - Use [`Wf::sleep`] and [`Wf::now`] instead of the timers and clocks of Tokio and the standard library. Take random
//!   numbers from a step, and loop over a `BTreeMap` instead of a `HashMap`.
//! - Inputs, results of steps and signals are stored as JSON, so they need serde's traits.
//!
//! [`Wf`] shows retries, compensations, signals and children, and [`TestKit`] runs them without waiting.
//!
//! # Use the cluster in a step
//!
//! A third parameter is the workflow's context. The node supplies it if it is a [`Handle`](crate::Handle), and
//! [`WorkflowFn::with_context`] supplies any other, such as the client of a service.
//!
//! A step runs **at least once**. Pass `call.key` as the idempotency key, so that a repeated step has no second effect:
//!
//! ```
//! use tiebeam::workflow::{Wf, WorkflowError};
//! use tiebeam::{Handle, Node};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Account {
//!     cents: u64,
//! }
//!
//! #[tiebeam::durable(kind = "account")]
//! impl Account {
//!     #[call]
//!     fn credit(&mut self, cents: u64) -> u64 {
//!         self.cents += cents;
//!         self.cents
//!     }
//! }
//!
//! #[tiebeam::workflow]
//! async fn refund(wf: Wf, customer: String, node: Handle) -> Result<u64, WorkflowError> {
//!     let balance = wf
//!         .call_with("credit", &customer, async |call, customer| {
//!             let account = node.durable::<Account>().get(customer);
//!             Ok(account.credit(500).idempotency_key(call.key).await?)
//!         })
//!         .await?;
//!
//!     // If this step is repeated, the topic gets the record twice.
//!     wf.call_with("announce", &customer, async |_call, customer| {
//!         node.topics().typed::<String>("refunds").publish(customer).await?;
//!         Ok(())
//!     })
//!     .await?;
//!     Ok(balance)
//! }
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let node = Node::builder().app(Account::APP).app(REFUND).in_memory().start().await?;
//!     node.handle().topics().create("refunds", 1).await?;
//!     let workflows = node.handle().workflows();
//!     let refund = workflows.start(&REFUND, "refund-1", &"ada".to_owned()).await?;
//!     assert_eq!(refund.result().await?, 500);
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! A step is retried after any error. If a refusal is final, say so with [`Permanent`] or [`AttemptError::permanent`].
//! Then the step fails at once, and its compensation doesn't run.
//!
//! To test a workflow that calls durable actors, make its context [`DurableActors`](crate::durable::DurableActors)
//! instead of `Handle`. Both a node and [`DurableTestKit`](crate::durable::DurableTestKit) can supply that.
//!
//! The [guide] also shows how to change the code while instances run. A workflow can also be a [definition] in the
//! Amazon States Language, which [`Workflows::deploy`] stores in the cluster.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/workflows-in-rust.md")]
#![doc = concat!("[definition]: ", env!("TIEBEAM_MANUAL"), "guides/workflows.md")]

// Writing workflows.
#[doc(inline)]
pub use tiebeam_node::{
    workflow::typed::{Query, Signal, Workflow, WorkflowCode, WorkflowFn},
    workflow::{
        AttemptError, Backoff, ChildWorkflow, Permanent, Registry, Retry, StepCall, StepError, TypedStep, Undo,
        WorkflowError,
    },
};

// Testing them, and checking changes.
#[doc(inline)]
pub use tiebeam_node::workflow::{ReplayMismatch, ReplayReport, TaskError};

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
    UnreadSignal,
};

pub use crate::error::workflow::Error;

// Declares a workflow without types, which `#[workflow]` has replaced.
#[doc(hidden)]
pub use tiebeam_node::WorkflowApp;

// The builder that the deprecated `Wf::step` returns.
#[doc(hidden)]
pub use tiebeam_node::workflow::Step;

/// Tests workflows without a node and without waiting.
///
/// ```
/// use std::time::Duration;
/// use tiebeam::workflow::{Registry, TestKit, Wf, WorkflowError};
///
/// const DAY: Duration = Duration::from_secs(24 * 60 * 60);
///
/// #[tiebeam::workflow]
/// async fn reminder(wf: Wf, name: String) -> Result<String, WorkflowError> {
///     wf.sleep(30 * DAY).await;
///     wf.call_with("remind", &name, async |_, name| Ok(format!("Hello, {name}"))).await
/// }
///
/// // In a test, write #[tokio::test(start_paused = true)].
/// #[tokio::main(flavor = "current_thread", start_paused = true)]
/// async fn main() -> tiebeam::Result<()> {
///     let mut kit = TestKit::start(Registry::new().with(REMINDER)).await;
///     let reminder = kit.workflows().start(&REMINDER, "ada-1", &"Ada".to_owned()).await?;
///     kit.skip(10 * DAY).await;
///     // The node crashes, and the workflow continues.
///     kit.restart().await;
///     assert_eq!(reminder.result().await?, "Hello, Ada");
///     Ok(())
/// }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::workflow::TestKit;
/// Runs the steps, sleeps and children of a workflow, and receives its signals.
///
/// ```
/// use std::time::Duration;
/// use tiebeam::workflow::{Retry, Signal, Wf, WorkflowError};
///
/// const APPROVE: Signal<String> = Signal::new("approve");
/// const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
///
/// #[tiebeam::workflow]
/// async fn booking(wf: Wf, flight: String) -> Result<String, WorkflowError> {
///     let seat: u32 = wf
///         .call_with("hold", &flight, async |_call, _flight| Ok(12))
///         .retry(Retry::attempts(3))
///         // Runs if the workflow fails later, or is cancelled.
///         .compensate(async |undo| Ok(println!("releases the seat of {}", undo.key)))
///         .await?;
///
///     let Some(approver) = wf.receive_within(&APPROVE, WEEK).await else {
///         return Err(WorkflowError::abort("nobody approved"));
///     };
///
///     let cents = wf.call_child(&PAYMENT, &9900).await?;
///     Ok(format!("seat {seat} for {cents} cents, approved by {approver}"))
/// }
///
/// #[tiebeam::workflow]
/// async fn payment(wf: Wf, cents: u64) -> Result<u64, WorkflowError> {
///     wf.call_with("charge", cents, async |_call, cents| Ok(cents)).await
/// }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::workflow::Wf;
/// Starts, finds and operates the instances of workflows.
///
/// [`Handle::workflows`](crate::Handle::workflows) and [`Client::workflows`](crate::Client::workflows) return it.
///
/// ```
/// use tiebeam::workflow::{Query, Signal, Workflow, Workflows};
///
/// // A program that has the function uses the constant of `#[tiebeam::workflow]` instead.
/// const BOOKING: Workflow<String, String> = Workflow::registered("booking");
/// const APPROVE: Signal<String> = Signal::new("approve");
/// const SEAT: Query<u32> = Query::new("seat");
///
/// async fn book(workflows: &Workflows) -> tiebeam::Result<()> {
///     workflows.start(&BOOKING, "booking-1", &"UA 1545".to_owned()).await?;
///     Ok(())
/// }
///
/// async fn approve(workflows: &Workflows) -> tiebeam::Result<String> {
///     let booking = workflows.handle(&BOOKING, "booking-1");
///     println!("seat: {:?}", booking.query(&SEAT).await?);
///     booking.signal(&APPROVE, &"Grace".to_owned()).await?;
///     Ok(booking.result().await?)
/// }
/// ```
///
/// # Details
#[doc(inline)]
pub use tiebeam_node::workflow::Workflows;

// The former name of `RequestError`. A type alias could be deprecated, but programs couldn't import its variants.
#[doc(hidden)]
pub use tiebeam_node::workflow::WorkflowsError;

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
