//! A replicated log in memory: one list of commands, any number of replicas, faults at chosen proposals.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::StateMachine;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{ClusterClock, lock};
use tokio::sync::watch;

use crate::command::{Append, Command, Message, Reply};
use crate::event::Event;
use crate::operation::Operation;
use crate::partition::Partition;
use crate::proposer::OutcomeUnknown;
use crate::replica::{PendingReply, Replica, Serve};

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalOutcome {
    Committed,
    /// The proposal fails and was not committed.
    FailedBefore,
    /// The proposal fails although it was committed.
    FailedAfter,
}

type OutcomeFn = Box<dyn FnMut(u32) -> ProposalOutcome + Send>;

struct Log {
    partition: Partition,
    /// Every journal, also of finished instances.
    journals: BTreeMap<String, Vec<Event>>,
    /// Events of each accepted record, in order of acceptance.
    records: Vec<Vec<Event>>,
    proposals: u32,
    outcomes: OutcomeFn,
}

/// One replica's view of the log.
#[derive(Clone)]
pub(super) struct MemoryLog {
    log: Arc<Mutex<Log>>,
    applied: Arc<watch::Sender<u64>>,
    /// The term in which this replica believes that it leads. The log accepts writes of every such replica.
    leads: Arc<watch::Sender<Option<u64>>>,
    pub(super) clock: ClusterClock,
    pub(super) version: ClusterVersion,
}

impl MemoryLog {
    pub(super) fn new() -> Self {
        let log = Log {
            partition: Partition::new(),
            journals: BTreeMap::new(),
            records: Vec::new(),
            proposals: 0,
            outcomes: Box::new(|_| ProposalOutcome::Committed),
        };
        Self {
            log: Arc::new(Mutex::new(log)),
            applied: Arc::new(watch::channel(0).0),
            leads: Arc::new(watch::channel(None).0),
            clock: ClusterClock::default(),
            version: ClusterVersion::NEWEST,
        }
    }

    /// Another replica of the same log.
    pub(super) fn replica(&self) -> Self {
        Self { leads: Arc::new(watch::channel(None).0), ..self.clone() }
    }

    pub(super) fn lead(&self, term: u64) {
        self.leads.send_replace(Some(term));
    }

    pub(super) fn depose(&self) {
        self.leads.send_replace(None);
    }

    pub(super) fn set_outcomes(&self, outcomes: impl FnMut(u32) -> ProposalOutcome + Send + 'static) {
        self.log().outcomes = Box::new(outcomes);
    }

    pub(super) fn start(&self, id: &str, definition: &str, input: &[u8]) {
        let input = Bytes::copy_from_slice(input);
        let reply =
            self.apply(&Command::Start { id: id.to_owned(), definition: definition.to_owned(), input }.encode());
        assert_eq!(Reply::decode(&reply).unwrap(), Reply::Started);
    }

    pub(super) fn resume(&self, id: &str) {
        self.apply(&Command::Resume { id: id.to_owned() }.encode());
    }

    pub(super) fn signal(&self, id: &str, name: &str, payload: &str) {
        self.send(id, Message::Signal { name: name.to_owned(), payload: payload.to_owned().into() });
    }

    pub(super) fn cancel(&self, id: &str) {
        self.send(id, Message::Cancel { reason: "no longer needed".to_owned() });
    }

    fn send(&self, id: &str, message: Message) {
        let reply =
            self.apply(&Command::Send { id: id.to_owned(), message_id: tiebeam_world::random(), message }.encode());
        assert_eq!(Reply::decode(&reply).unwrap(), Reply::Sent);
    }

    pub(super) fn journal(&self, id: &str) -> Vec<Event> {
        self.log().journals.get(id).cloned().unwrap_or_default()
    }

    pub(super) fn records(&self) -> Vec<Vec<Event>> {
        self.log().records.clone()
    }

    pub(super) fn proposals(&self) -> u32 {
        self.log().proposals
    }

    /// Waits until `wanted` returns true for the partition. Fails after ten minutes of virtual time.
    pub(super) async fn until(&self, wanted: impl Fn(&Partition) -> bool) {
        let mut applied = self.applied.subscribe();
        let waited = tiebeam_world::timeout(Duration::from_secs(600), async {
            while !self.read(&wanted) {
                applied.changed().await.unwrap();
            }
        });
        if waited.await.is_err() {
            let log = self.log();
            panic!(
                "timed out waiting for the condition; counts {:?}, journals {:#?}",
                log.partition.counts(),
                log.journals
            );
        }
    }

    /// Replaces the row with the input and the first events of an instance, and returns the old one.
    pub(super) fn replace_first_chunk(&self, id: &str, row: Vec<u8>) -> Option<Vec<u8>> {
        let key = [&[3, 0, id.len() as u8], id.as_bytes(), &[0; 8]].concat();
        let mut log = self.log();
        let store = tiebeam_log::StoredState::store_mut(&mut log.partition);
        let old = store.get(&key);
        store.put(key, row);
        old.map(Vec::from)
    }

    fn log(&self) -> std::sync::MutexGuard<'_, Log> {
        lock(&self.log)
    }

    pub(super) fn apply(&self, command: &Bytes) -> Bytes {
        let mut log = self.log();
        let index = *self.applied.borrow();
        let reply = log.partition.apply(index, command);
        log.partition.check();
        let command = Command::decode(command).unwrap_or_else(|_| {
            let plain = |operation| {
                if let Operation::Command(command) = operation { command } else { Command::Batch(Vec::new()) }
            };
            Command::Batch(Operation::decode_all(command).unwrap().into_iter().map(plain).collect())
        });
        log.track_events(command, Reply::decode(&reply).unwrap());
        drop(log);
        self.applied.send_replace(index + 1);
        reply
    }
}

impl Log {
    fn track_events(&mut self, command: Command, reply: Reply) {
        match (command, reply) {
            (Command::Batch(commands), Reply::Batch(replies)) => {
                commands.into_iter().zip(replies).for_each(|(command, reply)| self.track_events(command, reply));
            }
            (Command::Append(Append { id, events, .. }), Reply::Recorded { position }) => {
                let journal = self.journals.entry(id).or_default();
                if position as usize > journal.len() {
                    journal.extend(events.iter().cloned());
                    self.records.push(events);
                }
            }
            (Command::Resume { id }, Reply::Resumed) => self.journals.entry(id).or_default().push(Event::Resumed),
            _ => {}
        }
    }
}

impl Replica for MemoryLog {
    type BatchingGuard = ();

    async fn propose(&self, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
        let appended = self.append(command, 0).await;
        appended.ok_or_else(|| OutcomeUnknown("not the leader, or failed before commit".to_owned()))?.await
    }

    async fn append(&self, command: Bytes, _: u64) -> Option<PendingReply<'_>> {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
        if self.leads.borrow().is_none() {
            return None;
        }
        let outcome = {
            let mut log = self.log();
            let number = log.proposals;
            log.proposals += 1;
            (log.outcomes)(number)
        };
        if outcome == ProposalOutcome::FailedBefore {
            return None;
        }
        let reply = self.apply(&command);
        let answered_at = tiebeam_world::now() + Duration::from_millis(1);
        Some(Box::pin(async move {
            tiebeam_world::sleep_until(answered_at).await;
            if outcome == ProposalOutcome::FailedAfter {
                return Err(OutcomeUnknown("failed after commit".to_owned()));
            }
            Ok(reply)
        }))
    }

    fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        read(&self.log().partition)
    }

    async fn wait_until_leader(&self) -> u64 {
        let mut leads = self.leads.subscribe();
        let term = leads.wait_for(Option::is_some).await.unwrap();
        term.expect("it was waited for")
    }

    async fn wait_until_deposed(&self, term: u64) {
        let mut leads = self.leads.subscribe();
        leads.wait_for(|now| *now != Some(term)).await.unwrap();
    }

    fn batch_proposals(&self, _: Serve) {}

    fn clock(&self) -> ClusterClock {
        self.clock.clone()
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.version
    }

    async fn applied_past(&self, count: u64) -> u64 {
        let mut applied = self.applied.subscribe();
        *applied.wait_for(|now| *now > count).await.unwrap()
    }
}
