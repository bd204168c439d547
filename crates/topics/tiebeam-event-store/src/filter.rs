//! Decides which events a query selects, and under which terms the index lists an event.

use std::borrow::Cow;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use tiebeam_api::is_kind_within;
use tiebeam_events::{CORRELATION_BYTES_MAX, check_kind};

use crate::error::QueryError;

/// The most kinds in one query. More are refused.
const KINDS_MAX: usize = 100;

/// The conditions that an event must all meet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Filter {
    pub(crate) since_ms: Option<i64>,
    pub(crate) until_ms: Option<i64>,
    /// Kinds or their first words, separated by commas.
    pub(crate) kind: Option<String>,
    pub(crate) node: Option<String>,
    pub(crate) correlation: Option<String>,
    pub(crate) trace: Option<String>,
}

/// The fields of a record by which it is found.
#[derive(Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Fields<'a> {
    kind: &'a str,
    pub(crate) at_ms: i64,
    #[serde(borrow)]
    node: Cow<'a, str>,
    #[serde(borrow, default)]
    correlation: Cow<'a, str>,
    #[serde(default)]
    trace: &'a str,
}

/// Distinguishes the terms of different fields. Index files contain hashes of these numbers.
#[derive(Clone, Copy)]
enum Field {
    Kind = 1,
    Node = 2,
    Correlation = 3,
    Trace = 4,
}

impl Field {
    /// Returns the CRC-32C of the field's number followed by `value`.
    fn term(self, value: &str) -> u32 {
        static PREFIXES: LazyLock<[u32; 5]> = LazyLock::new(|| [0, 1, 2, 3, 4].map(|number| crc32c::crc32c(&[number])));
        crc32c::crc32c_append(PREFIXES[self as usize], value.as_bytes())
    }
}

impl<'a> Fields<'a> {
    /// Returns `None` for a record that isn't an event.
    pub(crate) fn parse(json: &'a [u8]) -> Option<Self> {
        let json = str::from_utf8(json).ok()?;
        Self::parse_usual(json).or_else(|| serde_json::from_str(json).ok())
    }

    /// Reads an event as the recorder writes it, unless a field has an escape. It skips the data, which comes last.
    /// Each replica parses each event, and this takes a fraction of the time of a general parser.
    fn parse_usual(json: &'a str) -> Option<Self> {
        let mut rest = json.strip_prefix('{')?;
        let kind = take_text(&mut rest, r#""kind":""#)?;
        rest = rest.strip_prefix(r#","at_ms":"#)?;
        let (at_ms, mut rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let node = take_text(&mut rest, r#","node":""#)?.into();
        let correlation = take_text(&mut rest, r#","correlation":""#).unwrap_or_default().into();
        let trace = take_text(&mut rest, r#","trace":""#).unwrap_or_default();
        let is_complete = rest == "}" || (rest.starts_with(r#","data":"#) && rest.ends_with('}'));
        is_complete.then_some(Self { kind, at_ms: at_ms.parse().ok()?, node, correlation, trace })
    }

    /// Returns the terms under which the index lists the event.
    pub(crate) fn terms(&self) -> impl Iterator<Item = u32> {
        let kinds = self.kind.match_indices('.').map(|(at, _)| &self.kind[..at]).chain([self.kind]);
        let others = [(Field::Node, &*self.node), (Field::Correlation, &self.correlation), (Field::Trace, self.trace)];
        let all = kinds.map(|kind| (Field::Kind, kind)).chain(others);
        all.filter(|(_, value)| !value.is_empty()).map(|(field, value)| field.term(value))
    }
}

impl Filter {
    /// Returns the filter in its normal form, or the reason why no event can ever match it.
    pub(crate) fn checked(mut self) -> Result<Self, QueryError> {
        let invalid = |reason: String| Err(QueryError::Invalid(reason));
        self.kinds().try_for_each(check_kind).map_err(|error| QueryError::Invalid(error.to_string()))?;
        if self.kinds().count() > KINDS_MAX {
            return invalid(format!("query has {} kinds, more than the limit of {KINDS_MAX}", self.kinds().count()));
        }
        for (name, value) in [("node", &self.node), ("correlation", &self.correlation)] {
            if let Some(value) = value.as_ref().filter(|value| !(1..=CORRELATION_BYTES_MAX).contains(&value.len())) {
                return invalid(format!("{name} has {} bytes, expected 1 to {CORRELATION_BYTES_MAX}", value.len()));
            }
        }
        if let Some((since, until)) = self.since_ms.zip(self.until_ms).filter(|(since, until)| since > until) {
            return invalid(format!("since_ms {since} is after until_ms {until}"));
        }
        let trace = self.trace.as_deref().map(parse_trace).transpose();
        let trace = trace.map_err(|error| QueryError::Invalid(error.to_string()))?;
        self.trace = trace.map(|trace| format!("{trace:032x}"));
        Ok(self)
    }

    pub(crate) fn matches(&self, event: &Fields<'_>) -> bool {
        let is = |wanted: &Option<String>, value: &str| wanted.as_ref().is_none_or(|wanted| wanted == value);
        self.overlaps(event.at_ms, event.at_ms)
            && is(&self.correlation, &event.correlation)
            && is(&self.trace, event.trace)
            && is(&self.node, &event.node)
            && (self.kind.is_none() || self.kinds().any(|kind| is_kind_within(event.kind, kind)))
    }

    /// Returns whether a time from `earliest_ms` to `latest_ms` can match.
    pub(crate) fn overlaps(&self, earliest_ms: i64, latest_ms: i64) -> bool {
        self.since_ms.is_none_or(|since| latest_ms >= since) && self.until_ms.is_none_or(|until| earliest_ms < until)
    }

    /// Returns lists of terms, the most selective first. A matching event has at least one term of each list.
    pub(crate) fn terms(&self) -> Vec<Vec<u32>> {
        let single = [(Field::Correlation, &self.correlation), (Field::Trace, &self.trace), (Field::Node, &self.node)];
        let single = single.into_iter().filter_map(|(field, value)| Some(vec![field.term(value.as_ref()?)]));
        single.chain(self.kind.as_ref().map(|_| self.kinds().map(|kind| Field::Kind.term(kind)).collect())).collect()
    }

    fn kinds(&self) -> impl Iterator<Item = &str> {
        self.kind.iter().flat_map(|kinds| kinds.split(',')).map(str::trim)
    }
}

/// Removes `opening` and the rest of a JSON string from `json`, and returns the string. Leaves `json` unchanged if it
/// begins otherwise, or if the string has an escape.
fn take_text<'a>(json: &mut &'a str, opening: &str) -> Option<&'a str> {
    let rest = json.strip_prefix(opening)?;
    let (text, rest) = rest.split_at(rest.bytes().position(|byte| matches!(byte, b'"' | b'\\'))?);
    *json = rest.strip_prefix('"')?;
    Some(text)
}

/// A text that is no trace id.
#[derive(Debug, thiserror::Error)]
#[error("trace id {text:?} is invalid, expected 32 hexadecimal digits")]
pub(crate) struct InvalidTrace {
    text: String,
}

pub(crate) fn parse_trace(text: &str) -> Result<u128, InvalidTrace> {
    let is_valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let trace = u128::from_str_radix(text, 16).ok().filter(|_| is_valid);
    trace.ok_or_else(|| InvalidTrace { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_events::{Event, EventRecorder};
    use tiebeam_world::spans::{TraceContext, enter};

    use super::*;

    #[test]
    fn fast_parser_agrees_with_the_general_one_or_declines() {
        let encode = |event| EventRecorder::default().encode_system(event).unwrap();
        let with_id = |id: &str| Event::new("a.b").correlation(id).data(&json!({ "kind": "x", "trace": "y" }));
        let traced = |event| enter(TraceContext { trace: 255, span: 1 }, || encode(event));
        let usual = [encode(Event::new("a")), encode(with_id("größe,")), traced(with_id("}")), traced(Event::new("a"))];
        let escaped = [encode(with_id("\\")), traced(with_id(r#"","data":"#)), encode(with_id("\n"))];
        for (events, is_usual) in [(&usual[..], true), (&escaped, false)] {
            for json in events {
                assert_eq!(Fields::parse_usual(str::from_utf8(json).unwrap()).is_some(), is_usual, "{json:?}");
                assert_eq!(Fields::parse(json), Some(serde_json::from_slice(json).unwrap()), "{json:?}");
            }
        }
        assert!((0..usual[0].len()).all(|end| Fields::parse(&usual[0][..end]).is_none()));
    }

    /// Index files contain these numbers.
    #[test]
    fn term_is_the_checksum_of_the_number_of_its_field_and_its_value() {
        assert_eq!(Field::Kind.term("a"), crc32c::crc32c(b"\x01a"));
        assert_eq!(Field::Trace.term("a"), crc32c::crc32c(b"\x04a"));
    }
}
