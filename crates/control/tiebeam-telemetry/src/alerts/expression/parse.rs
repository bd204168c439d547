//! Parses a condition, and refuses one that can't be evaluated.

use regex_lite::RegexBuilder;

use super::error::ParseError;
use super::syntax::{Aggregation, Expression, Matcher, Operator, Selector};
use super::tokens::{Tokens, is_in_word};

/// The largest number of metrics, numbers, functions and parentheses in a condition. It also limits the recursion. More
/// are refused.
pub(super) const TERMS_MAX: usize = 64;

/// The largest size of a compiled regular expression, in bytes.
const PATTERN_BYTES_MAX: usize = 256 * 1024;

/// The operators with their precedence. A symbol comes before those that it begins with.
const OPERATORS: [(&str, u8, Operator); 13] = [
    ("or", 1, Operator::Or),
    ("and", 2, Operator::And),
    ("unless", 2, Operator::Unless),
    ("==", 3, Operator::Comparison(|a, b| a == b)),
    ("!=", 3, Operator::Comparison(|a, b| a != b)),
    (">=", 3, Operator::Comparison(|a, b| a >= b)),
    ("<=", 3, Operator::Comparison(|a, b| a <= b)),
    (">", 3, Operator::Comparison(|a, b| a > b)),
    ("<", 3, Operator::Comparison(|a, b| a < b)),
    ("+", 4, Operator::Arithmetic(|a, b| a + b)),
    ("-", 4, Operator::Arithmetic(|a, b| a - b)),
    ("*", 5, Operator::Arithmetic(|a, b| a * b)),
    ("/", 5, Operator::Arithmetic(|a, b| a / b)),
];

const AGGREGATIONS: [(&str, Aggregation); 5] = [
    ("sum", Aggregation::Sum),
    ("min", Aggregation::Min),
    ("max", Aggregation::Max),
    ("avg", Aggregation::Average),
    ("count", Aggregation::Count),
];

/// The keywords of PromQL that can follow an operator. As metrics they would change the meaning of `a > bool -1`.
const MODIFIERS: [&str; 4] = ["bool", "ignoring", "group_left", "group_right"];

/// Parses a condition whose result is series.
pub(crate) fn parse(text: &str) -> Result<Expression, ParseError> {
    let mut parser = Parser { tokens: Tokens::new(text), terms: 0 };
    let expression = parser.series()?;
    if parser.tokens.is_at_end() { Ok(expression) } else { Err(parser.tokens.unexpected("an operator")) }
}

/// Refuses a name that no label can have, and `__name__`, which the series of a node lack.
pub(crate) fn check_label(name: &str) -> Result<&str, ParseError> {
    match name {
        "__name__" => Err(ParseError::NameLabel),
        _ if name.is_empty() || !name.chars().all(is_in_word) => {
            Err(ParseError::InvalidLabel { label: name.to_owned() })
        }
        _ => Ok(name),
    }
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    terms: usize,
}

impl Parser<'_> {
    fn series(&mut self) -> Result<Expression, ParseError> {
        let expression = self.binary(0)?;
        if expression.is_scalar() { Err(ParseError::NoMetric) } else { Ok(expression) }
    }

    /// Reads terms, and the operators between them that bind more tightly than `above`.
    fn binary(&mut self, above: u8) -> Result<Expression, ParseError> {
        let mut left = self.term()?;
        while let Some(&(symbol, precedence, operator)) = OPERATORS.iter().find(|(next, ..)| self.tokens.is_at(next))
            && precedence > above
        {
            self.tokens.skip(symbol);
            let on = self.labels_after("on")?;
            let right = self.binary(precedence)?;

            let scalars_max = match operator {
                Operator::Arithmetic(_) if on.is_none() => 2,
                Operator::Comparison(_) if on.is_none() => 1,
                _ => 0,
            };
            if usize::from(left.is_scalar()) + usize::from(right.is_scalar()) > scalars_max {
                return Err(ParseError::NoMetricBeside { operator: symbol });
            }

            left = Expression::Binary { operator, on, left: Box::new(left), right: Box::new(right) };
        }
        Ok(left)
    }

    fn term(&mut self) -> Result<Expression, ParseError> {
        self.terms += 1;
        if self.terms > TERMS_MAX {
            return Err(ParseError::TooManyTerms { max: TERMS_MAX });
        }

        if let Some(number) = self.tokens.number() {
            return Ok(Expression::Number(number));
        }
        if self.tokens.skip("+") {
            return self.term();
        }
        if self.tokens.skip("-") {
            let left = Box::new(Expression::Number(0.0));
            let right = Box::new(self.term()?);
            return Ok(Expression::Binary { operator: Operator::Arithmetic(|a, b| a - b), on: None, left, right });
        }
        if self.tokens.is_at("(") {
            return self.in_parentheses(|parser| parser.binary(0));
        }

        let name = self.tokens.word("a metric, a number or a function")?;
        if MODIFIERS.iter().any(|modifier| name.eq_ignore_ascii_case(modifier)) {
            return Err(ParseError::UnsupportedModifier { modifier: name.to_owned() });
        }
        if let Some(&(_, function)) = AGGREGATIONS.iter().find(|(known, _)| *known == name) {
            let before = self.labels_after("by")?;
            let of = Box::new(self.in_parentheses(Self::series)?);
            let by = if before.is_some() { before } else { self.labels_after("by")? };
            return Ok(Expression::Aggregate { function, by: by.unwrap_or_default(), of });
        }
        if self.tokens.is_at("(") {
            return self.in_parentheses(|parser| parser.arguments(name));
        }
        Ok(Expression::Newest(self.selector(name)?))
    }

    fn arguments(&mut self, function: &str) -> Result<Expression, ParseError> {
        match function {
            "rate" | "increase" => {
                let metric = self.tokens.word("a metric")?;
                let selector = self.selector(metric)?;
                self.tokens.expect("[")?;
                let range = self.tokens.duration()?;
                self.tokens.expect("]")?;
                Ok(if function == "rate" {
                    Expression::Rate(selector, range)
                } else {
                    Expression::Increase(selector, range)
                })
            }
            "abs" => Ok(Expression::Abs(Box::new(self.series()?))),
            "histogram_quantile" => {
                let quantile = self.tokens.number().filter(|quantile| *quantile <= 1.0);
                let quantile = quantile.ok_or(ParseError::InvalidQuantile)?;
                self.tokens.expect(",")?;

                let of = self.series()?;
                match of.selectors().iter().find(|(selector, _)| !selector.metric.ends_with("_bucket")) {
                    Some((other, _)) => Err(ParseError::NoBuckets { metric: other.metric.clone() }),
                    None => Ok(Expression::Quantile(quantile, Box::new(of))),
                }
            }
            _ => Err(ParseError::UnsupportedFunction { function: function.to_owned() }),
        }
    }

    fn selector(&mut self, metric: &str) -> Result<Selector, ParseError> {
        let matchers = if self.tokens.skip("{") { self.list("}", Self::matcher)? } else { Vec::new() };
        Ok(Selector { metric: metric.to_owned(), matchers })
    }

    fn matcher(&mut self) -> Result<Matcher, ParseError> {
        let label = self.label()?;
        let symbol = ["=~", "!~", "!=", "="].into_iter().find(|symbol| self.tokens.skip(symbol));
        let symbol = symbol.ok_or_else(|| self.tokens.unexpected("=, !=, =~ or !~"))?;
        let value = self.tokens.string()?;

        let pattern = match value.parse::<f64>() {
            _ if symbol.ends_with('~') => value,
            // Prometheus 2 writes a bound as `1`, and Prometheus 3 as `1.0`.
            Ok(bound) if label == "le" && bound.is_finite() => regex_lite::escape(&bound.to_string()),
            _ => regex_lite::escape(&value),
        };
        let compile = |text: &str| RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build();
        // Compiled alone first, since a stray parenthesis would be valid within the anchors.
        let pattern = compile(&pattern).and_then(|_| compile(&format!("^(?s:{pattern})$")));
        let pattern = pattern.map_err(|error| ParseError::InvalidPattern { label: label.clone(), error })?;
        Ok(Matcher { label, pattern, is_negated: symbol.starts_with('!') })
    }

    fn label(&mut self) -> Result<String, ParseError> {
        self.tokens.word("a label").and_then(check_label).map(str::to_owned)
    }

    /// Reads `keyword (label, label)`, if it is next.
    fn labels_after(&mut self, keyword: &str) -> Result<Option<Vec<String>>, ParseError> {
        if !self.tokens.skip(keyword) {
            return Ok(None);
        }
        self.tokens.expect("(")?;
        self.list(")", Self::label).map(Some)
    }

    fn list<T>(&mut self, end: &str, item: impl Fn(&mut Self) -> Result<T, ParseError>) -> Result<Vec<T>, ParseError> {
        let mut items = Vec::new();
        while !self.tokens.skip(end) {
            items.push(item(self)?);
            if !self.tokens.skip(",") && !self.tokens.is_at(end) {
                return Err(self.tokens.unexpected(end));
            }
        }
        Ok(items)
    }

    fn in_parentheses(
        &mut self,
        inner: impl FnOnce(&mut Self) -> Result<Expression, ParseError>,
    ) -> Result<Expression, ParseError> {
        self.tokens.expect("(")?;
        let expression = inner(self)?;
        self.tokens.expect(")")?;
        Ok(expression)
    }
}
