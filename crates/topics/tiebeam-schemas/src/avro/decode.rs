//! Walks a record in Avro's binary encoding, and writes its JSON if that is wanted. A check allocates nothing.

use std::fmt::{Display, Write as _};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::decode_varint;
use serde_json::Value;

use super::decimal::Decimal;
use super::layout::{Definition, Field, Layout, Type};
use super::walk::{Budget, Position};
use crate::error::Mismatch;

/// The longest JSON of a record, in bytes. The names of fields make it much longer than the record. A longer one isn't
/// converted.
const JSON_BYTES_MAX: usize = 16 * 1024 * 1024;

pub(super) fn validate(layout: &Layout, payload: &[u8]) -> Result<(), Mismatch> {
    Decoder { layout, rest: payload, budget: Budget::new(payload.len()), json: None }.root()
}

pub(super) fn to_json(layout: &Layout, payload: &[u8]) -> Result<Vec<u8>, Mismatch> {
    let mut decoder = Decoder { layout, rest: payload, budget: Budget::new(payload.len()), json: Some(String::new()) };
    decoder.root()?;
    Ok(decoder.json.unwrap_or_default().into_bytes())
}

struct Decoder<'a> {
    layout: &'a Layout,
    rest: &'a [u8],
    budget: Budget,
    json: Option<String>,
}

impl<'a> Decoder<'a> {
    fn root(&mut self) -> Result<(), Mismatch> {
        let layout = self.layout;
        // Confluent's serializers write no length if the whole schema is `bytes`.
        if let Type::Bytes(decimal) = layout.root {
            return self.bytes(self.rest.len(), decimal).ok_or_else(|| Mismatch::new("it has no valid decimal"));
        }
        self.value(&layout.root, Position::default())?;
        match self.rest.len() {
            0 => Ok(()),
            count => Err(Mismatch::new(format!("it has {count} bytes after the end of its value"))),
        }
    }

    fn value(&mut self, schema: &'a Type, at: Position<'a>) -> Result<(), Mismatch> {
        self.budget.spend(1, at)?;
        let layout = self.layout;
        let wrong = || at.mismatch(format!("has no valid {}", layout.name_of(schema)));

        match schema {
            Type::Null => self.write("null"),
            Type::Boolean => self.boolean().ok_or_else(wrong)?,
            Type::Int | Type::Long => {
                let number =
                    self.long().filter(|number| matches!(schema, Type::Long) || i32::try_from(*number).is_ok());
                self.write(number.ok_or_else(wrong)?);
            }
            Type::Float => {
                let number = f32::from_le_bytes(self.chunk().ok_or_else(wrong)?);
                self.write_float(f64::from(number), format_args!("{number:?}"));
            }
            Type::Double => {
                let number = f64::from_le_bytes(self.chunk().ok_or_else(wrong)?);
                self.write_float(number, format_args!("{number:?}"));
            }
            Type::String => self.string().ok_or_else(wrong)?,
            Type::Bytes(decimal) => self.size().and_then(|size| self.bytes(size, *decimal)).ok_or_else(wrong)?,
            Type::Array(items) => self.blocks(['[', ']'], at, &|decoder| decoder.value(items, at.item()))?,
            Type::Map(values) => self.blocks(['{', '}'], at, &|decoder| {
                decoder.string().ok_or_else(wrong)?;
                decoder.write(':');
                decoder.value(values, at.item())
            })?,
            Type::Union(branches) => {
                let branch = self.size().and_then(|index| branches.get(index)).ok_or_else(wrong)?;
                if matches!(branch, Type::Named(_) | Type::Map(_) | Type::Bytes(_)) && layout.is_ambiguous(branches) {
                    self.write('{');
                    self.write_string(layout.name_of(branch));
                    self.write(':');
                    self.value(branch, at)?;
                    self.write('}');
                } else {
                    self.value(branch, at)?;
                }
            }
            Type::Named(index) => match &layout.named[*index].definition {
                Definition::Record(fields) => self.record(layout.name_of(schema), fields, at)?,
                Definition::Enum { symbols, .. } => {
                    let symbol = self.size().and_then(|index| symbols.get(index)).ok_or_else(wrong)?;
                    self.write_string(symbol);
                }
                Definition::Fixed { size, decimal } => self.bytes(*size, *decimal).ok_or_else(wrong)?,
            },
        }

        if self.json.as_ref().is_some_and(|json| json.len() > JSON_BYTES_MAX) {
            return Err(Mismatch::new(format!("its JSON has more than {JSON_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn record(&mut self, name: &'a str, fields: &'a [Field], at: Position<'a>) -> Result<(), Mismatch> {
        self.write('{');
        let mut separator = "";
        for field in fields {
            // The parser allows no character in a name that JSON escapes.
            self.write(format_args!("{separator}\"{}\":", field.name));
            self.value(&field.schema, at.field(name, &field.name))?;
            separator = ",";
        }
        self.write('}');
        Ok(())
    }

    /// Reads the items of an array or a map. Each block begins with their count; after a negative one comes its size.
    fn blocks(
        &mut self,
        [open, close]: [char; 2],
        at: Position<'a>,
        item: &dyn Fn(&mut Self) -> Result<(), Mismatch>,
    ) -> Result<(), Mismatch> {
        let damaged = || at.mismatch("has a damaged block of items");
        self.write(open);
        let mut separator = "";
        loop {
            let count = self.long().ok_or_else(damaged)?;
            if count == 0 {
                self.write(close);
                return Ok(());
            }

            let size = if count < 0 { Some(self.size().ok_or_else(damaged)?) } else { None };
            let before = self.rest.len();
            for _ in 0..count.unsigned_abs() {
                self.write(separator);
                item(self)?;
                separator = ",";
            }
            if size.is_some_and(|size| size != before - self.rest.len()) {
                return Err(damaged());
            }
        }
    }

    fn boolean(&mut self) -> Option<()> {
        let [byte @ (0 | 1)] = self.chunk::<1>()? else { return None };
        self.write(byte == 1);
        Some(())
    }

    fn string(&mut self) -> Option<()> {
        let size = self.size()?;
        let text = str::from_utf8(self.rest.split_off(..size)?).ok()?;
        self.write_string(text);
        Some(())
    }

    fn bytes(&mut self, size: usize, decimal: Option<Decimal>) -> Option<()> {
        let bytes = self.rest.split_off(..size)?;
        match decimal {
            _ if self.json.is_none() => {}
            Some(decimal) => self.write(decimal.to_json(bytes)?),
            None => self.write(format_args!("\"{}\"", Base64Display::new(bytes, &STANDARD))),
        }
        Some(())
    }

    fn long(&mut self) -> Option<i64> {
        let zigzag = decode_varint(&mut self.rest).ok()?;
        Some((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    fn size(&mut self) -> Option<usize> {
        usize::try_from(self.long()?).ok()
    }

    fn chunk<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.rest.split_off(..N)?.try_into().ok()
    }

    fn write(&mut self, text: impl Display) {
        if let Some(json) = &mut self.json {
            write!(json, "{text}").expect("a string takes any text");
        }
    }

    fn write_string(&mut self, text: &str) {
        if self.json.is_some() {
            self.write(Value::from(text));
        }
    }

    /// Writes the numbers that JSON lacks as protobuf's JSON does.
    fn write_float(&mut self, number: f64, digits: impl Display) {
        if number.is_finite() {
            self.write(digits);
        } else if number.is_nan() {
            self.write_string("NaN");
        } else {
            self.write_string(if number > 0.0 { "Infinity" } else { "-Infinity" });
        }
    }
}
