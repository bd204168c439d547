//! Tests topics of protocol buffers.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tiebeam_log::Client;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::{Catalog, CatalogError, NewTopic, Retention, TopicAdmin, TopicError, TopicMeta};
use tiebeam_topics::group::{AnnouncedMember, Assignment, Coordinator, JoinError, Member};
use tiebeam_topics::queue::{QueueOptions, TakeOptions};
use tiebeam_topics::{PublishError, Topics};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::error_chain;
use tokio::sync::mpsc;

use crate::cluster::{TOPIC, TopicReplicas, with_timeout};

#[derive(Clone, PartialEq, prost::Message)]
struct Order {
    #[prost(string, tag = "1")]
    item: String,
    #[prost(uint32, tag = "2")]
    count: u32,
}

/// An earlier version of [`Order`].
#[derive(Clone, PartialEq, prost::Message)]
struct OldOrder {
    #[prost(string, tag = "1")]
    item: String,
}

fn pears() -> Order {
    Order { item: "pear".into(), count: 2 }
}

/// The values of `pears()`: plain, and from the `ProtobufSerializer` of confluent-kafka 2.16 for the first message of
/// schema 1 and for the third message within its second one.
const GOLDEN: [&[u8]; 3] =
    [b"\n\x04pear\x10\x02", b"\0\0\0\0\x01\0\n\x04pear\x10\x02", b"\0\0\0\0\x01\x04\x02\x04\n\x04pear\x10\x02"];

/// Starts a node. Its partition 0 is the topic, and partition 1 has the dead letters.
async fn start() -> (TopicReplicas, Topics) {
    let cluster = TopicReplicas::start(1, 2).await;
    let client = Client::new(cluster.mesh.of(NodeId(99), Role::Edge));
    let host = Arc::new(Host(cluster.topic.clone()));
    let topics = Topics::new(client, Arc::new(cluster.mesh.clone()), host.clone(), host, "test".to_owned());
    (cluster, topics)
}

async fn values(cluster: &TopicReplicas, partition: usize, count: usize) -> Vec<Option<Bytes>> {
    cluster.read(partition, count).await.into_iter().map(|record| record.value).collect()
}

#[tokio::test]
async fn values_are_written_plain_or_as_confluent_writes_them() {
    let (cluster, topics) = start().await;
    let plain = topics.protobuf::<Order>(TOPIC);
    for orders in [plain.clone(), plain.clone().schema_id(1), plain.schema_message(1, &[1, 2])] {
        orders.clone().publish(&pears()).await.unwrap();
    }
    assert_eq!(values(&cluster, 0, 3).await, GOLDEN.map(|value| Some(value.into())));
}

#[tokio::test]
async fn consumer_reads_both_forms_and_other_records_become_dead_letters() {
    let (cluster, topics) = start().await;
    let endless = b"\0\0\0\0\x01\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01\0";
    let invalid: [&[u8]; 5] = [br#"{"item":"pear"}"#, b"\0\0\0", b"\0\0\0\0\x01", b"\0\0\0\0\x01\x01", endless];
    let invalid: Vec<_> = invalid.into_iter().map(|value| Some(Bytes::from(value))).chain([None]).collect();
    for value in invalid.iter().cloned().chain(GOLDEN.map(|value| Some(value.into()))) {
        topics.publish(TOPIC, Record { value, ..Record::new("") }).await.unwrap();
    }
    let orders = topics.protobuf::<Order>(TOPIC);
    orders.publish(&Order::default()).await.unwrap();

    let (sender, mut received) = mpsc::unbounded_channel();
    let _consumer = orders.consume("g", move |order| ready(sender.send(order).map_err(Into::into))).await.unwrap();
    for expected in [pears(), pears(), pears(), Order::default()] {
        assert_eq!(with_timeout(received.recv()).await, Some(expected));
    }
    assert_eq!(values(&cluster, 1, invalid.len()).await, invalid);
}

#[tokio::test]
async fn queue_of_an_older_type_reads_newer_values() {
    let (_cluster, topics) = start().await;
    let queue = topics.protobuf::<OldOrder>(TOPIC).queue("pack");
    queue.create(QueueOptions::default()).await.unwrap();
    topics.protobuf(TOPIC).schema_id(7).publish(&pears()).await.unwrap();
    let jobs = queue.take(TakeOptions::default()).await.unwrap();
    assert_eq!(jobs.into_iter().map(|(order, _)| order.item).collect::<Vec<_>>(), ["pear"]);
}

#[tokio::test]
async fn value_that_is_nested_too_deep_for_consumers_is_refused() {
    #[derive(Clone, PartialEq, prost::Message)]
    struct Tree {
        #[prost(message, repeated, tag = "1")]
        children: Vec<Self>,
    }
    let nested = |depth| (0..depth).fold(Tree::default(), |child, _| Tree { children: vec![child] });
    let (_cluster, topics) = start().await;
    let trees = topics.protobuf::<Tree>(TOPIC);
    let refused = trees.publish(&nested(101)).await.unwrap_err();
    assert!(matches!(refused, PublishError::Encode { .. }) && error_chain(&refused).contains("recursion limit"));
    assert_eq!(trees.publish(&nested(100)).await.unwrap().offset.get(), 0);
}

/// Gives [`TOPIC`] the first partition of a cluster and any other topic the second. Each member gets the partition.
struct Host(TopicMeta);

impl Host {
    fn meta(&self, name: &str) -> TopicMeta {
        let partitions = vec![self.0.partitions[usize::from(name != TOPIC)].clone()];
        TopicMeta { name: name.to_owned(), partitions, ..self.0.clone() }
    }
}

impl Catalog for Host {
    fn topic<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TopicMeta>, CatalogError>> {
        ready(Ok(Some(self.meta(name)))).boxed()
    }
}

impl TopicAdmin for Host {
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

impl Coordinator for Host {
    fn join<'a>(&'a self, _: &'a str, _: &'a str, _: u32) -> BoxFuture<'a, Result<Member, JoinError>> {
        let (assign, assignments) = mpsc::channel(1);
        let (released, mut releases) = mpsc::channel(1);
        tiebeam_world::spawn("coordinator", async move {
            assign.send(Assignment::Assigned(0)).await.unwrap();
            while releases.recv().await.is_some() {}
        });
        ready(Ok(Member { assignments, released })).boxed()
    }

    fn announce(&self, _: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>> {
        unreachable!()
    }

    fn members<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>> {
        unreachable!()
    }
}
