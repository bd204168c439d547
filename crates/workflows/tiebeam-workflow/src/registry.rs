use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::binding::BoundRunner;
use crate::client::Workflows;
use crate::dispatcher::Dispatcher;
use crate::failure_notice::FailureSink;
use crate::pacer::SlowThreads;
use crate::published::PublishedVersions;
use crate::retention::RetentionSource;
use crate::retry::WorkflowError;
use crate::stream_sink::StreamSink;
use crate::task::TaskRunner;
use crate::typed::{CodeId, WorkflowCode};
use crate::wf::{RunFuture, Wf};

pub(crate) type Definition = Arc<dyn Fn(Wf, Bytes) -> RunFuture + Send + Sync>;

/// The workflows that this node can run, by name.
#[derive(Clone, Default)]
pub struct Registry {
    definitions: BTreeMap<String, (CodeId, Definition)>,
    /// The first name that was registered for two different functions.
    duplicate: Option<String>,
    /// Whether code is replayed before each record. `None` until a test or its kit decides.
    checks_replays: Option<bool>,
    task_runner: Option<Arc<dyn TaskRunner>>,
    bound_runner: Option<Arc<dyn BoundRunner>>,
    graph_runner: Option<Arc<dyn TaskRunner>>,
    model_runner: Option<Arc<dyn TaskRunner>>,
    workflows: Option<Workflows>,
    dispatcher: Dispatcher,
    published_versions: Option<Arc<dyn PublishedVersions>>,
    retention: Option<Arc<dyn RetentionSource>>,
    failure_sink: Option<Arc<dyn FailureSink>>,
    pub(crate) stream_sink: Option<Arc<dyn StreamSink>>,
    keeps_journals: bool,
    /// This is here because all engines of a node share its registry.
    slow_threads: SlowThreads,
}

/// Makes the workflows of `registry` emit to `sink`.
pub fn set_stream_sink(registry: &mut Registry, sink: Arc<dyn StreamSink>) {
    registry.stream_sink = Some(sink);
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.definitions.keys()).finish()
    }
}

impl Registry {
    /// Makes an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers `code` as `name`, in place of an earlier one. A node refuses to start if that was another function; a
    /// [`TestKit`](crate::TestKit) runs the later one, which may be a mock. Captured values, contexts and
    /// function pointers can't be compared, so code that has any counts as another function each time.
    ///
    /// The code may depend only on its input and on the results of its steps: it runs again from its beginning whenever
    /// another node takes over, and must then ask for the same steps. Clocks, random numbers and all effects belong in
    /// steps. Steps may run concurrently with `futures::join!`.
    pub fn register<C, F>(&mut self, name: impl Into<String>, code: C)
    where
        C: Fn(Wf, Bytes) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Bytes, WorkflowError>> + Send + 'static,
    {
        let code = Arc::new(code);
        let id = CodeId::of(&code);
        self.insert(name.into(), id, Arc::new(move |wf, input| Box::pin(code(wf, input))));
    }

    /// As [`Registry::register`], for code that also gets `node`, which is the same for the whole registry.
    #[doc(hidden)]
    pub fn register_with_node<N, C, F>(&mut self, name: &str, node: N, code: Arc<C>)
    where
        N: Clone + Send + Sync + 'static,
        C: Fn(N, Wf, Bytes) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Bytes, WorkflowError>> + Send + 'static,
    {
        let id = CodeId::of(&code);
        self.insert(name.to_owned(), id, Arc::new(move |wf, input| Box::pin(code(node.clone(), wf, input))));
    }

    /// Registers a function with the attribute `#[workflow]`, as [`Registry::register`] does: `add(PAYMENT)`, or
    /// `add(ORDER.with_context(shop))`.
    pub fn add(&mut self, workflow: impl Into<WorkflowCode>) {
        let workflow = workflow.into();
        self.insert(workflow.name().to_owned(), workflow.id, workflow.code);
    }

    fn insert(&mut self, name: String, id: CodeId, code: Definition) {
        if self.definitions.insert(name.clone(), (id, code)).is_some_and(|(earlier, _)| earlier != id) {
            self.duplicate.get_or_insert(name);
        }
    }

    /// Returns a name that was registered for two different functions, if there is one.
    #[must_use]
    #[doc(hidden)]
    pub fn duplicate(&self) -> Option<&str> {
        self.duplicate.as_deref()
    }

    /// As [`Registry::add`], but returns the registry.
    #[must_use]
    pub fn with(mut self, workflow: impl Into<WorkflowCode>) -> Self {
        self.add(workflow);
        self
    }

    /// Keeps a [`TestKit`](crate::TestKit) from replaying this code at every step, for a test that counts how often the
    /// function is called, or of code that can't be corrected yet.
    #[must_use]
    pub const fn without_replay_checks(mut self) -> Self {
        self.checks_replays = Some(false);
        self
    }

    /// Makes engines replay code before each record, unless the test has declined that.
    pub(crate) fn check_replays(&mut self) {
        self.checks_replays.get_or_insert(true);
    }

    pub(crate) fn declines_replay_checks(&self) -> bool {
        self.checks_replays == Some(false)
    }

    pub(crate) fn checks_replays(&self) -> bool {
        self.checks_replays == Some(true)
    }

    /// Makes `runner` run the tasks of deployed definitions, in place of an earlier one.
    #[doc(hidden)]
    pub fn set_task_runner(&mut self, runner: Arc<dyn TaskRunner>) {
        self.task_runner = Some(runner);
    }

    /// Lets the journals of definitions fill up, as those of earlier releases do. For tests of full journals.
    #[doc(hidden)]
    #[must_use]
    pub fn without_compaction(self) -> Self {
        Self { keeps_journals: true, ..self }
    }

    pub(crate) const fn compacts_journals(&self) -> bool {
        !self.keeps_journals
    }

    pub(crate) const fn task_runner(&self) -> Option<&Arc<dyn TaskRunner>> {
        self.task_runner.as_ref()
    }

    /// Makes `runner` run the tasks that need a binding or a connection.
    #[doc(hidden)]
    pub fn set_bound_runner(&mut self, runner: Arc<dyn BoundRunner>) {
        self.bound_runner = Some(runner);
    }

    pub(crate) const fn bound_runner(&self) -> Option<&Arc<dyn BoundRunner>> {
        self.bound_runner.as_ref()
    }

    /// Makes `runner` run the tasks that query a graph database.
    #[doc(hidden)]
    pub fn set_graph_runner(&mut self, runner: Arc<dyn TaskRunner>) {
        self.graph_runner = Some(runner);
    }

    /// Makes `runner` run the tasks that call a model.
    #[doc(hidden)]
    pub fn set_model_runner(&mut self, runner: Arc<dyn TaskRunner>) {
        self.model_runner = Some(runner);
    }

    pub(crate) const fn model_runner(&self) -> Option<&Arc<dyn TaskRunner>> {
        self.model_runner.as_ref()
    }

    pub(crate) const fn graph_runner(&self) -> Option<&Arc<dyn TaskRunner>> {
        self.graph_runner.as_ref()
    }

    /// Sets the client through which instances start other workflows.
    #[doc(hidden)]
    pub fn set_workflows(&mut self, workflows: Workflows) {
        self.workflows = Some(workflows);
    }

    pub(crate) const fn workflows(&self) -> Option<&Workflows> {
        self.workflows.as_ref()
    }

    /// Lets tasks name the published versions and the aliases that `source` knows.
    #[doc(hidden)]
    pub fn set_published_versions(&mut self, source: Arc<dyn PublishedVersions>) {
        self.published_versions = Some(source);
    }

    pub(crate) fn published_versions(&self) -> Option<Arc<dyn PublishedVersions>> {
        self.published_versions.clone()
    }

    /// Makes `source` decide how long finished instances are kept. Without one, only the limits of partitions apply.
    #[doc(hidden)]
    pub fn set_retention(&mut self, source: Arc<dyn RetentionSource>) {
        self.retention = Some(source);
    }

    pub(crate) const fn retention(&self) -> Option<&Arc<dyn RetentionSource>> {
        self.retention.as_ref()
    }

    /// Makes `sink` learn of each instance that fails or gets stuck, from cluster version 4 on.
    #[doc(hidden)]
    pub fn set_failure_sink(&mut self, sink: Arc<dyn FailureSink>) {
        self.failure_sink = Some(sink);
    }

    pub(crate) const fn failure_sink(&self) -> Option<&Arc<dyn FailureSink>> {
        self.failure_sink.as_ref()
    }

    /// Sets what connects the engines with the other nodes.
    #[doc(hidden)]
    pub fn set_dispatcher(&mut self, dispatcher: Dispatcher) {
        self.dispatcher = dispatcher;
    }

    pub(crate) const fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    pub(crate) const fn slow_threads(&self) -> &SlowThreads {
        &self.slow_threads
    }

    /// Returns the registered names, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.definitions.keys().map(String::as_str)
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Definition> {
        self.definitions.get(name).map(|(_, code)| code)
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::typed::{WorkflowFn, box_workflow};

    const ONE: WorkflowFn<(), u8> = WorkflowFn::new("a", |_, (), ()| box_workflow(ready(Ok::<u8, WorkflowError>(1))));
    const TWO: WorkflowFn<(), u8> = WorkflowFn::new("a", |_, (), ()| box_workflow(ready(Ok::<u8, WorkflowError>(2))));

    #[test]
    fn only_different_functions_of_one_name_are_duplicates() {
        let mut registry = Registry::new().with(ONE).with(ONE);
        for _ in 0..2 {
            registry.register("b", |_, input| ready(Ok(input)));
        }
        assert_eq!(registry.duplicate(), None);
        assert_eq!(registry.clone().with(TWO).duplicate(), Some("a"));
        registry.register("b", |_, _| ready(Ok(Bytes::new())));
        assert_eq!(registry.duplicate(), Some("b"));
    }

    #[test]
    fn code_of_one_type_with_other_data_is_a_duplicate() {
        const ECHO: WorkflowFn<(), u8, u8> =
            WorkflowFn::new("a", |_, (), context| box_workflow(ready(Ok::<u8, WorkflowError>(context))));
        let first = ECHO.with_context(1);
        let mut registry = Registry::new().with(first.clone()).with(first);
        assert_eq!(registry.duplicate(), None);
        assert_eq!(registry.clone().with(ECHO.with_context(2)).duplicate(), Some("a"));
        for result in ["one", "two"] {
            registry.register("b", move |_, _| ready(Ok(Bytes::from(result))));
        }
        assert_eq!(registry.duplicate(), Some("b"));
    }
}
