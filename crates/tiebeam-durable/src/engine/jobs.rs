//! Turns the queued work of actors into jobs, and runs them here or on a host.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::{Addr, Pid};
use tiebeam_wire::checksum::crc32c;

use super::requests::Ticket;
use super::{BATCH_BYTES, Engine, ROUND_MAX};
use crate::database::{Stored, missed_ticks, page};
use crate::effects::ActorId;
use crate::host::{DurableHost, RunJobs, hosts_of};
use crate::job::{Input, JOB_BYTES, Job, Mismatch, Origin, Outcome, Page, Reply, RowSource};
use crate::tables::{ActorRow, EVENTS, EventRow, Invocation, Key, MESSAGES};

/// The maximum number of inputs of a job.
const INPUTS_MAX: usize = 256;

/// The maximum number of events that a job folds.
const EVENTS_MAX: usize = 4_096;

/// The maximum number of requests to hosts that are open at once. It bounds the memory of their jobs.
const REMOTE_MAX: usize = 8;

/// How long a host may take. Then the jobs go to another one.
const HOST_TIMEOUT: Duration = Duration::from_secs(10);

/// An actor with queued work.
#[derive(Default)]
pub(super) struct Activation {
    /// The work of a running job stays here until its outcome is known.
    pub(super) queue: VecDeque<Work>,
    pub(super) attempt: Attempt,
}

/// What the jobs for the first work of an actor have found out so far.
#[derive(Default)]
pub(super) struct Attempt {
    /// The hosts that can't do it; `None` stands for this node.
    pub(super) tried: Vec<Option<Pid>>,
    pub(super) mismatch: Option<Mismatch>,
    pub(super) pages: Vec<Page>,
}

pub(super) enum Work {
    Call(Ticket, Input),
    Delete(Ticket),
    Stored(Stored),
}

/// The facts of a job that its outcome doesn't repeat.
pub(super) struct Started {
    pub(super) actor: ActorId,
    pub(super) host: Option<Pid>,
    pub(super) at_ms: i64,
    /// The number of the actor, if it has stored anything.
    pub(super) number: Option<u64>,
    pub(super) event_count: u64,
}

/// The jobs that a host got, and its answer.
pub(super) struct Returned(pub(super) Vec<Started>, pub(super) Option<Vec<Outcome>>);

/// The jobs for one host.
struct Batch {
    host: Addr<DurableHost>,
    started: Vec<Started>,
    jobs: Vec<Job>,
    bytes: usize,
}

enum Placement {
    Here,
    Host(Addr<DurableHost>),
}

impl Engine {
    pub(super) fn queue(&mut self, actor: ActorId, work: Work) {
        let activation = self.active.entry(actor).or_insert_with_key(|actor| {
            self.ready.push_back(actor.clone());
            Activation::default()
        });
        activation.queue.push_back(work);
    }

    /// Queues a mailbox or a timer. A job looks whether it is still due, so it may be queued twice.
    pub(super) fn queue_stored(&mut self, actor: ActorId, what: Stored) {
        self.queue(actor, Work::Stored(what));
    }

    pub(super) fn has_code(&self, kind: &str) -> bool {
        self.shared.codes.get(kind).is_some() || !hosts_of(&self.shared.cluster, kind).is_empty()
    }

    pub(super) fn can_start_job(&self) -> bool {
        self.has_room(BATCH_BYTES) && self.remote.len() < REMOTE_MAX
    }

    pub(super) fn start_jobs(&mut self) {
        let mut batches: BTreeMap<Pid, Batch> = BTreeMap::new();
        for _ in 0..ROUND_MAX {
            let Some(actor) = self.can_start_job().then(|| self.ready.pop_front()).flatten() else { break };
            let Some((job, mut started)) = self.next_job(actor) else { continue };
            match self.place(&job.actor) {
                None => self.give_up(started.actor),
                Some(Placement::Here) => self.run_here(job, started),
                Some(Placement::Host(host)) => {
                    started.host = Some(host.pid());
                    let new = || Batch { host: host.clone(), started: Vec::new(), jobs: Vec::new(), bytes: 0 };
                    let batch = batches.entry(host.pid()).or_insert_with(new);
                    batch.bytes += job.bytes();
                    batch.jobs.push(job);
                    batch.started.push(started);
                    if batch.bytes > JOB_BYTES {
                        break;
                    }
                }
            }
        }
        for Batch { host, started, jobs, .. } in batches.into_values() {
            let run = async move {
                let outcomes = host.call(RunJobs(jobs)).timeout(HOST_TIMEOUT).await;
                let report = |error: &_| tracing::debug!(node = %host.pid().node, %error, "host gave no outcomes");
                Returned(started, outcomes.inspect_err(report).ok())
            };
            self.remote.push(run.boxed());
        }
    }

    /// Chooses this node if it has the code, and else spreads the actors over the hosts.
    fn place(&self, actor: &ActorId) -> Option<Placement> {
        let tried = &self.active[actor].attempt.tried;
        if self.shared.codes.get(&actor.kind).is_some() && !tried.contains(&None) {
            return Some(Placement::Here);
        }
        let mut hosts = hosts_of(&self.shared.cluster, &actor.kind);
        hosts.retain(|host| !host.is_local() && !tried.contains(&Some(host.pid())));
        // The low bits are alike within a partition.
        let at = ((crc32c(actor.key.as_bytes()) >> 16) as usize).checked_rem(hosts.len())?;
        Some(Placement::Host(hosts.swap_remove(at)))
    }

    fn run_here(&mut self, job: Job, started: Started) {
        let rows = self.database.rows.clone();
        let source = started.number.map(|of| Arc::new(move |range: &_| page(&rows, of, range, JOB_BYTES)) as RowSource);
        let code = self.shared.codes.get(&job.actor.kind).expect("it was placed here because the code is here");
        let (outcome, _) = code.run(job, source);
        self.integrate(started, outcome);
    }

    /// Returns a job for the first work of an actor. If that work needs none, it is done here.
    fn next_job(&mut self, actor: ActorId) -> Option<(Job, Started)> {
        let row = self.database.actor(&actor);
        let queue = &self.active[&actor].queue;
        let inputs = match queue.front()? {
            Work::Call(..) => limited(queue.iter().map_while(|work| match work {
                Work::Call(_, input) => Some(input.clone()),
                _ => None,
            })),
            Work::Stored(Stored::Mailbox) => self.due_messages(&actor),
            Work::Stored(Stored::Timer(name)) => self.due_timer(row.as_ref(), name).into_iter().collect(),
            Work::Delete(_) => Vec::new(),
        };
        if inputs.is_empty() {
            if let Some(Work::Delete(ticket)) = self.pop(&actor) {
                let existed = self.database.delete_with_mailbox(&actor);
                self.answer_for_good(ticket, Reply::Value(existed.to_string()));
            }
            self.release(actor);
            return None;
        }
        let (number, event_count) = row.as_ref().map_or((None, 0), |row| (Some(row.number), row.event_count));
        let started = Started { actor: actor.clone(), host: None, at_ms: self.database.now_ms, number, event_count };
        let job = Job {
            now_ms: self.database.now_ms,
            events: row.as_ref().map(|row| self.unfolded_events(row)).unwrap_or_default(),
            snapshot: row.map(|row| row.snapshot),
            event_count,
            inputs,
            pages: self.active[&actor].attempt.pages.clone(),
            full: self.database.full_outboxes(),
            actor,
        };
        Some((job, started))
    }

    fn due_messages(&self, actor: &ActorId) -> Vec<Input> {
        let is_due =
            |attempts: &crate::tables::Attempts| attempts.failed == 0 || attempts.due_ms <= self.database.now_ms;
        let Some(mailbox) = self.database.mailbox(actor).filter(|of| is_due(&of.attempts)) else { return Vec::new() };
        limited((mailbox.first..mailbox.end).map_while(|number| {
            let key = Key::of(MESSAGES).number(mailbox.number).number(number);
            let Invocation { method, arguments } = self.database.rows.get(&key)?;
            Some(Input { method, arguments, origin: Origin::Typed })
        }))
    }

    fn due_timer(&self, row: Option<&ActorRow>, name: &str) -> Option<Input> {
        let now_ms = self.database.now_ms;
        let timer = self.database.timer(row?.number, name).filter(|row| row.attempts.due_ms <= now_ms)?.timer;
        let origin = Origin::Timer { missed_ticks: missed_ticks(&timer, now_ms) };
        Some(Input { method: timer.method, arguments: timer.arguments, origin })
    }

    fn unfolded_events(&self, row: &ActorRow) -> Vec<String> {
        if row.snapshot.event_count == row.event_count {
            return Vec::new();
        }
        let prefix = Key::of(EVENTS).number(row.number);
        let from = prefix.clone().number(row.snapshot.event_count + 1);
        let (events, _) = self.database.rows.scan::<EventRow>(&prefix, &from, (EVENTS_MAX, JOB_BYTES));
        events.into_iter().map(|(_, event)| event.json).collect()
    }

    /// Removes the first work of an actor, with what is known about it.
    pub(super) fn pop(&mut self, actor: &ActorId) -> Option<Work> {
        let activation = self.active.get_mut(actor)?;
        activation.attempt = Attempt::default();
        activation.queue.pop_front()
    }

    /// Lets an actor have its next job, or forgets it if it has no work.
    pub(super) fn release(&mut self, actor: ActorId) {
        if self.active[&actor].queue.is_empty() {
            self.active.remove(&actor);
        } else {
            self.ready.push_back(actor);
        }
    }
}

/// Takes as many inputs as one job may have.
fn limited(inputs: impl Iterator<Item = Input>) -> Vec<Input> {
    let mut bytes = 0;
    let fits = |input: &Input| {
        bytes += input.arguments.len();
        bytes <= JOB_BYTES
    };
    inputs.take(INPUTS_MAX).take_while(fits).collect()
}
