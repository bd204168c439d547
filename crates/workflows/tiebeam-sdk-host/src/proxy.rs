//! Stands in the engine for the function of a workflow that runs in a program.
//!
//! The proxy turns the program's operations into the futures that Rust code would await. It gives the program one
//! outcome in each turn, and polls nothing else meanwhile. So the code sees outcomes in the order of the journal, in
//! the first run as in every replay.

mod actors;
mod operations;
mod pending;
mod remote_run;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tiebeam_durable::DurableActors;
use tiebeam_workflow::{ForeignWf, Registry, WorkflowError};

use self::operations::Context;
use self::pending::Pending;
use self::remote_run::RemoteRun;
use crate::connection::Connection;
use crate::error::SessionEnd;
use crate::limits::TURNS_WITHOUT_WAIT_MAX;
use crate::protocol::turns::{Action, End, Operation, Turn};
use crate::protocol::{Request, checked_json};

/// The longest file and line of an operation that is recorded, in bytes.
const PLACE_BYTES_KEPT: usize = 200;

/// Returns a registry with a proxy for each of the program's `workflows`.
pub(crate) fn registry(connection: &Connection, workflows: &[String], actors: &DurableActors) -> Registry {
    let last_run = Arc::new(AtomicU64::new(0));
    let mut registry = Registry::new();
    for name in workflows {
        let workflow: Arc<str> = name.as_str().into();
        let connection = connection.clone();
        let actors = actors.clone();
        let last_run = Arc::clone(&last_run);

        registry.register(name, move |wf, input| {
            let run = RemoteRun::new(connection.clone(), last_run.fetch_add(1, Ordering::Relaxed) + 1);
            let context = Context { wf: ForeignWf::new(wf), run: Arc::new(run), actors: actors.clone() };
            run_code(context, Arc::clone(&workflow), input)
        });
    }
    registry
}

async fn run_code(context: Context, workflow: Arc<str>, input: Bytes) -> Result<Bytes, WorkflowError> {
    let Context { wf, run, .. } = &context;
    let input = match checked_json(&input) {
        Ok(input) => input,
        Err(error) => return wf.refuse_input(&workflow, &error.to_string()).await,
    };

    let id = wf.wf().id();
    let begin = Request::Begin { run: run.number(), workflow: &workflow, id, run_number: wf.wf().run_number(), input };
    let mut turn: Turn = run.ask_in_turn(wf, &begin, "turn").await;

    let mut pending = Pending::new(wf.clone());
    loop {
        if let Some(end) = turn.end {
            drop(pending);
            // Of the last operations, only notices matter, since nothing waits for the others.
            for Operation { action, .. } in turn.operations {
                if let Action::Notify { notice } = action {
                    wf.wf().notify(&notice);
                }
            }
            return finish(wf, &workflow, end).await;
        }
        if let Err(reason) = apply(&context, &mut pending, turn).await {
            return run.end_in_turn(wf, reason).await;
        }
        if pending.turns_without_wait() > TURNS_WITHOUT_WAIT_MAX {
            return wf.halt(format!("code has done {TURNS_WITHOUT_WAIT_MAX} operations without waiting")).await;
        }

        let (operation, outcome) = pending.next().await;
        let resume = Request::Resume { run: run.number(), operation, outcome: &outcome };
        turn = run.ask_in_turn(wf, &resume, "turn").await;
    }
}

/// Drops and begins the operations of a turn.
async fn apply(context: &Context, pending: &mut Pending, turn: Turn) -> Result<(), SessionEnd> {
    for id in turn.dropped {
        pending.remove(id)?;
    }

    let mut operations = turn.operations.into_iter().peekable();
    while let Some(Operation { id, mut at, action }) = operations.next() {
        at.truncate(at.floor_char_boundary(PLACE_BYTES_KEPT));
        context.wf.note_place(&at);
        pending.check_id(id)?;

        match action {
            Action::Notify { notice } => context.wf.wf().notify(&notice),
            Action::Patch { .. } if operations.peek().is_some() => {
                return Err(SessionEnd::OutOfTurn(format!("operation {id} is a patch, but not the last of its turn")));
            }
            // Rust code gets this answer without a pause, so no other outcome may come between.
            Action::Patch { name, is_deprecated } => pending.put_first(id, context.patch(&name, is_deprecated)),
            action => pending.begin(id, context.clone().perform(id, at, action)).await,
        }
    }

    if pending.is_empty() {
        return Err(SessionEnd::OutOfTurn("a run neither ends nor waits for an operation".to_owned()));
    }
    Ok(())
}

async fn finish(wf: &ForeignWf, workflow: &str, end: End) -> Result<Bytes, WorkflowError> {
    match end {
        End::Result(result) => Ok(result.to_string().into()),
        End::Failed(error) => Err(WorkflowError::Abort(error)),
        End::Continue(input) => wf.continue_as_new(input.to_string().into()).await,
        End::UnreadableInput(why) => wf.refuse_input(workflow, &why).await,
        // After these words, the leader offers the instance to other code.
        End::UnreadableOutcome(why) => wf.halt(format!("recorded result of {why}")).await,
        End::Crashed(reason) => wf.halt(reason).await,
    }
}
