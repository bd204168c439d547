//! Asks several nodes the same question in JSON, and names those that don't answer.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_admin::Problem;
use tiebeam_api::UnansweredNode;
use tiebeam_api::node_name::{AmbiguousName, NamedNode, find_node};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Member, PeerIdentity, RequestError, Service};

/// How long a node may take to answer. A slower one is named as missing.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The reason for a node that doesn't have the service.
pub const NOT_SERVED: &str = "it is starting, or its program is too old for this request";

/// The number of nodes that are asked at once. It bounds the memory for their answers.
const CONCURRENCY_MAX: usize = 32;

/// Answers the requests to `service` with `answer`.
pub fn serve<Q, A, F>(
    cluster: &Cluster,
    service: Service,
    answer: impl Fn(PeerIdentity, Q) -> F + Send + Sync + 'static,
) where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, String>> + Send + 'static,
{
    cluster.serve(
        service,
        Arc::new(move |from, request| {
            let answer = serde_json::from_slice(&request).map(|request| answer(from, request));
            async move {
                let answer = answer.map_err(|error| format!("request can't be read: {error}"))?.await?;
                serde_json::to_vec(&answer).map(Into::into).map_err(|error| error.to_string())
            }
            .boxed()
        }),
    );
}

/// Returns the member with this name or id; with none, all members.
///
/// # Errors
/// Status 404 if there is no such member, and 409 if the name is ambiguous.
pub fn select(cluster: &Cluster, node: Option<&str>) -> Result<Vec<Member>, Problem> {
    let Some(node) = node else { return Ok(cluster.members()) };
    match find(cluster, node).map_err(Problem::conflict)? {
        Some(member) => Ok(vec![member]),
        None => Err(Problem::not_found(format!("there is no node {node:?}; hint: tiebeam cluster members lists them"))),
    }
}

/// Returns the member that a name or an id means, as [`find_node`] decides.
///
/// # Errors
/// [`AmbiguousName`].
pub fn find(cluster: &Cluster, name_or_id: &str) -> Result<Option<Member>, AmbiguousName> {
    let members = cluster.members();
    let named = members.iter().map(|member| NamedNode::new(member.node.0, &member.name, member.live));
    let id = find_node(name_or_id, named)?;
    Ok(members.into_iter().find(|member| Some(member.node.0) == id))
}

/// Sends each member its request, and yields the answers as they arrive. Leaves out the confined edges that take no part
/// in the service.
pub fn ask_each<Q, A>(
    cluster: &Cluster,
    service: Service,
    requests: Vec<(Member, Q)>,
) -> BoxStream<'static, Result<(Member, A), UnansweredNode>>
where
    Q: Serialize + Send + Sync + 'static,
    A: DeserializeOwned + Send + 'static,
{
    let cluster = cluster.clone();
    let answers = stream::iter(requests).map(move |(member, request)| {
        let cluster = cluster.clone();
        async move {
            match ask(&cluster, service, &member, &request).await {
                Ok(answer) => Some(Ok((member, answer))),
                Err(_) if cluster.is_confined(member.node) && !service.reaches_confined() => None,
                Err(reason) => Some(Err(UnansweredNode { node: member.name, reason })),
            }
        }
    });
    answers.buffer_unordered(CONCURRENCY_MAX).filter_map(std::future::ready).boxed()
}

/// Sends a member a request.
///
/// # Errors
/// The reason why there is no answer.
pub async fn ask<A: DeserializeOwned>(
    cluster: &Cluster,
    service: Service,
    member: &Member,
    request: &(impl Serialize + Sync),
) -> Result<A, String> {
    ask_within(cluster, service, member, request, ANSWER_TIMEOUT).await
}

/// As [`ask`], for a request that may take `timeout`.
///
/// # Errors
/// The reason why there is no answer.
pub async fn ask_within<A: DeserializeOwned>(
    cluster: &Cluster,
    service: Service,
    member: &Member,
    request: &(impl Serialize + Sync),
    timeout: Duration,
) -> Result<A, String> {
    if !member.live {
        return Err("it is down or can't be reached".to_owned());
    }
    let request = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    let answer = cluster.request(member.node, service, request.into(), timeout).await.map_err(|error| {
        tracing::debug!(peer = %member.node, ?service, %error, "node doesn't answer the question");
        match error {
            RequestError::Forbidden { .. } | RequestError::NoService { .. } => NOT_SERVED.to_owned(),
            error => error.to_string(),
        }
    })?;

    serde_json::from_slice(&answer).map_err(|error| {
        // The error may quote the answer.
        tracing::debug!(peer = %member.node, ?service, bytes = answer.len(), "answer of the node can't be read");
        format!("its answer can't be read: {error}")
    })
}
