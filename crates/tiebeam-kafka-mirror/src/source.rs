//! A stage of pipelines that reads from other brokers.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use tiebeam_bridge::BridgeError;
use tiebeam_pipeline::{Ack, BoxError, Output, Producer, Stage};
use tiebeam_world::lock;

use crate::brokers::Brokers;
use crate::client::{Client, ConsumerClient, blocking};
use crate::message::{Message, is_transient, poll};

/// Creates a stage that emits the committed records of `topics` as a member of `group`. A name that begins with `^` is
/// a regular expression. A group without offsets begins with the oldest record.
///
/// An offset is committed after all stages have handled its record and those before it, so each record is handled at
/// least once. The stage waits while the brokers can't be reached. Any other error restarts its worker.
pub fn source(
    name: impl Into<String>,
    brokers: Brokers,
    group: impl Into<String>,
    topics: impl IntoIterator<Item: Into<String>>,
) -> Stage<Infallible, Message> {
    let subscription =
        Arc::new(Subscription { brokers, group: group.into(), topics: topics.into_iter().map(Into::into).collect() });
    Stage::producer(name, move || Source { subscription: Arc::clone(&subscription), member: None })
}

struct Subscription {
    brokers: Brokers,
    group: String,
    topics: Vec<String>,
}

struct Source {
    subscription: Arc<Subscription>,
    /// `None` until the first demand.
    member: Option<Arc<Member>>,
}

/// The consumer. It leaves its group when the stage has ended and its last record is handled.
struct Member {
    client: Arc<ConsumerClient>,
    emitted: Mutex<Emitted>,
}

/// The batches whose offsets aren't stored yet, oldest first. The demand of the later stages limits them.
#[derive(Default)]
struct Emitted {
    /// How many batches came before these.
    first: usize,
    batches: VecDeque<Batch>,
}

struct Batch {
    /// The offset after its last record in each partition.
    ends: BTreeMap<(Arc<str>, u32), u64>,
    is_handled: bool,
}

impl Producer for Source {
    type Event = Message;

    async fn produce(&mut self, demand: usize, output: &mut Output<Message>) -> Result<(), BoxError> {
        let member = match &self.member {
            Some(member) => Arc::clone(member),
            None => Arc::clone(self.member.insert(Arc::new(Member::join(&self.subscription).await?))),
        };
        loop {
            let client = Arc::clone(&member.client);
            let (messages, error) = blocking(move || poll(&client, demand)).await?;
            if let Some(error) = error.filter(|error| !is_transient(error)) {
                return Err(member.client.failure("records can't be read", &error).into());
            }
            if !messages.is_empty() {
                output.acknowledge_to(member.track(&messages));
                output.extend(messages);
                return Ok(());
            }
        }
    }
}

impl Member {
    async fn join(Subscription { brokers, group, topics }: &Subscription) -> Result<Self, BridgeError> {
        let mut config = brokers.consumer_config(group);
        // It commits only the offsets that `handled` has stored, in the background and when it leaves.
        config.set("enable.auto.commit", "true").set("auto.commit.interval.ms", "1000");
        config.set("auto.offset.reset", "earliest");
        let client: Arc<ConsumerClient> = Client::open(brokers, config).await?;
        let (subscriber, topics) = (Arc::clone(&client), topics.clone());
        let subscribe = move || subscriber.subscribe(&topics.iter().map(String::as_str).collect::<Vec<_>>());
        blocking(subscribe).await?.map_err(|error| client.failure("topics can't be subscribed to", &error))?;
        Ok(Self { client, emitted: Mutex::default() })
    }

    fn track(self: Arc<Self>, messages: &[Message]) -> Ack {
        let ends = messages.iter().map(|of| ((Arc::clone(&of.topic), of.partition), of.record.offset.get() + 1));
        let number = {
            let mut emitted = lock(&self.emitted);
            emitted.batches.push_back(Batch { ends: ends.collect(), is_handled: false });
            emitted.first + emitted.batches.len() - 1
        };
        // A batch that is lost stays, and keeps the offsets of all later ones from being stored.
        Ack::new(move |is_handled| _ = is_handled.then(|| self.handled(number)))
    }

    fn handled(&self, number: usize) {
        let emitted = &mut *lock(&self.emitted);
        emitted.batches[number - emitted.first].is_handled = true;
        while let Some(batch) = emitted.batches.pop_front_if(|batch| batch.is_handled) {
            emitted.first += 1;
            // The partitions may belong to another member by now, which then handles the records again.
            if let Err(error) = self.store(&batch) {
                tracing::debug!(%error, "offsets of handled Kafka records aren't stored");
            }
        }
    }

    fn store(&self, batch: &Batch) -> KafkaResult<()> {
        let mut offsets = TopicPartitionList::new();
        for ((topic, partition), end) in &batch.ends {
            offsets.add_partition_offset(topic, partition.cast_signed(), rdkafka::Offset::Offset(end.cast_signed()))?;
        }
        self.client.store_offsets(&offsets)
    }
}
