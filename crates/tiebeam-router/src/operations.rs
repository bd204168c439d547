//! The admin operations of routes.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::RecordCount;
use tiebeam_api::operations::{ApplyRoute, DeleteRoute, GetRoute, GetRouteSpec, ListRoutes, RedriveRoute, TestRoute};
use tiebeam_api::route::{AppliedRoute, RouteSpec, RouteTestResult, RouteView};

use crate::routes::Routes;
use crate::{dry_run, status, stored};

pub(crate) fn operations(routes: &Routes) -> Operations {
    Operations::default()
        .with(with(routes, list))
        .with(with(routes, apply))
        .with(with(routes, get))
        .with(with(routes, spec))
        .with(with(routes, redrive))
        .with(with(routes, delete))
        .with(with(routes, test))
}

/// Gives a handler its own clone of `routes` for each request.
fn with<O, F, H: Fn(Routes, Call, O) -> F>(routes: &Routes, handler: H) -> impl Fn(Call, O) -> F + use<O, F, H> {
    let routes = routes.clone();
    move |call, request| handler(routes.clone(), call, request)
}

async fn list(routes: Routes, _: Call, _: ListRoutes) -> Result<Vec<RouteView>, Problem> {
    let all = stored::list(&routes.context.kv).await?;
    Ok(status::views(&routes.context, &routes.targets.topics, all).await)
}

async fn apply(routes: Routes, call: Call, request: ApplyRoute) -> Result<AppliedRoute, Problem> {
    routes.apply(request.spec, call.caller().name()).await
}

async fn get(routes: Routes, _: Call, request: GetRoute) -> Result<RouteView, Problem> {
    let route = stored::get(&routes.context.kv, &request.name).await?;
    Ok(status::views(&routes.context, &routes.targets.topics, vec![route]).await.remove(0))
}

async fn spec(routes: Routes, _: Call, request: GetRouteSpec) -> Result<RouteSpec, Problem> {
    Ok(stored::get(&routes.context.kv, &request.name).await?.spec)
}

async fn redrive(routes: Routes, _: Call, request: RedriveRoute) -> Result<RecordCount, Problem> {
    Ok(RecordCount { records: routes.redrive(&request.name).await? })
}

async fn delete(routes: Routes, _: Call, request: DeleteRoute) -> Result<(), Problem> {
    routes.delete(&request.name).await
}

async fn test(routes: Routes, _: Call, request: TestRoute) -> Result<Vec<RouteTestResult>, Problem> {
    dry_run::run(&routes.targets.topics, request.test, request.last, routes.context.cluster.clock().now_ms()).await
}
