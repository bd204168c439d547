//! Conditions within paths: `[?(@.price < 10)]`.

use std::cmp::Ordering;

use super::{Budget, Path, PathError};
use crate::regex::SizedRegex;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Filter {
    Any(Vec<Self>),
    All(Vec<Self>),
    Not(Box<Self>),
    Exists(Operand),
    Compare(Operand, Operator, Operand),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    Matches,
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Contains,
    Size,
    Empty,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operand {
    /// A path within the tested item.
    Item(Path),
    /// A path within the whole document.
    Root(Path),
    Literal(Value),
    Pattern(Pattern),
}

/// A pattern; equal to another if both are spelled alike.
#[derive(Clone, Debug)]
pub(super) struct Pattern(SizedRegex);

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl Operand {
    pub(super) const fn pattern(regex: SizedRegex) -> Self {
        Self::Pattern(Pattern(regex))
    }

    fn value(&self, item: &Value, root: &Value, budget: &mut Budget<'_>) -> Result<Option<Value>, PathError> {
        let found = match self {
            Self::Item(path) => path.find_in(item, budget),
            Self::Root(path) => path.find_in(root, budget),
            Self::Literal(value) => Ok(value.clone()),
            Self::Pattern(_) => return Ok(None),
        };
        match found {
            Err(PathError::TooManySteps) => Err(PathError::TooManySteps),
            found => Ok(found.ok()),
        }
    }
}

impl Filter {
    pub(super) fn accepts(&self, item: &Value, root: &Value, budget: &mut Budget<'_>) -> Result<bool, PathError> {
        budget.descend()?;
        let accepted = self.test(item, root, budget);
        budget.ascend();
        accepted
    }

    fn test(&self, item: &Value, root: &Value, budget: &mut Budget<'_>) -> Result<bool, PathError> {
        match self {
            Self::Any(filters) => {
                for filter in filters {
                    if filter.accepts(item, root, budget)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            Self::All(filters) => {
                for filter in filters {
                    if !filter.accepts(item, root, budget)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Self::Not(filter) => Ok(!filter.accepts(item, root, budget)?),
            Self::Exists(operand) => Ok(operand.value(item, root, budget)?.is_some()),
            Self::Compare(left, operator, right) => {
                let left = left.value(item, root, budget)?;
                if let (Some(Value::String(text)), Operand::Pattern(pattern)) = (&left, right) {
                    budget.count_work(pattern.0.search_work(text.len()))?;
                    return Ok(pattern.0.is_match(text));
                }

                let right = right.value(item, root, budget)?;
                // Comparing with a list visits its items.
                budget.count_visits(right.as_ref().and_then(Value::as_array).map_or(0, <[Value]>::len))?;
                if let (Some(left), Some(right)) = (&left, &right) {
                    budget.count_work(operator.work(left, right))?;
                }
                Ok(operator.holds(left.as_ref(), right.as_ref()))
            }
        }
    }
}

impl Operator {
    /// Returns an upper bound of the bytes that the comparison reads.
    fn work(self, left: &Value, right: &Value) -> usize {
        match self {
            Self::Equal | Self::NotEqual => left.comparison_bytes(right),
            Self::In | Self::NotIn => left.search_bytes(right.as_array().unwrap_or_default()),
            Self::SubsetOf | Self::AnyOf | Self::NoneOf => {
                let left = left.as_array().unwrap_or_default();
                let right = right.as_array().unwrap_or_default();
                let all: usize = left.iter().map(Value::expanded_bytes).fold(0, usize::saturating_add);
                all.saturating_mul(right.len().max(1))
            }
            Self::Contains | Self::Size => left.expanded_bytes(),
            _ => left.as_str().zip(right.as_str()).map_or(0, |(left, right)| left.len().min(right.len())),
        }
    }

    /// Compares two operands, of which `None` is one that doesn't exist. Only two numbers or two texts have an order.
    /// `Matches` never holds here, since it needs a pattern.
    fn holds(self, left: Option<&Value>, right: Option<&Value>) -> bool {
        let order = || match (left?, right?) {
            (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
            (a, b) => a.as_f64()?.partial_cmp(&b.as_f64()?),
        };
        let within = || right.and_then(Value::as_array).zip(left).is_some_and(|(items, left)| items.contains(left));

        // For each item of the left array, whether the right one has it.
        let shared = || {
            let left = left?.as_array()?;
            let right = right?.as_array()?;
            Some(left.iter().map(|item| right.contains(item)))
        };

        let size = || match left? {
            Value::String(text) if self == Self::Empty => Some(text.len()),
            Value::String(text) => Some(text.chars().count()),
            other => other.as_array().map(<[Value]>::len),
        };

        match self {
            Self::SubsetOf => shared().is_some_and(|mut shared| shared.all(|is_shared| is_shared)),
            Self::AnyOf => shared().is_some_and(|mut shared| shared.any(|is_shared| is_shared)),
            Self::NoneOf => shared().is_some_and(|mut shared| !shared.any(|is_shared| is_shared)),
            Self::Contains => match (left, right) {
                (Some(Value::String(text)), Some(Value::String(part))) => text.contains(&**part),
                (Some(Value::Array(items)), Some(item)) => items.contains(item),
                _ => false,
            },
            Self::Size => size().is_some_and(|size| right == Some(&size.into())),
            Self::Empty => size().is_some_and(|size| right == Some(&(size == 0).into())),
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => order() == Some(Ordering::Less),
            Self::AtMost => order().is_some_and(Ordering::is_le),
            Self::Greater => order() == Some(Ordering::Greater),
            Self::AtLeast => order().is_some_and(Ordering::is_ge),
            Self::Matches => false,
            Self::In => within(),
            Self::NotIn => left.is_some() && !within(),
        }
    }
}
