//! Checks the outcome of code that isn't trusted. An engine commits what it gets, and relies on all of this.

use serde::de::IgnoredAny;

use crate::effects::{ActorId, Effects};
use crate::job::{JOB_BYTES, Job, Mismatch, Obstacle, Outcome, Reply, Step};
use crate::json::check_size;
use crate::limits::{
    EFFECTS_BYTES_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX, VALUE_BYTES_MAX, WORKFLOW_ID_BYTES_MAX, check_length,
};

impl Outcome {
    /// Checks that this crate's own code could have returned the outcome for `job`. Returns about how many bytes it
    /// has.
    ///
    /// # Errors
    /// The first rule that it breaks.
    pub fn check(&self, job: &Job) -> Result<usize, String> {
        require(self.steps.len() <= job.inputs.len(), "it has more results than calls")?;

        let mut bytes = 0;
        let mut events = job.event_count;
        let mut has_ended = false;
        let mut has_changed = false;
        for step in &self.steps {
            require(!has_ended && bytes <= JOB_BYTES, "it continues after its end")?;
            match step {
                Step::Done { reply, effects } => {
                    bytes += json(reply)? + effects.check(&job.actor)?;
                    require(effects.destinations().all(|to| !job.full.contains(&to)), "it adds to a full outbox")?;
                    events += effects.events.len() as u64;
                    has_ended = effects.deletes;
                    has_changed = true;
                }
                Step::Read(Reply::Value(value)) => bytes += json(value)?,
                Step::Notified { reply, notices } => {
                    let effects = Effects { notices: notices.clone(), ..Effects::default() };
                    bytes += json(reply)? + effects.check(&job.actor)?;
                }
                Step::Rejected(Reply::Value(_)) => return Err("it rejects a call with a value".to_owned()),
                Step::Read(reply) | Step::Rejected(reply) => {
                    let (Reply::Value(text) | Reply::Refused(text) | Reply::Failed(text)) = reply;
                    check_size("an error", text)?;
                    bytes += text.len();
                    has_ended = true;
                }
            }
        }

        match (&self.snapshot, &job.snapshot) {
            (Some(new), _) if has_changed => require(new.event_count == events, "its state lacks events")?,
            // A state that is rebuilt must get further, or its jobs would never end.
            (Some(new), Some(old)) if self.steps.is_empty() => {
                let is_further = (new.version, new.event_count) > (old.version, old.event_count);
                require(is_further && new.event_count <= events, "it rebuilds its state without progress")?;
            }
            (None, _) => {
                require(!has_changed && (self.obstacle.is_some() || !self.steps.is_empty()), "it has no result")?
            }
            (Some(_), _) => return Err("it stores a state without a change".to_owned()),
        }

        if let Some(obstacle) = &self.obstacle {
            check_obstacle(obstacle, job)?;
        }
        Ok(bytes + self.snapshot.as_ref().map_or(Ok(0), |snapshot| json(&snapshot.json))?)
    }
}

fn check_obstacle(obstacle: &Obstacle, job: &Job) -> Result<(), String> {
    match obstacle {
        Obstacle::NeedsRows(range) => {
            let is_new = !job.pages.iter().any(|page| page.covers(&range.prefix, &range.from));
            let is_short = range.prefix.len().max(range.from.len()) <= VALUE_BYTES_MAX;
            require(is_new && is_short && range.count > 0, "it asks for rows that it has or can't get")
        }
        Obstacle::OutboxFull(to) => require(job.full.contains(to), "it waits for an outbox that has room"),
        Obstacle::Mismatch(
            Mismatch::Newer(why) | Mismatch::Method(why) | Mismatch::Arguments(why) | Mismatch::Data(why),
        ) => check_size("an error", why),
    }
}

impl Effects {
    /// Returns how much the effects count.
    fn check(&self, actor: &ActorId) -> Result<usize, String> {
        let name = |name| check_length("a name", name, NAME_BYTES_MAX);
        let mut bytes = 0;

        for message in &self.messages {
            message.to.check().and_then(|()| name(&message.method))?;
            bytes +=
                actor.effect_bytes(&[&message.to.kind, &message.to.key, &message.method], json(&message.arguments)?);
        }
        for record in &self.records {
            record.check()?;
            bytes += actor.effect_bytes(&[&record.topic, &record.key], json(&record.value)?);
        }
        for start in &self.workflows {
            name(&start.name).and_then(|()| check_length("the id of a workflow", &start.id, WORKFLOW_ID_BYTES_MAX))?;
            bytes += actor.effect_bytes(&[&start.name, &start.id], json(&start.input)?);
        }
        for signal in &self.signals {
            signal.check()?;
            bytes += actor.effect_bytes(&[&signal.workflow, &signal.id, &signal.name], json(&signal.payload)?);
        }

        for (id, timer) in &self.timers {
            name(id)?;
            bytes += match timer {
                Some(timer) => {
                    name(&timer.method)?;
                    require(timer.period_ms.is_none_or(|ms| ms > 0) && timer.due_ms >= 0, "a timer has no time")?;
                    actor.effect_bytes(&[id, &timer.method], json(&timer.arguments)?)
                }
                None => actor.effect_bytes(&[id], 0),
            };
        }

        for (key, value) in &self.rows {
            check_length("the key of a row", key, KEY_BYTES_MAX)?;
            bytes += actor.effect_bytes(&[key], value.as_deref().map_or(Ok(0), json)?);
        }
        for value in self.events.iter().chain(&self.notices) {
            bytes += actor.effect_bytes(&[], json(value)?);
        }

        require(bytes <= EFFECTS_BYTES_MAX, "its effects exceed their limit")?;
        Ok(bytes)
    }
}

/// Checks a value, and returns its length.
fn json(text: &str) -> Result<usize, String> {
    check_size("a value", text)?;
    require(serde_json::from_str::<IgnoredAny>(text).is_ok(), "a value isn't JSON").map(|()| text.len())
}

fn require(holds: bool, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{Input, Origin, RowRange, Snapshot};

    fn job() -> Job {
        let input = Input { method: "a".to_owned(), arguments: "{}".to_owned(), origin: Origin::Typed };
        let actor = ActorId::new("kind", "key");
        let inputs = vec![input; 2];
        Job { actor, now_ms: 0, snapshot: None, event_count: 0, events: vec![], inputs, pages: vec![], full: vec![] }
    }

    fn done(change: impl FnOnce(&mut Effects)) -> Outcome {
        let mut effects = Box::<Effects>::default();
        change(&mut effects);
        let snapshot = Snapshot { version: 1, json: "0".to_owned(), event_count: 0, is_folded: false };
        Outcome { steps: vec![Step::Done { reply: "1".to_owned(), effects }], snapshot: Some(snapshot), obstacle: None }
    }

    #[test]
    fn outcomes_that_would_harm_an_engine_are_refused() {
        assert_eq!(done(|_| {}).check(&job()), Ok(2));
        let row = |key: usize, bytes| (key.to_string(), Some("1".repeat(bytes)));
        let read = Step::Read(Reply::Value("1".to_owned()));
        let no_rows = Obstacle::NeedsRows(RowRange { prefix: String::new(), from: String::new(), count: 0 });
        for (outcome, expected) in [
            (Outcome::default(), "no result"),
            (Outcome { steps: vec![read.clone(); 3], ..Outcome::default() }, "more results"),
            (Outcome { snapshot: None, ..done(|_| {}) }, "no result"),
            (Outcome { steps: vec![read.clone()], ..done(|_| {}) }, "without a change"),
            (Outcome { obstacle: Some(no_rows), ..Outcome::default() }, "can't get"),
            (
                Outcome { steps: vec![Step::Rejected(Reply::Failed(String::new())), read], ..Outcome::default() },
                "after its end",
            ),
            (done(|effects| effects.events.push("1".to_owned())), "lacks events"),
            (done(|effects| effects.events.push("{".to_owned())), "isn't JSON"),
            (done(|effects| effects.rows.extend([row(0, VALUE_BYTES_MAX + 1)])), "more than the limit"),
            (done(|effects| effects.rows.extend((0..9).map(|key| row(key, VALUE_BYTES_MAX)))), "exceed their limit"),
            (done(|effects| effects.timers.extend([(String::new(), None)])), "a name has 0 bytes"),
        ] {
            let error = outcome.check(&job()).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
