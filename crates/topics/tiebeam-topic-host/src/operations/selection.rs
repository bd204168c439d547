//! Shows records as JSON by their registered schemas, and selects them by an expression.

use std::time::Duration;

use tiebeam_admin::Problem;
use tiebeam_expressions::jsonata::{self, Environment, Expression};
use tiebeam_expressions::random::Random;
use tiebeam_expressions::value::{Fields, Value};
use tiebeam_topics::batch::Record;
use tiebeam_topics::schema::{EncodedPart, RecordPart};
use tiebeam_topics::{Page, Topics};

/// How long a filter may take for one page. Then the request fails.
const FILTER_TIME_MAX: Duration = Duration::from_secs(5);

/// Selects the records for whose value a JSONata expression is true.
#[derive(Debug)]
pub struct RecordFilter {
    condition: Expression,
    /// Converts the result as JSONata converts a condition.
    to_boolean: Expression,
}

/// Replaces the keys and values whose schema is registered for `topic` by their JSON. If that is very long,
/// the page ends earlier.
///
/// # Errors
/// Status 503 if the schemas can't be read.
pub async fn decode_records(topics: &Topics, topic: &str, Page { records, next }: &mut Page) -> Result<(), Problem> {
    let both = |record| [RecordPart::Key, RecordPart::Value].map(|part| EncodedPart::of(topic, record, part));
    let encoded = records.iter().flat_map(|(_, record)| both(record)).collect();
    let decoded = topics.schemas().decode(encoded).await.map_err(Problem::unavailable)?;
    for (partition, record) in records.drain(decoded.len() / 2..) {
        next.0.entry(partition).and_modify(|offset| *offset = record.offset.min(*offset));
    }
    let parts = records.iter_mut().flat_map(|(_, record)| [&mut record.key, &mut record.value]);
    for (part, json) in parts.zip(decoded) {
        if json.is_some() {
            *part = json;
        }
    }
    Ok(())
}

impl RecordFilter {
    /// Parses an expression.
    ///
    /// # Errors
    /// Status 400, with the position of the mistake.
    pub fn parse(text: &str) -> Result<Self, Problem> {
        let parse = |text| {
            Expression::parse(text).map_err(|error| {
                let at = error.at.map(|at| format!(" (character {at})")).unwrap_or_default();
                Problem::invalid(format!("filter is not valid: {error}{at}"))
            })
        };
        Ok(Self { condition: parse(text)?, to_boolean: parse("$boolean($result)")? })
    }

    /// Returns the selected records. A value that isn't JSON isn't selected.
    ///
    /// # Errors
    /// Status 400 if the expression fails for a record, or takes too long.
    pub async fn select(self, records: Vec<(u32, Record)>, now_ms: i64) -> Result<Vec<(u32, Record)>, Problem> {
        let deadline = tiebeam_world::now() + FILTER_TIME_MAX;
        let select = move || {
            let mut selected = Vec::new();
            for (partition, record) in records {
                let failed = |why: String| {
                    Problem::invalid(format!("filter fails at partition {partition}, offset {}: {why}", record.offset))
                };
                if tiebeam_world::now() > deadline {
                    return Err(failed(format!("a page takes it more than {} s", FILTER_TIME_MAX.as_secs())));
                }
                if self.holds(&record, now_ms).map_err(|error| failed(error.to_string()))? {
                    selected.push((partition, record));
                }
            }
            Ok(selected)
        };
        tiebeam_world::blocking(select).await.map_err(Problem::internal)?
    }

    fn holds(&self, record: &Record, now_ms: i64) -> Result<bool, jsonata::Error> {
        let text = record.value.as_deref().and_then(|value| std::str::from_utf8(value).ok());
        let Some(Ok(value)) = text.map(|text| Value::parse(text.trim_start_matches('\u{feff}'))) else {
            return Ok(false);
        };
        let mut random = Random::new([record.offset.get(), now_ms.cast_unsigned()]);
        let mut evaluate = |expression: &Expression, result: Option<Value>| {
            let variables = Fields::from_iter(result.map(|result| ("result".into(), result)));
            let environment = Environment { now_ms, random: &mut random };
            expression.evaluate(Some(&value), &variables, environment)
        };
        let result = evaluate(&self.condition, None)?;
        Ok(evaluate(&self.to_boolean, result)? == Some(Value::Bool(true)))
    }
}
