//! Turns the queued work of actors into jobs, and runs them here or on a host.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::{Addr, Pid};

use super::requests::Ticket;
use super::{BATCH_BYTES, Engine, ROUND_MAX};
use crate::database::{Stored, missed_ticks, page};
use crate::distance::{self, Candidate};
use crate::effects::ActorId;
use crate::host::{DurableHost, RunJobs};
use crate::job::{Input, JOB_BYTES, Job, Mismatch, Origin, Outcome, Page, Reply, RowSource, Snapshot};
use crate::json::remove_null_arguments;
use crate::tables::{ActorRow, EVENTS, EventRow, Invocation, Key, MESSAGES, Mailbox, TimerRow};

/// The maximum number of inputs of a job.
const INPUTS_MAX: usize = 256;

/// The maximum number of events that a job folds.
const EVENTS_MAX: usize = 4_096;

/// The maximum number of requests to one host that are open at once. It bounds the memory of their jobs.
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
    /// Whether one of those hosts gave no answer, so that its code may fit all the same.
    pub(super) has_silent_host: bool,
    pub(super) pages: Vec<Page>,
    /// The number of inputs before one that the cluster's version doesn't allow.
    pub(super) allowed_inputs: Option<usize>,
    /// A state that lacks events yet. The stored one stays until all events have proved to be readable.
    pub(super) rebuilt: Option<Snapshot>,
}

impl Attempt {
    /// Leaves the work to other hosts.
    pub(super) fn skip(&mut self, host: Option<Pid>, mismatch: Option<Mismatch>) {
        self.tried.push(host);
        self.has_silent_host |= mismatch.is_none();
        self.mismatch = self.mismatch.take().max(mismatch);
        self.rebuilt = None;
    }
}

/// A host that has open requests.
#[derive(Default)]
pub(super) struct BusyHost {
    requests: usize,
    /// The actors that wait until it has fewer. A slow host thus delays only its own actors.
    waiting: Vec<ActorId>,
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

/// A host, the jobs that it got, and its answer.
pub(super) struct Returned(pub(super) Pid, pub(super) Vec<Started>, pub(super) Option<Vec<Outcome>>);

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
        self.shared.codes.get(kind).is_some() || !self.shared.hosts_of(kind).is_empty()
    }

    pub(super) fn start_jobs(&mut self) {
        let mut batches: BTreeMap<Pid, Batch> = BTreeMap::new();
        for _ in 0..ROUND_MAX {
            if !self.has_room(BATCH_BYTES) {
                break;
            }
            let Some(actor) = self.ready.pop_front() else { break };

            let placement = self.place(&actor);
            if let Some(Placement::Host(host)) = &placement
                && let Some(busy) = self.busy_hosts.get_mut(&host.pid()).filter(|busy| busy.requests >= REMOTE_MAX)
            {
                busy.waiting.push(actor);
                continue;
            }

            let Some((job, mut started)) = self.next_job(actor) else { continue };
            match placement {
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
            self.busy_hosts.entry(host.pid()).or_default().requests += 1;
            let run = async move {
                let outcomes = host.call(RunJobs(jobs)).timeout(HOST_TIMEOUT).await;
                let report = |error: &_| tracing::debug!(node = %host.pid().node, %error, "host gave no outcomes");
                Returned(host.pid(), started, outcomes.inspect_err(report).ok())
            };
            self.remote.push(run.boxed());
        }
    }

    /// Notes that a request to a host has ended.
    pub(super) fn free(&mut self, host: Pid) {
        let Some(BusyHost { requests, waiting }) = self.busy_hosts.remove(&host) else { return };
        self.ready.extend(waiting);
        if requests > 1 {
            self.busy_hosts.entry(host).or_default().requests = requests - 1;
        }
    }

    /// Chooses this node if it has the code, and else the nearest host that the work hasn't tried.
    fn place(&self, actor: &ActorId) -> Option<Placement> {
        let tried = &self.active[actor].attempt.tried;
        let has_code = self.shared.codes.get(&actor.kind).is_some();
        if has_code && !tried.contains(&None) {
            return Some(Placement::Here);
        }
        let mut hosts = self.shared.hosts_of(&actor.kind);
        hosts.retain(|host| !(tried.contains(&Some(host.pid())) || has_code && host.is_local()));

        let candidates: Vec<Candidate> = hosts.iter().map(|host| self.candidate(host.pid())).collect();
        let chosen = distance::choose(&candidates, &actor.key)?;
        Some(Placement::Host(hosts.swap_remove(chosen)))
    }

    fn candidate(&self, host: Pid) -> Candidate {
        let is_full = self.busy_hosts.get(&host).is_some_and(|busy| busy.requests >= REMOTE_MAX);
        Candidate { distance: self.shared.distance_of(host.node), is_full }
    }

    fn run_here(&mut self, job: Job, started: Started) {
        let rows = self.database.rows.clone();
        let source =
            started.number.map(|number| Arc::new(move |range: &_| page(&rows, number, range, JOB_BYTES)) as RowSource);
        let code = self.shared.codes.get(&job.actor.kind).expect("it was placed here because the code is here");
        let (outcome, _) = code.run(job, source);
        self.integrate(started, outcome);
    }

    /// Returns a job for the first work of an actor. If that work needs none, it is done here.
    fn next_job(&mut self, actor: ActorId) -> Option<(Job, Started)> {
        let mut row = self.database.actor(&actor);
        let Activation { queue, attempt } = &self.active[&actor];
        if let Some((row, rebuilt)) = row.as_mut().zip(attempt.rebuilt.clone()) {
            row.snapshot = rebuilt;
        }

        let allowed_inputs = attempt.allowed_inputs.unwrap_or(INPUTS_MAX);
        let mut inputs = match queue.front()? {
            Work::Call(..) => limited(queue.iter().map_while(|work| match work {
                Work::Call(_, input) => Some(input.clone()),
                _ => None,
            })),
            Work::Stored(Stored::Mailbox) => self.due_messages(&actor),
            Work::Stored(Stored::Timer(name)) => {
                let name = name.clone();
                row.as_ref().and_then(|row| self.due_timer(&actor, row.number, &name)).into_iter().collect()
            }
            Work::Delete(_) => Vec::new(),
        };

        if inputs.is_empty() {
            if let Some(Work::Delete(ticket)) = self.pop(&actor) {
                let existed = self.database.delete_with_mailbox(&actor);
                self.announce_deletion(&actor);
                self.answer_for_good(ticket, Reply::Value(existed.to_string()));
            }
            self.release(actor);
            return None;
        }

        inputs.truncate(allowed_inputs);
        for input in &mut inputs {
            remove_null_arguments(&mut input.arguments);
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

    fn due_messages(&mut self, actor: &ActorId) -> Vec<Input> {
        let Some(Mailbox { number, first, end, attempts }) = self.database.mailbox(actor) else { return Vec::new() };
        if attempts.failed > 0 && !self.is_due(actor, attempts.due_ms, number, "") {
            return Vec::new();
        }
        limited((first..end).map_while(|message| {
            let key = Key::of(MESSAGES).number(number).number(message);
            let Invocation { method, arguments } = self.database.rows.get(&key)?;
            Some(Input { method, arguments, origin: Origin::Typed })
        }))
    }

    fn due_timer(&mut self, actor: &ActorId, number: u64, name: &str) -> Option<Input> {
        let TimerRow { timer, attempts } = self.database.timer(number, name)?;
        let origin = Origin::Timer { missed_ticks: missed_ticks(&timer, self.database.now_ms) };
        let input = Input { method: timer.method, arguments: timer.arguments, origin };
        self.is_due(actor, attempts.due_ms, number, name).then_some(input)
    }

    /// Returns whether queued work is due. If the clock was set back since it was queued, it must be found again.
    fn is_due(&mut self, actor: &ActorId, due_ms: i64, number: u64, name: &str) -> bool {
        let is_due = due_ms <= self.database.now_ms;
        if !is_due {
            self.database.rescan(&actor.kind, Key::due(&actor.kind, due_ms, number, name), due_ms);
        }
        is_due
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
