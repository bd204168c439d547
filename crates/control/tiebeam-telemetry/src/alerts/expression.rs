//! The conditions of alert rules: a subset of [PromQL](https://prometheus.io/docs/prometheus/latest/querying/basics/)
//! with the same meaning, so that a rule works in a node and in Prometheus.

mod error;
mod evaluate;
mod parse;
mod syntax;
#[cfg(test)]
pub(super) mod tests;
mod tokens;

pub(super) use self::error::{EvaluateError, ParseError};
pub(super) use self::evaluate::{Labels, Metrics, Series, label};
pub(super) use self::parse::{check_label, parse};
pub(super) use self::syntax::Expression;
