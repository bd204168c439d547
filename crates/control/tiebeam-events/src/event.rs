use bytes::Bytes;
use serde::Serialize;

/// The largest event, in bytes of JSON.
pub const EVENT_BYTES_MAX: usize = 256 * 1024;

/// The longest kind, in bytes. A longer one is refused.
pub const KIND_BYTES_MAX: usize = 128;

/// The longest correlation id, in bytes. A longer one is refused.
pub const CORRELATION_BYTES_MAX: usize = 1_024;

/// The first words of the kinds that only the cluster records.
pub const RESERVED_KINDS: &[&str] = &[
    "actor",
    "alarm",
    "alert",
    "audit",
    "chaos",
    "cluster",
    "core",
    "deployment",
    "events",
    "leader",
    "node",
    "quorum",
    "route",
    "schedule",
    "setting",
    "supervisor",
    "tiebeam",
    "topic",
    "voters",
];

/// An event that is to be recorded. The recorder adds the time, the node and the current trace id.
///
/// ```
/// # mod tiebeam { pub use tiebeam_events as events; }
/// use tiebeam::events::Event;
///
/// let event = Event::new("order.paid").correlation("order-17").data(&[("cents", 4_200)]);
/// ```
#[derive(Clone, Debug)]
#[must_use = "an event does nothing until it is recorded"]
pub struct Event {
    kind: String,
    correlation: Option<String>,
    trace: Option<u128>,
    at_ms: Option<i64>,
    /// The details in JSON, or the reason why they have no such form. Empty if there are none.
    data: Result<Vec<u8>, String>,
}

/// The reason why an event is refused. The same event would be refused again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidEvent {
    /// The kind is malformed. Contains its beginning.
    #[error(
        "kind {0:?} is invalid: expected at most {KIND_BYTES_MAX} letters, digits, hyphens and underscores in words \
         that dots separate, such as order.paid"
    )]
    Kind(String),
    /// Only the cluster records events of this kind.
    #[error("kind {0:?} is reserved for the cluster's own events; hint: begin it with another word, as in app.{0}")]
    Reserved(String),
    /// The correlation id is empty or too long. Contains its length.
    #[error("correlation id has {0} bytes, expected 1 to {CORRELATION_BYTES_MAX}")]
    Correlation(usize),
    /// The details can't be written as JSON. Contains the reason.
    #[error("data of the event can't be written as JSON: {0}")]
    Data(String),
    /// The time lies outside of the years 1970 to 9999. Contains it.
    #[error("time {0} of the event lies outside of the years 1970 to 9999; hint: give it in milliseconds")]
    Time(i64),
    /// The event is too large. Contains its size.
    #[error("event has {0} bytes, more than the limit of {EVENT_BYTES_MAX}; hint: publish large data to a topic")]
    TooLarge(usize),
}

/// The deepest nesting of an event's details. Readers of JSON refuse more than 128 levels, and pages add a few. Deeper
/// nesting is refused.
const DEPTH_MAX: usize = 100;

/// The end of the year 9999. A time in microseconds lies beyond it, and would be among the newest of every query.
const AT_MS_MAX: i64 = 253_402_300_799_999;

impl Event {
    /// Creates an event of `kind`: words of letters, digits, hyphens and underscores, separated by dots.
    pub fn new(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), correlation: None, trace: None, at_ms: None, data: Ok(Vec::new()) }
    }

    /// Sets an id that related events share, such as that of an order. Queries by it use an index.
    pub fn correlation(self, id: impl Into<String>) -> Self {
        Self { correlation: Some(id.into()), ..self }
    }

    /// Sets the details, which are stored as JSON.
    pub fn data(self, data: &(impl Serialize + ?Sized)) -> Self {
        Self { data: serde_json::to_vec(data).map_err(|error| error.to_string()), ..self }
    }

    /// Sets the trace id, in place of that of the current span.
    pub fn trace(self, id: u128) -> Self {
        Self { trace: Some(id), ..self }
    }

    /// Sets the time in milliseconds since 1970, for an event that is recorded later than it happened.
    pub fn at_ms(self, at_ms: i64) -> Self {
        Self { at_ms: Some(at_ms), ..self }
    }

    /// Returns the kind.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    pub(crate) fn check_not_reserved(&self) -> Result<(), InvalidEvent> {
        check_kind(&self.kind)?;
        let first = self.kind.split('.').next().unwrap_or_default();
        if RESERVED_KINDS.contains(&first) { Err(InvalidEvent::Reserved(self.kind.clone())) } else { Ok(()) }
    }

    /// Replaces the parts that `error` objects to, so that the event is stored without them.
    pub(crate) fn repaired(self, error: &InvalidEvent) -> Self {
        match error {
            InvalidEvent::Correlation(_) => Self { correlation: None, ..self },
            InvalidEvent::Time(_) => Self { at_ms: None, ..self },
            _ => self.data(&serde_json::json!({ "omitted": error.to_string() })),
        }
    }

    /// Returns the record that is stored. `node` is the node's name in JSON.
    pub(crate) fn encode(&self, node: &str, now_ms: impl FnOnce() -> i64) -> Result<Bytes, InvalidEvent> {
        check_kind(&self.kind)?;
        let data = self.data.as_deref().map_err(|reason| InvalidEvent::Data(reason.clone()))?;
        let correlation_bytes = self.correlation.as_ref().map(String::len);
        if let Some(bytes) = correlation_bytes.filter(|bytes| !(1..=CORRELATION_BYTES_MAX).contains(bytes)) {
            return Err(InvalidEvent::Correlation(bytes));
        }
        if let Some(at_ms) = self.at_ms.filter(|at_ms| !(0..=AT_MS_MAX).contains(at_ms)) {
            return Err(InvalidEvent::Time(at_ms));
        }
        if data.len() > 2 * DEPTH_MAX && depth(data) > DEPTH_MAX {
            return Err(InvalidEvent::Data(format!("it is nested more than {DEPTH_MAX} levels deep")));
        }

        let trace = self.trace.or_else(|| Some(tiebeam_world::spans::current()?.trace));
        let optional_bytes = correlation_bytes.map_or(0, |bytes| bytes + 17) + trace.map_or(0, |_| 43);
        let mut json = Vec::with_capacity(self.kind.len() + node.len() + data.len() + optional_bytes + 49);

        json.extend_from_slice(br#"{"kind":""#);
        json.extend_from_slice(self.kind.as_bytes());
        json.extend_from_slice(br#"","at_ms":"#);
        // Writing numbers and texts into a vector never fails.
        let _ = serde_json::to_writer(&mut json, &self.at_ms.unwrap_or_else(now_ms));
        json.extend_from_slice(br#","node":"#);
        json.extend_from_slice(node.as_bytes());

        if let Some(correlation) = &self.correlation {
            json.extend_from_slice(br#","correlation":"#);
            let _ = serde_json::to_writer(&mut json, correlation);
        }
        if let Some(trace) = trace {
            json.extend_from_slice(format!(r#","trace":"{trace:032x}""#).as_bytes());
        }
        if !data.is_empty() {
            json.extend_from_slice(br#","data":"#);
            json.extend_from_slice(data);
        }
        json.push(b'}');

        if json.len() > EVENT_BYTES_MAX { Err(InvalidEvent::TooLarge(json.len())) } else { Ok(json.into()) }
    }
}

/// Checks the form of a kind, or of its first words.
///
/// # Errors
/// [`InvalidEvent::Kind`].
pub fn check_kind(kind: &str) -> Result<(), InvalidEvent> {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(is_letter);
    if kind.len() <= KIND_BYTES_MAX && kind.split('.').all(is_word) {
        return Ok(());
    }
    Err(InvalidEvent::Kind(kind.chars().take(KIND_BYTES_MAX).collect()))
}

/// Returns the deepest nesting of valid JSON.
fn depth(json: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_text = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_text) {
            (b'\\', _) => _ = bytes.next(),
            (b'"', _) => is_text = !is_text,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tiebeam_views::EventView;
    use tiebeam_world::spans::{TraceContext, enter};

    use super::*;

    fn encode(event: &Event) -> Result<Bytes, InvalidEvent> {
        event.encode("\"a\"", || 5)
    }

    /// Topics and spools contain these bytes.
    #[test]
    fn encoding_matches_golden_bytes() {
        assert_eq!(encode(&Event::new("x")).unwrap(), r#"{"kind":"x","at_ms":5,"node":"a"}"#);
        let event = Event::new("x.y").correlation("\"1").data(&json!({"n": 1}));
        let json = enter(TraceContext { trace: 255, span: 1 }, || encode(&event)).unwrap();
        let golden = r#"{"kind":"x.y","at_ms":5,"node":"a","correlation":"\"1","trace":"000000000000000000000000000000ff","data":{"n":1}}"#;
        assert_eq!(json, golden);
        assert_eq!(serde_json::from_slice::<EventView>(&json).unwrap().data, json!({"n": 1}));
    }

    #[test]
    fn events_are_accepted_up_to_each_limit() {
        let kind = |bytes| encode(&Event::new("k".repeat(bytes)));
        assert!(kind(KIND_BYTES_MAX).is_ok() && kind(KIND_BYTES_MAX + 1).is_err());
        assert!(["", "a.", ".a", "a b", "a\"", "ä"].iter().all(|kind| check_kind(kind).is_err()));
        let correlation = |bytes| encode(&Event::new("k").correlation("c".repeat(bytes)));
        assert!(correlation(CORRELATION_BYTES_MAX).is_ok());
        assert_eq!(correlation(CORRELATION_BYTES_MAX + 1), Err(InvalidEvent::Correlation(CORRELATION_BYTES_MAX + 1)));
        let at = |at_ms| encode(&Event::new("k").at_ms(at_ms)).err();
        assert_eq!([0, AT_MS_MAX].map(at), [None, None]);
        for refused in [-1, AT_MS_MAX + 1, 1_798_333_370_000_000] {
            assert_eq!(at(refused), Some(InvalidEvent::Time(refused)));
        }
        let sized = |bytes: usize| encode(&Event::new("k").data(&"[".repeat(bytes - 43)));
        assert_eq!(sized(EVENT_BYTES_MAX).unwrap().len(), EVENT_BYTES_MAX);
        assert_eq!(sized(EVENT_BYTES_MAX + 1), Err(InvalidEvent::TooLarge(EVENT_BYTES_MAX + 1)));
        let nested = |levels| encode(&Event::new("k").data(&(0..levels).fold(Value::Null, |inner, _| json!([inner]))));
        assert!(serde_json::from_slice::<EventView>(&nested(DEPTH_MAX).unwrap()).is_ok());
        assert!(matches!(nested(DEPTH_MAX + 1), Err(InvalidEvent::Data(_))));
    }
}
