//! Sends the committed rows of an outbox to their destination, in order, and each with one effect.
//!
//! | Destination | Recognises a repetition by |
//! |---|---|
//! | another partition | the number of the row |
//! | a topic | the number of records of the producer; see `topic` |
//! | a workflow | the id of the instance, or the key of the signal |

mod error;
mod topic;
mod workflow;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_resilience::Backoff;
use tiebeam_wire::Instant;
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::Instrument as _;

use self::error::{MissingRow, OutboxError};
use self::topic::TopicWriter;
use crate::effects::Destination;
use crate::job::JOB_BYTES;
use crate::overlay::Overlay;
use crate::protocol::{Request, Response};
use crate::replica::Replica;
use crate::services::{Blockage, Shared, Topics};
use crate::tables::{Key, OUTGOING, Outbox, Outgoing};

/// The maximum number of rows that are sent at once.
const CHUNK_ROWS: usize = 1_024;

const RETRY: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

/// How long one attempt may take. After that its problem is reported, and it begins again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(40);

/// The task that empties one outbox. Dropping this stops it.
pub(crate) struct Sender {
    /// The end of the committed rows.
    end: watch::Sender<u64>,
    _task: TaskGuard,
}

/// Tells the engine that the rows before `first` have arrived.
pub(crate) struct Progress {
    pub(crate) to: Destination,
    pub(crate) first: u64,
    pub(crate) written: Vec<u64>,
    /// The rows that the destination refuses for good, with the reasons.
    pub(crate) rejected: Vec<(Outgoing, String)>,
    pub(crate) committed: oneshot::Sender<Response>,
}

struct Task {
    shared: Arc<Shared>,
    partition: u32,
    group: Replica,
    /// Has one message of each task at most.
    engine: mpsc::UnboundedSender<Progress>,
    to: Destination,
    outbox: Outbox,
    /// The end of the rows that may have been sent before.
    attempted_end: u64,
    writer: Option<TopicWriter>,
    /// The starts and signals of the current chunk that need no further attempt, by number, with the reasons of
    /// refusals.
    settled: Mutex<BTreeMap<u64, Option<String>>>,
    /// The times of the first and the last refusal of each instance that takes no signals, by id.
    refusals: Mutex<BTreeMap<String, Range<Instant>>>,
    /// The number of the first row for which a reply should wait.
    awaited_from: watch::Sender<u64>,
}

impl Sender {
    /// Starts to send the rows of a partition's outbox up to the end of `new`. Those before `new` may have been sent.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        (partition, group, engine): (u32, Replica, mpsc::UnboundedSender<Progress>),
        to: Destination,
        outbox: Outbox,
        new: Range<u64>,
        awaited_from: watch::Sender<u64>,
    ) -> Self {
        let shared = Arc::clone(shared);
        let (end, ends) = watch::channel(new.end);
        let span = tracing::debug_span!(parent: None, "outbox", partition, %to);
        let task = Task {
            shared,
            partition,
            group,
            engine,
            to,
            outbox,
            attempted_end: new.start,
            writer: None,
            settled: Mutex::default(),
            refusals: Mutex::default(),
            awaited_from,
        };

        let task = tiebeam_world::spawn("durable.outbox", task.run(ends).instrument(span));
        Self { end, _task: task.into_guard() }
    }

    pub(crate) fn send_until(&self, end: u64) {
        self.end.send_replace(end);
    }
}

impl Task {
    async fn run(mut self, mut ends: watch::Receiver<u64>) {
        let mut failures = 0;
        let mut since = tiebeam_world::now();
        while let Ok(end) = ends.wait_for(|end| *end > self.outbox.first).await.map(|end| *end) {
            self.outbox.end = end;
            if failures == 0 {
                since = tiebeam_world::now();
            }

            let attempt = tiebeam_world::timeout(ATTEMPT_TIMEOUT, Box::pin(self.send_chunk())).await;
            let sent = attempt.unwrap_or_else(|_| Err(OutboxError::Timeout(ATTEMPT_TIMEOUT)));
            let Err(error) = sent else {
                if std::mem::take(&mut failures) > 0 {
                    tracing::debug!(partition = self.partition, to = %self.to, "outbox is sent again");
                    lock(&self.shared.problems).remove(&(self.partition, self.to.clone()));
                }
                continue;
            };

            let error = error.to_string();
            let blockage = Blockage { since, error: error.clone() };
            lock(&self.shared.problems).insert((self.partition, self.to.clone()), blockage);
            // A change of a leader is over before that.
            if failures == 8 {
                tracing::warn!(partition = self.partition, to = %self.to, error, "effects of durable actors wait");
            }

            self.writer = None;
            let pause = RETRY.delay(failures, tiebeam_world::random());
            tracing::debug!(
                partition = self.partition,
                to = %self.to,
                failures,
                ?pause,
                error,
                "outbox not sent, retrying"
            );
            tiebeam_world::sleep(pause).await;
            failures = failures.saturating_add(1);
        }
    }

    /// Sends the first rows of the outbox to its destination, and reports them as sent.
    async fn send_chunk(&mut self) -> Result<(), OutboxError> {
        let rows = self.read(self.outbox.first..self.outbox.end)?;
        let first = self.outbox.first + rows.len() as u64;

        let mut rejected = Vec::new();
        match self.to.clone() {
            Destination::Partition(partition) => {
                let request = self.delivery(rows);
                self.shared.client.deliver(partition, &request).await.map_err(OutboxError::Partition)?;
            }
            Destination::Topic(topic) => match &Arc::clone(&self.shared).topics {
                Topics::Cluster(open_producer) => return self.write_records(open_producer, &topic, rows).await,
                Topics::Memory(records) => self.store_records(records, rows),
            },
            Destination::Workflow(_) => rejected = self.send_to_workflows(rows).await?,
        }

        self.report(first, Vec::new(), rejected).await;
        Ok(())
    }

    /// Returns the request that delivers the first rows of the outbox. Rows have ids only if all cores can read them.
    fn delivery(&self, rows: Vec<Outgoing>) -> Request {
        let messages = rows.into_iter().filter_map(|row| match row {
            Outgoing::Message(message) => Some((message, None)),
            Outgoing::IdentifiedMessage { message, id } => Some((message, Some(id))),
            _ => None,
        });
        let messages: Vec<_> = messages.collect();

        let source = self.partition;
        let first = self.outbox.first;
        if messages.iter().any(|(_, id)| id.is_some()) {
            return Request::DeliverIdentified { source, first, messages };
        }
        Request::Deliver { source, first, messages: messages.into_iter().map(|(message, _)| message).collect() }
    }

    /// Returns the first rows of `numbers`, at least one.
    fn read(&self, numbers: Range<u64>) -> Result<Vec<Outgoing>, MissingRow> {
        let committed = Overlay::new(self.group.clone());
        let prefix = Key::destination(OUTGOING, &self.to);
        let mut bytes = 0;
        let first = numbers.start;
        let row = |number| {
            let (row, size) = committed.get_sized(&prefix.clone().number(number)).filter(|_| bytes < JOB_BYTES)?;
            bytes += size;
            Some(row)
        };
        let rows: Vec<Outgoing> = numbers.take(CHUNK_ROWS).map_while(row).collect();
        if rows.is_empty() { Err(MissingRow { number: first }) } else { Ok(rows) }
    }

    /// Makes the engine commit the progress, and waits for that.
    async fn report(&mut self, first: u64, written: Vec<u64>, rejected: Vec<(Outgoing, String)>) {
        self.outbox.first = first;
        self.outbox.written = written.clone();
        let (committed, outcome) = oneshot::channel();
        drop(self.engine.send(Progress { to: self.to.clone(), first, written, rejected, committed }));
        if outcome.await.is_err() {
            // The engine has ended, and stops this task next.
            std::future::pending().await
        }
    }
}
