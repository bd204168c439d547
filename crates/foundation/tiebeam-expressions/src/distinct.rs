//! Finds the distinct values of a list without comparing each with all others.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::value::Value;
use crate::work::{TooMuchWork, Work};

/// A set of values.
#[derive(Debug, Default)]
pub(crate) struct Distinct(BTreeMap<u64, Vec<Value>>);

impl Distinct {
    /// Adds a value, and returns whether it is new.
    pub(crate) fn insert(&mut self, value: &Value, work: &mut Work) -> Result<bool, TooMuchWork> {
        work.add(value.expanded_bytes())?;
        let similar = self.0.entry(fingerprint(value)).or_default();
        work.add(value.search_bytes(similar))?;
        let is_new = !similar.contains(value);
        if is_new {
            similar.push(value.clone());
        }
        Ok(is_new)
    }
}

/// Returns the same number for equal values: `1` equals `1.0`, and the order of keys doesn't count.
fn fingerprint(value: &Value) -> u64 {
    match value {
        Value::Null => 0,
        Value::Bool(value) => hash(value),
        Value::String(text) => hash(text),
        Value::Array(items) => items.iter().fold(1, |before, item| hash(&(before, fingerprint(item)))),
        Value::Object(fields) if !fields.is_number() => {
            fields.iter().map(|(key, value)| hash(&(key, fingerprint(value)))).fold(2, u64::wrapping_add)
        }
        Value::Number(_) | Value::Object(_) => hash(&value.as_f64().map(|number| (number + 0.0).to_bits())),
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
