//! Writes JSON in Avro's binary encoding. It takes the JSON that the decoder writes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::encode_varint;
use serde_json::{Map, Value};

use super::decimal::Decimal;
use super::layout::{Definition, Field, Layout, Type};
use super::walk::{Budget, Position};
use crate::error::Mismatch;

/// The longest result, in bytes. Defaults can make it much longer than the JSON. A longer one is refused.
const ENCODED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The bytes of a string that count as one value. Each branch of a union may copy the string again.
const BYTES_PER_VALUE: usize = 64;

/// From here on, a double with a whole value may stand for several integers.
const INEXACT_FROM: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

pub(super) fn payload(layout: &Layout, value: &Value, json_bytes: usize) -> Result<Vec<u8>, Mismatch> {
    let mut encoder = Encoder { layout, output: Vec::new(), budget: Budget::new(json_bytes), is_in_default: false };
    // Confluent's serializers write no length if the whole schema is `bytes`.
    if let Type::Bytes(decimal) = layout.root {
        return encoder.bytes(value, decimal, Position::default());
    }
    encoder.value(&layout.root, value, Position::default())?;
    Ok(encoder.output)
}

struct Encoder<'a> {
    layout: &'a Layout,
    output: Vec<u8>,
    budget: Budget,
    /// Whether the value is part of a default, in which each character of a string stands for one byte.
    is_in_default: bool,
}

impl<'a> Encoder<'a> {
    fn value(&mut self, schema: &'a Type, value: &Value, at: Position<'a>) -> Result<(), Mismatch> {
        self.budget.spend(1 + value.as_str().map_or(0, str::len) / BYTES_PER_VALUE, at)?;
        let layout = self.layout;
        let wrong = || at.mismatch(format!("has no valid {}", layout.name_of(schema)));

        match schema {
            Type::Null => value.as_null().ok_or_else(wrong)?,
            Type::Boolean => self.output.push(u8::from(value.as_bool().ok_or_else(wrong)?)),
            Type::Int => self.long(integer(value).filter(|number| i32::try_from(*number).is_ok()).ok_or_else(wrong)?),
            Type::Long => self.long(integer(value).ok_or_else(wrong)?),
            Type::Float => {
                let number = double(value).filter(|number| (*number as f32).is_finite() == number.is_finite());
                self.output.extend((number.ok_or_else(wrong)? as f32).to_le_bytes());
            }
            Type::Double => self.output.extend(double(value).ok_or_else(wrong)?.to_le_bytes()),
            Type::String => self.sized(value.as_str().ok_or_else(wrong)?.as_bytes()),
            Type::Bytes(decimal) => {
                let bytes = self.bytes(value, *decimal, at)?;
                self.sized(&bytes);
            }
            Type::Array(items) => self.array(items, value.as_array().ok_or_else(wrong)?, at)?,
            Type::Map(values) => self.map(values, value.as_object().ok_or_else(wrong)?, at)?,
            Type::Union(branches) => self.union(branches, value, at)?,
            Type::Named(index) => match &layout.named[*index].definition {
                Definition::Record(fields) => {
                    self.record(layout.name_of(schema), fields, value.as_object().ok_or_else(wrong)?, at)?;
                }
                Definition::Enum { symbols, .. } => {
                    let index = symbols.iter().position(|symbol| value.as_str() == Some(symbol.as_str()));
                    self.size(index.ok_or_else(wrong)?);
                }
                Definition::Fixed { size, decimal } => self.fixed(*size, *decimal, value, at)?,
            },
        }
        self.check_room(0)
    }

    fn array(&mut self, schema: &'a Type, items: &[Value], at: Position<'a>) -> Result<(), Mismatch> {
        if !items.is_empty() {
            self.size(items.len());
        }
        for item in items {
            self.value(schema, item, at.item())?;
        }
        self.size(0);
        Ok(())
    }

    fn map(&mut self, schema: &'a Type, entries: &Map<String, Value>, at: Position<'a>) -> Result<(), Mismatch> {
        if !entries.is_empty() {
            self.size(entries.len());
        }
        for (key, value) in entries {
            self.budget.spend(key.len() / BYTES_PER_VALUE, at)?;
            self.sized(key.as_bytes());
            self.value(schema, value, at.item())?;
        }
        self.size(0);
        Ok(())
    }

    fn record(
        &mut self,
        name: &'a str,
        fields: &'a [Field],
        members: &Map<String, Value>,
        at: Position<'a>,
    ) -> Result<(), Mismatch> {
        if fields.iter().filter(|field| members.contains_key(&field.name)).count() < members.len()
            && let Some(unknown) = members.keys().find(|key| fields.iter().all(|field| field.name != **key))
        {
            return Err(Mismatch::new(format!("record {name} has no field {unknown:.100}")));
        }

        for field in fields {
            let at = at.field(name, &field.name);
            match (members.get(&field.name), &field.default, &field.schema) {
                (Some(value), _, schema) => self.value(schema, value, at)?,
                (None, Some(default), schema) => {
                    let outer = std::mem::replace(&mut self.is_in_default, true);
                    let written = self.value(schema, default, at);
                    self.is_in_default = outer;
                    written?;
                }
                (None, None, Type::Union(branches)) if branches.contains(&Type::Null) => {
                    self.union(branches, &Value::Null, at)?;
                }
                (None, None, _) => return Err(at.mismatch("is missing, and has no default")),
            }
        }
        Ok(())
    }

    /// Writes the first branch that takes the value. After those comes one that it names, as in `{"long": 1}`.
    fn union(&mut self, branches: &'a [Type], value: &Value, at: Position<'a>) -> Result<(), Mismatch> {
        if value.is_object() && !self.is_in_default && self.layout.is_ambiguous(branches) {
            return self.only_branch(branches, value, at);
        }

        let fitting = (0..branches.len()).filter(|index| (branches[*index] == Type::Null) == value.is_null());
        let mut candidates: Vec<_> = fitting.map(|index| (index, value)).collect();
        if !self.is_in_default {
            candidates.sort_by_key(|(index, _)| precedence(&branches[*index], value));
        }
        candidates.extend(self.named_branch(branches, value));

        let start = self.output.len();
        for (index, value) in &candidates {
            self.size(*index);
            let written = self.value(&branches[*index], value, at);
            if written.is_ok() || candidates.len() == 1 || self.budget.is_spent() {
                return written;
            }
            self.output.truncate(start);
        }
        Err(at.mismatch("fits no type of its union"))
    }

    /// Writes the branch that an object names, or the only one that takes it. A guess could turn one event into
    /// another.
    fn only_branch(&mut self, branches: &'a [Type], value: &Value, at: Position<'a>) -> Result<(), Mismatch> {
        if let Some((index, inner)) = self.named_branch(branches, value) {
            self.size(index);
            return self.value(&branches[index], inner, at);
        }

        let mut is_written = false;
        for (index, branch) in branches.iter().enumerate() {
            let start = self.output.len();
            self.size(index);
            match self.value(branch, value, at) {
                Ok(()) if is_written => {
                    let hint = format!("hint: name one, as in {{\"{}\": ...}}", self.layout.name_of(branch));
                    return Err(at.mismatch(format!("fits several types of its union; {hint}")));
                }
                Ok(()) => is_written = true,
                Err(mismatch) if self.budget.is_spent() => return Err(mismatch),
                Err(_) => self.output.truncate(start),
            }
        }
        if is_written { Ok(()) } else { Err(at.mismatch("fits no type of its union")) }
    }

    fn named_branch<'v>(&self, branches: &[Type], value: &'v Value) -> Option<(usize, &'v Value)> {
        let (name, inner) = value.as_object().filter(|members| members.len() == 1)?.iter().next()?;
        let index = branches.iter().position(|branch| self.layout.name_of(branch) == name.as_str())?;
        Some((index, inner))
    }

    fn fixed(
        &mut self,
        size: usize,
        decimal: Option<Decimal>,
        value: &Value,
        at: Position<'_>,
    ) -> Result<(), Mismatch> {
        let bytes = self.bytes(value, decimal, at)?;
        if bytes.len() > size || (bytes.len() < size && decimal.is_none()) {
            return Err(at.mismatch(format!("must have {size} bytes")));
        }
        self.check_room(size)?;
        self.budget.spend(size / BYTES_PER_VALUE, at)?;
        let sign: u8 = if bytes.first().is_some_and(|first| *first >= 0x80) { 0xff } else { 0 };
        self.output.extend(std::iter::repeat_n(sign, size - bytes.len()));
        self.output.extend(bytes);
        Ok(())
    }

    fn bytes(&self, value: &Value, decimal: Option<Decimal>, at: Position<'_>) -> Result<Vec<u8>, Mismatch> {
        match (value.as_str(), decimal) {
            (Some(text), _) if self.is_in_default => {
                let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
                bytes.map_err(|_| at.mismatch("has no valid default"))
            }
            (_, Some(decimal)) => decimal.encode(value).ok_or_else(|| at.mismatch(format!("must be a {decimal}"))),
            (text, None) => {
                text.and_then(|text| STANDARD.decode(text).ok()).ok_or_else(|| at.mismatch("must be bytes in base64"))
            }
        }
    }

    fn check_room(&self, bytes: usize) -> Result<(), Mismatch> {
        if self.output.len().saturating_add(bytes) > ENCODED_BYTES_MAX {
            return Err(Mismatch::new(format!("its encoding has more than {ENCODED_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.size(bytes.len());
        self.output.extend_from_slice(bytes);
    }

    fn size(&mut self, size: usize) {
        self.long(size as i64);
    }

    fn long(&mut self, number: i64) {
        encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), &mut self.output);
    }
}

/// Puts the branches last that would round a number, or take a text for a symbol or for base64.
fn precedence(branch: &Type, value: &Value) -> u8 {
    match branch {
        Type::Named(_) => 1,
        Type::Bytes(_) => 2,
        Type::Double => 3,
        // The decoder shows a whole double as `1.0`.
        Type::Int | Type::Long if value.is_f64() => 4,
        Type::Float => 5,
        _ => 0,
    }
}

fn integer(value: &Value) -> Option<i64> {
    let whole = value.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < INEXACT_FROM);
    whole.map(|number| number as i64).or_else(|| value.as_i64())
}

fn double(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        _ => value.as_f64(),
    }
}
