//! What the node of a caller sends to the coordinator and to the node of a replica.
//!
//! A request or a reply is one line of JSON, followed by any bytes. The line of a reply is a `Result`.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_cluster::{Cluster, Service};
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use crate::declaration::Declaration;
use crate::error::{ModelError, ModelErrorKind, unavailable};
use crate::request::Endpoint;

/// How long a node waits for the next part of an answer before it replies with an empty one.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a coordinator may take. It waits up to a second for each of several rounds of requests.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(8);

/// A request about a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// Asks the coordinator for a [`Location`]. It loads the model if necessary.
    Locate {
        /// The name under which the model is declared.
        model: String,
        /// The priority of the request that needs it.
        priority: Priority,
        /// Whether the caller has a location that works, so that the reply may be a moment old.
        is_refresh: bool,
    },
    /// Begins a call, whose body follows. The reply is a [`PartHead`] with the first part.
    Call(CallHead),
    /// Asks for the next part of the call with this id.
    Next(u64),
    /// Ends the call with this id early.
    Close(u64),
}

/// The path of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Priority {
    /// Somebody waits for the answer.
    Fast,
    /// It runs when the fast path leaves room.
    Slow,
}

/// Describes a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallHead {
    /// A random number.
    pub id: u64,
    /// The [`Declaration::build`] of the model.
    pub build: String,
    /// What is asked.
    pub endpoint: Endpoint,
    /// Whether the answer is a stream of events.
    pub is_stream: bool,
    /// The queue of the replica in which it waits. The slow one runs only while the fast one is empty.
    pub priority: Priority,
    /// The time until the deadline.
    pub timeout_us: u64,
    /// Whether the caller has another way, for which it needs some of that time.
    pub has_alternative: bool,
}

/// Describes a part of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartHead {
    /// Further parts follow. This one may be empty.
    More,
    /// The answer is complete. Holds the number of other requests that the replica has.
    Last(u64),
    /// The node has no such replica or call any longer.
    Absent,
}

/// Where a model is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The stored declaration, without `placement` and `env`, which callers don't need.
    pub declaration: Declaration,
    /// Its replicas, or why it has none.
    pub replicas: Result<Vec<Replica>, String>,
}

/// A replica that takes requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The node that takes the calls of this replica.
    pub node: NodeId,
    /// Whether it has loaded the model.
    pub is_ready: bool,
    /// The number of requests that it has.
    pub requests: u64,
}

/// Encodes a request or a reply.
#[must_use]
pub fn encode(head: &impl Serialize, body: &[u8]) -> Bytes {
    let mut bytes = serde_json::to_vec(head).expect("messages have only texts as the keys of their maps");
    bytes.push(b'\n');
    bytes.extend_from_slice(body);
    bytes.into()
}

/// Decodes a request or a reply.
///
/// # Errors
/// If its line isn't a `T`.
pub fn decode<T: DeserializeOwned>(bytes: &Bytes) -> serde_json::Result<(T, Bytes)> {
    let end = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1);
    Ok((serde_json::from_slice(&bytes[..end])?, bytes.slice(end..)))
}

/// A node's reply, with its body.
pub type Reply<A> = Result<(A, Bytes), ModelError>;

/// Sends an [encoded](encode) request.
///
/// # Errors
/// If the node gives no reply.
pub async fn ask<A: DeserializeOwned>(
    cluster: &Cluster,
    node: NodeId,
    request: Bytes,
    timeout: Duration,
) -> Result<Reply<A>, ModelError> {
    let reply = cluster.request(node, Service::MODELS, request, timeout).await.map_err(unavailable)?;
    decode_reply(&reply).map_err(unavailable)
}

/// Encodes a reply with an error. From cluster version 4, its code and parameter follow the line.
#[must_use]
pub fn encode_error(error: &ModelError, version: ClusterVersion) -> Bytes {
    let details = match &error.details {
        Some(details) if version >= ClusterVersion::V4 => encode(details, b""),
        _ => Bytes::new(),
    };
    encode(&Err::<(), _>(error), &details)
}

fn decode_reply<A: DeserializeOwned>(reply: &Bytes) -> serde_json::Result<Reply<A>> {
    let (head, body): (Result<A, ModelError>, _) = decode(reply)?;
    Ok(match head {
        Ok(head) => Ok((head, body)),
        Err(mut error) => {
            error.details = serde_json::from_slice(&body).ok();
            Err(error)
        }
    })
}

/// Returns the cores that are up. The first one is the coordinator, and the next takes over if it doesn't answer.
#[must_use]
pub fn coordinators(cluster: &Cluster) -> Vec<NodeId> {
    cluster
        .members()
        .into_iter()
        .filter(|member| member.live && member.role == Role::Core)
        .map(|member| member.node)
        .collect()
}

/// Sends a request to the coordinator.
///
/// # Errors
/// Its error, or that no core answers.
pub async fn ask_coordinator<A: DeserializeOwned>(cluster: &Cluster, request: Bytes) -> Result<A, ModelError> {
    let mut error = ModelErrorKind::Unavailable.because("this node reaches no core");
    for node in coordinators(cluster).into_iter().take(3) {
        match ask(cluster, node, request.clone(), COORDINATOR_TIMEOUT).await {
            Ok(reply) => return reply.map(|(head, _)| head),
            Err(unanswered) => error = unanswered,
        }
    }
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn additions_of_version_4_match_golden_bytes() {
        let error = ModelErrorKind::Invalid.because("long").with_details(Some("c".into()), Some("p".into()));
        let line = "{\"Err\":{\"kind\":\"invalid\",\"message\":\"long\"}}\n";
        assert_eq!(encode_error(&error, ClusterVersion::V3), line);
        let reply = encode_error(&error, ClusterVersion::V4);
        assert_eq!(reply, [line, "{\"code\":\"c\",\"param\":\"p\"}\n"].concat());
        assert_eq!(decode_reply::<PartHead>(&reply).unwrap(), Err(error));
        assert_eq!(encode(&Endpoint::Responses, b""), "\"responses\"\n");
    }

    #[test]
    fn call_and_replies_match_golden_bytes() {
        let golden = concat!(
            r#"{"call":{"id":7,"build":"0f","endpoint":"chat","is_stream":true,"priority":"fast","timeout_us":5,"#,
            r#""has_alternative":false}}"#,
            "\n{\n}"
        );
        let (head, body): (Message, _) = decode(&golden.into()).unwrap();
        assert_eq!((&body[..], encode(&head, &body)), (&b"{\n}"[..], golden.into()));
        let reply = |head: Result<PartHead, ModelError>| encode(&head, b"");
        assert_eq!(reply(Ok(PartHead::Last(2))), "{\"Ok\":{\"last\":2}}\n");
        let refusal = reply(Err(ModelErrorKind::Overloaded.because("busy")));
        assert_eq!(refusal, "{\"Err\":{\"kind\":\"overloaded\",\"message\":\"busy\"}}\n");
    }
}
