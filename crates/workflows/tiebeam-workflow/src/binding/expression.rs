//! Parses the condition and update expressions of DynamoDB, so that a deployment can refuse what no task could run.

use std::cmp::Ordering;
use std::sync::Arc;

use tiebeam_states::value::Value;

/// Most words and other characters of an expression. If exceeded: it is refused.
const TOKENS_MAX: usize = 1_000;

/// Most `NOT`s and opening parentheses of an expression; each takes stack. If exceeded: it is refused.
const GROUPS_MAX: usize = 100;

/// Most names and indexes of a path, as in DynamoDB. If exceeded: the expression is refused.
const PATH_STEPS_MAX: usize = 32;

/// Returns what `ExpressionAttributeNames` or `ExpressionAttributeValues` has for a placeholder.
pub type Placeholders<'a> = &'a dyn Fn(&str, &str) -> Option<Value>;

/// The way from an item to one of its attributes, or to a part of one. It begins with a field.
pub type Path = Vec<Step>;

/// A part of a path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// `.name`
    Field(Arc<str>),
    /// `[index]`
    Index(usize),
}

/// A part of an expression that has a value.
#[derive(Debug)]
pub enum Operand {
    /// `:name`, with its value.
    Value(Value),
    /// `a.b[0]`
    Path(Path),
    /// `size(path)`
    Size(Path),
    /// `if_not_exists(path, default)`
    IfNotExists(Path, Box<Self>),
    /// `list_append(first, second)`
    ListAppend(Box<[Self; 2]>),
    /// `left + right` or `left - right`, with the sign of the right one.
    Sum(Box<[Self; 2]>, i128),
}

/// A `ConditionExpression`, or a part of one.
#[derive(Debug)]
pub enum Condition {
    /// `OR`, and `IN`.
    Any(Vec<Self>),
    /// `AND`
    All(Vec<Self>),
    /// `value BETWEEN lowest AND highest`
    Between(Arc<Operand>, [Operand; 2]),
    /// `NOT`
    Not(Box<Self>),
    /// A comparison, with the orders of the two sides that satisfy it.
    Compare(Arc<Operand>, &'static [Ordering], Operand),
    /// `attribute_exists(path)`
    Exists(Path),
    /// `attribute_type(path, type)`
    HasType(Path, Operand),
    /// `begins_with(path, prefix)`
    BeginsWith(Path, Operand),
    /// `contains(path, part)`
    Contains(Path, Operand),
}

/// What an `UpdateExpression` does at a path.
#[derive(Debug)]
pub enum Action {
    /// `SET path = operand`
    Set(Operand),
    /// `REMOVE path`
    Remove,
    /// `ADD path operand`
    Add(Operand),
    /// `DELETE path operand`
    Delete(Operand),
}

/// Why a text is no expression.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error("an expression has at most {TOKENS_MAX} words and {GROUPS_MAX} parentheses")]
    TooLong,
    #[error("expected {expected}, but found {found}")]
    Unexpected { expected: String, found: String },
    #[error("{parameter} has no {token}")]
    UnknownPlaceholder { parameter: &'static str, token: String },
    #[error("the name {token} isn't a text")]
    NameIsNoText { token: String },
    #[error("the function {name} is unknown, or can't be used here")]
    UnknownFunction { name: String },
    #[error("there is no comparison `{operator}`")]
    UnknownComparison { operator: String },
    #[error("a path has at most {PATH_STEPS_MAX} parts")]
    PathTooLong,
    #[error("the paths {} and {} overlap", path_text(.outer), path_text(.inner))]
    Overlap { outer: Path, inner: Path },
}

/// Parses a `ConditionExpression`.
///
/// # Errors
/// Says where the text is wrong.
pub fn parse_condition(text: &str, placeholders: Placeholders<'_>) -> Result<Condition, String> {
    Parser::new(text, placeholders).and_then(Parser::condition).map_err(|error| error.to_string())
}

/// Parses an `UpdateExpression`.
///
/// # Errors
/// Says where the text is wrong.
pub fn parse_update(text: &str, placeholders: Placeholders<'_>) -> Result<Vec<(Path, Action)>, String> {
    Parser::new(text, placeholders).and_then(Parser::update).map_err(|error| error.to_string())
}

/// Writes a path as an expression does, without placeholders.
#[must_use]
pub fn path_text(path: &[Step]) -> String {
    let step = |(at, step): (usize, &Step)| match step {
        Step::Field(name) if at == 0 => name.to_string(),
        Step::Field(name) => format!(".{name}"),
        Step::Index(index) => format!("[{index}]"),
    };
    path.iter().enumerate().map(step).collect()
}

struct Parser<'a> {
    /// The words and single other characters that are left, the next one last.
    rest: Vec<&'a str>,
    placeholders: Placeholders<'a>,
}

impl<'a> Parser<'a> {
    fn new(mut text: &'a str, placeholders: Placeholders<'a>) -> Result<Self, ParseError> {
        let mut rest = Vec::new();
        while let Some(first) = text.trim_start().chars().next() {
            text = text.trim_start();
            let word = text.find(|next: char| !next.is_alphanumeric() && !"_#:".contains(next)).unwrap_or(text.len());
            let (token, after) = text.split_at(word.max(first.len_utf8()));
            rest.push(token);
            text = after;
        }
        let groups = rest.iter().filter(|token| **token == "(" || token.eq_ignore_ascii_case("not")).count();
        if rest.len() > TOKENS_MAX || groups > GROUPS_MAX {
            return Err(ParseError::TooLong);
        }
        rest.reverse();
        Ok(Self { rest, placeholders })
    }

    /// Reads all of the text as a condition.
    fn condition(mut self) -> Result<Condition, ParseError> {
        let condition = self.any()?;
        if self.rest.is_empty() { Ok(condition) } else { Err(self.expected("AND, OR or the end")) }
    }

    /// Reads all of the text as the clauses of an update.
    fn update(mut self) -> Result<Vec<(Path, Action)>, ParseError> {
        let mut actions = Vec::new();
        while !self.rest.is_empty() {
            let clause = ["SET", "REMOVE", "ADD", "DELETE"].into_iter().find(|clause| self.take(clause));
            let clause = clause.ok_or_else(|| self.expected("SET, REMOVE, ADD or DELETE"))?;
            actions.extend(self.list(",", |parser| Ok((parser.path()?, parser.action(clause)?)))?);
        }

        let mut paths: Vec<&Path> = actions.iter().map(|(path, _)| path).collect();
        paths.sort_unstable();
        match paths.windows(2).find(|pair| pair[1].starts_with(pair[0])) {
            Some(pair) => Err(ParseError::Overlap { outer: pair[0].clone(), inner: pair[1].clone() }),
            None => Ok(actions),
        }
    }

    fn expected(&self, what: &str) -> ParseError {
        let found = self.rest.last().map_or_else(|| "the end".to_owned(), |token| format!("`{token}`"));
        ParseError::Unexpected { expected: what.to_owned(), found }
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.pop_if(|next| next.eq_ignore_ascii_case(token)).is_some()
    }

    fn require(&mut self, token: &str) -> Result<(), ParseError> {
        if self.take(token) { Ok(()) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    /// Takes the name of one of these functions with its opening parenthesis.
    fn take_function(&mut self, names: &[&str]) -> Option<&'a str> {
        let [.., "(", name] = self.rest[..] else { return None };
        if !names.contains(&name) {
            return None;
        }
        self.rest.truncate(self.rest.len() - 2);
        Some(name)
    }

    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, ParseError>,
    ) -> Result<Vec<T>, ParseError> {
        let mut all = vec![item(self)?];
        while self.take(separator) {
            all.push(item(self)?);
        }
        Ok(all)
    }

    fn placeholder(&self, parameter: &'static str, token: &str) -> Result<Value, ParseError> {
        (self.placeholders)(parameter, token)
            .ok_or_else(|| ParseError::UnknownPlaceholder { parameter, token: token.to_owned() })
    }

    fn field(&mut self) -> Result<Step, ParseError> {
        if let [.., "(", name] = self.rest[..]
            && name.starts_with(char::is_alphabetic)
        {
            return Err(ParseError::UnknownFunction { name: name.to_owned() });
        }
        match self.rest.pop_if(|next| next.starts_with(|first: char| first.is_alphabetic() || first == '#')) {
            Some(token) if token.starts_with('#') => {
                let name = self.placeholder("ExpressionAttributeNames", token)?;
                let name = name.as_str().ok_or_else(|| ParseError::NameIsNoText { token: token.to_owned() })?;
                Ok(Step::Field(name.into()))
            }
            Some(name) => Ok(Step::Field(name.into())),
            None => Err(self.expected("the name of an attribute")),
        }
    }

    fn path(&mut self) -> Result<Path, ParseError> {
        let mut path = vec![self.field()?];
        while path.len() <= PATH_STEPS_MAX {
            if self.take(".") {
                path.push(self.field()?);
            } else if self.take("[") {
                let index = self.rest.last().and_then(|index| index.parse().ok());
                path.push(Step::Index(index.ok_or_else(|| self.expected("an index"))?));
                self.rest.pop();
                self.require("]")?;
            } else {
                return Ok(path);
            }
        }
        Err(ParseError::PathTooLong)
    }

    fn operand(&mut self) -> Result<Operand, ParseError> {
        if let Some(token) = self.rest.pop_if(|next| next.starts_with(':')) {
            return self.placeholder("ExpressionAttributeValues", token).map(Operand::Value);
        }
        let operand = match self.take_function(&["size", "if_not_exists", "list_append"]) {
            None => return self.path().map(Operand::Path),
            Some("size") => Operand::Size(self.path()?),
            Some("if_not_exists") => Operand::IfNotExists(self.path()?, Box::new(self.operand_after(",")?)),
            Some(_) => Operand::ListAppend(Box::new([self.operand()?, self.operand_after(",")?])),
        };
        self.require(")").map(|()| operand)
    }

    fn operand_after(&mut self, token: &str) -> Result<Operand, ParseError> {
        self.require(token)?;
        self.operand()
    }

    fn action(&mut self, clause: &str) -> Result<Action, ParseError> {
        Ok(match clause {
            "REMOVE" => Action::Remove,
            "ADD" => Action::Add(self.operand()?),
            "DELETE" => Action::Delete(self.operand()?),
            _ => Action::Set(self.require("=").and_then(|()| self.sum())?),
        })
    }

    fn sum(&mut self) -> Result<Operand, ParseError> {
        let left = self.term()?;
        match [("+", 1), ("-", -1)].into_iter().find(|(operator, _)| self.take(operator)) {
            Some((_, sign)) => Ok(Operand::Sum(Box::new([left, self.term()?]), sign)),
            None => Ok(left),
        }
    }

    fn term(&mut self) -> Result<Operand, ParseError> {
        if !self.take("(") {
            return self.operand();
        }
        let sum = self.sum()?;
        self.require(")").map(|()| sum)
    }

    fn any(&mut self) -> Result<Condition, ParseError> {
        self.list("OR", |parser| parser.list("AND", Self::test).map(Condition::All)).map(Condition::Any)
    }

    fn test(&mut self) -> Result<Condition, ParseError> {
        if self.take("NOT") {
            return Ok(Condition::Not(Box::new(self.test()?)));
        }
        let functions = ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains"];
        let test = match self.take_function(&functions) {
            None if self.take("(") => self.any()?,
            None => return self.comparison(),
            Some("attribute_exists") => Condition::Exists(self.path()?),
            Some("attribute_not_exists") => Condition::Not(Box::new(Condition::Exists(self.path()?))),
            Some("attribute_type") => Condition::HasType(self.path()?, self.operand_after(",")?),
            Some("begins_with") => Condition::BeginsWith(self.path()?, self.operand_after(",")?),
            Some(_) => Condition::Contains(self.path()?, self.operand_after(",")?),
        };
        self.require(")").map(|()| test)
    }

    fn comparison(&mut self) -> Result<Condition, ParseError> {
        use Ordering::{Equal, Greater, Less};
        let left = Arc::new(self.operand()?);
        let compare = |orders, right| Condition::Compare(Arc::clone(&left), orders, right);

        if self.take("BETWEEN") {
            return Ok(Condition::Between(left, [self.operand()?, self.operand_after("AND")?]));
        }
        if self.take("IN") {
            self.require("(")?;
            let equals = self.list(",", |parser| Ok(compare(&[Equal], parser.operand()?)))?;
            return self.require(")").map(|()| Condition::Any(equals));
        }

        let operator: String = std::iter::from_fn(|| self.rest.pop_if(|next| "<=>".contains(*next))).collect();
        let orders: &[Ordering] = match &*operator {
            "<>" => return Ok(Condition::Not(Box::new(compare(&[Equal], self.operand()?)))),
            "=" => &[Equal],
            "<" => &[Less],
            "<=" => &[Less, Equal],
            ">" => &[Greater],
            ">=" => &[Equal, Greater],
            "" => return Err(self.expected("a comparison")),
            _ => return Err(ParseError::UnknownComparison { operator }),
        };
        Ok(compare(orders, self.operand()?))
    }
}
