//! The admin operations of routes.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::RecordCount;
use tiebeam_api::operations::{
    ApplyRoute, DeleteRoute, DiscardRouteDeadLetters, GetRoute, GetRouteSpec, ListRoutes, PauseRoute, RedriveRoute,
    ResumeRoute, SkipRouteRecord, TestRoute,
};
use tiebeam_api::route::{AppliedRoute, RouteSpec, RouteTestResult, RouteView};
use tiebeam_topic_host::record_position;

use crate::routes::Routes;
use crate::{dead_letters, dry_run, status, stored};

pub(crate) fn operations(routes: &Routes) -> Operations {
    Operations::default()
        .with_state(routes, list)
        .with_state(routes, apply)
        .with_state(routes, get)
        .with_state(routes, spec)
        .with_state(routes, redrive)
        .with_state(routes, discard)
        .with_state(routes, skip)
        .with_state(routes, pause)
        .with_state(routes, resume)
        .with_state(routes, delete)
        .with_state(routes, test)
}

async fn list(routes: Routes, _: Call, _: ListRoutes) -> Result<Vec<RouteView>, Problem> {
    let all = stored::list(&routes.context).await?;
    Ok(status::views(&routes.context, &routes.targets.topics, all).await)
}

async fn apply(routes: Routes, call: Call, request: ApplyRoute) -> Result<AppliedRoute, Problem> {
    routes.apply(request.spec, call.caller().name()).await
}

async fn get(routes: Routes, _: Call, request: GetRoute) -> Result<RouteView, Problem> {
    let route = stored::get(&routes.context, &request.name).await?;
    Ok(status::views(&routes.context, &routes.targets.topics, vec![route]).await.remove(0))
}

async fn spec(routes: Routes, _: Call, request: GetRouteSpec) -> Result<RouteSpec, Problem> {
    Ok(stored::get(&routes.context, &request.name).await?.spec)
}

async fn redrive(routes: Routes, _: Call, request: RedriveRoute) -> Result<RecordCount, Problem> {
    Ok(RecordCount { records: routes.redrive(&request.name).await? })
}

async fn discard(routes: Routes, _: Call, request: DiscardRouteDeadLetters) -> Result<RecordCount, Problem> {
    let spec = stored::get(&routes.context, &request.name).await?.spec;
    Ok(RecordCount { records: dead_letters::discard(&routes.targets.topics, &spec).await? })
}

async fn skip(routes: Routes, _: Call, request: SkipRouteRecord) -> Result<(), Problem> {
    let spec = stored::get(&routes.context, &request.name).await?.spec;
    let position = record_position(&request.record)?;
    dead_letters::skip(&routes.targets.topics, &spec, request.topic.as_deref(), position).await
}

async fn pause(routes: Routes, call: Call, request: PauseRoute) -> Result<AppliedRoute, Problem> {
    routes.pause(&request.name, call.caller().name()).await
}

async fn resume(routes: Routes, call: Call, request: ResumeRoute) -> Result<AppliedRoute, Problem> {
    if tiebeam_subsystem::drill::is_active(&routes.context.kv).await.unwrap_or(false) {
        return Err(Problem::conflict("no route runs during a drill; hint: `tiebeam backup resume` ends it"));
    }
    routes.resume(&request.name, call.caller().name()).await
}

async fn delete(routes: Routes, call: Call, request: DeleteRoute) -> Result<(), Problem> {
    if let Some(warning) = routes.delete(&request.name).await? {
        call.warn(&warning);
    }
    Ok(())
}

async fn test(routes: Routes, _: Call, request: TestRoute) -> Result<Vec<RouteTestResult>, Problem> {
    dry_run::run(&routes.targets.topics, request.test, request.last, routes.context.cluster.clock().now_ms()).await
}
