//! The values of expressions: JSON, and values that exist only during an evaluation.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::error::Error;
use super::function::Function;
use crate::value::{Array, FIELD_BYTES, ITEM_BYTES, Value, items_bytes};

/// A value during evaluation.
#[derive(Clone, Debug, Default)]
pub(super) enum Data {
    #[default]
    Undefined,
    Json(Value),
    /// The results of a path. A sequence with one item equals that item, and an empty one is undefined.
    Sequence(Sequence),
    /// An array that was constructed in a path, which treats it as one item.
    Constructed(Array),
    /// The results of a path, with bound variables.
    Tuples(Vec<Tuple>),
    Function(Arc<Function>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Sequence {
    pub(super) items: Vec<Value>,
    /// Whether a single item stays in an array.
    pub(super) keep_single: bool,
    /// Whether this sequence only wraps the input, which is an array itself.
    pub(super) wraps_input: bool,
}

/// A result of a path and the variables bound to it.
#[derive(Clone, Debug)]
pub(super) struct Tuple {
    pub(super) value: Data,
    pub(super) bindings: BTreeMap<Arc<str>, Data>,
}

impl Data {
    pub(super) fn sequence(items: Vec<Value>) -> Self {
        Self::Sequence(Sequence { items, ..Sequence::default() })
    }

    /// Returns the context of an expression. An array is a single input, not a sequence of inputs.
    pub(super) fn input(value: Value) -> Self {
        match value {
            Value::Array(_) => Self::Sequence(Sequence { items: vec![value], keep_single: false, wraps_input: true }),
            _ => value.into(),
        }
    }

    pub(super) const fn is_array(&self) -> bool {
        matches!(self, Self::Json(Value::Array(_)) | Self::Sequence(_) | Self::Constructed(_) | Self::Tuples(_))
    }

    pub(super) const fn is_undefined(&self) -> bool {
        matches!(self, Self::Undefined)
    }

    /// The items, if this is an array of JSON.
    pub(super) fn as_items(&self) -> Option<&[Value]> {
        match self {
            Self::Json(Value::Array(items)) | Self::Constructed(items) => Some(items),
            Self::Sequence(sequence) => Some(&sequence.items),
            _ => None,
        }
    }

    pub(super) fn as_number(&self) -> Option<f64> {
        match self {
            Self::Json(value) => value.as_f64(),
            _ => None,
        }
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        match self {
            Self::Json(value) => value.as_str(),
            _ => None,
        }
    }

    /// Returns the value as JSON, or `None` if it is undefined.
    pub(super) fn into_json(self) -> Result<Option<Value>, Error> {
        Ok(match self {
            Self::Undefined => None,
            Self::Json(value) => Some(value),
            Self::Constructed(items) => Some(Value::Array(items)),
            Self::Sequence(sequence) if sequence.wraps_input => sequence.items.into_iter().next(),
            Self::Sequence(sequence) => Some(sequence.items.into()),
            Self::Tuples(tuples) => {
                let values = tuples.into_iter().filter_map(|tuple| tuple.value.into_json().transpose());
                Some(values.collect::<Result<Vec<_>, _>>()?.into())
            }
            Self::Function(_) => return Err(Error::new("T1011", "A function can't be part of an array or an object")),
        })
    }

    /// Returns the items of an array, or the value itself as the only item.
    pub(super) fn into_values(self) -> Result<Vec<Value>, Error> {
        Ok(match self {
            Self::Json(Value::Array(items)) | Self::Constructed(items) => items.into_items(),
            Self::Sequence(sequence) => sequence.items,
            other => match other.into_json()? {
                Some(Value::Array(items)) => items.into_items(),
                single => single.into_iter().collect(),
            },
        })
    }

    /// Returns an array with the value as its only item, for functions that require arrays.
    pub(super) fn into_list(self) -> Result<Self, Error> {
        match self {
            // Only higher-order functions accept functions, and they don't need them in arrays.
            Self::Function(_) => Ok(self),
            other => Ok(Self::Json(other.into_json()?.into_iter().collect::<Vec<_>>().into())),
        }
    }

    /// Returns the items that the next step of a path visits.
    pub(super) fn into_contexts(self) -> Vec<Self> {
        match self {
            Self::Json(Value::Array(items)) | Self::Constructed(items) => {
                items.into_items().into_iter().map(Self::Json).collect()
            }
            Self::Sequence(sequence) => sequence.items.into_iter().map(Self::Json).collect(),
            Self::Tuples(tuples) => tuples.into_iter().map(|tuple| tuple.value).collect(),
            other => vec![other],
        }
    }

    /// Returns the bytes that a clone of this value allocates.
    pub(super) fn clone_bytes(&self) -> usize {
        match self {
            Self::Sequence(sequence) => sequence.items.len() * ITEM_BYTES,
            Self::Tuples(tuples) => tuples.iter().map(Tuple::clone_bytes).sum(),
            _ => 0,
        }
    }

    /// Returns the bytes of a copy of the first level: of the items, the fields or the text.
    pub(super) fn shallow_bytes(&self) -> usize {
        match self {
            Self::Json(value) => value.shallow_bytes(),
            Self::Constructed(items) => items.len() * ITEM_BYTES,
            other => other.clone_bytes(),
        }
    }

    /// Returns the bytes of a copy of the items, if this is an array.
    pub(super) fn items_bytes(&self) -> usize {
        if self.is_array() { self.shallow_bytes() } else { 0 }
    }

    /// Returns the bytes of the items of all arrays within arrays, and of the first level of the objects among them.
    /// Stops counting beyond `bytes_max`.
    pub(super) fn flattened_bytes(&self, bytes_max: usize) -> usize {
        let mut bytes = 0;
        match self {
            Self::Json(value) => count_flattened(std::slice::from_ref(value), &mut bytes, bytes_max),
            Self::Constructed(_) | Self::Sequence(_) => {
                count_flattened(self.as_items().unwrap_or_default(), &mut bytes, bytes_max)
            }
            other => bytes = other.expanded_bytes(),
        }
        bytes
    }

    /// See [`Value::expanded_bytes`].
    pub(super) fn expanded_bytes(&self) -> usize {
        match self {
            Self::Undefined | Self::Function(_) => 0,
            Self::Json(value) => value.expanded_bytes(),
            Self::Constructed(items) => Value::Array(items.clone()).expanded_bytes(),
            Self::Sequence(sequence) => items_bytes(&sequence.items),
            Self::Tuples(tuples) => {
                tuples.iter().map(|tuple| tuple.value.expanded_bytes()).fold(0, usize::saturating_add)
            }
        }
    }

    /// Returns the number of arrays, objects or functions within each other.
    pub(super) fn levels(&self) -> usize {
        match self {
            Self::Undefined => 0,
            Self::Json(value) => value.levels(),
            Self::Constructed(items) => Value::Array(items.clone()).levels(),
            Self::Sequence(sequence) => 1 + sequence.items.iter().map(Value::levels).max().unwrap_or(0),
            Self::Tuples(tuples) => {
                let parts = tuples.iter().flat_map(|tuple| tuple.bindings.values().chain([&tuple.value]));
                1 + parts.map(Self::levels).max().unwrap_or(0)
            }
            Self::Function(function) => function.levels(),
        }
    }

    /// Returns whether the value counts as true, or `None` if it is undefined. Counts the items of arrays that this
    /// takes in `visits`; the result means nothing if they are more than `visits_max`.
    pub(super) fn truth(&self, visits: &mut usize, visits_max: usize) -> Option<bool> {
        match self {
            Self::Undefined => None,
            Self::Json(value) => Some(is_true(value, visits, visits_max)),
            Self::Sequence(sequence) => Some(any_true(&sequence.items, visits, visits_max)),
            Self::Constructed(items) => Some(any_true(items, visits, visits_max)),
            Self::Tuples(tuples) => {
                Some(tuples.iter().any(|tuple| tuple.value.truth(visits, visits_max) == Some(true)))
            }
            Self::Function(_) => Some(false),
        }
    }
}

impl Tuple {
    /// Returns the bytes that a clone of this tuple takes.
    pub(super) fn clone_bytes(&self) -> usize {
        let bindings: usize = self.bindings.values().map(|value| FIELD_BYTES + value.clone_bytes()).sum();
        FIELD_BYTES + self.value.clone_bytes() + bindings
    }
}

fn any_true(items: &[Value], visits: &mut usize, visits_max: usize) -> bool {
    items.iter().any(|item| {
        *visits += 1;
        *visits > visits_max || is_true(item, visits, visits_max)
    })
}

fn count_flattened(items: &[Value], bytes: &mut usize, bytes_max: usize) {
    for item in items {
        *bytes += ITEM_BYTES;
        match item {
            _ if *bytes > bytes_max => return,
            Value::Array(inner) => count_flattened(inner, bytes, bytes_max),
            Value::Object(_) => *bytes += item.shallow_bytes(),
            _ => {}
        }
    }
}

fn is_true(value: &Value, visits: &mut usize, visits_max: usize) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => any_true(items, visits, visits_max),
        Value::Object(fields) if !fields.is_number() => !fields.is_empty(),
        Value::Number(_) | Value::Object(_) => value.as_f64() != Some(0.0),
    }
}

impl<T: Into<Value>> From<T> for Data {
    fn from(value: T) -> Self {
        Self::Json(value.into())
    }
}

/// Joins two values into one array. Undefined values add no item.
pub(super) fn append(left: Data, right: Data) -> Result<Data, Error> {
    if left.is_undefined() {
        return Ok(right);
    }
    if right.is_undefined() {
        return Ok(left);
    }
    if let (Data::Tuples(_), _) | (_, Data::Tuples(_)) = (&left, &right) {
        let mut tuples = into_tuples(left);
        tuples.extend(into_tuples(right));
        return Ok(Data::Tuples(tuples));
    }
    let mut items = left.into_values()?;
    items.extend(right.into_values()?);
    Ok(items.into())
}

pub(super) fn into_tuples(data: Data) -> Vec<Tuple> {
    match data {
        Data::Tuples(tuples) => tuples,
        other => other.into_contexts().into_iter().map(|value| Tuple { value, bindings: BTreeMap::new() }).collect(),
    }
}
