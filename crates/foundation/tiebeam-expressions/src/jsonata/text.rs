//! Converts values to text as JavaScript does.

use std::cmp::Ordering;
use std::sync::Arc;

use super::data::Data;
use super::error::short;
use crate::value::Value;

/// Orders texts by their UTF-16, as JavaScript does.
pub(super) fn order(left: &str, right: &str) -> Ordering {
    left.encode_utf16().cmp(right.encode_utf16())
}

/// Returns an upper bound of the bytes that [`order`] reads.
pub(super) fn order_work(left: &str, right: &str) -> usize {
    left.len().min(right.len())
}

/// Converts a value to text: a string as it is, any other value as JSON. Returns `None` if the JSON has more than
/// `bytes_max` bytes.
pub(super) fn string(value: Value, pretty: bool, bytes_max: usize) -> Option<Arc<str>> {
    if let Value::String(text) = value {
        return Some(text);
    }
    let mut text = String::new();
    write(&value, pretty.then_some(0), &mut text, bytes_max)?;
    Some(text.into())
}

/// A value for error messages, shortened.
pub(super) fn display(data: &Data) -> String {
    match data.clone().into_json() {
        Ok(Some(value)) => short(&value),
        Ok(None) => "undefined".to_owned(),
        Err(_) => "a function".to_owned(),
    }
}

/// Writes JSON; `indent` is that of the line it begins in, if there are to be lines. Returns `None` once `text`
/// would exceed `bytes_max`.
fn write(value: &Value, indent: Option<usize>, text: &mut String, bytes_max: usize) -> Option<()> {
    let room = bytes_max.checked_sub(text.len())?;
    let mut list = |open: char, close: char, items: &mut dyn Iterator<Item = (Option<&Arc<str>>, &Value)>| {
        let within = indent.map(|indent| indent + 2);
        let line = |indent: Option<usize>, text: &mut String| {
            if let Some(indent) = indent {
                text.push('\n');
                text.extend(std::iter::repeat_n(' ', indent));
            }
        };

        text.push(open);
        let mut empty = true;
        for (key, item) in items {
            if !empty {
                text.push(',');
            }
            empty = false;
            line(within, text);
            if let Some(key) = key {
                write(&Value::String(Arc::clone(key)), None, text, bytes_max)?;
                text.push_str(if indent.is_some() { ": " } else { ":" });
            }
            write(item, within, text, bytes_max)?;
        }

        if !empty {
            line(indent, text);
        }
        text.push(close);
        Some(())
    };

    match value {
        Value::Array(items) => list('[', ']', &mut items.iter().map(|item| (None, item)))?,
        Value::Object(fields) if !fields.is_number() => {
            list('{', '}', &mut fields.iter().map(|(key, item)| (Some(key), item)))?
        }
        Value::Number(found) if found.is_f64() => {
            let exact = found.as_f64().unwrap_or_default();
            // JavaScript's `toPrecision(15)` hides the rounding errors of binary fractions.
            text.push_str(&number(format!("{exact:.14e}").parse().unwrap_or(exact)));
        }
        other => text.push_str(&other.text_within(room).ok()?),
    }
    Some(())
}

/// A number as JavaScript writes it.
pub(super) fn number(number: f64) -> String {
    if !number.is_finite() {
        let name = if number.is_nan() {
            "NaN"
        } else if number > 0.0 {
            "Infinity"
        } else {
            "-Infinity"
        };
        return name.to_owned();
    }

    if number == 0.0 {
        return "0".to_owned();
    }
    if (1e-6..1e21).contains(&number.abs()) {
        return number.to_string();
    }

    let text = format!("{number:e}");
    match text.split_once('e') {
        Some((digits, exponent)) if !exponent.starts_with('-') => format!("{digits}e+{exponent}"),
        _ => text,
    }
}
