//! The admin operations of bridges.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::RecordCount;
use tiebeam_api::bridge::{AppliedBridge, BridgeSpec, BridgeView};
use tiebeam_api::operations::{
    ApplyBridge, DeleteBridge, GetBridge, GetBridgeSpec, ListBridges, PauseBridge, RedriveBridge, ResumeBridge,
};
use tiebeam_bridge::dead_letters;

use crate::bridges::Bridges;
use crate::{status, stored};

pub(crate) fn operations(bridges: &Bridges) -> Operations {
    Operations::default()
        .with_state(bridges, list)
        .with_state(bridges, apply)
        .with_state(bridges, get)
        .with_state(bridges, spec)
        .with_state(bridges, pause)
        .with_state(bridges, resume)
        .with_state(bridges, redrive)
        .with_state(bridges, delete)
}

async fn list(Bridges(runner): Bridges, _: Call, _: ListBridges) -> Result<Vec<BridgeView>, Problem> {
    status::views(&runner, &stored::list(&runner.context.kv).await?).await
}

async fn apply(bridges: Bridges, call: Call, request: ApplyBridge) -> Result<AppliedBridge, Problem> {
    bridges.apply(request.spec, call.caller().name()).await
}

async fn get(Bridges(runner): Bridges, _: Call, request: GetBridge) -> Result<BridgeView, Problem> {
    let (bridge, _) = stored::get(&runner.context.kv, &request.name).await?;
    Ok(status::views(&runner, &[bridge]).await?.remove(0))
}

async fn spec(Bridges(runner): Bridges, _: Call, request: GetBridgeSpec) -> Result<BridgeSpec, Problem> {
    Ok(stored::get(&runner.context.kv, &request.name).await?.0.spec)
}

async fn pause(bridges: Bridges, _: Call, request: PauseBridge) -> Result<(), Problem> {
    bridges.pause(&request.name).await
}

async fn resume(bridges: Bridges, _: Call, request: ResumeBridge) -> Result<(), Problem> {
    bridges.resume(&request.name).await
}

async fn redrive(Bridges(runner): Bridges, _: Call, request: RedriveBridge) -> Result<RecordCount, Problem> {
    stored::get(&runner.context.kv, &request.name).await?;
    Ok(RecordCount { records: dead_letters(&runner.topics, &request.name).redrive().await? })
}

async fn delete(bridges: Bridges, _: Call, request: DeleteBridge) -> Result<(), Problem> {
    bridges.delete(&request.name).await
}
