//! Starts instances with the history of another one.

use super::Partition;
use super::checks::check_events;
use super::instance::Instance;
use super::journal::Journal;
use crate::command::{Fork, Refusal, Reply};
use crate::event::Event;
use crate::limits::{JOURNAL_BYTES_MAX, STEP_BYTES_MAX};
use crate::query::Counts;
use crate::search::Attributes;

impl Partition {
    pub(super) fn fork(&mut self, Fork { start, events }: Fork, attributes: Attributes) -> Reply {
        let events_only: Vec<Event> = events.iter().map(|recorded| recorded.event.clone()).collect();
        let cost: usize = events_only.iter().map(Event::approximate_bytes).sum();
        let refusal = match check_events(&events_only, self.step_error_bytes_max()) {
            Ok(()) if events_only.last().is_some_and(Event::is_end) => Some(Refusal::Shape),
            // There must be room for another step, because the instance could not continue otherwise.
            Ok(()) if cost + STEP_BYTES_MAX > JOURNAL_BYTES_MAX => {
                Some(Refusal::JournalFull { limit: JOURNAL_BYTES_MAX as u64 })
            }
            checked => checked.err(),
        };
        if let Some(refusal) = refusal {
            return Reply::Refused(refusal);
        }

        let id = start.id.clone();
        let at_ms = start.at_ms;
        match self.start(start, attributes.clone()) {
            Reply::Started => {}
            other => return other,
        }

        let instance = self.instances.get_mut(&id).expect("the instance was started above");
        let journal = Journal::new(events);
        let from = journal.position();
        *instance = Instance::restore(instance.queue_number, instance.start.clone(), journal);
        instance.attributes = attributes;
        instance.stamp(at_ms, 0, self.term);
        // This event undoes nothing here. It gives the timeouts of the instance the time that they had left.
        instance.push(Event::Retried { from }, &mut Counts::default());
        Reply::Started
    }
}
