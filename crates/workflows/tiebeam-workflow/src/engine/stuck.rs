//! Resumes stuck instances whose state machine's `TimeoutSeconds` have passed, so that they time out.
//!
//! No engine runs a stuck instance, and the partition has no timer for it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::definition::parse_definition;
use crate::event::Event;
use crate::execution::latest_deadline_ms;
use crate::partition::{LoadedInstance, Partition};
use crate::proposer::Proposer;
use crate::replica::Replica;

/// How often the deadlines of stuck instances are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until the term of `proposer` is over.
pub(super) async fn resume_overdue<R: Replica>(replica: R, proposer: Proposer) {
    // By id and length of the journal, so that the definition is parsed once for each time that an instance is stuck.
    let mut deadlines_ms: BTreeMap<(String, u32), Option<i64>> = BTreeMap::new();
    let mut applied = 0;
    loop {
        if deadlines_ms.values().all(Option::is_none) {
            // Only a new entry can bring a deadline, so an idle partition needs no timer.
            applied = replica.applied_past(applied).await;
        }
        tiebeam_world::sleep(CHECK_INTERVAL).await;

        let mut known = std::mem::take(&mut deadlines_ms);
        for stuck in replica.read(Partition::stuck) {
            let deadline_ms = match known.remove(&stuck) {
                Some(deadline_ms) => deadline_ms,
                None => {
                    let Some(load) = replica.read(|partition| partition.load_stuck(&stuck.0)) else { continue };
                    tiebeam_world::blocking(move || deadline_ms(&load)).await.ok().flatten()
                }
            };

            let now_ms = replica.clock().verified_now_ms();
            let is_overdue = deadline_ms.zip(now_ms).is_some_and(|(deadline_ms, now_ms)| deadline_ms <= now_ms);
            if !is_overdue {
                deadlines_ms.insert(stuck, deadline_ms);
                continue;
            }

            let (id, _) = stuck;
            tracing::debug!(instance = id, "stuck instance is past its timeout, resuming it so that it ends");
            if proposer.propose(Command::Resume { id }).await.is_err() {
                return;
            }
        }
    }
}

/// Returns when a stuck instance times out, or `None` if only an operator can end it.
fn deadline_ms(load: &LoadedInstance) -> Option<i64> {
    let events = load.journal.events();
    if events.iter().any(|event| matches!(event, Event::CompensationStarted { .. })) {
        return None;
    }
    let machine = parse_definition(load.source.as_ref()?).ok()?;
    let deadline_ms = latest_deadline_ms(&machine, load)?;
    let has_failed_to_time_out =
        matches!(events, [.., Event::Resumed, Event::Stuck { .. }]) && load.journal.last_ms() >= deadline_ms;
    (!has_failed_to_time_out).then_some(deadline_ms)
}
