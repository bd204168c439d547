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

/// Parses a `ConditionExpression`.
///
/// # Errors
/// Says where the text is wrong.
pub fn parse_condition(text: &str, placeholders: Placeholders<'_>) -> Result<Condition, String> {
    let mut parser = Parser::new(text, placeholders)?;
    let condition = parser.any()?;
    if parser.rest.is_empty() { Ok(condition) } else { Err(parser.expected("AND, OR or the end")) }
}

/// Parses an `UpdateExpression`.
///
/// # Errors
/// Says where the text is wrong.
pub fn parse_update(text: &str, placeholders: Placeholders<'_>) -> Result<Vec<(Path, Action)>, String> {
    let mut parser = Parser::new(text, placeholders)?;
    let mut actions = Vec::new();
    while !parser.rest.is_empty() {
        let clause = ["SET", "REMOVE", "ADD", "DELETE"].into_iter().find(|clause| parser.take(clause));
        let clause = clause.ok_or_else(|| parser.expected("SET, REMOVE, ADD or DELETE"))?;
        actions.extend(parser.list(",", |parser| Ok((parser.path()?, parser.action(clause)?)))?);
    }
    let mut paths: Vec<&Path> = actions.iter().map(|(path, _)| path).collect();
    paths.sort_unstable();
    match paths.windows(2).find(|pair| pair[1].starts_with(pair[0])) {
        Some(pair) => Err(format!("the paths {} and {} overlap", path_text(pair[0]), path_text(pair[1]))),
        None => Ok(actions),
    }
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
    fn new(mut text: &'a str, placeholders: Placeholders<'a>) -> Result<Self, String> {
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
            return Err(format!("an expression has at most {TOKENS_MAX} words and {GROUPS_MAX} parentheses"));
        }
        rest.reverse();
        Ok(Self { rest, placeholders })
    }

    fn expected(&self, what: &str) -> String {
        let found = self.rest.last().map_or_else(|| "the end".to_owned(), |token| format!("`{token}`"));
        format!("expected {what}, but found {found}")
    }

    fn take(&mut self, token: &str) -> bool {
        self.rest.pop_if(|next| next.eq_ignore_ascii_case(token)).is_some()
    }

    fn require(&mut self, token: &str) -> Result<(), String> {
        if self.take(token) { Ok(()) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    /// Takes the name of one of these functions with its opening parenthesis.
    fn take_function(&mut self, names: &[&str]) -> Option<&'a str> {
        let [.., "(", name] = self.rest[..] else { return None };
        names.contains(&name).then(|| self.rest.truncate(self.rest.len() - 2))?;
        Some(name)
    }

    fn list<T>(&mut self, separator: &str, one: impl Fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let mut all = vec![one(self)?];
        while self.take(separator) {
            all.push(one(self)?);
        }
        Ok(all)
    }

    fn placeholder(&self, parameter: &str, token: &str) -> Result<Value, String> {
        (self.placeholders)(parameter, token).ok_or_else(|| format!("{parameter} has no {token}"))
    }

    fn field(&mut self) -> Result<Step, String> {
        if let [.., "(", name] = self.rest[..]
            && name.starts_with(char::is_alphabetic)
        {
            return Err(format!("the function {name} is unknown, or can't be used here"));
        }
        match self.rest.pop_if(|next| next.starts_with(|first: char| first.is_alphabetic() || first == '#')) {
            Some(token) if token.starts_with('#') => {
                let name = self.placeholder("ExpressionAttributeNames", token)?;
                Ok(Step::Field(name.as_str().ok_or_else(|| format!("the name {token} isn't a text"))?.into()))
            }
            Some(name) => Ok(Step::Field(name.into())),
            None => Err(self.expected("the name of an attribute")),
        }
    }

    fn path(&mut self) -> Result<Path, String> {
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
        Err(format!("a path has at most {PATH_STEPS_MAX} parts"))
    }

    fn operand(&mut self) -> Result<Operand, String> {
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

    fn operand_after(&mut self, token: &str) -> Result<Operand, String> {
        self.require(token)?;
        self.operand()
    }

    fn action(&mut self, clause: &str) -> Result<Action, String> {
        Ok(match clause {
            "REMOVE" => Action::Remove,
            "ADD" => Action::Add(self.operand()?),
            "DELETE" => Action::Delete(self.operand()?),
            _ => Action::Set(self.require("=").and_then(|()| self.sum())?),
        })
    }

    fn sum(&mut self) -> Result<Operand, String> {
        let left = self.term()?;
        match [("+", 1), ("-", -1)].into_iter().find(|(operator, _)| self.take(operator)) {
            Some((_, sign)) => Ok(Operand::Sum(Box::new([left, self.term()?]), sign)),
            None => Ok(left),
        }
    }

    fn term(&mut self) -> Result<Operand, String> {
        if !self.take("(") {
            return self.operand();
        }
        let sum = self.sum()?;
        self.require(")").map(|()| sum)
    }

    fn any(&mut self) -> Result<Condition, String> {
        self.list("OR", |parser| parser.list("AND", Self::test).map(Condition::All)).map(Condition::Any)
    }

    fn test(&mut self) -> Result<Condition, String> {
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

    fn comparison(&mut self) -> Result<Condition, String> {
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
            _ => return Err(format!("there is no comparison `{operator}`")),
        };
        Ok(compare(orders, self.operand()?))
    }
}
