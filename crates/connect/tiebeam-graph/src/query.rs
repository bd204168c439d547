//! A statement with its parameters.

use std::collections::BTreeMap;
use std::fmt;

use neo4rs::{BoltList, BoltMap, BoltNull, BoltString, BoltType};
use serde::Serialize;
use serde_json::Value;

use crate::error::GraphError;
use crate::limits::DEPTH_MAX;

/// A Cypher statement with its parameters: `Query::new("MATCH (a {code: $code}) RETURN a").param("code", "JFK")`.
#[derive(Clone)]
pub struct Query {
    statement: String,
    parameters: BTreeMap<String, Result<Value, ParameterError>>,
}

/// Why Bolt can't express a value.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ParameterError {
    /// It has the text of serde's error, which can't be cloned with the query.
    #[error("{reason}")]
    NotJson { reason: String },
    #[error("a parameter has at most {} levels", DEPTH_MAX)]
    TooDeep,
    #[error("it has an integer above {}", i64::MAX)]
    IntegerTooLarge,
}

impl Query {
    /// Makes a query without parameters. Never format values into `statement`.
    #[must_use]
    pub fn new(statement: impl Into<String>) -> Self {
        Self { statement: statement.into(), parameters: BTreeMap::new() }
    }

    /// Sets the parameter `$name` to the JSON form of `value`. A time becomes a text, which `datetime($name)` reads.
    ///
    /// If Bolt can't express the value, the query fails with [`GraphError::Invalid`].
    #[must_use]
    pub fn param(mut self, name: impl Into<String>, value: impl Serialize) -> Self {
        let value = serde_json::to_value(value).map_err(|error| ParameterError::NotJson { reason: error.to_string() });
        self.parameters.insert(name.into(), value.and_then(|value| check_value(&value, DEPTH_MAX).map(|()| value)));
        self
    }

    pub(crate) fn to_driver(&self) -> Result<neo4rs::Query, GraphError> {
        self.parameters.iter().try_fold(neo4rs::query(&self.statement), |query, (name, value)| match value {
            Ok(value) => Ok(query.param(name, to_bolt(value))),
            Err(problem) => Err(GraphError::Invalid(format!("parameter ${name} can't be sent: {problem}"))),
        })
    }
}

impl From<&str> for Query {
    fn from(statement: &str) -> Self {
        Self::new(statement)
    }
}

/// Shows no values, which may be confidential.
impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Query").field(&self.statement).field(&self.parameters.keys()).finish()
    }
}

/// Returns why `value` can't be a parameter with at most `levels` levels of lists and maps.
pub(crate) fn check_value(value: &Value, levels: usize) -> Result<(), ParameterError> {
    let inner = || levels.checked_sub(1).ok_or(ParameterError::TooDeep);
    match value {
        Value::Number(number) if number.is_u64() && !number.is_i64() => Err(ParameterError::IntegerTooLarge),
        Value::Array(items) => inner().and_then(|levels| items.iter().try_for_each(|item| check_value(item, levels))),
        Value::Object(map) => inner().and_then(|levels| map.values().try_for_each(|item| check_value(item, levels))),
        _ => Ok(()),
    }
}

fn to_bolt(value: &Value) -> BoltType {
    match value {
        Value::Null => BoltType::Null(BoltNull),
        Value::Bool(value) => (*value).into(),
        Value::Number(number) => number.as_i64().map_or_else(|| number.as_f64().into(), BoltType::from),
        Value::String(text) => text.as_str().into(),
        Value::Array(items) => BoltType::List(BoltList { value: items.iter().map(to_bolt).collect() }),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (BoltString::new(name), to_bolt(value)));
            BoltType::Map(BoltMap { value: fields.collect() })
        }
    }
}
