//! The admin operations of deployments.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::deployment::{
    AppliedView, DeploymentDetails, DeploymentView, HostView, ModuleView, ServiceSpec, check_module, check_name,
};
use tiebeam_api::operations::{
    ApplyServiceSpec, CancelHostDrain, DeleteDeployment, DrainHost, GetDeployment, GetServiceSpec, ListDeployments,
    ListHosts, ReleaseInstances, RestartDeployment, RollBackDeployment, ScaleDeployment, StoreModule,
};
use tiebeam_deployments::keys;
use tiebeam_files::FileStore;
use tiebeam_kv::Keys;
use tiebeam_topic_host::topic_problem;
use tiebeam_topics::Topics;
use tiebeam_wire::NodeId;

use crate::client::Client;
use crate::events::record_request;
use crate::logs::logs;
use crate::modules;
use crate::records::not_found;

/// A deployment was created or changed.
///
/// Data: `deployment`, `version`, `by`.
const APPLIED_EVENT: &str = "deployment.applied";

/// A deployment was scaled.
///
/// Data: `deployment`, `version`, `by`.
const SCALED_EVENT: &str = "deployment.scaled";

/// A deployment was restarted.
///
/// Data: `deployment`, `version`, `by`.
const RESTARTED_EVENT: &str = "deployment.restarted";

/// A deployment was rolled back on request.
///
/// Data: `deployment`, `version`, `by`.
const ROLLED_BACK_EVENT: &str = "deployment.rolled-back";

/// Instances were released from the node that has their data.
///
/// Data: `deployment`, `version`, `by`.
const RELEASED_EVENT: &str = "deployment.released";

/// A deployment was deleted.
///
/// Data: `deployment`, `version`, `by`.
const DELETED_EVENT: &str = "deployment.deleted";

pub(crate) fn operations(client: &Client, topics: &Topics) -> Operations {
    Operations::default()
        .with_state(client, list)
        .with_state(&(client.clone(), topics.clone()), apply)
        .with_state(client, store_module)
        .with_state(client, details)
        .with_state(client, spec)
        .with_state(client, scale)
        .with_state(&(client.clone(), FileStore::new(&client.context.kv, topics)), roll_back)
        .with_state(client, restart)
        .with_state(client, release)
        .with_state(client, delete)
        .with_state(client, logs)
        .with_state(client, hosts)
        .with_state(client, drain)
        .with_state(client, cancel_drain)
        .merge(crate::runs::operations(client))
        .merge(crate::files::operations(&client.context, topics))
}

async fn list(client: Client, _: Call, _: ListDeployments) -> Result<Vec<DeploymentView>, Problem> {
    client.deployments().await
}

pub(crate) async fn apply(
    (client, topics): (Client, Topics),
    call: Call,
    request: ApplyServiceSpec,
) -> Result<AppliedView, Problem> {
    let records = client.records()?;
    let spec = request.spec;
    spec.check().map_err(|error| Problem::invalid(format!("the deployment is not valid: {error}")))?;
    if let Some(topic) = spec.scale.as_ref().and_then(|scale| scale.topic.as_ref()) {
        topics.find_latest(topic).await.map_err(topic_problem)?;
    }
    let applied = records.apply(&spec, call.caller().name()).await;
    applied.inspect(|applied| record_request(&client.context, &call, APPLIED_EVENT, &spec.name, applied))
}

async fn store_module(client: Client, _: Call, request: StoreModule) -> Result<ModuleView, Problem> {
    check_name(&request.name).map_err(|error| Problem::invalid(error.to_string()))?;
    check_module(&request.module).map_err(|reason| Problem::invalid(format!("the module is not valid: {reason}")))?;
    let mut view = ModuleView::default();
    view.sha256 = modules::store(client.records()?.kv(), &request.name, &request.module).await?;
    Ok(view)
}

async fn details(client: Client, _: Call, request: GetDeployment) -> Result<DeploymentDetails, Problem> {
    client.details(&request.name).await?.ok_or_else(|| not_found(&request.name))
}

async fn spec(client: Client, _: Call, request: GetServiceSpec) -> Result<ServiceSpec, Problem> {
    let records = client.records()?;
    let deployment = records.get(&request.name).await?;
    match request.version {
        Some(number) => Ok(records.version(&request.name, number).await?.spec),
        None => Ok(deployment.spec()),
    }
}

async fn scale(client: Client, call: Call, request: ScaleDeployment) -> Result<AppliedView, Problem> {
    let ScaleDeployment { name, count, .. } = request;
    let applied = client.records()?.scale(&name, count, call.caller().name()).await;
    applied.inspect(|applied| record_request(&client.context, &call, SCALED_EVENT, &name, applied))
}

async fn roll_back(
    (client, archives): (Client, FileStore),
    call: Call,
    request: RollBackDeployment,
) -> Result<AppliedView, Problem> {
    let applied = client.records()?.roll_back(&request.name, request.version, &archives, call.caller().name()).await;
    applied.inspect(|applied| record_request(&client.context, &call, ROLLED_BACK_EVENT, &request.name, applied))
}

async fn restart(client: Client, call: Call, request: RestartDeployment) -> Result<AppliedView, Problem> {
    let applied = client.records()?.restart(&request.name, call.caller().name()).await;
    applied.inspect(|applied| record_request(&client.context, &call, RESTARTED_EVENT, &request.name, applied))
}

async fn release(client: Client, call: Call, request: ReleaseInstances) -> Result<AppliedView, Problem> {
    let ReleaseInstances { name, node, instance, target, .. } = request;
    if let Some(target) = target
        && !client.hosts().await?.iter().any(|host| host.node == target)
    {
        return Err(Problem::not_found(format!("no node {target} runs services; hint: tiebeam cluster members")));
    }
    let applied =
        client.records()?.release(&name, NodeId(node), instance, target.map(NodeId), call.caller().name()).await;
    applied.inspect(|applied| record_request(&client.context, &call, RELEASED_EVENT, &name, applied))
}

pub(crate) async fn delete(client: Client, call: Call, request: DeleteDeployment) -> Result<(), Problem> {
    let records = client.records()?;
    records.delete_unapplied_modules(&request.name).await?;
    let applied = if request.forget_data == Some(true) {
        records.delete_and_forget_data(&request.name, call.caller().name()).await?
    } else {
        records.delete(&request.name, call.caller().name()).await?
    };
    record_request(&client.context, &call, DELETED_EVENT, &request.name, &applied);
    Ok(())
}

async fn hosts(client: Client, _: Call, _: ListHosts) -> Result<Vec<HostView>, Problem> {
    client.hosts().await
}

async fn drain(client: Client, _: Call, DrainHost { node, .. }: DrainHost) -> Result<(), Problem> {
    let kv = client.records()?.kv();
    let is_member = client.context.cluster.members().iter().any(|member| member.node == NodeId(node));
    if !is_member && !client.hosts().await?.iter().any(|host| host.node == node) {
        return Err(Problem::not_found(format!("there is no node {node}; hint: tiebeam cluster members")));
    }
    kv.put(&keys::drained(NodeId(node)), "").await?;
    Ok(())
}

async fn cancel_drain(client: Client, _: Call, request: CancelHostDrain) -> Result<(), Problem> {
    client.records()?.kv().delete(Keys::One(keys::drained(NodeId(request.node)))).await?;
    Ok(())
}
