//! Ranges of integers, and the operations on them that need only their bounds.

use std::ops::RangeInclusive;

use super::data::Data;
use super::error::Error;
use super::evaluator::{Dialect, Evaluator, FrameId};
use super::function::Function;
use super::node::{Node, NodeKind};
use super::text;
use crate::value::{Value, whole};

/// Maximum number of items of a range, as in the reference implementation.
const RANGE_ITEMS_MAX: f64 = 1e7;

/// Floats hold all integers up to this one, 2^53.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// An operation on an array that is written as one range, such as `$count([1..n])` or `status in [200..299]`. It builds
/// no items.
pub(super) struct RangeQuery<'n> {
    operation: Operation<'n>,
    first: &'n Node,
    last: &'n Node,
    at: usize,
}

#[derive(Clone, Copy)]
enum Operation<'n> {
    Contains(&'n Node),
    Count,
    Sum,
    Min,
    Max,
    Average,
}

impl Evaluator<'_> {
    /// Returns the items of `left..right`.
    pub(super) fn range(&mut self, left: &Data, right: &Data) -> Result<Data, Error> {
        let Some(range) = bounds(left, right, self.dialect)? else { return Ok(Data::Undefined) };
        let count = usize::try_from(range.end() - range.start()).unwrap_or(usize::MAX);
        self.count_steps(count)?;
        self.count_bytes(count.saturating_mul(size_of::<Value>()))?;
        Ok(Data::sequence(range.map(Value::from).collect()))
    }

    /// Returns `node` as a query, if it is one. States have none: a replay must reach a limit where its run did.
    pub(super) fn range_query<'n>(&self, node: &'n Node, frame: FrameId) -> Option<RangeQuery<'n>> {
        if self.dialect == Dialect::States {
            return None;
        }

        let (array, other) = match &node.kind {
            NodeKind::Binary("in", item, array) => (&**array, &**item),
            NodeKind::Call(function, arguments) if arguments.len() == 1 => (&arguments[0], &**function),
            NodeKind::Binary("~>", array, right) => match &right.kind {
                NodeKind::Call(function, arguments) if arguments.is_empty() => (&**array, &**function),
                _ => (&**array, &**right),
            },
            _ => return None,
        };

        let NodeKind::Array(items) = &array.kind else { return None };
        let [range @ Node { kind: NodeKind::Binary("..", first, last), .. }] = &items[..] else { return None };
        if !array.is_plain() {
            return None;
        }

        let operation = match node.kind {
            NodeKind::Binary("in", ..) => Operation::Contains(other),
            _ => self.aggregate(other, frame)?,
        };
        Some(RangeQuery { operation, first, last, at: range.at })
    }

    /// Returns the operation of the built-in function that a variable holds.
    fn aggregate(&self, variable: &Node, frame: FrameId) -> Option<Operation<'static>> {
        let NodeKind::Variable(name) = &variable.kind else { return None };
        let Data::Function(function) = self.lookup(name, frame) else { return None };
        let Function::Native(native) = &*function else { return None };
        match native.name {
            _ if !variable.is_plain() => None,
            "count" => Some(Operation::Count),
            "sum" => Some(Operation::Sum),
            "min" => Some(Operation::Min),
            "max" => Some(Operation::Max),
            "average" => Some(Operation::Average),
            _ => None,
        }
    }

    pub(super) fn answer(&mut self, query: &RangeQuery<'_>, input: &Data, frame: FrameId) -> Result<Data, Error> {
        let item = match query.operation {
            Operation::Contains(item) => self.evaluate(item, input, frame)?,
            _ => Data::Undefined,
        };
        let first = self.evaluate(query.first, input, frame)?;
        let last = self.evaluate(query.last, input, frame)?;
        let range = bounds(&first, &last, self.dialect).map_err(|error| error.at(query.at))?;
        self.apply_to_range(query.operation, item, range)
    }

    /// `range` is `None` if it is empty.
    fn apply_to_range(
        &mut self,
        operation: Operation<'_>,
        item: Data,
        range: Option<RangeInclusive<i64>>,
    ) -> Result<Data, Error> {
        Ok(match (operation, range) {
            (Operation::Contains(_), range) => {
                let item = item.into_json()?.and_then(|item| item.as_i64());
                range.zip(item).is_some_and(|(range, item)| range.contains(&item)).into()
            }
            (Operation::Count | Operation::Sum, None) => 0_i64.into(),
            (Operation::Min | Operation::Max | Operation::Average, None) => Data::Undefined,
            (Operation::Count, Some(range)) => count(&range).into(),
            (Operation::Min, Some(range)) => (*range.start()).into(),
            (Operation::Max, Some(range)) => (*range.end()).into(),
            (Operation::Sum, Some(range)) => self.sum(&range)?.into(),
            (Operation::Average, Some(range)) => (self.sum(&range)? / float(count(&range))).into(),
        })
    }

    /// A sum that floats can't hold exactly is added item by item, so that it has the rounding errors of an array's.
    fn sum(&mut self, range: &RangeInclusive<i64>) -> Result<f64, Error> {
        let first = float(*range.start());
        let last = float(*range.end());
        let items = float(count(range));
        if first.abs().max(last.abs()) * items < EXACT_MAX {
            return Ok(first.midpoint(last) * items);
        }
        self.count_steps(usize::try_from(count(range)).unwrap_or(usize::MAX))?;
        Ok(range.clone().map(float).sum())
    }
}

const fn count(range: &RangeInclusive<i64>) -> i64 {
    *range.end() - *range.start() + 1
}

#[expect(clippy::cast_precision_loss, reason = "the arithmetic of JSONata is that of floats")]
const fn float(number: i64) -> f64 {
    number as f64
}

/// Checks the operands of `..`. Returns `None` if the range is empty.
fn bounds(left: &Data, right: &Data, dialect: Dialect) -> Result<Option<RangeInclusive<i64>>, Error> {
    let integer = |data: &Data, code, side| match data {
        Data::Undefined => Ok(None),
        _ => match data.as_number().and_then(whole) {
            Some(number) => Ok(Some(number)),
            None => {
                let message = format!("The {side} side of the range operator (..) must evaluate to an integer");
                Err(Error::new(code, message))
            }
        },
    };
    let first = integer(left, "T2003", "left")?;
    let last = integer(right, "T2004", "right")?;
    let (Some(first), Some(last)) = (first, last) else { return Ok(None) };
    if first > last {
        return Ok(None);
    }

    let size = float(last) - float(first) + 1.0;
    if size > RANGE_ITEMS_MAX {
        // States have always named a wrong limit, and their errors never change.
        let limit = if dialect == Dialect::States { "1e6" } else { "1e7" };
        let message = format!("The size of the sequence allocated by the range operator (..) must not exceed {limit}.");
        return Err(Error::new("D2014", format!("{message}  Attempted to allocate {}.", text::number(size))));
    }
    Ok(Some(first..=last))
}
