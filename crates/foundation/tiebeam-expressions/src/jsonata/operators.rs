//! Operators between two values.

use std::sync::Arc;

use super::data::Data;
use super::error::Error;
use super::evaluator::{Evaluator, FrameId};
use super::node::Node;
use super::text::{self, display};
use crate::value::Value;

impl Evaluator<'_> {
    pub(super) fn binary(
        &mut self,
        operator: &str,
        left: &Node,
        right: &Node,
        input: &Data,
        frame: FrameId,
    ) -> Result<Data, Error> {
        if operator == "~>" {
            return self.apply_to(left, right, input, frame);
        }
        let left = self.evaluate(left, input, frame)?;
        match operator {
            "and" if !self.is_true(&left)? => return Ok(false.into()),
            "or" if self.is_true(&left)? => return Ok(true.into()),
            "?:" if self.is_true(&left)? => return Ok(left),
            "??" if !left.is_undefined() => return Ok(left),
            _ => {}
        }
        let right = self.evaluate(right, input, frame)?;
        self.operate(operator, left, right)
    }

    /// Applies an operator to its operands.
    fn operate(&mut self, operator: &str, left: Data, right: Data) -> Result<Data, Error> {
        match operator {
            "and" | "or" => Ok(self.is_true(&right)?.into()),
            "?:" | "??" => Ok(right),
            "+" | "-" | "*" | "/" | "%" => arithmetic(operator, &left, &right),
            "=" | "!=" => self.equality(operator, left, right),
            "<" | "<=" | ">" | ">=" => {
                self.count_work(left.as_text().zip(right.as_text()).map_or(0, |(a, b)| text::order_work(a, b)))?;
                compare(operator, &left, &right)
            }
            "&" => self.concatenate(left, right),
            ".." => self.range(&left, &right),
            "in" => self.includes(left, right),
            _ => Err(Error::new("S0204", format!("Unknown operator: {operator:?}"))),
        }
    }

    fn equality(&mut self, operator: &str, left: Data, right: Data) -> Result<Data, Error> {
        if left.is_undefined() || right.is_undefined() {
            return Ok(false.into());
        }
        let equal = match (&left, &right) {
            (Data::Function(a), Data::Function(b)) => Arc::ptr_eq(a, b),
            (Data::Function(_), _) | (_, Data::Function(_)) => false,
            _ => self.equal(&left.into_json()?.unwrap_or_default(), &right.into_json()?.unwrap_or_default())?,
        };
        Ok((equal == (operator == "=")).into())
    }

    /// Compares two values. The cost counts the items of the smaller one.
    pub(super) fn equal(&mut self, left: &Value, right: &Value) -> Result<bool, Error> {
        self.count_steps(
            1 + left.as_array().map_or(0, <[Value]>::len).min(right.as_array().map_or(0, <[Value]>::len)),
        )?;
        self.count_work(left.comparison_bytes(right))?;
        Ok(left == right)
    }

    fn includes(&mut self, left: Data, right: Data) -> Result<Data, Error> {
        if left.is_undefined() || right.is_undefined() {
            return Ok(false.into());
        }
        let (Some(left), right) = (left.into_json()?, right.into_values()?) else { return Ok(false.into()) };
        self.count_steps(right.len())?;
        // JavaScript compares arrays and objects by identity, so a copy never equals an item.
        if left.levels() > 0 {
            return Ok(false.into());
        }
        self.count_work(left.search_bytes(&right))?;
        Ok(right.contains(&left).into())
    }

    fn concatenate(&mut self, left: Data, right: Data) -> Result<Data, Error> {
        let left = self.text(left, false)?;
        let right = self.text(right, false)?;
        let left = left.unwrap_or_default();
        let right = right.unwrap_or_default();
        self.count_bytes(left.len() + right.len())?;
        Ok([&*left, &*right].concat().into())
    }
}

/// Returns a number as a value, or an error if JSON can't express it.
pub(super) fn finite(number: f64) -> Result<Data, Error> {
    if number.is_finite() {
        return Ok(number.into());
    }
    Err(Error::new("D1001", format!("Number out of range: {}", text::number(number))))
}

fn arithmetic(operator: &str, left: &Data, right: &Data) -> Result<Data, Error> {
    let number = |data: &Data, code, side| match data {
        Data::Undefined => Ok(None),
        _ => match data.as_number() {
            Some(number) => Ok(Some(number)),
            None => {
                let message = format!("The {side} side of the {operator:?} operator must evaluate to a number");
                Err(Error::new(code, message))
            }
        },
    };
    let left = number(left, "T2001", "left")?;
    let right = number(right, "T2002", "right")?;
    let (Some(left), Some(right)) = (left, right) else { return Ok(Data::Undefined) };

    finite(match operator {
        "+" => left + right,
        "-" => left - right,
        "*" => left * right,
        "/" => left / right,
        _ => left % right,
    })
}

fn compare(operator: &str, left: &Data, right: &Data) -> Result<Data, Error> {
    let comparable = |data: &Data| data.is_undefined() || data.as_number().is_some() || data.as_text().is_some();
    if !comparable(left) || !comparable(right) {
        let message =
            format!("The expressions either side of operator {operator:?} must evaluate to numeric or string values");
        return Err(Error::new("T2010", message));
    }

    if left.is_undefined() || right.is_undefined() {
        return Ok(Data::Undefined);
    }

    let order = match (left.as_number(), right.as_number(), left.as_text(), right.as_text()) {
        (Some(left), Some(right), ..) => left.partial_cmp(&right),
        (.., Some(left), Some(right)) => Some(text::order(left, right)),
        _ => {
            let left = display(left);
            let right = display(right);
            let message = format!(
                "The values {left} and {right} either side of operator {operator:?} must be of the same data type"
            );
            return Err(Error::new("T2009", message));
        }
    };
    let holds = order.is_some_and(|order| match operator {
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        ">" => order.is_gt(),
        _ => order.is_ge(),
    });
    Ok(holds.into())
}
