//! The admin operations of deployments.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::deployment::{
    AppliedView, DeploymentDetails, DeploymentSpec, DeploymentView, HostView, ModuleView, check_module, check_name,
};
use tiebeam_api::operations::{
    ApplyDeployment, CancelHostDrain, DeleteDeployment, DrainHost, GetDeployment, GetDeploymentSpec, ListDeployments,
    ListHosts, RollBackDeployment, ScaleDeployment, StoreModule,
};
use tiebeam_deployments::keys;
use tiebeam_kv::Keys;
use tiebeam_wire::NodeId;

use crate::client::Client;
use crate::events::record_request;
use crate::logs::logs;
use crate::modules;
use crate::records::not_found;

pub(crate) fn operations(client: &Client) -> Operations {
    Operations::default()
        .with_state(client, list)
        .with_state(client, apply)
        .with_state(client, store_module)
        .with_state(client, details)
        .with_state(client, spec)
        .with_state(client, scale)
        .with_state(client, roll_back)
        .with_state(client, delete)
        .with_state(client, logs)
        .with_state(client, hosts)
        .with_state(client, drain)
        .with_state(client, cancel_drain)
}

async fn list(client: Client, _: Call, _: ListDeployments) -> Result<Vec<DeploymentView>, Problem> {
    client.deployments().await
}

async fn apply(client: Client, call: Call, request: ApplyDeployment) -> Result<AppliedView, Problem> {
    let (records, spec) = (client.records()?, request.spec);
    spec.check().map_err(|error| Problem::invalid(format!("the deployment is not valid: {error}")))?;
    if let Some(topic) = spec.scale.as_ref().and_then(|scale| scale.topic.as_ref()) {
        let topics = call.source().topics();
        topics.find_latest(topic).await?;
    }
    let applied = records.apply(&spec, call.caller().name(), client.context.cluster.clock().now_ms()).await;
    applied.inspect(|applied| record_request(&client.context, &call, "deployment.applied", &spec.name, applied))
}

async fn store_module(client: Client, _: Call, request: StoreModule) -> Result<ModuleView, Problem> {
    check_name(&request.name).map_err(|error| Problem::invalid(error.to_string()))?;
    check_module(&request.module).map_err(|reason| Problem::invalid(format!("the module is not valid: {reason}")))?;
    let mut view = ModuleView::default();
    view.sha256 = modules::store(client.records()?.0, &request.name, &request.module).await?;
    Ok(view)
}

async fn details(client: Client, _: Call, request: GetDeployment) -> Result<DeploymentDetails, Problem> {
    client.details(&request.name).await?.ok_or_else(|| not_found(&request.name))
}

async fn spec(client: Client, _: Call, request: GetDeploymentSpec) -> Result<DeploymentSpec, Problem> {
    let records = client.records()?;
    let deployment = records.get(&request.name).await?;
    match request.version {
        Some(number) => Ok(records.version(&request.name, number).await?.spec),
        None => Ok(deployment.spec()),
    }
}

async fn scale(client: Client, call: Call, request: ScaleDeployment) -> Result<AppliedView, Problem> {
    let ScaleDeployment { name, count, .. } = request;
    let applied =
        client.records()?.update(&name, |deployment| deployment.scale(count).map_err(Problem::conflict)).await;
    applied.inspect(|applied| record_request(&client.context, &call, "deployment.scaled", &name, applied))
}

async fn roll_back(client: Client, call: Call, request: RollBackDeployment) -> Result<AppliedView, Problem> {
    let applied = client.records()?.roll_back(&request.name, request.version).await;
    applied.inspect(|applied| record_request(&client.context, &call, "deployment.rolled-back", &request.name, applied))
}

async fn delete(client: Client, call: Call, request: DeleteDeployment) -> Result<(), Problem> {
    client.records()?.delete_unapplied_modules(&request.name).await?;
    let deleted = client.records()?.update(&request.name, |deployment| {
        deployment.is_deleted = true;
        Ok(())
    });
    deleted.await.map(|applied| record_request(&client.context, &call, "deployment.deleted", &request.name, &applied))
}

async fn hosts(client: Client, _: Call, _: ListHosts) -> Result<Vec<HostView>, Problem> {
    client.hosts().await
}

async fn drain(client: Client, _: Call, DrainHost { node, .. }: DrainHost) -> Result<(), Problem> {
    let kv = client.records()?.0;
    let is_member = client.context.cluster.members().iter().any(|member| member.node == NodeId(node));
    if !is_member && !client.hosts().await?.iter().any(|host| host.node == node) {
        return Err(Problem::not_found(format!("there is no node {node}; hint: tiebeam cluster members")));
    }
    kv.put(&keys::drained(NodeId(node)), "").await?;
    Ok(())
}

async fn cancel_drain(client: Client, _: Call, request: CancelHostDrain) -> Result<(), Problem> {
    client.records()?.0.delete(Keys::One(keys::drained(NodeId(request.node)))).await?;
    Ok(())
}
