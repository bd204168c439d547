//! Parses one line of a program's output, without its ending.

use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{Item, log_text};
use crate::error::PortError;

/// Other fields are ignored.
#[derive(Deserialize)]
struct JsonLine<'a> {
    id: Option<u64>,
    #[serde(borrow, default, deserialize_with = "including_null")]
    reply: Option<&'a RawValue>,
    #[serde(borrow)]
    error: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "including_null")]
    message: Option<&'a RawValue>,
}

pub(super) fn parse_plain(line: &[u8]) -> Item {
    if let Some((id, text)) = id_and_text(line, b"reply ") {
        Item::Answer { id, result: Ok(Bytes::copy_from_slice(text)) }
    } else if let Some((id, text)) = id_and_text(line, b"error ") {
        Item::Answer { id, result: Err(PortError::Program(String::from_utf8_lossy(text).into_owned())) }
    } else {
        Item::Message(Bytes::copy_from_slice(line))
    }
}

pub(super) fn parse_json(line: &[u8]) -> Item {
    // Serde would also read a printed array as a struct.
    if !line.trim_ascii_start().starts_with(b"{") {
        return Item::Text(log_text(line));
    }

    let bytes = |value: &RawValue| Bytes::copy_from_slice(value.get().as_bytes());
    match serde_json::from_slice(line) {
        Ok(JsonLine { id: Some(id), error: Some(error), .. }) => {
            let text = serde_json::from_str(error.get()).unwrap_or_else(|_| error.get().to_owned());
            Item::Answer { id, result: Err(PortError::Program(text)) }
        }
        Ok(JsonLine { id: Some(id), reply: Some(reply), .. }) => Item::Answer { id, result: Ok(bytes(reply)) },
        Ok(JsonLine { id: None, message: Some(message), .. }) if is_only_message(line) => Item::Message(bytes(message)),
        Ok(_) => Item::Text(log_text(line)),
        Err(error) => match json_answer_id(line) {
            Some(id) => Item::Answer { id, result: Err(PortError::InvalidReply(format!("it is not JSON: {error}"))) },
            None => Item::Text(log_text(line)),
        },
    }
}

/// Tells a message from the line of a JSON logger, which has a field `message` among others.
fn is_only_message(line: &[u8]) -> bool {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct OnlyMessage {
        #[serde(rename = "message")]
        _message: serde::de::IgnoredAny,
    }
    serde_json::from_slice::<OnlyMessage>(line).is_ok()
}

/// Splits a line such as `reply 7 text`, if it begins with `keyword` and a number.
pub(super) fn id_and_text<'a>(line: &'a [u8], keyword: &[u8]) -> Option<(u64, &'a [u8])> {
    match split_number(line.strip_prefix(keyword)?)? {
        (id, text @ [] | [b' ', text @ ..]) => Some((id, text)),
        _ => None,
    }
}

/// Finds the id at the beginning of an answer that can't be parsed, so that its caller need not wait for the timeout.
pub(super) fn json_answer_id(line: &[u8]) -> Option<u64> {
    let head: Vec<u8> = line.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).take(40).collect();
    let (id, rest) = split_number(head.strip_prefix(br#"{"id":"#)?)?;
    (rest.starts_with(br#","reply""#) || rest.starts_with(br#","error""#)).then_some(id)
}

fn split_number(text: &[u8]) -> Option<(u64, &[u8])> {
    let (digits, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count());
    Some((str::from_utf8(digits).ok()?.parse().ok()?, rest))
}

/// Keeps `null` as a value, where `Option` would treat it as a missing field.
fn including_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}
