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
use self::pending::{OnDrop, Pending};
use self::remote_run::RemoteRun;
use crate::connection::Connection;
use crate::limits::TURNS_WITHOUT_WAIT_MAX;
use crate::protocol::turns::{Action, End, Operation, Turn};
use crate::protocol::{Request, checked_json};
use crate::suspects::Admission;

/// The longest file and line of an operation that is recorded, in bytes.
const PLACE_BYTES_KEPT: usize = 200;

/// Returns a registry with a proxy for each of the program's `workflows`.
pub(crate) fn registry(
    connection: &Connection,
    admission: &Admission,
    workflows: &[String],
    actors: &DurableActors,
) -> Registry {
    let last_run = Arc::new(AtomicU64::new(0));
    let mut registry = Registry::new();
    for name in workflows {
        let workflow: Arc<str> = name.as_str().into();
        let connection = connection.clone();
        let admission = admission.clone();
        let actors = actors.clone();
        let last_run = Arc::clone(&last_run);

        registry.register(name, move |wf, input| {
            let run =
                RemoteRun::new(connection.clone(), admission.clone(), last_run.fetch_add(1, Ordering::Relaxed) + 1);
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

    let begin = Request::Begin {
        run: run.number(),
        workflow: &workflow,
        id: wf.wf().id(),
        run_number: wf.wf().run_number(),
        input,
        patches: &wf.recorded_patches(),
        is_new: wf.is_past_journal(),
    };
    let mut turn = run.take_turn(wf, 0, &begin).await;

    let mut pending = Pending::new(wf.clone());
    loop {
        if let Err(reason) = pending.check(&turn) {
            return run.end_in_turn(wf, reason).await;
        }
        if let Some(end) = apply(&context, &mut pending, turn).await {
            drop(pending);
            return finish(wf, &workflow, end).await;
        }
        if pending.turns_without_wait() > TURNS_WITHOUT_WAIT_MAX {
            return wf.halt(format!("code has done {TURNS_WITHOUT_WAIT_MAX} operations without waiting")).await;
        }

        let (operation, outcome) = pending.next().await;
        let resume = Request::Resume { run: run.number(), operation, outcome: &outcome, is_new: wf.is_past_journal() };
        turn = run.take_turn(wf, operation, &resume).await;
    }
}

/// Drops and begins the operations of a turn. Returns the end of the code, if it has come.
async fn apply(context: &Context, pending: &mut Pending, turn: Turn) -> Option<End> {
    let wf = context.wf.wf();
    for id in turn.dropped {
        pending.remove(id);
    }

    for Operation { id, mut at, action } in turn.operations {
        at.truncate(at.floor_char_boundary(PLACE_BYTES_KEPT));
        context.wf.note_place(&at);
        match action {
            Action::Notify { notice } => wf.notify(&notice),
            Action::Patch { name, is_deprecated: true } => wf.deprecate_patch(&name),
            Action::Patch { name, is_deprecated: false } => _ = wf.patched(&name),
            // Nothing would wait for it.
            _ if turn.end.is_some() => {}
            // Its compensation needs to know whether it took effect, and the actor forgets that after a day.
            Action::Call { undo: Some(_), .. } => {
                pending.begin(id, context.clone().perform(id, at, action), OnDrop::Finish).await
            }
            action => pending.begin(id, context.clone().perform(id, at, action), OnDrop::Stop).await,
        }
    }
    turn.end
}

async fn finish(wf: &ForeignWf, workflow: &str, end: End) -> Result<Bytes, WorkflowError> {
    match end {
        End::Result(result) => Ok(result.to_string().into()),
        End::Failed(error) => Err(WorkflowError::Abort(error)),
        End::Continue(input) => wf.continue_as_new(input.to_string().into()).await,
        End::UnreadableInput(why) => wf.refuse_input(workflow, &why).await,
        End::UnreadableOutcome(why) => wf.refuse_result(&why).await,
        End::Crashed(reason) => wf.halt(reason).await,
    }
}
