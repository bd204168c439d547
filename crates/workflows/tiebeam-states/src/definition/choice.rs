//! Rules of a choice.

use std::sync::Arc;

use tiebeam_units::timestamp;

use super::fields::{Fields, Problems};
use super::template::{Expected, Operand, OperandValue, QueryLanguage, Source, Template};
use crate::value::Value;

/// A rule of a choice.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The condition under which the rule matches.
    pub condition: Condition,
    /// The next state if the rule matches.
    pub next: Arc<str>,
    /// `Assign`
    pub assign: Option<Template>,
    /// `Output`
    pub output: Option<Template>,
}

/// The condition of a rule.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// All conditions hold.
    And(Vec<Self>),
    /// At least one condition holds.
    Or(Vec<Self>),
    /// The condition doesn't hold.
    Not(Box<Self>),
    /// A test of a variable.
    Test {
        /// `Variable`
        variable: Source,
        /// What must be true of that value for the condition to hold.
        test: Test,
    },
    /// `Condition`
    Expression(Operand),
}

/// A type check, or a comparison with an operand.
#[derive(Clone, Debug, PartialEq)]
pub enum Test {
    /// `IsNull` and the like.
    Is {
        /// Which kind the value should have, or `Present`.
        kind: &'static str,
        /// The expected result of the check.
        expected: bool,
    },
    /// `NumericEquals`, `StringLessThanPath` and the like.
    Compare {
        /// `Boolean`, `Numeric`, `String` or `Timestamp`.
        kind: &'static str,
        /// How both sides compare.
        comparison: Comparison,
        /// The right-hand operand.
        operand: Operand,
    },
}

/// How two values compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the Amazon States Language")]
pub enum Comparison {
    Equals,
    LessThan,
    GreaterThan,
    LessThanEquals,
    GreaterThanEquals,
    /// With `*` for any characters.
    Matches,
}

/// Operator, its form with a path, the kind and the comparison.
const COMPARISONS: [(&str, &str, &str, Comparison); 17] = [
    ("BooleanEquals", "BooleanEqualsPath", "Boolean", Comparison::Equals),
    ("NumericEquals", "NumericEqualsPath", "Numeric", Comparison::Equals),
    ("NumericGreaterThan", "NumericGreaterThanPath", "Numeric", Comparison::GreaterThan),
    ("NumericGreaterThanEquals", "NumericGreaterThanEqualsPath", "Numeric", Comparison::GreaterThanEquals),
    ("NumericLessThan", "NumericLessThanPath", "Numeric", Comparison::LessThan),
    ("NumericLessThanEquals", "NumericLessThanEqualsPath", "Numeric", Comparison::LessThanEquals),
    ("StringEquals", "StringEqualsPath", "String", Comparison::Equals),
    ("StringGreaterThan", "StringGreaterThanPath", "String", Comparison::GreaterThan),
    ("StringGreaterThanEquals", "StringGreaterThanEqualsPath", "String", Comparison::GreaterThanEquals),
    ("StringLessThan", "StringLessThanPath", "String", Comparison::LessThan),
    ("StringLessThanEquals", "StringLessThanEqualsPath", "String", Comparison::LessThanEquals),
    ("StringMatches", "", "String", Comparison::Matches),
    ("TimestampEquals", "TimestampEqualsPath", "Timestamp", Comparison::Equals),
    ("TimestampGreaterThan", "TimestampGreaterThanPath", "Timestamp", Comparison::GreaterThan),
    ("TimestampGreaterThanEquals", "TimestampGreaterThanEqualsPath", "Timestamp", Comparison::GreaterThanEquals),
    ("TimestampLessThan", "TimestampLessThanPath", "Timestamp", Comparison::LessThan),
    ("TimestampLessThanEquals", "TimestampLessThanEqualsPath", "Timestamp", Comparison::LessThanEquals),
];

/// The operators that check the type of a value, with that type.
const TYPE_CHECKS: [(&str, &str); 6] = [
    ("IsBoolean", "Boolean"),
    ("IsNull", "Null"),
    ("IsNumeric", "Numeric"),
    ("IsPresent", "Present"),
    ("IsString", "String"),
    ("IsTimestamp", "Timestamp"),
];

/// Fields of a rule that are not part of its condition.
const RULE_FIELDS: [&str; 3] = ["Next", "Assign", "Output"];

impl Rule {
    pub(super) fn parse(fields: &Fields<'_>, language: QueryLanguage, problems: &mut Problems) -> Option<Self> {
        fields.require(&["Next"], problems);
        let condition = if language == QueryLanguage::Jsonata {
            fields.refuse_others(&["Condition", "Next", "Assign", "Output"], "a rule with JSONata", problems);
            fields.require(&["Condition"], problems);
            let check = |value: &Value| value.as_bool().map(drop).ok_or(Expected::Condition);
            Operand::parse(fields, ("Condition", ""), language, problems, check).map(Condition::Expression)
        } else {
            Condition::parse(fields, true, problems)
        };
        Some(Self {
            condition: condition?,
            next: fields.text("Next", problems)?,
            assign: Template::field(fields, "Assign", language, problems),
            output: Template::field(fields, "Output", language, problems),
        })
    }
}

impl Condition {
    /// Parses a condition. If `top` is true, `fields` also has the fields of the rule itself.
    fn parse(fields: &Fields<'_>, top: bool, problems: &mut Problems) -> Option<Self> {
        let with_path =
            COMPARISONS.iter().flat_map(|(plain, path, ..)| [*plain, *path]).filter(|name| !name.is_empty());
        let operators: Vec<&str> =
            with_path.chain(TYPE_CHECKS.iter().map(|(name, _)| *name)).chain(["And", "Or", "Not"]).collect();
        let known: Vec<&str> =
            operators.iter().copied().chain(["Variable"]).chain(RULE_FIELDS.into_iter().filter(|_| top)).collect();
        fields.refuse_others(&known, "a rule", problems);

        let found: Vec<&str> = operators.into_iter().filter(|name| fields.has(name)).collect();
        let [operator] = *found else {
            let message = match *found {
                [] => "A rule needs a comparison operator, or And, Or or Not".to_owned(),
                _ => format!("Only one of these fields is allowed: [{}]", found.join(", ")),
            };
            problems.schema(&fields.location, message);
            return None;
        };

        match operator {
            "And" | "Or" => {
                let inner = fields.objects(operator, problems);
                if inner.is_empty() {
                    problems.schema(&fields.at(operator), format!("The field '{operator}' needs at least one rule"));
                }
                let inner = inner.iter().filter_map(|fields| Self::parse(fields, false, problems)).collect();
                Some(if operator == "And" { Self::And(inner) } else { Self::Or(inner) })
            }
            "Not" => {
                let inner = Fields::new(fields.get("Not")?, &fields.at("Not"), problems)?;
                Self::parse(&inner, false, problems).map(|inner| Self::Not(Box::new(inner)))
            }
            _ => {
                fields.require(&["Variable"], problems);
                let text = fields.text("Variable", problems)?;
                let variable = Source::parse(&text, &fields.at("Variable"), problems)?;
                if matches!(variable, Source::Call(_)) {
                    problems.schema(&fields.at("Variable"), "The field 'Variable' must be a path, not a function");
                }
                Some(Self::Test { variable, test: Test::parse(operator, fields, problems)? })
            }
        }
    }
}

impl Test {
    fn parse(operator: &str, fields: &Fields<'_>, problems: &mut Problems) -> Option<Self> {
        if let Some((name, kind)) = TYPE_CHECKS.iter().find(|(name, _)| *name == operator) {
            return Some(Self::Is { kind, expected: fields.boolean(name, problems)? });
        }
        let (plain, path, kind, comparison) =
            *COMPARISONS.iter().find(|(plain, path, ..)| [*plain, *path].contains(&operator))?;
        let check = |value: &Value| match kind {
            "Boolean" if value.as_bool().is_none() => Err(Expected::Boolean),
            "Numeric" if value.as_f64().is_none() => Err(Expected::Number),
            "String" if value.as_str().is_none() => Err(Expected::Text),
            "Timestamp" if value.as_str().and_then(timestamp::parse).is_none() => Err(Expected::Timestamp),
            _ => Ok(()),
        };
        let operand = Operand::parse(fields, (plain, path), QueryLanguage::JsonPath, problems, check)?;
        Some(Self::Compare { kind, comparison, operand })
    }

    /// The literal that the variable is compared with, if it is one.
    #[must_use]
    pub const fn literal(&self) -> Option<&Value> {
        match self {
            Self::Compare { operand: Operand { value: OperandValue::Literal(value), .. }, .. } => Some(value),
            _ => None,
        }
    }
}
