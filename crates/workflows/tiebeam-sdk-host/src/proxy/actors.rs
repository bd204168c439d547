//! Calls durable actors as steps of a workflow. The step's idempotency key makes each call take effect once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tiebeam_durable::limits::CALL_TIMEOUT;
use tiebeam_durable::{ActorId, DurableActors, DurableError};
use tiebeam_workflow::{ForeignWf, Retry, StepError, WorkflowError};

use crate::protocol::Json;
use crate::protocol::turns::{ActorCall, Outcome};

/// How long one attempt repeats its call. It is shorter than the attempt of a step, whose error would say less.
const ATTEMPT_TIMEOUT: Duration = CALL_TIMEOUT.saturating_sub(Duration::from_secs(5));

/// The result of such a step, as JSON. This is a format on disk.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Reply(Json),
    Refused(Json),
}

/// Why a call has no answer.
enum Unanswered {
    Step(StepError),
    /// Earlier code has made the call with other arguments, and only that code can learn its answer.
    Changed(String),
}

impl From<Unanswered> for StepError {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::Step(error) => error,
            // After giving up, a retry would take another key, and an undo could have its effect twice.
            Unanswered::Changed(reason) => Self::Transient(reason),
        }
    }
}

/// Makes `call`, and `undo` as its compensation.
pub(super) async fn call(
    wf: &ForeignWf,
    actors: &DurableActors,
    place: &str,
    fingerprint: &RawValue,
    call: ActorCall,
    undo: Option<ActorCall>,
) -> Result<Outcome, WorkflowError> {
    let name = format!("{}.{}", call.kind, call.method);
    // The actor's program may be away for long, and that must not fail the workflow.
    let until_answered = Retry::attempts(u32::MAX);
    let mut step = wf.step(&name, fingerprint.get(), place).retry(until_answered);

    let call = Arc::new(call);
    if let Some(undo) = undo {
        let given_up = wf.given_up_compensations();
        let compensation = Arc::new(Compensation { actors: actors.clone(), call: Arc::clone(&call), undo, given_up });
        let undo = move |key, result| Arc::clone(&compensation).run(key, result).boxed();
        // A refusal makes the instance stuck, since the actor would give the same answer to each repetition.
        step = ForeignWf::compensate(step, Some(until_answered), undo);
    }

    let attempt = |attempt: tiebeam_workflow::StepCall| async {
        match send(actors, &call, attempt.key).await {
            Ok(answer) => Ok(Bytes::from(serde_json::to_vec(&answer).expect("an answer is JSON"))),
            Err(Unanswered::Step(error)) => Err(error),
            Err(Unanswered::Changed(reason)) => wf.halt(format!("code changed: {name} at {place}: {reason}")).await,
        }
    };
    let recorded: Bytes = step.run(attempt).await?;
    match serde_json::from_slice(&recorded) {
        Ok(Answer::Reply(reply)) => Ok(Outcome::Value(reply)),
        Ok(Answer::Refused(error)) => Ok(Outcome::Refused(error)),
        Err(error) => wf.refuse_result(&format!("{name} at {place} is no answer of an actor: {error}")).await,
    }
}

struct Compensation {
    actors: DurableActors,
    call: Arc<ActorCall>,
    undo: ActorCall,
    /// Part of the idempotency key, so that the actor decides anew when an operator retries the instance.
    given_up: u32,
}

impl Compensation {
    /// Undoes the call if, and only if, it has taken effect.
    async fn run(self: Arc<Self>, key: String, recorded: Option<Bytes>) -> Result<(), StepError> {
        let answer = match recorded.and_then(|recorded| serde_json::from_slice(&recorded).ok()) {
            Some(answer) => Ok(answer),
            // The call may still be on its way. A repetition with its key settles that.
            None => send(&self.actors, &self.call, key.clone()).await,
        };

        match answer {
            Ok(Answer::Reply(_)) => {}
            Ok(Answer::Refused(_)) | Err(Unanswered::Step(StepError::Permanent(_))) => return Ok(()),
            Err(unanswered) => return Err(unanswered.into()),
        }
        match send(&self.actors, &self.undo, format!("{key}/undo/{}", self.given_up)).await? {
            Answer::Reply(_) => Ok(()),
            Answer::Refused(error) => {
                Err(StepError::Permanent(format!("the actor has refused to undo the call: {error}")))
            }
        }
    }
}

async fn send(actors: &DurableActors, call: &ActorCall, key: String) -> Result<Answer, Unanswered> {
    let actor = ActorId::new(&call.kind, &call.key);
    let method = (call.method.clone(), call.arguments.get().as_bytes());
    let answer = match actors.call_encoded(actor, method, Some(key), ATTEMPT_TIMEOUT).await {
        Ok(reply) => RawValue::from_string(reply).map(Answer::Reply),
        Err(DurableError::Refused(error)) => RawValue::from_string(error).map(Answer::Refused),
        Err(DurableError::KeyReused(reason)) => return Err(Unanswered::Changed(reason)),
        Err(error) if error.is_retryable() => return Err(Unanswered::Step(StepError::Transient(error.to_string()))),
        Err(error) => return Err(Unanswered::Step(StepError::Permanent(error.to_string()))),
    };
    answer.map_err(|error| Unanswered::Step(StepError::Transient(format!("the actor's answer isn't JSON: {error}"))))
}
