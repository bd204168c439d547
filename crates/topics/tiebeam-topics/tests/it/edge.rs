//! A client without replicas, whose requests a test can count and disturb.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, pending, ready};
use tiebeam_log::{Channel, Client, Handler, LossHandler, Transport, TransportError};
use tiebeam_topics::Topics;
use tiebeam_topics::catalog::{Catalog, CatalogError, NewTopic, Retention, TopicAdmin, TopicError, TopicMeta};
use tiebeam_topics::fetch::FetchTransport;
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use crate::cluster::{StaticCatalog, TOPIC, TopicReplicas};
use crate::mesh::Mesh;

/// The link between a client and the cluster.
pub(crate) struct Link {
    mesh: Mesh,
    version: ClusterVersion,
    /// The number of proposals and queries.
    pub(crate) requests: AtomicUsize,
    /// The size of the answers to those.
    pub(crate) answer_bytes: Arc<AtomicUsize>,
    /// Whether the next of those answers is lost.
    pub(crate) loses_answer: AtomicBool,
    /// Whether fetches and searches for jobs stay without an answer.
    pub(crate) holds_fetches: AtomicBool,
}

/// Returns a client for which the last partition of `cluster` is that of the dead letters.
pub(crate) fn connect(cluster: &TopicReplicas, version: ClusterVersion) -> (Topics, Arc<Link>) {
    let link = Arc::new(Link {
        mesh: cluster.mesh.clone(),
        version,
        requests: AtomicUsize::default(),
        answer_bytes: Arc::default(),
        loses_answer: AtomicBool::default(),
        holds_fetches: AtomicBool::default(),
    });
    let admin = Arc::new(WithLetters(cluster.topic.clone()));
    let coordinator = Arc::new(StaticCatalog(cluster.topic.clone()));
    (Topics::new(Client::new(link.clone()), link.clone(), admin, coordinator, "edge".to_owned()), link)
}

impl Transport for Link {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let is_lost = self.loses_answer.swap(false, Ordering::Relaxed);
        let answer_bytes = Arc::clone(&self.answer_bytes);
        let answer = self.mesh.of(NodeId(99), Role::Edge).request(to, channel, body, timeout);

        Box::pin(async move {
            let answer = answer.await?;
            answer_bytes.fetch_add(answer.len(), Ordering::Relaxed);
            if is_lost { Err(TransportError::Timeout(to)) } else { Ok(answer) }
        })
    }

    fn serve(&self, _: Channel, _: Handler) {}

    fn on_loss(&self, _: LossHandler) {}

    fn cluster_version(&self) -> ClusterVersion {
        self.version
    }
}

impl FetchTransport for Link {
    fn fetch(&self, to: NodeId, body: Bytes, timeout: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        if self.holds_fetches.load(Ordering::Relaxed) { pending().boxed() } else { self.mesh.fetch(to, body, timeout) }
    }
}

struct WithLetters(TopicMeta);

impl WithLetters {
    fn meta(&self, name: &str) -> TopicMeta {
        let (records, letters) = self.0.partitions.split_at(self.0.partitions.len() - 1);
        let partitions = if name == TOPIC { records } else { letters };
        TopicMeta { name: name.to_owned(), partitions: partitions.to_vec(), ..self.0.clone() }
    }
}

impl Catalog for WithLetters {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        ready(Ok(Some(self.meta(name)))).boxed()
    }
}

impl TopicAdmin for WithLetters {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        unreachable!()
    }

    fn create(&self, new: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        ready(Ok(self.meta(&new.name))).boxed()
    }

    fn alter<'a>(&'a self, _: &'a str, _: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn add_partitions<'a>(&'a self, _: &'a str, _: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn delete<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        unreachable!()
    }
}
