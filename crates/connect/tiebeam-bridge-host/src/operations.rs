//! The admin operations of bridges.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::RecordCount;
use tiebeam_api::bridge::{AppliedBridge, BridgeSpec, BridgeView};
use tiebeam_api::operations::{
    ApplyBridge, DeleteBridge, DiscardBridgeDeadLetters, GetBridge, GetBridgeSpec, ListBridges, PauseBridge,
    RedriveBridge, ResumeBridge,
};
use tiebeam_bridge::dead_letters;
use tiebeam_topic_host::group_problem;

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
        .with_state(bridges, discard)
        .with_state(bridges, delete)
}

async fn list(Bridges(runner): Bridges, _: Call, _: ListBridges) -> Result<Vec<BridgeView>, Problem> {
    status::views(&runner, &stored::list(&runner.context).await?).await
}

async fn apply(bridges: Bridges, call: Call, request: ApplyBridge) -> Result<AppliedBridge, Problem> {
    bridges.apply(request.spec, call.caller().name()).await
}

async fn get(Bridges(runner): Bridges, _: Call, request: GetBridge) -> Result<BridgeView, Problem> {
    let bridge = stored::get(&runner.context, &request.name).await?;
    Ok(status::views(&runner, &[bridge]).await?.remove(0))
}

async fn spec(Bridges(runner): Bridges, _: Call, request: GetBridgeSpec) -> Result<BridgeSpec, Problem> {
    Ok(stored::get(&runner.context, &request.name).await?.spec)
}

async fn pause(bridges: Bridges, call: Call, request: PauseBridge) -> Result<(), Problem> {
    bridges.pause(&request.name, call.caller().name()).await
}

async fn resume(bridges: Bridges, call: Call, request: ResumeBridge) -> Result<(), Problem> {
    bridges.resume(&request.name, call.caller().name()).await
}

async fn redrive(Bridges(runner): Bridges, _: Call, request: RedriveBridge) -> Result<RecordCount, Problem> {
    stored::get(&runner.context, &request.name).await?;
    let records = dead_letters(&runner.topics, &request.name).redrive().await.map_err(group_problem)?;
    Ok(RecordCount { records })
}

async fn discard(Bridges(runner): Bridges, _: Call, request: DiscardBridgeDeadLetters) -> Result<RecordCount, Problem> {
    stored::get(&runner.context, &request.name).await?;
    let records = dead_letters(&runner.topics, &request.name).discard().await.map_err(group_problem)?;
    Ok(RecordCount { records })
}

async fn delete(bridges: Bridges, call: Call, request: DeleteBridge) -> Result<(), Problem> {
    if let Some(warning) = bridges.delete(&request.name, call.caller().name()).await? {
        call.warn(&warning);
    }
    Ok(())
}
