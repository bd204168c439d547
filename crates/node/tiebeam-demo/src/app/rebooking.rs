//! The workflow: for a cancelled flight find another one, reserve a seat on it, notify the passenger.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_node::Handle;
use tiebeam_node::wire::codec;
use tiebeam_node::workflow::{AttemptError, Backoff, NewInstance, Registry, Retry, StepCall, Wf, WorkflowError};

use super::inventory::{self, Release, Reserve};
use crate::flights::Flight;

const NAME: &str = "rebooking";
/// Version of the workflow's input.
const VERSION: u8 = 1;

/// Short pauses, since the failures of steps are simulated. An attempt itself waits for the inventory during a
/// failover, so only simulated failures count as attempts.
const RETRY: Retry = Retry {
    backoff: Backoff { first: Duration::from_millis(20), max: Duration::from_millis(500) },
    attempts: 8,
    attempt_timeout: Duration::from_secs(300),
};

/// The input of the workflow.
#[derive(Debug, Serialize, Deserialize)]
struct Cancelled {
    line: u64,
    carrier: String,
    flight: u16,
    dest: String,
    month: u8,
    day: u8,
}

/// Returns whether the reservation for this line fails twice before it succeeds.
pub(crate) const fn fails_twice(line: u64) -> bool {
    line.is_multiple_of(7)
}

/// Returns whether notifying the passenger of this line always fails.
pub(crate) const fn fails_permanently(line: u64) -> bool {
    line.is_multiple_of(50)
}

/// Makes the workflow instance for a cancelled flight. The line number in its id makes sure that it starts only once.
pub(super) fn instance(line: u64, flight: &Flight<'_>) -> NewInstance {
    let input = Cancelled {
        line,
        carrier: flight.carrier.to_owned(),
        flight: flight.flight,
        dest: flight.dest.to_owned(),
        month: flight.month,
        day: flight.day,
    };
    let input = codec::encode(VERSION, &input).into();
    NewInstance { id: format!("rebook-{line}"), definition: NAME.to_owned(), input }
}

pub(super) fn register(handle: &Handle, registry: &mut Registry) {
    let inventory = inventory::Client::new(handle);
    registry.register(NAME, move |wf, input| rebook(wf, input, inventory.clone()));
}

async fn rebook(wf: Wf, input: Bytes, inventory: inventory::Client) -> Result<Bytes, WorkflowError> {
    let cancelled: Cancelled =
        codec::decode(VERSION, &input).map_err(|e| WorkflowError::abort(format!("input can't be decoded: {e}")))?;
    let line = cancelled.line;

    let find = wf.call_with("find", &cancelled, async |_, cancelled| Ok(next_day(cancelled)));
    let alternative = find.retry(RETRY).await?;

    let undo_inventory = inventory.clone();
    let seat = wf
        .call_with("reserve", (line, alternative), |call, (line, flight)| reserve(&inventory, call, line, flight))
        .retry(RETRY)
        .compensate(async move |undo| Ok(undo_inventory.call(Release { key: undo.key }).await?))
        .await?;

    wf.call_with("notify", line, async |_, line| notify(line)).retry(RETRY).await?;
    Ok(Bytes::from(seat))
}

/// Reserves a seat on `flight`, and returns it.
async fn reserve(
    inventory: &inventory::Client,
    call: StepCall,
    line: u64,
    flight: String,
) -> Result<String, AttemptError> {
    if fails_twice(line) && call.attempt <= 2 {
        return Err("no seat map yet".into());
    }
    Ok(inventory.call(Reserve { key: call.key, flight }).await?)
}

fn notify(line: u64) -> Result<(), AttemptError> {
    if fails_permanently(line) {
        return Err(AttemptError::permanent("passenger can't be reached"));
    }
    Ok(())
}

/// Returns the same flight on the next day.
fn next_day(cancelled: &Cancelled) -> String {
    let Cancelled { carrier, flight, dest, month, day, .. } = cancelled;
    format!("{carrier}{flight} to {dest}, the day after {month:02}-{day:02}")
}
