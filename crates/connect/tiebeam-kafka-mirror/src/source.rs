//! A stage of pipelines that reads from other brokers.

mod letter_writer;
mod redrive;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaResult;
use tiebeam_bridge::BridgeError;
use tiebeam_pipeline::{Ack, BoxError, Output, Producer, Stage};
use tiebeam_topics::Topics;
use tiebeam_topics::group::DeadLetters;
use tiebeam_world::lock;
use tokio::sync::mpsc;

use self::letter_writer::LetterWriter;
use self::redrive::Redriven;
use crate::brokers::Brokers;
use crate::client::{Client, ConsumerClient, blocking};
use crate::message::{Message, is_transient, poll};

/// Creates a stage that emits the committed records of `topics` as a member of `group`. A name that begins with `^` is
/// a regular expression. A group without offsets begins with the oldest record.
///
/// An offset is committed after all stages have handled its record and those before it, so each record is handled at
/// least once. The stage waits while the brokers can't be reached. Any other error restarts its worker.
///
/// A record that a stage gives up counts as handled. [`source_with_dead_letters`] keeps it.
pub fn source(
    name: impl Into<String>,
    brokers: Brokers,
    group: impl Into<String>,
    topics: impl IntoIterator<Item: Into<String>>,
) -> Stage<Infallible, Message> {
    let subscription = Subscription::shared(brokers, group.into(), topics);
    Stage::producer(name, move || Source::new(&subscription))
}

/// Creates a stage like [`source()`] that keeps dead letters in `dead_letter_topic` of the cluster `local`.
///
/// If a stage gives up a record or an event that follows from it, the record is stored there with its key, value,
/// headers and the error before its offset is committed. The first letter creates the topic. The stage stops reading
/// while letters wait for it. After [`Topics::redrive`] with `dead_letter_topic` and `group`, it emits them again.
pub fn source_with_dead_letters(
    name: impl Into<String>,
    brokers: Brokers,
    group: impl Into<String>,
    topics: impl IntoIterator<Item: Into<String>>,
    local: &Topics,
    dead_letter_topic: &str,
) -> Stage<Infallible, Message> {
    let subscription = Subscription::shared(brokers, group.into(), topics);
    let letters = local.dead_letters(dead_letter_topic, &subscription.group);
    Stage::producer(name, move || SourceWithLetters {
        source: Source::new(&subscription),
        letters: letters.clone(),
        writer: LetterWriter::start(letters.clone()),
        redriven: None,
        polled: VecDeque::new(),
    })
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

struct SourceWithLetters {
    source: Source,
    letters: DeadLetters,
    writer: LetterWriter,
    /// `None` until the first demand.
    redriven: Option<mpsc::UnboundedReceiver<Redriven>>,
    /// The rest of the last poll. Each record is emitted by itself, so that it fails alone.
    polled: VecDeque<Message>,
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

impl Subscription {
    fn shared(brokers: Brokers, group: String, topics: impl IntoIterator<Item: Into<String>>) -> Arc<Self> {
        Arc::new(Self { brokers, group, topics: topics.into_iter().map(Into::into).collect() })
    }
}

impl Producer for Source {
    type Event = Message;

    async fn produce(&mut self, demand: usize, output: &mut Output<Message>) -> Result<(), BoxError> {
        let member = self.member().await?;
        let mut messages = Vec::new();
        while messages.is_empty() {
            messages = member.read(demand).await?;
        }

        let number = member.track(&messages);
        output.acknowledge_to(Ack::new(move |is_handled| {
            if is_handled {
                member.handled(number);
            }
        }));
        output.extend(messages);
        Ok(())
    }
}

impl Source {
    fn new(subscription: &Arc<Subscription>) -> Self {
        Self { subscription: Arc::clone(subscription), member: None }
    }

    async fn member(&mut self) -> Result<Arc<Member>, BridgeError> {
        Ok(match &self.member {
            Some(member) => Arc::clone(member),
            None => Arc::clone(self.member.insert(Arc::new(Member::join(&self.subscription).await?))),
        })
    }
}

impl Producer for SourceWithLetters {
    type Event = Message;

    async fn produce(&mut self, demand: usize, output: &mut Output<Message>) -> Result<(), BoxError> {
        let member = self.source.member().await?;
        let redriven = self.redriven.get_or_insert_with(|| {
            let member = Arc::downgrade(&member);
            let subscription = Arc::clone(&self.source.subscription);
            let is_responsible = move || member.upgrade().is_some_and(|member| member.is_first(&subscription));
            redrive::start(self.letters.clone(), is_responsible)
        });

        loop {
            if let Some(message) = self.polled.pop_front() {
                let number = member.track(std::slice::from_ref(&message));
                output.acknowledge_to(self.writer.ack(message.clone(), move || member.handled(number)));
                output.emit(message);
                return Ok(());
            }

            self.writer.wait_until_stored().await;
            if let Ok(Redriven { message, done }) = redriven.try_recv() {
                // Nobody listens if another record of its page was lost.
                output.acknowledge_to(self.writer.ack(message.clone(), move || _ = done.send(())));
                output.emit(message);
                return Ok(());
            }

            self.polled = member.read(demand).await?.into();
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

        let subscriber = Arc::clone(&client);
        let topics = topics.clone();
        let subscribe = move || subscriber.subscribe(&topics.iter().map(String::as_str).collect::<Vec<_>>());
        blocking(subscribe).await?.map_err(|error| client.failure("topics can't be subscribed to", &error))?;
        tracing::debug!(brokers = brokers.addresses, group, "Kafka source has subscribed");
        Ok(Self { client, emitted: Mutex::default() })
    }

    /// Waits a moment for records.
    async fn read(&self, count_max: usize) -> Result<Vec<Message>, BridgeError> {
        let client = Arc::clone(&self.client);
        let (messages, error) = blocking(move || poll(&client, count_max)).await?;
        match error.filter(|error| !is_transient(error)) {
            Some(error) => Err(self.client.failure("records can't be read", &error)),
            None => Ok(messages),
        }
    }

    /// Returns whether it has partition 0 of the first topic. If all names are patterns, any topic counts.
    fn is_first(&self, subscription: &Subscription) -> bool {
        let Ok(assigned) = self.client.assignment() else { return false };
        match subscription.topics.iter().find(|name| !name.starts_with('^')) {
            Some(topic) => assigned.find_partition(topic, 0).is_some(),
            None => assigned.elements().iter().any(|element| element.partition() == 0),
        }
    }

    /// Adds a batch and returns its number. One that is lost stays, and keeps all later offsets from being stored.
    fn track(&self, messages: &[Message]) -> usize {
        let ends = messages
            .iter()
            .map(|message| ((Arc::clone(&message.topic), message.partition), message.record.offset.get() + 1));
        let mut emitted = lock(&self.emitted);
        emitted.batches.push_back(Batch { ends: ends.collect(), is_handled: false });
        emitted.first + emitted.batches.len() - 1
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
