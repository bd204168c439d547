//! The implementations of the intrinsic functions.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::Argument;
use super::error::FunctionError;
use crate::distinct::Distinct;
use crate::hash;
use crate::limits::{INTRINSIC_ITEMS_MAX, INTRINSIC_TEXT_BYTES_MAX, NESTING_MAX, PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX};
use crate::random::Random;
use crate::value::{Fields, ITEM_BYTES, LongNumbers, Value};
use crate::work::Work;

/// An intrinsic function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the Amazon States Language")]
pub enum Function {
    Array,
    ArrayContains,
    ArrayGetItem,
    ArrayLength,
    ArrayPartition,
    ArrayRange,
    ArrayUnique,
    Base64Decode,
    Base64Encode,
    Format,
    Hash,
    JsonMerge,
    JsonToString,
    MathAdd,
    MathRandom,
    StringSplit,
    StringToJson,
    Uuid,
}

impl Function {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name.strip_prefix("States.")? {
            "Array" => Self::Array,
            "ArrayContains" => Self::ArrayContains,
            "ArrayGetItem" => Self::ArrayGetItem,
            "ArrayLength" => Self::ArrayLength,
            "ArrayPartition" => Self::ArrayPartition,
            "ArrayRange" => Self::ArrayRange,
            "ArrayUnique" => Self::ArrayUnique,
            "Base64Decode" => Self::Base64Decode,
            "Base64Encode" => Self::Base64Encode,
            "Format" => Self::Format,
            "Hash" => Self::Hash,
            "JsonMerge" => Self::JsonMerge,
            "JsonToString" => Self::JsonToString,
            "MathAdd" => Self::MathAdd,
            "MathRandom" => Self::MathRandom,
            "StringSplit" => Self::StringSplit,
            "StringToJson" => Self::StringToJson,
            "UUID" => Self::Uuid,
            _ => return None,
        })
    }

    pub(super) const fn argument_counts(self) -> RangeInclusive<usize> {
        match self {
            Self::Uuid => 0..=0,
            Self::Array => 0..=usize::MAX,
            Self::Format => 1..=usize::MAX,
            Self::ArrayLength
            | Self::ArrayUnique
            | Self::Base64Decode
            | Self::Base64Encode
            | Self::JsonToString
            | Self::StringToJson => 1..=1,
            Self::ArrayContains
            | Self::ArrayGetItem
            | Self::ArrayPartition
            | Self::Hash
            | Self::MathAdd
            | Self::StringSplit => 2..=2,
            Self::MathRandom => 2..=3,
            Self::ArrayRange | Self::JsonMerge => 3..=3,
        }
    }

    /// The position, from 1, of a quoted string where only a number is allowed.
    pub(super) fn misplaced_text(self, arguments: &[Argument]) -> Option<usize> {
        let numbers = match self {
            Self::MathAdd | Self::MathRandom | Self::ArrayRange => 0,
            Self::ArrayPartition | Self::ArrayGetItem => 1,
            _ => return None,
        };
        let text = |argument: &Argument| matches!(argument, Argument::Text(_));
        arguments.iter().skip(numbers).position(text).map(|position| position + numbers + 1)
    }

    /// Returns an upper bound of the bytes that the function reads or allocates for one of its arguments.
    pub(super) fn work(self, argument: &Value) -> usize {
        match self {
            Self::Array | Self::ArrayGetItem | Self::ArrayLength => 0,
            Self::ArrayPartition => 4 * argument.shallow_bytes(),
            Self::JsonMerge => argument.shallow_bytes(),
            Self::StringToJson => ITEM_BYTES * argument.shallow_bytes(),
            _ => argument.expanded_bytes(),
        }
    }

    pub(super) fn call(
        self,
        arguments: &[Value],
        random: &mut Random,
        work: &mut Work,
    ) -> Result<Value, FunctionError> {
        let argument = |at: usize| arguments.get(at).unwrap_or(&Value::Null);
        let array = |at: usize| argument(at).as_array().ok_or_else(|| type_error(at, "an array", argument(at)));
        let text = |at: usize| argument(at).as_str().ok_or_else(|| type_error(at, "a text", argument(at)));
        let integer = |at: usize| rounded(argument(at)).ok_or_else(|| type_error(at, "a number", argument(at)));

        Ok(match self {
            Self::Array => arguments.to_vec().into(),
            Self::ArrayContains => array(0)?.contains(argument(1)).into(),
            Self::ArrayGetItem => {
                let items = array(0)?;
                let index = integer(1)?;
                let item = usize::try_from(index).ok().and_then(|index| items.get(index));
                item.cloned().ok_or(FunctionError::IndexOutOfRange { index, length: items.len() })?
            }
            Self::ArrayLength => array(0)?.len().into(),
            Self::ArrayPartition => partition(array(0)?, integer(1)?)?,
            Self::ArrayRange => range(integer(0)?, integer(1)?, integer(2)?)?.into(),
            Self::ArrayUnique => unique(array(0)?, work)?,
            Self::Base64Decode => {
                let bytes = BASE64.decode(check_length(text(0)?)?).map_err(FunctionError::NotBase64)?;
                String::from_utf8(bytes).map_err(|_| FunctionError::NotUtf8)?.into()
            }
            Self::Base64Encode => BASE64.encode(check_length(text(0)?)?).into(),
            Self::Format => format(text(0)?, &arguments[1..])?,
            Self::Hash => {
                let data = match argument(0) {
                    Value::String(text) => text.to_string(),
                    other => json_text(other)?,
                };

                hash::hex(check_length(&data)?, text(1)?).ok_or(FunctionError::UnknownAlgorithm)?.into()
            }
            Self::JsonMerge => match (argument(0), argument(1), argument(2)) {
                (_, _, Value::Bool(true)) => return Err(FunctionError::DeepMerge),
                (Value::Object(a), Value::Object(b), Value::Bool(false)) if !a.is_number() && !b.is_number() => {
                    let mut merged: Fields = (**a).clone();
                    merged.extend(b.iter().map(|(key, value)| (key.clone(), value.clone())));
                    merged.into()
                }
                _ => return Err(FunctionError::NotMergeable),
            },
            Self::JsonToString => json_text(argument(0))?.into(),
            Self::MathAdd => integer(0)?.checked_add(integer(1)?).ok_or(FunctionError::SumOutOfRange)?.into(),
            Self::MathRandom => {
                let from = integer(0)?;
                let to = integer(1)?;
                let mut seeded = arguments.get(2).and_then(rounded).map(|seed| Random::new([seed.cast_unsigned(), 0]));

                let random = seeded.as_mut().unwrap_or(random);
                random.between(from, to).ok_or(FunctionError::EmptyInterval)?.into()
            }
            Self::StringSplit => split(text(0)?, text(1)?)?,
            Self::StringToJson => match text(0)?.trim() {
                "" => Value::Null,
                text => parse(text, work.long_numbers)?,
            },
            Self::Uuid => random.uuid().into(),
        })
    }
}

fn type_error(at: usize, wanted: &'static str, found: &Value) -> FunctionError {
    FunctionError::WrongType { position: at + 1, wanted, kind: found.kind(), beginning: found.abbreviated(40) }
}

fn json_text(value: &Value) -> Result<String, FunctionError> {
    value.text_within(VALUE_BYTES_MAX).map_err(|_| FunctionError::TextTooLong { bytes_max: VALUE_BYTES_MAX })
}

fn parse(text: &str, long_numbers: LongNumbers) -> Result<Value, FunctionError> {
    if text.len() > PAYLOAD_BYTES_MAX {
        return Err(FunctionError::TextTooLong { bytes_max: PAYLOAD_BYTES_MAX });
    }
    let value = long_numbers.apply(Value::parse(text).map_err(FunctionError::NotJson)?);
    // Java's parser, which reads this at AWS, has no negative zero among integers.
    Ok(if value == Value::from(0_i64) { 0_i64.into() } else { value })
}

/// Rounds as Java's `Math.round`, which is what AWS does: halves go up.
fn rounded(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| crate::value::whole((value.as_f64()? + 0.5).floor()))
}

fn check_length(text: &str) -> Result<&str, FunctionError> {
    if text.len() > INTRINSIC_TEXT_BYTES_MAX {
        return Err(FunctionError::TextTooLong { bytes_max: INTRINSIC_TEXT_BYTES_MAX });
    }
    Ok(text)
}

pub(crate) fn partition(items: &[Value], size: i64) -> Result<Value, FunctionError> {
    let size = usize::try_from(size).ok().filter(|size| *size > 0).ok_or(FunctionError::EmptyChunk)?;
    Ok(items.chunks(size).map(|chunk| chunk.to_vec().into()).collect::<Vec<_>>().into())
}

pub(crate) fn range(from: i64, to: i64, step: i64) -> Result<Vec<Value>, FunctionError> {
    let count = match (to.checked_sub(from), step) {
        (_, 0) => return Err(FunctionError::ZeroStep),
        (Some(distance), _) if distance.signum() * step.signum() >= 0 => distance.checked_div(step).unwrap_or(i64::MAX),
        (Some(_), _) => return Ok(Vec::new()),
        (None, _) => i64::MAX,
    };
    if usize::try_from(count).is_ok_and(|count| count < INTRINSIC_ITEMS_MAX) {
        return Ok((0..=count).map(|at| (from + at * step).into()).collect());
    }
    Err(FunctionError::RangeTooLong)
}

fn unique(items: &[Value], work: &mut Work) -> Result<Value, FunctionError> {
    const UNIQUE_MAX: usize = 10_000;
    let mut kept = Vec::new();
    let mut seen = Distinct::default();
    for item in items {
        if seen.insert(item, work)? {
            kept.push(item.clone());
        }
        if kept.len() > UNIQUE_MAX {
            return Err(FunctionError::TooManyDifferentItems { items_max: UNIQUE_MAX });
        }
    }
    Ok(kept.into())
}

/// Splits at each character of `delimiters` and omits empty parts.
fn split(text: &str, delimiters: &str) -> Result<Value, FunctionError> {
    let mut known = BTreeSet::new();
    known.extend(delimiters.chars());
    let parts = text.split(|next: char| known.contains(&next)).filter(|part| !part.is_empty());
    let parts: Vec<Value> = parts.map(Value::from).take(INTRINSIC_ITEMS_MAX + 1).collect();
    if parts.len() > INTRINSIC_ITEMS_MAX {
        return Err(FunctionError::TooManyParts);
    }
    Ok(parts.into())
}

/// Removes the escapes from a quoted string.
pub(super) fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => match rest.next() {
                Some(kept @ ('\'' | '{' | '}' | '\\')) => plain.push(kept),
                Some(other) => plain.extend(['\\', other]),
                None => plain.push('\\'),
            },
            _ => plain.push(next),
        }
    }
    plain
}

/// Puts `values` where `template` has `{}`.
fn format(template: &str, values: &[Value]) -> Result<Value, FunctionError> {
    let mut text = String::new();
    let mut used = 0;
    let mut rest = template.chars().peekable();

    while let Some(next) = rest.next() {
        match next {
            '\\' => match rest.next() {
                Some(kept @ ('\'' | '{' | '}' | '\\')) => text.push(kept),
                Some(other) => text.extend(['\\', other]),
                None => text.push('\\'),
            },
            '{' if rest.next_if_eq(&'}').is_some() => {
                match values.get(used) {
                    Some(Value::String(value)) => text.push_str(value),
                    Some(value) => write_as_java(value, &mut text),
                    None => return Err(FunctionError::TooFewValues { values: values.len() }),
                }
                used += 1;
            }
            '{' | '}' => return Err(FunctionError::UnescapedBrace(next)),
            _ => text.push(next),
        }

        if text.len() > PAYLOAD_BYTES_MAX {
            return Err(FunctionError::TextTooLong { bytes_max: PAYLOAD_BYTES_MAX });
        }
    }

    if used != values.len() {
        return Err(FunctionError::TooManyValues { places: used, values: values.len() });
    }
    Ok(text.into())
}

/// Writes a value as Java's `toString`, because AWS formats objects that way: `{Arg1=1, Arg2=[]}`.
fn write_as_java(value: &Value, text: &mut String) {
    debug_assert!(value.levels() <= 4 * NESTING_MAX, "payloads are checked when they enter a state");

    match value {
        Value::Array(items) => {
            text.push('[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    text.push_str(", ");
                }
                write_as_java(item, text);
            }
            text.push(']');
        }
        Value::Object(fields) if !fields.is_number() => {
            text.push('{');
            for (at, (key, item)) in fields.iter().enumerate() {
                if at > 0 {
                    text.push_str(", ");
                }
                text.push_str(key);
                text.push('=');
                write_as_java(item, text);
            }
            text.push('}');
        }
        Value::String(value) => text.push_str(value),
        other => text.push_str(&other.to_string()),
    }
}
