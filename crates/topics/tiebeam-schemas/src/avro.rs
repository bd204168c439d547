//! Schemas in Avro.
//!
//! Records are walked here, because the values of `apache-avro` take many times a record's size in memory.

mod comments;
mod compare;
mod decimal;
mod decode;
mod document;
mod encode;
mod layout;
mod parser;
mod walk;

use serde_json::Value;

use self::document::Document;
use self::layout::{Layout, Type};
use crate::error::{InvalidSchema, Mismatch, not_json};
use crate::source::Source;

/// The most text in all references of a schema, in bytes. More are refused.
const REFERENCED_BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct AvroSchema {
    layout: Layout,
    pub(crate) canonical: String,
    pub(crate) needs_java_rules: bool,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &[Source]) -> Result<Self, InvalidSchema> {
        let bytes: usize = references.iter().map(|source| source.text.len()).sum();
        if bytes > REFERENCED_BYTES_MAX {
            let reason = format!("its references have {bytes} bytes, the limit is {REFERENCED_BYTES_MAX}");
            return Err(InvalidSchema::new(reason));
        }
        let own = Document::parse(text)?;
        let references = references.iter().map(|source| Document::parse(&source.text));
        let references: Vec<_> = references.collect::<Result<_, _>>()?;
        let layout = parser::parse(&own, &references)?;
        let needs_java_rules = own.has_ignored_text || parser::needs_java_rules(&own.json, &mut own.defined.clone());
        Ok(Self { layout, canonical: own.canonical(), needs_java_rules })
    }

    pub(crate) fn record_name(&self) -> Option<&str> {
        matches!(self.layout.root, Type::Named(_)).then(|| self.layout.name_of(&self.layout.root))
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Mismatch> {
        decode::validate(&self.layout, payload)
    }

    pub(crate) fn to_json(&self, payload: &[u8]) -> Result<Vec<u8>, Mismatch> {
        decode::to_json(&self.layout, payload)
    }

    pub(crate) fn encode(&self, json: &[u8]) -> Result<Vec<u8>, Mismatch> {
        let parsed = serde_json::from_slice::<Value>(json);
        // Most keys have the schema `string`, and come without quotes.
        let value = if self.layout.root == Type::String && !parsed.as_ref().is_ok_and(Value::is_string) {
            Value::from(str::from_utf8(json).map_err(|_| Mismatch::new("it isn't text in UTF-8"))?)
        } else {
            parsed.map_err(not_json)?
        };
        encode::payload(&self.layout, &value, json.len())
    }

    /// Returns why this schema can't read the records of `writer`.
    pub(crate) fn read(&self, writer: &Self) -> Vec<String> {
        compare::layouts(&self.layout, &writer.layout)
    }
}
