//! Parses a condition, and refuses one that can't be evaluated.

use regex_lite::RegexBuilder;

use super::syntax::{Aggregation, Expression, Matcher, Operator, Selector};
use super::tokens::{Tokens, is_in_word};

/// The largest number of metrics, numbers, functions and parentheses in a condition. It also limits the recursion.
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

/// Parses a condition whose result is series. The error is a message for the rule's author.
pub(crate) fn parse(text: &str) -> Result<Expression, String> {
    let mut parser = Parser { tokens: Tokens::new(text), terms: 0 };
    let expression = parser.series()?;
    if parser.tokens.is_at_end() { Ok(expression) } else { Err(parser.tokens.unexpected("an operator")) }
}

/// Refuses a name that no label can have, and `__name__`, which the series of a node lack.
pub(crate) fn check_label(name: &str) -> Result<&str, String> {
    match name {
        "__name__" => Err("the label __name__ is not supported; hint: write a rule for each metric".to_owned()),
        _ if name.is_empty() || !name.chars().all(is_in_word) => Err(format!("{name:?} is not the name of a label")),
        _ => Ok(name),
    }
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    terms: usize,
}

impl Parser<'_> {
    fn series(&mut self) -> Result<Expression, String> {
        let expression = self.binary(0)?;
        if expression.is_scalar() { Err("expected a metric, found only numbers".to_owned()) } else { Ok(expression) }
    }

    /// Reads terms, and the operators between them that bind more tightly than `above`.
    fn binary(&mut self, above: u8) -> Result<Expression, String> {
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
                return Err(format!("expected a metric beside {symbol}, found only numbers"));
            }

            left = Expression::Binary { operator, on, left: Box::new(left), right: Box::new(right) };
        }
        Ok(left)
    }

    fn term(&mut self) -> Result<Expression, String> {
        self.terms += 1;
        if self.terms > TERMS_MAX {
            return Err(format!("it has more than {TERMS_MAX} terms"));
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
            return Err(format!("{name} is not supported; an operator takes only on (label)"));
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

    fn arguments(&mut self, function: &str) -> Result<Expression, String> {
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
                let quantile = quantile.ok_or("the quantile must be a number from 0 to 1, such as 0.99")?;
                self.tokens.expect(",")?;

                let of = self.series()?;
                match of.selectors().iter().find(|(selector, _)| !selector.metric.ends_with("_bucket")) {
                    Some((other, _)) => {
                        Err(format!("histogram_quantile needs buckets, such as {}_bucket", other.metric))
                    }
                    None => Ok(Expression::Quantile(quantile, Box::new(of))),
                }
            }
            _ => Err(format!(
                "{function} is not supported; the functions are rate, increase, histogram_quantile, abs, sum, min, max, \
                 avg and count"
            )),
        }
    }

    fn selector(&mut self, metric: &str) -> Result<Selector, String> {
        let matchers = if self.tokens.skip("{") { self.list("}", Self::matcher)? } else { Vec::new() };
        Ok(Selector { metric: metric.to_owned(), matchers })
    }

    fn matcher(&mut self) -> Result<Matcher, String> {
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
        let pattern = pattern.map_err(|error| format!("the pattern for label {label} is not valid: {error}"))?;
        Ok(Matcher { label, pattern, is_negated: symbol.starts_with('!') })
    }

    fn label(&mut self) -> Result<String, String> {
        self.tokens.word("a label").and_then(check_label).map(str::to_owned)
    }

    /// Reads `keyword (label, label)`, if it is next.
    fn labels_after(&mut self, keyword: &str) -> Result<Option<Vec<String>>, String> {
        if !self.tokens.skip(keyword) {
            return Ok(None);
        }
        self.tokens.expect("(")?;
        self.list(")", Self::label).map(Some)
    }

    fn list<T>(&mut self, end: &str, item: impl Fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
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
        inner: impl FnOnce(&mut Self) -> Result<Expression, String>,
    ) -> Result<Expression, String> {
        self.tokens.expect("(")?;
        let expression = inner(self)?;
        self.tokens.expect(")")?;
        Ok(expression)
    }
}
