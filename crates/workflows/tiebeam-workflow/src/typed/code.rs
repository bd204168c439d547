//! Typed workflow functions, and their conversion into code that a registry can hold.

use std::any::TypeId;
use std::error::Error;
use std::fmt;
use std::ops::Deref;
use std::panic::Location;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::json;
use super::names::Workflow;
use crate::retry::WorkflowError;
use crate::wf::{RunFuture, UNREADABLE_INPUT_PREFIX, Wf};

type Outcome<O> = BoxFuture<'static, Result<O, Box<dyn Error + Send + Sync>>>;

/// A [`Workflow`] together with its function, which needs a context `C`. `#[workflow]` declares one as a constant.
pub struct WorkflowFn<I, O, C = ()> {
    workflow: Workflow<I, O>,
    function: fn(Wf, I, C) -> Outcome<O>,
    declared_at: &'static Location<'static>,
}

/// A workflow function with its context, ready to be registered.
#[derive(Clone)]
pub struct WorkflowCode {
    name: &'static str,
    pub(crate) code: Arc<dyn Fn(Wf, Bytes) -> RunFuture + Send + Sync>,
    pub(crate) id: CodeId,
}

/// Tells the functions of workflows apart. Their addresses can't, since the compiler may copy a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CodeId {
    /// The place of `#[workflow]`, and the types of the function.
    Declared(&'static Location<'static>, TypeId),
    /// The type of a function or closure.
    Untyped(TypeId),
    /// The address of code with data, whose type doesn't tell what it does. The registered code keeps it allocated.
    Allocated(usize),
}

impl CodeId {
    pub(crate) fn of<C: 'static>(code: &Arc<C>) -> Self {
        if size_of::<C>() == 0 { Self::Untyped(TypeId::of::<C>()) } else { Self::Allocated(Arc::as_ptr(code).addr()) }
    }
}

/// Erases the type of a call of a workflow function, for the code that `#[workflow]` generates.
#[doc(hidden)]
pub fn box_workflow<O, E, F>(call: F) -> Outcome<O>
where
    E: Into<Box<dyn Error + Send + Sync>>,
    F: Future<Output = Result<O, E>> + Send + 'static,
{
    Box::pin(async move { call.await.map_err(Into::into) })
}

impl<I, O, C> WorkflowFn<I, O, C> {
    #[doc(hidden)]
    #[track_caller]
    pub const fn new(name: &'static str, function: fn(Wf, I, C) -> Outcome<O>) -> Self {
        Self { workflow: Workflow::registered(name), function, declared_at: Location::caller() }
    }
}

impl<I, O, C> WorkflowFn<I, O, C>
where
    I: DeserializeOwned + Send + 'static,
    O: Serialize + Send + 'static,
    C: Clone + Send + Sync + 'static,
{
    /// Supplies the third argument of the function, such as the clients that its steps use. Each run gets a clone.
    pub fn with_context(&self, context: C) -> WorkflowCode {
        let mut workflow = self.with_node_context(context);
        if size_of::<C>() > 0 {
            workflow.id = CodeId::Allocated(Arc::as_ptr(&workflow.code).addr());
        }
        workflow
    }

    /// As [`Self::with_context`], for a type of context of which a node has only one value.
    #[doc(hidden)]
    pub fn with_node_context(&self, context: C) -> WorkflowCode {
        let name = self.workflow.name();
        let function = self.function;
        let code = move |wf: Wf, input: Bytes| -> RunFuture {
            let context = context.clone();
            Box::pin(async move {
                let input: I = match json::decode(&input) {
                    Ok(decoded) => decoded,
                    Err(why) => return wf.refuse_input(format!("{UNREADABLE_INPUT_PREFIX}{name}: {why}")).await,
                };
                wf.declare_input::<I>();
                let result = function(wf.clone(), input, context).await;
                let encoded = json::encode(&result.map_err(|error| WorkflowError::from_boxed(&*error))?);
                Ok(wf.or_halt(encoded.map_err(|why| format!("result can't be written as JSON: {why}"))).await)
            })
        };
        WorkflowCode { name, code: Arc::new(code), id: CodeId::Declared(self.declared_at, TypeId::of::<Self>()) }
    }
}

impl<I, O, C> Deref for WorkflowFn<I, O, C> {
    type Target = Workflow<I, O>;

    fn deref(&self) -> &Workflow<I, O> {
        &self.workflow
    }
}

impl<I, O, C> tiebeam_durable_code::tx::WorkflowName<I> for WorkflowFn<I, O, C> {
    fn name(&self) -> &str {
        Workflow::name(&self.workflow)
    }

    fn is_deployed(&self) -> bool {
        false
    }
}

impl<I, O, C> AsRef<str> for WorkflowFn<I, O, C> {
    fn as_ref(&self) -> &str {
        self.workflow.name()
    }
}

impl<I, O, C> fmt::Debug for WorkflowFn<I, O, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkflowFn").field(&self.workflow.name()).finish()
    }
}

impl WorkflowCode {
    /// Returns the name of the workflow.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }
}

impl<I: DeserializeOwned + Send + 'static, O: Serialize + Send + 'static> From<WorkflowFn<I, O>> for WorkflowCode {
    fn from(workflow: WorkflowFn<I, O>) -> Self {
        workflow.with_context(())
    }
}

impl fmt::Debug for WorkflowCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WorkflowCode").field(&self.name).finish()
    }
}
