//! The admin operations of durable actors.

use std::future::ready;
use std::time::Duration;

use axum::response::Response;
use futures::StreamExt as _;
use serde_json::Value;
use tiebeam_admin::{Call, Need, Operations, Problem, Verdict, event_stream};
use tiebeam_api::Operation as _;
use tiebeam_api::durable::{ActorSummary, ActorView, DeadLetter, Overview};
use tiebeam_api::operations::{
    CallDurableActor, DeleteDurableActor, DiscardDurableDeadLetter, FollowDurableActor, FollowWorkflow,
    GetDurableActor, GetDurableOverview, IssueActorToken, ListDurableActors, ListDurableDeadLetters,
    RetryDurableDeadLetter, RevokeActorTokens,
};
use tiebeam_api::rights::{Action, Callee, IssuedToken, ResourceType};
use tiebeam_cluster::Cluster;
use tiebeam_durable::{DurableActors, follow_workflow, is_exposed};
use tiebeam_rights::{Rights, actor_tokens};
use tiebeam_workflow::Workflows;

use crate::events::{Start, events};
use crate::problem::{call_problem, problem};
use crate::token;

/// The length of a page whose request has no limit.
pub(crate) const PAGE: u32 = 100;

/// How long a call is tried unless its request names a timeout.
const TIMEOUT_MS: u64 = 10_000;
/// The longest timeout that the request for a call may name.
const TIMEOUT_MS_MAX: u64 = 60_000;

/// Only a warning, because the nodes with the code may be restarting.
const NO_CODE: &str = "no node has the code of this kind at the moment; hint: tiebeam durable list";

pub(crate) fn operations(
    actors: &DurableActors,
    workflows: &Workflows,
    rights: &Rights,
    cluster: &Cluster,
) -> Operations {
    Operations::default()
        .with_state(actors, overview)
        .with_state(actors, list)
        .with_state(actors, get)
        .with_state(actors, delete)
        .with_state(actors, call)
        .with_state(actors, dead_letters)
        .with_state(actors, retry)
        .with_state(actors, discard)
        .with_state(&(actors.clone(), cluster.clone()), follow)
        .with_state(&(actors.clone(), workflows.clone()), follow_instance)
        .with_state(&(rights.clone(), cluster.clone()), issue_token)
        .with_state(rights, revoke_tokens)
        .allow_by_acls(&[CallDurableActor::DECLARATION, IssueActorToken::DECLARATION], &[need(&[None], "call")])
        .allow_by_acls(&[GetDurableActor::DECLARATION], &[need(&[Some(Action::Read)], "read")])
        .allow_by_acls(&[FollowDurableActor::DECLARATION], &[need(&[None, Some(Action::Read)], "call or read")])
        .allow_by_acls(&[FollowWorkflow::DECLARATION], &[need_instance(workflows.clone())])
}

async fn overview(actors: DurableActors, _: Call, _: GetDurableOverview) -> Result<Overview, Problem> {
    actors.overview().await.map_err(problem)
}

async fn list(actors: DurableActors, _: Call, request: ListDurableActors) -> Result<Vec<ActorSummary>, Problem> {
    actors.list(&request.kind, &request.after.unwrap_or_default(), request.limit.unwrap_or(PAGE)).await.map_err(problem)
}

async fn get(actors: DurableActors, _: Call, request: GetDurableActor) -> Result<ActorView, Problem> {
    let GetDurableActor { kind, key, events_before, rows_after, .. } = request;
    let found = actors.show(&kind, &key, events_before, rows_after.as_deref()).await.map_err(problem)?;
    found.ok_or_else(|| empty(&kind, &key))
}

async fn delete(actors: DurableActors, _: Call, request: DeleteDurableActor) -> Result<(), Problem> {
    let existed = actors.delete(&request.kind, &request.key).await.map_err(problem)?;
    existed.then_some(()).ok_or_else(|| empty(&request.kind, &request.key))
}

async fn call(actors: DurableActors, from: Call, request: CallDurableActor) -> Result<String, Problem> {
    let CallDurableActor { kind, key, method, idempotency_key, timeout_ms, arguments, .. } = request;
    let timeout_ms = timeout_ms.unwrap_or(TIMEOUT_MS);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(Problem::invalid(format!("timeout_ms is {timeout_ms}, expected 1 to {TIMEOUT_MS_MAX}")));
    }
    let call = actors.call(&kind, &key, &method, &arguments).timeout(Duration::from_millis(timeout_ms));
    let call = match from.idempotency_key_or(idempotency_key.as_deref())? {
        Some(key) => call.idempotency_key(key),
        None => call,
    };
    call.text().await.map_err(|error| call_problem(&kind, &key, &method, error))
}

async fn follow(
    (actors, cluster): (DurableActors, Cluster),
    call: Call,
    request: FollowDurableActor,
) -> Result<Response, Problem> {
    let FollowDurableActor { kind, key, after, last, .. } = request;
    if is_exposed(&cluster, &kind).is_none() {
        call.warn(NO_CODE);
    }
    let start = Start::read(call.last_event_id(), after.as_deref(), last)?;
    Ok(event_stream::answer(events(actors.follow(&kind, &key), start).await?.map(Ok)))
}

async fn follow_instance(
    (actors, workflows): (DurableActors, Workflows),
    call: Call,
    request: FollowWorkflow,
) -> Result<Response, Problem> {
    let FollowWorkflow { id, after, last, .. } = request;
    let start = Start::read(call.last_event_id(), after.as_deref(), last.or(Some(u64::MAX)))?;
    Ok(event_stream::answer(events(follow_workflow::<Value>(&actors, &workflows, id), start).await?.map(Ok)))
}

async fn issue_token(
    (rights, cluster): (Rights, Cluster),
    call: Call,
    request: IssueActorToken,
) -> Result<IssuedToken, Problem> {
    let IssueActorToken { kind, key, caller, methods, valid_ms, presence, .. } = request;
    match is_exposed(&cluster, &kind) {
        None => call.warn(NO_CODE),
        Some(false) => call.warn("this kind isn't exposed, so the ingress refuses the token"),
        Some(true) => {}
    }

    let methods = methods.unwrap_or_default();
    let methods = methods.split(',').map(str::trim).filter(|method| !method.is_empty());

    let mut token = token::of_kind(rights, kind, key, caller).methods(methods);
    if let Some(valid_ms) = valid_ms {
        token = token.valid_for(Duration::from_millis(valid_ms));
    }
    if presence == Some(true) {
        token = token.with_presence();
    }
    Ok(IssuedToken { token: token.await.map_err(problem)? })
}

async fn revoke_tokens(rights: Rights, _: Call, _: RevokeActorTokens) -> Result<(), Problem> {
    Ok(actor_tokens::revoke_all(&rights).await?)
}

/// Requires one of `actions` on the actor that a request names. No action means a call.
fn need(actions: &'static [Option<Action>], right: &'static str) -> Need {
    Need::custom(["kind", "key"], move |permissions, [kind, key]| {
        let kind = kind.unwrap_or_default();
        let name = format!("{kind}/{}", key.unwrap_or_default());
        let is_allowed = actions.iter().any(|action| permissions.allows_use(*action, Callee::Actor, &name));
        ready(Ok(Verdict::new(is_allowed && !kind.contains('/'), format!("{right} on actor {name:?}"))))
    })
}

/// Requires the right to read the definition of the instance that a request names.
fn need_instance(workflows: Workflows) -> Need {
    Need::custom(["id"], move |permissions, [id]| {
        let workflows = workflows.clone();
        async move {
            let instance = workflows.status(&id.unwrap_or_default()).await.map_err(Problem::unavailable)?;
            let allows = |name: &str| permissions.allows(Action::Read, ResourceType::Definition, name);
            let is_met = instance.is_some_and(|instance| allows(&instance.definition));
            Ok(Verdict::new(is_met, "read on the definition of this instance".to_owned()))
        }
    })
}

async fn dead_letters(
    actors: DurableActors,
    _: Call,
    request: ListDurableDeadLetters,
) -> Result<Vec<DeadLetter>, Problem> {
    actors.dead_letters(&request.kind, request.after.unwrap_or(0), request.limit.unwrap_or(PAGE)).await.map_err(problem)
}

async fn retry(actors: DurableActors, _: Call, request: RetryDurableDeadLetter) -> Result<(), Problem> {
    actors.retry_dead_letter(&request.kind, request.id).await.map_err(problem)
}

async fn discard(actors: DurableActors, _: Call, request: DiscardDurableDeadLetter) -> Result<(), Problem> {
    actors.discard_dead_letter(&request.kind, request.id).await.map_err(problem)
}

pub(crate) fn empty(kind: &str, key: &str) -> Problem {
    Problem::not_found(format!("{kind} {key:?} has stored nothing; hint: tiebeam durable list"))
}
