//! Finds the binding of a task, and passes the task to its target.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_admin::Problem;
use tiebeam_api::binding::{BindingTarget, Bindings, Connection};
use tiebeam_durable::DurableActors;
use tiebeam_gateway::Gateway;
use tiebeam_http::AllowedHosts;
use tiebeam_http_tasks::HttpTasks;
use tiebeam_kv::settings::Settings;
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_subsystem::Context;
use tiebeam_topics::Topics;
use tiebeam_workflow::binding::{self, BoundRunner, Dispatched, TaskName};
use tiebeam_workflow::limits::ACTIVITY_NAME_BYTES_MAX;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner, Workflows, durable_method};

use crate::check::check_name;
use crate::credentials::{CredentialSource, until_available};
use crate::store::BindingStore;
use crate::task::{BoundTask, binding_failed, is_function};
use crate::{keys, requests, topics};

/// The subsystem of bindings. Every node serves their operations, and the cores run their tasks. Cheap to clone.
#[derive(Clone)]
pub struct BindingHost {
    pub(crate) context: Context,
    pub(crate) store: BindingStore,
    pub(crate) credentials: CredentialSource,
    receipts: keys::Receipts,
    topics: Topics,
    gateway: Gateway,
    actors: DurableActors,
    workflows: Workflows,
    /// Does the tasks `aws-sdk:sfn:*` that have no binding.
    step_functions: Arc<dyn TaskRunner>,
    /// Sends the requests to storages.
    #[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "only storages need it"))]
    http: Arc<HttpTasks>,
    #[cfg(feature = "object-store")]
    objects: crate::storage::OpenObjects,
    #[cfg(feature = "object-store")]
    node_credentials: crate::storage::NodeCredentials,
    #[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "only storages need it"))]
    node_buckets: Arc<[String]>,
}

impl BindingHost {
    /// Makes the subsystem. Storages must be among `hosts`.
    #[must_use]
    pub fn new(
        context: &Context,
        topics: Topics,
        gateway: Gateway,
        actors: DurableActors,
        workflows: Workflows,
        step_functions: Arc<dyn TaskRunner>,
        hosts: AllowedHosts,
    ) -> Self {
        let credentials = CredentialSource::new(Settings::new(context.kv.clone(), &*context.name));
        let store = BindingStore::new(context.kv.clone());
        let http = Arc::new(HttpTasks::new(hosts));

        Self {
            context: context.clone(),
            store,
            credentials,
            receipts: keys::Receipts::default(),
            topics,
            gateway,
            actors,
            workflows,
            step_functions,
            http,
            #[cfg(feature = "object-store")]
            objects: crate::storage::OpenObjects::default(),
            #[cfg(feature = "object-store")]
            node_credentials: crate::storage::NodeCredentials::default(),
            node_buckets: Arc::default(),
        }
    }

    /// Lets tasks use the credentials of the node's `AWS_` variables for the buckets with these URLs.
    #[must_use]
    pub fn with_node_buckets(self, urls: &[String]) -> Self {
        Self { node_buckets: urls.into(), ..self }
    }

    async fn dispatch(&self, task: &BoundTask, all: &Bindings) -> Result<Dispatched, TaskError> {
        let BoundTask { call, name, .. } = task;
        if let Some(action) = binding::step_functions_action(&call.resource)
            && name.find(all).is_none()
        {
            if binding::needs_operator(action) && !until_available(|| self.is_approved(call)).await? {
                let hint = "bind it, or deploy the definition again as an operator";
                return Err(binding_failed(format!(
                    "{name} has no binding, and may not call this cluster; hint: {hint}"
                )));
            }
            tracing::debug!(task = call.key, %name, "task has no binding, so it calls this cluster's workflows");
            return self.step_functions.run(call.clone()).await.map(Dispatched::Done);
        }

        let missing = || binding_failed(format!("{name} has no binding; hint: tiebeam workflow bind FILE"));
        let (_, found) = name.find(all).ok_or_else(missing)?;
        let parameters = call.input.as_object().into_iter().flat_map(|fields| fields.keys());
        let parameters: Vec<&str> = parameters.map(|name| &**name).collect();
        if let Some(reason) = binding::unserved(&found.to, name, &parameters) {
            return Err(binding_failed(reason));
        }

        let is_function = is_function(name);
        let is_dry_run = task.text("InvocationType") == Some("DryRun");
        if is_function && is_dry_run && matches!(call.resource, Resource::Service { .. }) {
            return Err(binding_failed("InvocationType can't be DryRun, since the target would do the task"));
        }

        let connection = found.connection.as_ref().and_then(|name| all.connections.get(name));
        let outcome = match &found.to {
            BindingTarget::Activity(activity) => {
                let activity = task.fill(activity)?;
                check_name("activity", &activity, ACTIVITY_NAME_BYTES_MAX).map_err(binding_failed)?;
                return Ok(Dispatched::Offered { activity, input: activity_input(call)? });
            }
            BindingTarget::Url(url) => requests::post(task, &task.fill(url)?, (&self.credentials, connection)).await,
            target => within(task.timeout(), self.call(task, target, connection)).await,
        };

        let output = outcome.map_err(|error| if is_function { requests::lambda_error(error) } else { error })?;
        Ok(Dispatched::Done(binding::result(&call.resource, &call.input, output)))
    }

    /// Returns whether an operator has deployed the definition of a task.
    async fn is_approved(&self, call: &TaskCall) -> Result<bool, Problem> {
        // Only the key of a tested state names no instance, and only an operator may test one.
        let Some((id, _)) = call.key.trim_end_matches("/undo").rsplit_once('/') else { return Ok(true) };
        let (name, source) = self.workflows.source_of(id).await.map_err(Problem::unavailable)?;
        self.store.is_approved(&name, &source).await
    }

    async fn call(
        &self,
        task: &BoundTask,
        target: &BindingTarget,
        connection: Option<&Connection>,
    ) -> Result<Value, TaskError> {
        match target {
            BindingTarget::Service(service) => {
                requests::call_service(task, &self.gateway, &task.fill(service)?, (&self.credentials, connection)).await
            }
            BindingTarget::Topic(topic) => topics::publish(task, &self.topics, &task.fill(topic)?).await,
            BindingTarget::Key(key) => keys::run(task, &self.context, &self.receipts, &task.fill(key)?).await,
            #[cfg(feature = "object-store")]
            BindingTarget::Storage(storage) => {
                let access = crate::storage::Access {
                    connection,
                    secrets: &self.credentials,
                    node: &self.node_credentials,
                    node_buckets: &self.node_buckets,
                };
                Box::pin(crate::storage::run(task, storage, &access, &self.http, &self.objects)).await
            }
            other => Err(binding_failed(format!("this node was built without support for the target {other}"))),
        }
    }
}

/// Returns what a worker gets. The journal must have room for it.
fn activity_input(call: &TaskCall) -> Result<Value, TaskError> {
    let input = binding::payload(&call.resource, &call.input);
    let bytes_max = tiebeam_workflow::limits::STEP_BYTES_MAX;
    if input.to_string().len() > bytes_max {
        return Err(TaskError::new(
            names::DATA_LIMIT_EXCEEDED,
            format!("a worker can't get more than {bytes_max} bytes"),
        ));
    }
    Ok(input)
}

async fn within(timeout: Duration, work: impl Future<Output = Result<Value, TaskError>>) -> Result<Value, TaskError> {
    let timed_out = || TaskError::new(names::TIMEOUT, format!("no response within {} s", timeout.as_secs()));
    tiebeam_world::timeout(timeout, Box::pin(work)).await.unwrap_or_else(|_| Err(timed_out()))
}

impl BoundRunner for BindingHost {
    fn run(
        &self,
        call: TaskCall,
        role: Option<String>,
        http: Arc<dyn TaskRunner>,
    ) -> BoxFuture<'static, Result<Dispatched, TaskError>> {
        let host = self.clone();
        async move {
            if let Some(method) = durable_method(&call.resource) {
                return tiebeam_durable::run_task(&host.actors, method, &call).await.map(Dispatched::Done);
            }

            let all = until_available(|| host.store.read()).await?;
            match TaskName::of(&call.resource, &call.input) {
                Some(name) => host.dispatch(&BoundTask::new(call, name, role, http), &all).await,
                None => requests::invoke(call, &all, &host.credentials, &*http).await.map(Dispatched::Done),
            }
        }
        .boxed()
    }
}

impl fmt::Debug for BindingHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BindingHost").finish_non_exhaustive()
    }
}
