//! Replaces the input and the journal of an instance whose code continues as new.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::instance::{Instance, Start};
use super::{Partition, rows};
use crate::continuation::{self, FIRST_RUN, QUERY_PREFIX, RUN_ATTRIBUTE};
use crate::event::{Event, StepId};
use crate::query::Counts;
use crate::search::JOURNAL_ATTRIBUTE;

/// The size of the answers that a run inherits. Older ones are dropped, because names that change with each run would
/// fill the journal.
const INHERITED_BYTES_MAX: usize = 1024 * 1024;

impl Partition {
    pub(super) fn run_number(&self, instance: &Instance) -> u32 {
        if !self.has_version_4 || !instance.start.is_code() {
            return FIRST_RUN;
        }
        instance.attributes.get(RUN_ATTRIBUTE).and_then(|number| number.parse().ok()).unwrap_or(FIRST_RUN)
    }

    /// Begins the next run of an instance, which `node` has asked for at `at_ms`.
    pub(super) fn begin_run(&mut self, id: &str, run_number: u32, input: Bytes, at_ms: i64, node: u64) {
        let Some(history) = self.instances.get(id).map(|instance| self.instances.history(id, &instance)) else {
            return;
        };
        // A signal is two events, so keys are visited four times as fast as they are added.
        self.expire_signal_keys(id, at_ms, 2 * history.journal.events.len() + 1);
        let queue_number = self.enqueue(id);
        let instance = self.instances.get_mut(id).expect("the caller has just recorded its events");
        let start = Start { input, ..instance.start.clone() };
        let ended = std::mem::replace(instance, Instance::new(queue_number, start));
        let stored_bytes = ended.input_bytes + ended.bytes - ended.tail_bytes();

        instance.inbox = ended.inbox;
        instance.woken_ms = ended.woken_ms;
        instance.attributes = ended.attributes;
        instance.attributes.remove(JOURNAL_ATTRIBUTE);
        instance.attributes.insert(RUN_ATTRIBUTE.to_owned(), run_number.to_string());
        instance.stamp(at_ms, node, self.term);
        instance.push(continuation::event(run_number, Bytes::new()), &mut Counts::default());
        for (name, result) in last_answers(history.journal.events) {
            let step = StepId { name, occurrence: 0 };
            instance.push(Event::StepCompleted { step, attempt: 0, result }, &mut Counts::default());
        }
        instance.attempts = 0;

        self.run_queue.remove(&ended.queue_number);
        rows::delete_history(&mut self.instances.store, id, ended.chunks);
        self.instances.store.count_garbage(stored_bytes as u64);
    }
}

/// Returns the last answer to each query with the name of its step, the oldest first.
fn last_answers(events: Vec<Event>) -> Vec<(String, Bytes)> {
    let mut answers = Vec::new();
    let mut names = BTreeSet::new();
    let mut bytes = 0;
    for event in events.into_iter().rev() {
        let size = event.approximate_bytes();
        if let Event::StepCompleted { step, result, .. } = event
            && step.name.starts_with(QUERY_PREFIX)
            && names.insert(step.name.clone())
        {
            bytes += size;
            if bytes > INHERITED_BYTES_MAX {
                break;
            }
            answers.push((step.name, result));
        }
    }

    answers.reverse();
    answers
}
