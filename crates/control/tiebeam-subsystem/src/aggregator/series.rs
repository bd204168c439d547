//! Gathers occurrences by series, and decides when each series yields an event. Pure logic; the time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_events::Event;
use tiebeam_wire::Instant;

/// The shortest time for which occurrences are gathered.
const LINGER: Duration = Duration::from_millis(250);

/// The average time between two events of a series.
const PERIOD: Duration = Duration::from_secs(10);
/// The number of events that a series may yield in a row.
const BURST: u32 = 5;

/// The number of active series. Further ones share one series for each kind, without details.
pub(super) const SERIES_MAX: usize = 256;

/// The most subjects that an event names.
pub(super) const SUBJECTS_MAX: usize = 100;
/// The length to which a subject is cut.
const SUBJECT_BYTES_MAX: usize = 512;

/// Something that has happened to one subject, such as a node or an actor.
#[derive(Clone, Copy, Debug)]
pub struct Occurrence<'a> {
    kind: &'static str,
    series: &'a str,
    field: &'static str,
    subject: &'a str,
}

impl<'a> Occurrence<'a> {
    /// Describes an occurrence of `kind`. The event lists `subject` in the field `field` of its data.
    #[must_use]
    pub const fn new(kind: &'static str, field: &'static str, subject: &'a str) -> Self {
        Self { kind, series: "", field, subject }
    }

    /// Gathers it only with the occurrences of its kind that have the same `series`.
    #[must_use]
    pub const fn in_series(self, series: &'a str) -> Self {
        Self { series, ..self }
    }
}

/// The active series, by kind and name.
#[derive(Debug, Default)]
pub(super) struct SeriesSet {
    series: BTreeMap<(&'static str, String), Series>,
    /// Counts the gathered events, so that those of one millisecond keep their order.
    begun: u64,
}

#[derive(Debug, Default)]
struct Series {
    /// The time at which it may yield a whole burst again, as in the generic cell rate algorithm.
    refilled_at: Instant,
    gathered: Option<Gathered>,
}

#[derive(Debug)]
struct Gathered {
    number: u64,
    due: Instant,
    kind: &'static str,
    field: &'static str,
    subjects: Vec<String>,
    details: Value,
    count: u64,
    first_ms: i64,
    last_ms: i64,
}

impl SeriesSet {
    /// Counts an occurrence. Returns whether it is the first of an event.
    pub(super) fn add(&mut self, now: Instant, at_ms: i64, occurrence: Occurrence<'_>, mut details: Value) -> bool {
        let Occurrence { kind, series, field, subject } = occurrence;
        let mut key = (kind, series.to_owned());
        if !self.series.contains_key(&key) {
            self.series.retain(|_, series| series.gathered.is_some() || series.refilled_at > now);
            if self.series.len() >= SERIES_MAX && !series.is_empty() {
                key = (kind, String::new());
                details = Value::Null;
            }
        }

        let series = self.series.entry(key).or_default();
        let gathered = series.gathered.get_or_insert_with(|| {
            self.begun += 1;
            let number = self.begun;
            let due = (now + LINGER).max(series.refilled_at - PERIOD * (BURST - 1));
            Gathered {
                number,
                due,
                kind,
                field,
                subjects: Vec::new(),
                details: Value::Null,
                count: 0,
                first_ms: at_ms,
                last_ms: at_ms,
            }
        });

        let subject = &subject[..subject.floor_char_boundary(SUBJECT_BYTES_MAX)];
        if gathered.subjects.len() < SUBJECTS_MAX && !gathered.subjects.iter().any(|known| known == subject) {
            gathered.subjects.push(subject.to_owned());
        }

        gathered.details = details;
        gathered.last_ms = at_ms;
        gathered.count += 1;
        gathered.count == 1
    }

    /// Returns the events that are due, the oldest first, and the time at which the next one is.
    pub(super) fn take_due(&mut self, now: Instant) -> (Vec<Event>, Option<Instant>) {
        let take = |series: &mut Series| {
            let gathered = series.gathered.take_if(|gathered| gathered.due <= now)?;
            series.refilled_at = series.refilled_at.max(now) + PERIOD;
            Some(gathered)
        };
        let events = in_order(self.series.values_mut().filter_map(take).collect());
        (events, self.series.values().filter_map(|series| Some(series.gathered.as_ref()?.due)).min())
    }

    pub(super) fn take_all(&mut self) -> Vec<Event> {
        in_order(self.series.values_mut().filter_map(|series| series.gathered.take()).collect())
    }
}

fn in_order(mut all: Vec<Gathered>) -> Vec<Event> {
    all.sort_by_key(|gathered| gathered.number);
    all.into_iter().map(Gathered::into_event).collect()
}

impl Gathered {
    fn into_event(self) -> Event {
        let mut data = json!({ self.field: self.subjects, "count": self.count });
        if self.count > 1 {
            data["last_ms"] = self.last_ms.into();
        }
        if let Value::Object(details) = self.details {
            for (name, value) in details {
                data[name] = value;
            }
        }
        Event::new(self.kind).at_ms(self.first_ms).data(&data)
    }
}
