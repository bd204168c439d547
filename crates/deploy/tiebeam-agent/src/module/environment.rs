//! Gives a module its log, and the keys, topics and services of its cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiebeam_actor::Pid;
use tiebeam_durable::ActorId;
use tiebeam_kv::{Keys, Pair, Revision, Txn, TxnReply};
use tiebeam_topics::batch::Record;
use tiebeam_wasm::{Answer, ClusterRequest, Environment};
use tiebeam_wire::codec;
use tiebeam_world::{error_chain, timeout};

use crate::assignment_file::Assigned;
use crate::instance::Instance;

/// The most keys that an actor of a module gets with one request for a list.
const PAGE_KEYS_MAX: u32 = 1_000;

/// A producer retries for ever, but a handler must end.
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// The environment of one version of an instance.
pub(super) struct Surroundings {
    instance: Arc<Instance>,
    version: Arc<Assigned>,
}

impl Environment for Surroundings {
    fn log(&self, line: &str) {
        self.instance.log_as(&self.version, &self.instance.hide_secrets()(line.to_owned()));
    }

    fn crashed(&self, line: &str) {
        self.instance.host.modules.count_crash(&self.version.assignment.deployment);
        super::suspect(&self.instance, &self.version);
        self.log(line);
    }

    fn instances(&self, service: &str) -> Vec<Pid> {
        self.instance
            .host
            .context
            .cluster
            .services()
            .passing(service)
            .iter()
            .filter_map(|instance| instance.actor)
            .collect()
    }

    fn request(&self, request: ClusterRequest, body: Vec<u8>) -> BoxFuture<'_, Answer> {
        Box::pin(self.serve(request, body))
    }
}

impl Surroundings {
    pub(super) const fn new(instance: Arc<Instance>, version: Arc<Assigned>) -> Self {
        Self { instance, version }
    }

    async fn serve(&self, request: ClusterRequest, body: Vec<u8>) -> Answer {
        let kv = &self.instance.host.context.kv;
        let clients = &self.instance.host.clients;
        let millis = |ms: u32| Duration::from_millis(ms.into());

        let value = match request {
            ClusterRequest::GetKey(key) => return Ok(pairs(kv.get(&key).await.map_err(text)?.as_slice())),
            ClusterRequest::ListKeys { prefix, after } => {
                return Ok(pairs(&kv.range(&Keys::Prefix(prefix), &after, PAGE_KEYS_MAX).await.map_err(text)?.pairs));
            }
            ClusterRequest::PutKey { key, revision: None } => json!(kv.put(&key, body).await.map_err(text)?.0),
            ClusterRequest::PutKey { key, revision: Some(revision) } => {
                match kv.txn(&Txn::put_if(key, Revision(revision), body)).await.map_err(text)? {
                    TxnReply::Done(revision) => json!(revision.0),
                    _ => Value::Null,
                }
            }
            ClusterRequest::DeleteKey(key) => json!(kv.delete(key).await.map_err(text)?.0),
            ClusterRequest::Publish { topic, key } => {
                let mut record = Record::new(body);
                if let Some(key) = key {
                    record = record.with_key(key);
                }
                let late = || {
                    format!("{topic} hasn't confirmed the record within {PUBLISH_TIMEOUT:?}, and may still store it")
                };
                timeout(PUBLISH_TIMEOUT, self.publish(&topic, record)).await.map_err(|_| late())??
            }
            ClusterRequest::CallService { name, timeout_ms } => {
                let client = clients.gateway.client(&name).timeout(millis(timeout_ms));
                return client.call_bytes(body.into()).await.map(Vec::from).map_err(text);
            }
            ClusterRequest::CallDurable { kind, key, method, idempotency_key, timeout_ms } => {
                let actors = &clients.durable_actors;
                let to = ActorId::new(kind, key);
                let reply = actors.call_encoded(to, (method, &body), idempotency_key, millis(timeout_ms)).await;
                return reply.map(String::into_bytes).map_err(|error| json!(error));
            }
        };
        Ok(value.to_string().into_bytes())
    }

    async fn publish(&self, topic: &str, mut record: Record) -> Result<Value, Value> {
        let host = &self.instance.host;
        let opened = host.modules.producers.get(&host.clients.topics, host.context.cluster.node(), topic).await;
        let producer = opened.map_err(text)?;
        record.timestamp_ms = host.clients.topics.timestamp_ms().await.map_err(text)?;

        let written =
            async { producer.send_with_receipt(None, record).await.map_err(text)?.wait().await.map_err(text) };
        let written = written.await;

        // The producer may have stopped for good, as when its topic was made anew. A refused record doesn't stop it.
        if written.is_err() && producer.flush().await.is_err() {
            host.modules.producers.forget(topic);
        }
        written.map(|position| json!({ "partition": position.partition, "offset": position.offset }))
    }
}

fn pairs(pairs: &[Pair]) -> Vec<u8> {
    codec::encode(1, &pairs.iter().map(|pair| (&pair.key, &pair.value, pair.revision.0)).collect::<Vec<_>>())
}

fn text(error: impl std::error::Error + 'static) -> Value {
    error_chain(&error).into()
}
