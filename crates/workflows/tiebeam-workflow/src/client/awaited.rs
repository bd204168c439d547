//! Finds the signals, workers and callbacks for which an instance waits, by reading its journal.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;

use super::Workflows;
use crate::event::{Event, RecordedEvent, effective};
use crate::history::{self, HistoryError, ReplayError};
use crate::query::{InstanceDetails, Status};
use crate::signal::SIGNAL_PREFIX;
use crate::task::signal_name;

/// A signal, a worker or a callback for which an instance waits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Awaited {
    /// The kind of the wait: `signal`, `activity`, `callback` or `compensation`.
    pub kind: &'static str,
    /// The name of the signal, of the activity, of the state whose task token the callback needs, or of the step that
    /// is being undone.
    pub name: String,
    /// The worker that has taken the task of the activity.
    pub worker: Option<String>,
}

impl Awaited {
    fn new(kind: &'static str, name: &str) -> Self {
        Self { kind, name: name.to_owned(), worker: None }
    }
}

impl Workflows {
    /// Returns the signals, workers and callbacks for which an instance waits.
    ///
    /// # Errors
    /// [`HistoryError`]
    #[doc(hidden)]
    pub fn awaited<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<BTreeSet<Awaited>, HistoryError>> {
        Box::pin(async move {
            let details = self.details(id).await?.ok_or_else(|| HistoryError::Unknown(id.to_owned()))?;
            match details.view.status {
                Status::Running if details.is_code() => Ok(of_code(&details, &self.recorded_events(id).await?)),
                Status::Running | Status::Compensating if !details.is_code() => {
                    let journal = self.recorded_events(id).await?;
                    self.replay(details, journal, of_execution).await
                }
                Status::Compensating => {
                    let step = self.open_compensation(id).await?;
                    Ok(step.iter().map(|step| Awaited::new("compensation", &step.to_string())).collect())
                }
                _ => Ok(BTreeSet::new()),
            }
        })
    }
}

/// The journal doesn't record that code gives up a wait, as after a timeout. So a wait is left out once another step
/// has completed and a further one has begun, unless only a signal can wake the instance and there is no later wait.
fn of_code(details: &InstanceDetails, journal: &[RecordedEvent]) -> BTreeSet<Awaited> {
    let mut completions = 0_usize;
    let mut at_last_start = 0;
    // Each unfinished step has the number of completions before its first start.
    let mut open = BTreeMap::new();
    for recorded in effective(journal) {
        match &recorded.event {
            Event::StepStarted { step, .. } if !open.contains_key(step) => {
                open.insert(step, completions);
                at_last_start = completions;
            }
            Event::StepCompleted { step, .. } => {
                open.remove(step);
                completions += 1;
            }
            _ => {}
        }
    }

    let signals_since = |first: usize| -> BTreeSet<Awaited> {
        let steps = open.iter().filter(|(_, began)| **began >= first);
        steps.filter_map(|(step, _)| Some(Awaited::new("signal", step.name.strip_prefix(SIGNAL_PREFIX)?))).collect()
    };
    let latest = signals_since(at_last_start);
    if latest.is_empty() && details.sleeps_until_ms == Some(i64::MAX) { signals_since(0) } else { latest }
}

fn of_execution(
    source: &str,
    details: &InstanceDetails,
    journal: &[RecordedEvent],
) -> Result<BTreeSet<Awaited>, ReplayError> {
    let mut replay = history::execution(source, details)?;
    for recorded in effective(journal) {
        replay.apply(recorded.at_ms, &recorded.event)?;
    }
    let awaited = replay.tasks().values().filter_map(|task| {
        let signal = signal_name(task.resource.name()).map(|name| Awaited::new("signal", name));
        let callback = task.resource.waits_for_token().then(|| Awaited::new("callback", &task.state));
        let activity = replay.offer(task.id).map(|(name, worker)| Awaited { kind: "activity", name, worker });
        activity.or(signal).or(callback)
    });
    let compensation = replay.compensating_step().map(|step| Awaited::new("compensation", &step.name));
    Ok(awaited.chain(compensation).collect())
}
