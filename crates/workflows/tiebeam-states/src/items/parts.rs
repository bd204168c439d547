//! Carries a file of items that is larger than one event may be.
//!
//! The task that reads it first submits its result in parts, each as `[NUMBER, TEXT]`. Then it succeeds with
//! `{"tiebeam.parts": "text"}` if the result is the joined text, or with `"json"` if that is its JSON. Journals store
//! these values.

use super::error::ReadError;
use crate::limits::PAYLOAD_BYTES_MAX;
use crate::value::Value;

const FORM_FIELD: &str = "tiebeam.parts";

/// The text of one part, in bytes. JSON writes a control character with six.
const PART_BYTES_MAX: usize = PAYLOAD_BYTES_MAX / 8;

/// Splits the result of a task that reads items. Returns the outputs of its [`TaskSubmitted`] events, and that of its
/// success. A result that fits into one event stays as it is.
///
/// [`TaskSubmitted`]: crate::execution::Event::TaskSubmitted
#[must_use]
pub fn split_items(result: Value) -> (Vec<Value>, Value) {
    if !result.is_longer_than(PAYLOAD_BYTES_MAX) {
        return (Vec::new(), result);
    }
    let (form, text) = result.as_str().map_or_else(|| ("json", result.to_string()), |text| ("text", text.to_owned()));
    let mut rest = &*text;
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let (part, after) = rest.split_at(rest.floor_char_boundary(PART_BYTES_MAX));
        parts.push(Value::from(vec![parts.len().into(), part.into()]));
        rest = after;
    }
    (parts, Value::object([(FORM_FIELD, Value::from(form))]))
}

/// Adds a part. The first one replaces those of an earlier read whose end was undone by a retry.
pub(crate) fn append(text: &mut String, part: &Value) {
    let Some([number, Value::String(part)]) = part.as_array() else { return };
    if number.as_i64() == Some(0) {
        text.clear();
    }
    text.push_str(part);
}

/// Returns the result of a task that has submitted `text` and succeeded with `end`.
pub(crate) fn join(text: String, end: Value) -> Result<Value, ReadError> {
    match end.get(FORM_FIELD).and_then(Value::as_str) {
        None => Ok(end),
        Some(_) if text.is_empty() => Err(ReadError::PartsMissing),
        Some("text") => Ok(text.into()),
        Some(_) => Value::parse(&text).map_err(ReadError::PartsNotJson),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later versions must read these values from journals.
    #[test]
    fn encoding_matches_golden_bytes() {
        let text = Value::from("a".repeat(PAYLOAD_BYTES_MAX + 1));
        let ends = |(parts, end): (Vec<Value>, Value)| format!("{} {end}", parts[8]);
        assert_eq!(ends(split_items(text.clone())), r#"[8,"a"] {"tiebeam.parts":"text"}"#);
        assert_eq!(ends(split_items(vec![text].into())), r#"[8,"aaa\"]"] {"tiebeam.parts":"json"}"#);
    }

    #[test]
    fn parts_fit_into_events_and_are_joined_after_a_repeated_read() {
        let texts = ["\"\\ü\n", "\u{1}"].map(|text| Value::from(text.repeat(100_000)));
        for file in texts.clone().into_iter().chain([texts.to_vec().into()]) {
            let (parts, end) = split_items(file.clone());
            let mut text = String::new();
            assert!(parts.iter().all(|part| part.to_string().len() <= PAYLOAD_BYTES_MAX));
            parts.iter().chain(&parts).for_each(|part| append(&mut text, part));
            assert_eq!(join(text, end).unwrap(), file);
        }
    }
}
