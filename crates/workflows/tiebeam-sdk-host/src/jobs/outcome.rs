//! Turns the reply of a program into an outcome that an engine can commit.

use tiebeam_durable_code::described::{EventTopic, full_outbox};
use tiebeam_durable_code::effects::Effects;
use tiebeam_durable_code::job::{Job, Mismatch, Obstacle, Outcome, Reply, Snapshot, Step};
use tiebeam_durable_code::json::shortened;

use crate::protocol::jobs::{self, CallResult, JobReply};
use crate::protocol::manifest::Kind;

/// Why a reply can't be committed.
pub(super) enum Fault {
    /// Users' code has done too much.
    Limit(ExceededLimit),
    /// No correct SDK writes this.
    Protocol(String),
}

/// Says which limit a method has exceeded.
pub(super) struct ExceededLimit(pub(super) String);

/// Returns the outcome of `job`, of which the program has got `request`, with its size in bytes.
pub(super) fn read(
    kind: &Kind,
    job: &Job,
    request: &jobs::Job<'_>,
    reply: JobReply,
) -> Result<(Outcome, usize), Fault> {
    let JobReply { results, state, obstacle } = reply;
    if results.len() > request.calls.len() {
        return Err(Fault::Protocol("a job has more results than calls".to_owned()));
    }

    let mut event_count = job.event_count;
    let mut steps = Vec::new();
    for (call, result) in request.calls.iter().zip(results) {
        let step = step(kind, job, call.method, result, event_count)?;
        if let Step::Done { effects, .. } = &step {
            if let Some(full) = full_outbox(effects, &job.full) {
                return Ok((Outcome { obstacle: Some(Obstacle::OutboxFull(full)), ..Outcome::default() }, 0));
            }
            event_count += effects.events.len() as u64;
        }
        steps.push(step);
    }

    let is_rebuild = request.calls.is_empty();
    if is_rebuild {
        let folded_before = request.state.as_ref().and(job.snapshot.as_ref()).map_or(0, |before| before.event_count);
        event_count = folded_before + request.events.len() as u64;
    }
    let is_folded = kind.has_fold && job.snapshot.as_ref().is_none_or(|before| before.is_folded);
    let snapshot = state.map(|json| Snapshot { version: kind.version, json: json.to_string(), event_count, is_folded });

    let outcome = Outcome { steps, snapshot, obstacle: obstacle.map(Obstacle::from) };
    match outcome.check(job) {
        Ok(bytes) => Ok((outcome, bytes)),
        Err(reason) if outcome.steps.is_empty() && outcome.snapshot.is_none() => Err(Fault::Protocol(reason)),
        // Corrected code may rebuild a smaller state, so the calls wait for that.
        Err(reason) if is_rebuild => {
            let mismatch = Mismatch::Data(shortened(format!("its rebuilt state can't be stored: {reason}")));
            Ok((Outcome { obstacle: Some(Obstacle::Mismatch(mismatch)), ..Outcome::default() }, 0))
        }
        Err(reason) => Err(Fault::Limit(ExceededLimit(reason))),
    }
}

/// Returns the outcome in which the first method of `job` fails.
pub(super) fn failed(kind: &Kind, job: &Job, reason: String) -> Outcome {
    let is_read = job.inputs.first().and_then(|input| kind.method(&input.method)).is_some_and(|method| method.is_read);
    let reply = Reply::Failed(shortened(reason));
    Outcome { steps: vec![if is_read { Step::Read(reply) } else { Step::Rejected(reply) }], ..Outcome::default() }
}

/// `event_count` is that of the actor before the call.
fn step(kind: &Kind, job: &Job, method: &str, result: CallResult, event_count: u64) -> Result<Step, Fault> {
    let is_read = kind.method(method).is_some_and(|method| method.is_read);
    let without_change = |reply| if is_read { Step::Read(reply) } else { Step::Rejected(reply) };
    let (reply, effects) = match result {
        CallResult::Done { reply, effects } => (reply.to_string(), effects),
        CallResult::Refused(error) => return Ok(without_change(Reply::Refused(error.to_string()))),
        CallResult::Failed(reason) => return Ok(without_change(Reply::Failed(shortened(reason)))),
    };

    let event_topic = kind.events_topic.as_deref().map(|topic| EventTopic { topic, key: &job.actor.key, event_count });
    let mut effects = effects.into_effects(event_topic);
    if !is_read {
        return Ok(Step::Done { reply, effects: Box::new(effects) });
    }

    let notices = std::mem::take(&mut effects.notices);
    if effects != Effects::default() {
        return Err(Fault::Protocol(format!("method {method} only reads, but has effects")));
    }
    Ok(if notices.is_empty() { Step::Read(Reply::Value(reply)) } else { Step::Notified { reply, notices } })
}

impl From<jobs::Obstacle> for Obstacle {
    fn from(obstacle: jobs::Obstacle) -> Self {
        match obstacle {
            jobs::Obstacle::NeedsRows(range) => Self::NeedsRows(range),
            jobs::Obstacle::Arguments(reason) => Self::Mismatch(Mismatch::Arguments(shortened(reason))),
            jobs::Obstacle::Data(reason) => Self::Mismatch(Mismatch::Data(shortened(reason))),
        }
    }
}
