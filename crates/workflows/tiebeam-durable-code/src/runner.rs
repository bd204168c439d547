//! Runs the methods of an actor for a job. It has no I/O, and keeps nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::actor::{Durable, HttpMethod, Method, Signature};
use crate::effects::{Destination, Publication};
use crate::job::{
    Input, JOB_BYTES, Job, Mismatch, Obstacle, Origin, Outcome, Progress, Reply, RowSource, Snapshot, Step, report,
};
use crate::json::{self, Rejection};
use crate::tx::{Interruption, StoredRows, Tx};

/// The code of one kind of durable actor. `#[tiebeam::durable]` declares it as the constant `APP` of the actor's type.
#[derive(Clone, Copy, Debug)]
pub struct DurableCode {
    kind: &'static str,
    methods: &'static [Method],
    run: fn(Job, Option<RowSource>) -> (Outcome, usize),
    is_exposed: bool,
}

impl DurableCode {
    /// Returns the code of `A`.
    #[must_use]
    pub const fn of<A: Durable>() -> Self {
        Self { kind: A::KIND, methods: A::METHODS, run: run::<A>, is_exposed: false }
    }

    /// Lets browsers call and follow these actors at the ingress, each with a token for one actor.
    #[must_use]
    pub const fn exposed(self) -> Self {
        Self { is_exposed: true, ..self }
    }

    /// Returns whether [`DurableCode::exposed`] was called.
    #[must_use]
    pub const fn is_exposed(&self) -> bool {
        self.is_exposed
    }

    /// Returns the kind of its actors.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        self.kind
    }

    /// Returns the methods that have opted in with `#[call(http)]`.
    #[doc(hidden)]
    pub fn http_methods(&self) -> Vec<HttpMethod> {
        let describe = |method: &Method| {
            let Signature { docs, arguments, reply } = method.http?;
            let signature =
                Signature { docs: docs.to_owned(), arguments: arguments.to_owned(), reply: reply.to_owned() };
            Some(HttpMethod { kind: self.kind.to_owned(), name: method.name.to_owned(), signature })
        };
        self.methods.iter().filter_map(describe).collect()
    }

    /// Runs a job. Returns its outcome, and about how many bytes that has.
    #[doc(hidden)]
    pub fn run(&self, job: Job, source: Option<RowSource>) -> (Outcome, usize) {
        (self.run)(job, source)
    }
}

/// The methods of one job, one after the other.
struct Runner<A> {
    tx: Tx<A>,
    /// The state after the last method that has succeeded; `None` if none is stored.
    snapshot: Option<Snapshot>,
    /// That state, unless a method has had it since.
    loaded: Option<A>,
    full: Vec<Destination>,
    bytes: usize,
}

/// Runs the inputs of `job` in order, until one ends the job or the results exceed [`JOB_BYTES`]. Returns the outcome
/// and about how many bytes it has.
fn run<A: Durable>(job: Job, source: Option<RowSource>) -> (Outcome, usize) {
    let mut outcome = Outcome::default();
    match catch(|| rebuild::<A>(&job)).unwrap_or_else(|stop| Err(stop.into_mismatch("its events can't be folded"))) {
        Ok(None) => {}
        Ok(Some(snapshot)) => {
            let bytes = snapshot.json.len();
            return (Outcome { snapshot: Some(snapshot), ..outcome }, bytes);
        }
        Err(mismatch) => return (Outcome { obstacle: Some(Obstacle::Mismatch(mismatch)), ..outcome }, 0),
    }

    let Job { actor, now_ms, snapshot, inputs, pages, full, .. } = job;
    let rows = if snapshot.is_some() { StoredRows::new(pages, source) } else { StoredRows::empty() };
    let mut runner = Runner::<A> { tx: Tx::new(actor, now_ms, rows), snapshot, loaded: None, full, bytes: 0 };

    let mut has_changed = false;
    for (index, input) in (0..).zip(&inputs) {
        report(|| Progress::Loading(index));
        let step = match runner.step(input) {
            Ok(step) => step,
            Err(obstacle) => {
                outcome.obstacle = Some(obstacle);
                break;
            }
        };

        // A message that fails must not be overtaken, and the rows of a deleted actor are gone.
        let ends = match &step {
            Step::Read(reply) => !matches!(reply, Reply::Value(_)),
            Step::Done { effects, .. } => effects.deletes,
            Step::Rejected(_) => true,
            Step::Notified { .. } => false,
        };
        has_changed |= matches!(step, Step::Done { .. });
        outcome.steps.push(step);
        if ends || runner.bytes > JOB_BYTES {
            break;
        }
    }

    outcome.snapshot = runner.snapshot.filter(|_| has_changed);
    let bytes = runner.bytes + outcome.snapshot.as_ref().map_or(0, |snapshot| snapshot.json.len());
    (outcome, bytes)
}

/// Returns the next snapshot of a state that is rebuilt from its events, or `None` if the state is complete.
fn rebuild<A: Durable>(job: &Job) -> Result<Option<Snapshot>, Mismatch> {
    let Some(snapshot) = &job.snapshot else { return Ok(None) };
    if snapshot.version > A::VERSION {
        let reason = format!("its state has version {}, and the code only {}", snapshot.version, A::VERSION);
        return Err(Mismatch::Newer(reason));
    }

    let begins = snapshot.version < A::VERSION && snapshot.is_folded && A::FOLD.is_some() && A::MIGRATE.is_none();
    if !begins && snapshot.event_count == job.event_count {
        return Ok(None);
    }

    let fold = A::FOLD.ok_or_else(|| Mismatch::Data("it has events, but the code has no #[fold]".to_owned()))?;
    let (mut actor, mut event_count) = if begins { (A::default(), 0) } else { (load(snapshot)?, snapshot.event_count) };
    for event in job.events.iter().filter(|_| !begins) {
        event_count += 1;
        let unreadable = |error| Mismatch::Data(format!("its event {event_count} can't be read: {error}"));
        fold(&mut actor, json::decode(event).map_err(unreadable)?);
    }

    let (json, _) = json::encode_checked("its rebuilt state", &actor).map_err(Mismatch::Data)?;
    Ok(Some(Snapshot { version: A::VERSION, json, event_count, is_folded: snapshot.is_folded }))
}

fn load<A: Durable>(snapshot: &Snapshot) -> Result<A, Mismatch> {
    let loaded = match A::MIGRATE.filter(|_| snapshot.version < A::VERSION) {
        Some(migrate) => json::decode(&snapshot.json).and_then(|value| migrate(snapshot.version, value)),
        None => json::decode(&snapshot.json),
    };
    let version = snapshot.version;
    loaded.map_err(|error| {
        Mismatch::Data(json::shortened(format!("its state of version {version} can't be read: {error}")))
    })
}

impl<A: Durable> Runner<A> {
    fn step(&mut self, input: &Input) -> Result<Step, Obstacle> {
        let method = find(A::METHODS, input).map_err(Obstacle::Mismatch)?;
        let actor = match self.loaded.take() {
            Some(actor) => Ok(Ok(actor)),
            None => catch(|| self.snapshot.as_ref().map_or_else(|| Ok(A::default()), load)),
        };
        let actor = actor.unwrap_or_else(|stop| Err(stop.into_mismatch("its state can't be loaded")));
        let actor = actor.map_err(Obstacle::Mismatch)?;

        self.tx.inner.missed_ticks = if let Origin::Timer { missed_ticks } = input.origin { missed_ticks } else { 0 };
        self.tx.inner.caller = if let Origin::Token { caller } = &input.origin { Some(caller.clone()) } else { None };
        report(|| Progress::Calling);
        let reply = match catch(|| self.call(actor, method, &input.arguments)) {
            Ok(Ok(step)) => return step,
            Ok(Err(Rejection::Arguments(reason))) => return Err(Obstacle::Mismatch(Mismatch::Arguments(reason))),
            Err(Stop::Interrupted(obstacle)) => return Err(obstacle),
            Ok(Err(Rejection::Refused(error))) => Reply::Refused(error),
            Ok(Err(Rejection::Failed(reason))) | Err(Stop::Panicked(reason)) => Reply::Failed(json::shortened(reason)),
        };

        let (Reply::Value(text) | Reply::Refused(text) | Reply::Failed(text)) = &reply;
        self.bytes += text.len();
        Ok(if method.is_read { Step::Read(reply) } else { Step::Rejected(reply) })
    }

    /// Calls a method, and takes over its state unless it fails.
    fn call(&mut self, mut actor: A, method: &Method, arguments: &str) -> Result<Result<Step, Obstacle>, Rejection> {
        let reply = actor.handle(&mut self.tx, method.name, arguments)?;
        self.bytes += reply.len();
        if method.is_read {
            self.loaded = Some(actor);
            self.bytes += self.tx.inner.bytes.get();
            let notices = self.tx.inner.take_effects().notices;
            let step =
                if notices.is_empty() { Step::Read(Reply::Value(reply)) } else { Step::Notified { reply, notices } };
            return Ok(Ok(step));
        }

        let (mut event_count, is_folded) =
            self.snapshot.as_ref().map_or((0, true), |snapshot| (snapshot.event_count, snapshot.is_folded));
        for event in self.tx.effects().events.clone() {
            event_count += 1;
            if let Some(fold) = A::FOLD {
                fold(&mut actor, json::decode(&event).map_err(Rejection::Failed)?);
            }
            if let Some(topic) = A::EVENTS_TOPIC {
                let topic = topic.to_owned();
                let key = self.tx.key().to_owned();
                self.tx.inner.publish(Publication { topic, key, value: event, event: Some(event_count) });
            }
        }

        if !self.full.is_empty()
            && let Some(full) = self.tx.effects().destinations().find(|to| self.full.contains(to))
        {
            return Ok(Err(Obstacle::OutboxFull(full)));
        }

        // The next method gets the state as it would be loaded, so that nothing depends on where a job ends.
        let (json, actor) = json::encode_checked("the state", &actor).map_err(Rejection::Failed)?;
        let is_folded = is_folded && A::FOLD.is_some();
        self.snapshot = Some(Snapshot { version: A::VERSION, json, event_count, is_folded });
        self.loaded = Some(actor);
        self.bytes += self.tx.inner.bytes.get();
        let effects = Box::new(self.tx.inner.take_effects());
        self.tx.inner.rows.write(&effects.rows);
        Ok(Ok(Step::Done { reply, effects }))
    }
}

fn find(methods: &'static [Method], input: &Input) -> Result<&'static Method, Mismatch> {
    let allowed = || methods.iter().filter(|method| method.http.is_some() || !input.origin.is_outside());
    allowed().find(|method| method.name == input.method).ok_or_else(|| {
        let names: Vec<_> = allowed().map(|method| method.name).collect();
        let hint = if input.origin.is_outside() { "; hint: a method opts in with #[call(http)]" } else { "" };
        Mismatch::Method(format!("it has the methods {names:?}{hint}"))
    })
}

/// Why users' code has unwound.
enum Stop {
    Interrupted(Obstacle),
    Panicked(String),
}

impl Stop {
    fn into_mismatch(self, what: &str) -> Mismatch {
        let reason = if let Self::Panicked(message) = self { message } else { String::new() };
        Mismatch::Data(json::shortened(format!("{what}: {reason}")))
    }
}

fn catch<T>(code: impl FnOnce() -> T) -> Result<T, Stop> {
    // Unwind safety: the state that the code had is dropped, and the job ends.
    catch_unwind(AssertUnwindSafe(code)).map_err(|payload| match payload.downcast::<Interruption>() {
        Ok(interruption) => Stop::Interrupted(interruption.0),
        Err(payload) => {
            let text = payload.downcast_ref::<String>().map(String::as_str).or_else(|| payload.downcast_ref().copied());
            Stop::Panicked(text.unwrap_or("no message").to_owned())
        }
    })
}
