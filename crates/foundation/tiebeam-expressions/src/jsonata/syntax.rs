//! Parses tokens into a syntax tree, by operator precedence.

use std::sync::Arc;

use super::error::Error;
use super::lexer::{Lexer, Token};
use super::node::{Direction, Node};
use super::pattern::Pattern;
use super::signature::Signature;
use crate::limits::{EXPRESSION_BYTES_MAX, EXPRESSIONS_MEMORY_BYTES_MAX};
use crate::value::Value;

/// A part of an expression as it was written.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) kind: TermKind,
    pub(super) at: usize,
    /// Whether `[]` follows: a single result stays in an array.
    pub(super) keep_array: bool,
    /// Levels of terms below, this one included.
    levels: usize,
}

#[derive(Clone, Debug)]
pub(super) enum TermKind {
    Name(Arc<str>),
    Variable(Arc<str>),
    Text(Arc<str>),
    Literal(Value),
    Pattern(Pattern),
    Wildcard,
    Descendants,
    Parent,
    /// Any operator with two sides, `.`, `@` and `#` included.
    Binary(&'static str, Box<Term>, Box<Term>),
    /// `left[right]`
    Filter(Box<Term>, Box<Term>),
    /// `left{key: value}`
    Group(Box<Term>, Vec<(Term, Term)>),
    /// `left^(>term)`
    Sort(Box<Term>, Vec<(Direction, Term)>),
    Bind(Arc<str>, Box<Term>),
    Negate(Box<Term>),
    Array(Vec<Term>),
    Object(Vec<(Term, Term)>),
    /// A `None` argument stands for `?`, which makes the call a partial one.
    Call(Box<Term>, Vec<Option<Term>>),
    Lambda(Vec<Arc<str>>, Option<Arc<Signature>>, Box<Term>),
    Block(Vec<Term>),
    Condition(Box<Term>, Box<Term>, Option<Box<Term>>),
    Transform(Box<Term>, Box<Term>, Option<Box<Term>>),
}

/// Parses an expression, and adds the memory of its resolved tree to `bytes`.
pub(super) fn parse(text: &str, nesting_max: usize, bytes: &mut usize) -> Result<Term, Error> {
    if text.len() > EXPRESSION_BYTES_MAX {
        return Err(Error::new("S0500", format!("expression has more than {EXPRESSION_BYTES_MAX} bytes")));
    }
    let mut parser = Parser { lexer: Lexer::new(text), token: Token::End, at: 0, nesting: 0, nesting_max, bytes };
    parser.count_bytes(2 * text.len())?;
    parser.advance(false)?;
    let term = parser.expression(0)?;
    match parser.token {
        Token::End => Ok(term),
        _ => Err(parser.fail("S0201", format!("Syntax error: {:?}", parser.token.to_text()))),
    }
}

/// Returns the left binding power of an operator.
fn power(token: &Token) -> u32 {
    let Token::Symbol(symbol) = token else { return 0 };
    match *symbol {
        "[" | "(" | "@" | "#" => 80,
        "." => 75,
        "{" => 70,
        "*" | "/" | "%" => 60,
        "+" | "-" | "&" => 50,
        "=" | "<" | ">" | "^" | "!=" | "<=" | ">=" | "~>" | "?:" | "??" | "in" => 40,
        "and" => 30,
        "or" => 25,
        "?" => 20,
        ":=" => 10,
        _ => 0,
    }
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    token: Token,
    at: usize,
    nesting: usize,
    nesting_max: usize,
    bytes: &'a mut usize,
}

impl Parser<'_> {
    fn fail(&self, code: &'static str, message: impl Into<String>) -> Error {
        Error::new(code, message).at(self.at)
    }

    fn is(&self, symbol: &str) -> bool {
        matches!(self.token, Token::Symbol(found) if found == symbol)
    }

    fn advance(&mut self, after_operand: bool) -> Result<(), Error> {
        (self.token, self.at) = self.lexer.next(after_operand)?;
        self.count_bytes(match &self.token {
            Token::Pattern(pattern) => pattern.memory_bytes(),
            _ => size_of::<Node>(),
        })
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        *self.bytes += bytes;
        if *self.bytes > EXPRESSIONS_MEMORY_BYTES_MAX {
            let message = format!("expression takes more than {EXPRESSIONS_MEMORY_BYTES_MAX} bytes of memory");
            return Err(self.fail("S0500", message));
        }
        Ok(())
    }

    fn expect(&mut self, symbol: &str, after_operand: bool) -> Result<(), Error> {
        if self.is(symbol) {
            return self.advance(after_operand);
        }
        Err(match &self.token {
            Token::End => self.fail("S0203", format!("Expected {symbol:?} before end of expression")),
            other => self.fail("S0202", format!("Expected {symbol:?}, got {:?}", other.to_text())),
        })
    }

    fn term(&self, kind: TermKind, at: usize) -> Result<Term, Error> {
        let levels = 1 + kind.children().map(|term| term.levels).max().unwrap_or(0);
        if levels > self.nesting_max {
            return Err(self.fail("S0500", format!("expression has more than {} levels", self.nesting_max)));
        }
        Ok(Term { kind, at, keep_array: false, levels })
    }

    fn expression(&mut self, min_power: u32) -> Result<Term, Error> {
        self.nesting += 1;
        if self.nesting > self.nesting_max {
            return Err(self.fail("S0500", format!("expression has more than {} levels", self.nesting_max)));
        }
        let token = std::mem::replace(&mut self.token, Token::End);
        let at = self.at;
        self.advance(true)?;
        let mut left = self.operand(token, at)?;
        while min_power < power(&self.token) {
            let (Token::Symbol(symbol), at) = (self.token.clone(), self.at) else { break };
            self.advance(false)?;
            left = self.operator(symbol, left, at)?;
        }
        self.nesting -= 1;
        Ok(left)
    }

    fn boxed(&mut self, min_power: u32) -> Result<Box<Term>, Error> {
        self.expression(min_power).map(Box::new)
    }

    fn operand(&mut self, token: Token, at: usize) -> Result<Term, Error> {
        let kind = match token {
            Token::Name(name) => TermKind::Name(name),
            Token::Variable(name) => TermKind::Variable(name),
            Token::Text(text) => TermKind::Text(text),
            Token::Literal(value) => TermKind::Literal(value),
            Token::Pattern(pattern) => TermKind::Pattern(pattern),
            Token::End => return Err(Error::new("S0207", "Unexpected end of expression").at(at)),
            Token::Symbol(symbol) => match symbol {
                // Words that are operators between operands are names elsewhere.
                "and" | "or" | "in" => TermKind::Name(symbol.into()),
                "*" => TermKind::Wildcard,
                "**" => TermKind::Descendants,
                "%" => TermKind::Parent,
                "-" => TermKind::Negate(self.boxed(70)?),
                "(" => self.block()?,
                "[" => self.array()?,
                "{" => TermKind::Object(self.pairs()?),
                "|" => self.transform()?,
                _ => {
                    let message = format!("The symbol {symbol:?} cannot be used as a unary operator");
                    return Err(Error::new("S0211", message).at(at));
                }
            },
        };

        self.term(kind, at)
    }

    fn block(&mut self) -> Result<TermKind, Error> {
        let mut terms = Vec::new();
        while !self.is(")") {
            terms.push(self.expression(0)?);
            if !self.is(";") {
                break;
            }
            self.advance(false)?;
        }
        self.expect(")", true)?;
        Ok(TermKind::Block(terms))
    }

    fn array(&mut self) -> Result<TermKind, Error> {
        let mut items = Vec::new();
        while !self.is("]") || !items.is_empty() {
            let mut item = self.expression(0)?;
            if self.is("..") {
                let at = self.at;
                self.advance(false)?;
                let end = self.boxed(0)?;
                item = self.term(TermKind::Binary("..", Box::new(item), end), at)?;
            }
            items.push(item);
            if !self.is(",") {
                break;
            }
            self.advance(false)?;
        }
        self.expect("]", true)?;
        Ok(TermKind::Array(items))
    }

    fn pairs(&mut self) -> Result<Vec<(Term, Term)>, Error> {
        let mut pairs = Vec::new();
        while !self.is("}") || !pairs.is_empty() {
            let key = self.expression(0)?;
            self.expect(":", false)?;
            pairs.push((key, self.expression(0)?));
            if !self.is(",") {
                break;
            }
            self.advance(false)?;
        }
        self.expect("}", true)?;
        Ok(pairs)
    }

    fn transform(&mut self) -> Result<TermKind, Error> {
        let pattern = self.boxed(0)?;
        self.expect("|", false)?;
        let update = self.boxed(0)?;
        let mut delete = None;
        if self.is(",") {
            self.advance(false)?;
            delete = Some(self.boxed(0)?);
        }
        self.expect("|", false)?;
        Ok(TermKind::Transform(pattern, update, delete))
    }

    fn operator(&mut self, symbol: &'static str, left: Term, at: usize) -> Result<Term, Error> {
        let kind = match symbol {
            "(" => return self.call(left, at),
            "[" if self.is("]") => {
                self.advance(false)?;
                return Ok(left.keeping_array());
            }
            "[" => {
                let filter = self.boxed(0)?;
                self.expect("]", true)?;
                TermKind::Filter(Box::new(left), filter)
            }
            "{" => TermKind::Group(Box::new(left), self.pairs()?),
            "^" => TermKind::Sort(Box::new(left), self.order()?),
            ":=" => {
                let TermKind::Variable(name) = left.kind else {
                    let message = "The left side of := must be a variable name (start with $)";
                    return Err(Error::new("S0212", message).at(left.at));
                };
                TermKind::Bind(name, self.boxed(9)?)
            }
            "@" | "#" => {
                let right = self.boxed(80)?;
                if !matches!(right.kind, TermKind::Variable(_)) {
                    let message = format!("The right side of {symbol:?} must be a variable name (start with $)");
                    return Err(Error::new("S0214", message).at(right.at));
                }
                TermKind::Binary(symbol, Box::new(left), right)
            }
            "?" => {
                let then = self.boxed(0)?;
                let mut otherwise = None;
                if self.is(":") {
                    self.advance(false)?;
                    otherwise = Some(self.boxed(0)?);
                }
                TermKind::Condition(Box::new(left), then, otherwise)
            }
            "?:" | "??" => TermKind::Binary(symbol, Box::new(left), self.boxed(0)?),
            _ => {
                let right = self.boxed(power(&Token::Symbol(symbol)))?;
                TermKind::Binary(symbol, Box::new(left), right)
            }
        };

        self.term(kind, at)
    }

    fn order(&mut self) -> Result<Vec<(Direction, Term)>, Error> {
        self.expect("(", false)?;
        let mut terms = Vec::new();
        loop {
            let direction = if self.is(">") { Direction::Descending } else { Direction::Ascending };
            if direction == Direction::Descending || self.is("<") {
                self.advance(false)?;
            }
            terms.push((direction, self.expression(0)?));
            if !self.is(",") {
                break;
            }
            self.advance(false)?;
        }
        self.expect(")", false)?;
        Ok(terms)
    }

    fn call(&mut self, left: Term, at: usize) -> Result<Term, Error> {
        let mut arguments = Vec::new();
        while !self.is(")") || !arguments.is_empty() {
            if self.is("?") {
                self.advance(false)?;
                arguments.push(None);
            } else {
                arguments.push(Some(self.expression(0)?));
            }
            if !self.is(",") {
                break;
            }
            self.advance(false)?;
        }
        self.expect(")", true)?;

        if !matches!(&left.kind, TermKind::Name(name) if matches!(&**name, "function" | "λ")) {
            return self.term(TermKind::Call(Box::new(left), arguments), at);
        }

        let mut parameters = Vec::new();
        for (position, argument) in arguments.into_iter().enumerate() {
            match argument {
                Some(Term { kind: TermKind::Variable(name), .. }) => parameters.push(name),
                other => {
                    let position = position + 1;
                    let message =
                        format!("Parameter {position} of function definition must be a variable name (start with $)");
                    return Err(Error::new("S0208", message).at(other.map_or(at, |term| term.at)));
                }
            }
        }

        let signature = if self.is("<") { Some(Arc::new(self.signature()?)) } else { None };
        self.expect("{", false)?;
        let body = self.boxed(0)?;
        self.expect("}", false)?;
        self.term(TermKind::Lambda(parameters, signature, body), at)
    }

    fn signature(&mut self) -> Result<Signature, Error> {
        let start = self.at;
        let mut depth = 1_u32;
        let mut text = "<".to_owned();
        while depth > 0 && !self.is("{") && self.token != Token::End {
            self.advance(false)?;
            match self.token {
                Token::Symbol(">") => depth -= 1,
                Token::Symbol("<") => depth += 1,
                _ => {}
            }
            text.push_str(&self.token.to_text());
        }
        self.expect(">", false)?;
        let signature = Signature::parse(&text).map_err(|error| error.at(start))?;
        self.count_bytes(signature.regex.memory_bytes())?;
        Ok(signature)
    }
}

impl Term {
    /// Marks the term that `[]` belongs to: the one before all filters.
    fn keeping_array(mut self) -> Self {
        let mut term = &mut self;
        while let TermKind::Filter(left, _) = &mut term.kind {
            term = left;
        }
        term.keep_array = true;
        self
    }
}

impl TermKind {
    fn children(&self) -> Box<dyn Iterator<Item = &Term> + '_> {
        match self {
            Self::Name(_)
            | Self::Variable(_)
            | Self::Text(_)
            | Self::Literal(_)
            | Self::Pattern(_)
            | Self::Wildcard
            | Self::Descendants
            | Self::Parent => Box::new(std::iter::empty()),
            Self::Binary(_, a, b) | Self::Filter(a, b) => Box::new([&**a, &**b].into_iter()),
            Self::Group(left, pairs) => {
                Box::new(std::iter::once(&**left).chain(pairs.iter().flat_map(|(key, value)| [key, value])))
            }
            Self::Sort(left, terms) => Box::new(std::iter::once(&**left).chain(terms.iter().map(|(_, term)| term))),
            Self::Bind(_, term) | Self::Negate(term) | Self::Lambda(_, _, term) => Box::new(std::iter::once(&**term)),
            Self::Array(terms) | Self::Block(terms) => Box::new(terms.iter()),
            Self::Object(pairs) => Box::new(pairs.iter().flat_map(|(key, value)| [key, value])),
            Self::Call(left, arguments) => Box::new(std::iter::once(&**left).chain(arguments.iter().flatten())),
            Self::Condition(a, b, c) | Self::Transform(a, b, c) => {
                Box::new([&**a, &**b].into_iter().chain(c.as_deref()))
            }
        }
    }
}
