use std::sync::Arc;

use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::value::Value;

/// The arguments of a call, taken one after the other.
pub(super) struct Arguments(std::vec::IntoIter<Data>);

impl Arguments {
    pub(super) fn new(arguments: Vec<Data>) -> Self {
        Self(arguments.into_iter())
    }

    pub(super) fn next(&mut self) -> Data {
        self.0.next().unwrap_or_default()
    }

    pub(super) fn number(&mut self) -> Option<f64> {
        self.next().as_number()
    }

    pub(super) fn text(&mut self) -> Option<Arc<str>> {
        match self.next() {
            Data::Json(Value::String(text)) => Some(text),
            _ => None,
        }
    }

    /// The items of an array; `None` if the argument is undefined.
    pub(super) fn items(&mut self) -> Result<Option<Vec<Value>>, Error> {
        match self.next() {
            Data::Undefined => Ok(None),
            other => other.into_values().map(Some),
        }
    }
}
