//! The commands of a test.

use std::error::Error;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use tiebeam_durable::limits::{CALL_TIMEOUT, PAGE_MAX};
use tiebeam_durable::{ActorId, DurableError, DurableTestKit, Follow, Update, follow_text};
use tiebeam_workflow::Workflows;
use tiebeam_workflow::typed::{ResultError, Workflow};

use crate::error::SessionEnd;
use crate::protocol::turns::ActorCall;
use crate::protocol::{Json, checked_json};

/// A stream has no further event if none comes in this time.
const STREAM_WAIT: Duration = Duration::from_millis(10);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Command {
    /// Returns the address for the next program.
    Listen {},
    /// Replaces the engines and the program.
    Restart {},
    Skip {
        ms: u64,
    },
    Now {},

    Call {
        call: ActorCall,
        idempotency_key: Option<String>,
    },
    Actor {
        kind: String,
        key: String,
    },
    ActorEvents {
        kind: String,
        key: String,
    },
    DeadLetters {
        kind: String,
    },
    Records {
        topic: String,
    },

    Deploy {
        name: String,
        source: String,
    },
    Start {
        workflow: String,
        is_definition: bool,
        id: String,
        input: Json,
    },
    Signal {
        id: String,
        name: String,
        payload: Json,
    },
    Cancel {
        id: String,
        reason: String,
    },
    Retry {
        id: String,
    },
    /// Returns the instance as it is.
    Instance {
        id: String,
    },
    /// Returns the instance once it has ended or is stuck.
    Wait {
        id: String,
    },
    Answer {
        id: String,
        name: String,
    },
    History {
        id: String,
    },
    WorkflowEvents {
        id: String,
    },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("the actor has refused the call")]
    Refused(Json),
    #[error("there is no workflow {0:?}")]
    UnknownInstance(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Program(#[from] SessionEnd),
    #[error(transparent)]
    Engine(Box<dyn Error + Send + Sync>),
}

#[derive(Serialize)]
struct Instance<'a> {
    status: &'static str,
    result: &'a RawValue,
    error: &'a str,
}

#[derive(Serialize)]
struct HistoryEntry<'a> {
    event: &'a str,
    name: &'a str,
    details: Json,
}

pub(super) fn reply(value: impl Serialize) -> Result<Json, CommandError> {
    Ok(to_raw_value(&value)?)
}

pub(super) async fn execute(kit: &DurableTestKit, command: Command) -> Result<Json, CommandError> {
    let actors = kit.durable_actors();
    let workflows = kit.workflows();
    // Every command sees the work that is due as done.
    kit.skip(if let Command::Skip { ms } = command { Duration::from_millis(ms) } else { Duration::ZERO }).await;

    match command {
        Command::Listen {} | Command::Restart {} | Command::Skip { .. } => reply(()),
        Command::Now {} => reply(kit.clock().now_ms()),

        Command::Call { call, idempotency_key } => call_actor(kit, call, idempotency_key).await,
        Command::Actor { kind, key } => reply(actors.show(&kind, &key, None, None).await.map_err(engine)?),
        Command::ActorEvents { kind, key } => events(actors.follow(&kind, &key)).await,
        Command::DeadLetters { kind } => reply(actors.dead_letters(&kind, 0, PAGE_MAX).await.map_err(engine)?),
        Command::Records { topic } => reply(kit.records(&topic).await),

        Command::Deploy { name, source } => reply(workflows.deploy(&name, &source).await.map(drop).map_err(engine)?),
        Command::Start { workflow, is_definition: true, id, input } => {
            reply(workflows.start_deployed(&id, &workflow, None, input.to_string()).await.map(drop).map_err(engine)?)
        }
        Command::Start { workflow, is_definition: false, id, input } => {
            reply(workflows.start(id.as_str(), &workflow, input.to_string()).await.map(drop).map_err(engine)?)
        }
        Command::Signal { id, name, payload } => {
            reply(workflows.signal(&id, &name, payload.to_string()).await.map_err(engine)?)
        }
        Command::Cancel { id, reason } => reply(workflows.cancel(&id, &reason).await.map_err(engine)?),
        Command::Retry { id } => reply(workflows.retry(&id).await.map_err(engine)?),

        Command::Instance { id } => instance(workflows, id).await,
        Command::Wait { id } => wait(workflows, id).await,
        Command::Answer { id, name } => {
            let answer = workflows.query(&id, &name).await.map_err(engine)?;
            reply(checked_json(&answer.unwrap_or_default())?)
        }
        Command::History { id } => history(workflows, &id).await,
        Command::WorkflowEvents { id } => events(kit.follow_workflow(id)).await,
    }
}

async fn call_actor(
    kit: &DurableTestKit,
    call: ActorCall,
    idempotency_key: Option<String>,
) -> Result<Json, CommandError> {
    let ActorCall { kind, key, method, arguments } = call;
    let method = (method, arguments.get().as_bytes());
    match kit.durable_actors().call_encoded(ActorId::new(kind, key), method, idempotency_key, CALL_TIMEOUT).await {
        Ok(reply) => Ok(RawValue::from_string(reply)?),
        Err(DurableError::Refused(error)) => Err(CommandError::Refused(RawValue::from_string(error)?)),
        Err(error) => Err(engine(error)),
    }
}

async fn instance(workflows: &Workflows, id: String) -> Result<Json, CommandError> {
    let details = workflows.details(&id).await.map_err(engine)?;
    let view = details.ok_or(CommandError::UnknownInstance(id))?.view;
    reply(Instance { status: view.status.as_str(), result: checked_json(&view.result)?, error: &view.error })
}

async fn wait(workflows: &Workflows, id: String) -> Result<Json, CommandError> {
    let view = workflows.status(&id).await.map_err(engine)?.ok_or_else(|| CommandError::UnknownInstance(id.clone()))?;
    // A handle knows how to skip long sleeps, and needs a name that lives for ever. This process ends with its test.
    let workflow = Workflow::<(), IgnoredAny>::registered(view.definition.leak());

    match workflows.handle(&workflow, &id).result().await {
        Err(ResultError::Workflows(error)) => Err(engine(error)),
        _ => instance(workflows, id).await,
    }
}

async fn history(workflows: &Workflows, id: &str) -> Result<Json, CommandError> {
    let entries = workflows.history(id).await.map_err(engine)?;
    let mut described = Vec::new();
    for entry in &entries {
        let details = RawValue::from_string(entry.details.to_string())?;
        described.push(HistoryEntry { event: &entry.event, name: &entry.name, details });
    }
    reply(described)
}

/// Returns the stored events of a stream.
async fn events(follow: Follow<Value>) -> Result<Json, CommandError> {
    let mut follower = follow_text(follow.last(u64::MAX)).await.map_err(engine)?;
    let mut events = Vec::new();
    while let Ok(update) = tiebeam_world::timeout(STREAM_WAIT, follower.next()).await {
        match update.map_err(engine)? {
            Update::Event { event, .. } => events.push(RawValue::from_string(event)?),
            Update::End => break,
            _ => {}
        }
    }
    reply(events)
}

fn engine(error: impl Error + Send + Sync + 'static) -> CommandError {
    CommandError::Engine(Box::new(error))
}
