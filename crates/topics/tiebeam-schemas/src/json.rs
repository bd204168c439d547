//! Schemas in JSON Schema.

mod chains;
mod compare;
mod documents;

use jsonschema::{Draft, Validator};
use serde_json::Value;

use self::documents::Documents;
use crate::error::{InvalidSchema, Mismatch, not_json};
use crate::source::Source;

/// The deepest value for which a schema with unions says why it refuses it. The time for that grows exponentially.
const EXPLAINED_DEPTH_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct JsonSchema {
    root: Value,
    references: Documents,
    validator: Validator,
    has_unions: bool,
    pub(crate) canonical: String,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, references: &[Source]) -> Result<Self, InvalidSchema> {
        let parse = |text: &str| {
            serde_json::from_str::<Value>(text).map_err(|error| InvalidSchema::new(format!("it isn't JSON: {error}")))
        };
        let mut root = parse(text)?;
        root.sort_all_objects();

        let is_union = |text: &str| text.contains("anyOf") || text.contains("oneOf");
        let has_unions = is_union(text) || references.iter().any(|source| is_union(&source.text));

        let references = references.iter().map(|source| Ok((source.name.clone(), parse(&source.text)?)));
        let references = Documents(references.collect::<Result<_, InvalidSchema>>()?);
        chains::check(&root, &references)?;

        // Serializers don't check `format`, and a topic must take what they write.
        let mut options = jsonschema::options().with_retriever(references.clone()).should_validate_formats(false);
        if root.get("$schema").is_none() {
            options = options.with_draft(Draft::Draft7);
        }
        let validator = options.build(&root).map_err(|error| match error.instance_path().as_str() {
            "" => InvalidSchema::new(&error),
            path => InvalidSchema::new(format!("{path}: {error}")),
        })?;
        Ok(Self { canonical: root.to_string(), root, references, validator, has_unions })
    }

    pub(crate) fn record_name(&self) -> Option<&str> {
        self.root.get("title")?.as_str()
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Mismatch> {
        let value: Value = serde_json::from_slice(payload).map_err(not_json)?;
        if self.validator.is_valid(&value) {
            return Ok(());
        }
        if self.has_unions && depth(&value) > EXPLAINED_DEPTH_MAX {
            return Err(Mismatch::new("its JSON is not valid under the schema"));
        }
        // Reasons reach logs, which must not have the values of records.
        let checked = self.validator.validate(&value);
        checked.map_err(|error| Mismatch::new(format!("#{}: {}", error.instance_path(), error.masked())))
    }

    /// Returns why this schema may refuse a value that `writer` accepts.
    pub(crate) fn read(&self, writer: &Self) -> Vec<String> {
        compare::schemas((&self.root, &self.references), (&writer.root, &writer.references))
    }
}

fn depth(value: &Value) -> usize {
    chains::children(value).map(|child| 1 + depth(child)).max().unwrap_or(0)
}

/// Returns JSON as one line, with its numbers and the order of its keys unchanged.
pub(crate) fn to_line(payload: &[u8]) -> Result<Vec<u8>, Mismatch> {
    serde_json::from_slice::<Value>(payload).map_err(not_json)?;
    // Strings have their line breaks escaped.
    Ok(payload.iter().copied().filter(|byte| !matches!(byte, b'\n' | b'\r')).collect())
}
