//! Splits an expression into tokens.

use std::sync::Arc;

use super::error::Error;
use super::pattern::Pattern;
use crate::cursor::Cursor;
use crate::value::Value;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A symbol, or one of `and`, `or`, `in`.
    Symbol(&'static str),
    Name(Arc<str>),
    Variable(Arc<str>),
    Text(Arc<str>),
    /// A number, `true`, `false` or `null`.
    Literal(Value),
    Pattern(Pattern),
    End,
}

impl Token {
    /// How the token is named in messages.
    pub(super) fn to_text(&self) -> String {
        match self {
            Self::Symbol(symbol) => (*symbol).to_owned(),
            Self::Name(name) | Self::Variable(name) | Self::Text(name) => name.to_string(),
            Self::Literal(value) => value.to_string(),
            Self::Pattern(pattern) => pattern.source().to_owned(),
            Self::End => "(end)".to_owned(),
        }
    }
}

/// All symbols, the longer ones first.
const SYMBOLS: [&str; 33] = [
    "..", ":=", "!=", ">=", "<=", "**", "~>", "?:", "??", ".", "[", "]", "{", "}", "(", ")", ",", "@", "#", ";", ":",
    "?", "+", "-", "*", "/", "%", "|", "=", "<", ">", "^", "&",
];

const fn is_blank(next: char) -> bool {
    matches!(next, ' ' | '\t' | '\n' | '\r' | '\u{b}')
}

/// Whether a name ends before `next`.
fn ends_name(next: char) -> bool {
    is_blank(next) || ".[]{}(),@#;:?+-*/%|=<>^&!~".contains(next)
}

#[derive(Debug)]
pub(super) struct Lexer<'a> {
    cursor: Cursor<'a>,
}

impl<'a> Lexer<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { cursor: Cursor::new(text) }
    }

    fn fail(&self, code: &'static str, message: impl Into<String>) -> Error {
        Error::new(code, message).at(self.cursor.error("").at)
    }

    /// Reads the next token and where it begins. After an operand a slash divides, elsewhere it begins a pattern.
    pub(super) fn next(&mut self, after_operand: bool) -> Result<(Token, usize), Error> {
        loop {
            self.cursor.take_while(is_blank);
            if !self.cursor.eat("/*") {
                break;
            }
            let Some(length) = self.cursor.rest().find("*/") else {
                return Err(self.fail("S0106", "Comment has no closing tag"));
            };
            let end = self.cursor.offset() + length + 2;
            while self.cursor.offset() < end {
                self.cursor.next();
            }
        }
        let at = self.cursor.offset();
        Ok((self.token(after_operand)?, at))
    }

    fn token(&mut self, after_operand: bool) -> Result<Token, Error> {
        let Some(next) = self.cursor.peek() else { return Ok(Token::End) };
        if next == '/' && !after_operand {
            self.cursor.next();
            return self.pattern();
        }

        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| self.cursor.eat(symbol)) {
            return Ok(Token::Symbol(symbol));
        }

        match next {
            '!' | '~' => Err(self.fail("S0204", format!("Unknown operator: {next:?}"))),
            '"' | '\'' => {
                self.cursor.next();
                self.text(next)
            }
            '0'..='9' => self.number(),
            '`' => {
                self.cursor.next();
                let name = self.cursor.take_while(|next| next != '`');
                if self.cursor.eat("`") {
                    return Ok(Token::Name(name.into()));
                }
                Err(self.fail("S0105", "Quoted property name must be terminated with a backquote (`)"))
            }
            _ => {
                let name = self.cursor.take_while(|next| !ends_name(next));
                Ok(match name {
                    "and" => Token::Symbol("and"),
                    "or" => Token::Symbol("or"),
                    "in" => Token::Symbol("in"),
                    "true" => Token::Literal(true.into()),
                    "false" => Token::Literal(false.into()),
                    "null" => Token::Literal(Value::Null),
                    _ => match name.strip_prefix('$') {
                        Some(variable) => Token::Variable(variable.into()),
                        None => Token::Name(name.into()),
                    },
                })
            }
        }
    }

    fn number(&mut self) -> Result<Token, Error> {
        let start = self.cursor.offset();
        if !self.cursor.eat("0") {
            self.cursor.take_while(|next| next.is_ascii_digit());
        }

        let fraction = self.cursor.clone();
        if !self.cursor.eat(".") || self.cursor.take_while(|next| next.is_ascii_digit()).is_empty() {
            self.cursor = fraction;
        }

        let exponent = self.cursor.clone();
        let marked = self.cursor.eat("e") || self.cursor.eat("E");
        if marked && !self.cursor.eat("+") {
            self.cursor.eat("-");
        }
        if !marked || self.cursor.take_while(|next| next.is_ascii_digit()).is_empty() {
            self.cursor = exponent;
        }

        let text = self.cursor.since(start);
        match text.parse::<f64>() {
            Ok(number) if number.is_finite() => {
                // What is written as an integer stays exact beyond 2^53.
                let exact = text.parse::<i64>().map_or_else(|_| Value::from(number), Value::from);
                Ok(Token::Literal(exact))
            }
            _ => Err(self.fail("S0102", format!("Number out of range: {text:?}"))),
        }
    }

    fn text(&mut self, quote: char) -> Result<Token, Error> {
        let mut text = String::new();
        // Escapes of characters beyond 16 bits come in two halves.
        let mut units: Vec<u16> = Vec::new();
        loop {
            let next = self.cursor.next();
            if next == Some('\\') && self.cursor.eat("u") {
                let digits = self.cursor.rest().get(..4).filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
                let unit = digits
                    .and_then(|digits| u16::from_str_radix(digits, 16).ok())
                    .ok_or_else(|| self.fail("S0104", "The escape sequence \\u must be followed by 4 hex digits"))?;

                for _ in 0..4 {
                    self.cursor.next();
                }
                units.push(unit);
                continue;
            }

            text.push_str(&String::from_utf16_lossy(&units));
            units.clear();

            match next {
                None => return Err(self.fail("S0101", "String literal must be terminated by a matching quote")),
                Some('\\') => text.push(match self.cursor.next() {
                    Some(same @ ('"' | '\\' | '/')) => same,
                    Some('b') => '\u{8}',
                    Some('f') => '\u{c}',
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    other => {
                        let escape = other.map(String::from).unwrap_or_default();
                        return Err(self.fail("S0103", format!("Unsupported escape sequence: \\{escape:?}")));
                    }
                }),
                Some(next) if next == quote => return Ok(Token::Text(text.into())),
                Some(next) => text.push(next),
            }
        }
    }

    /// Reads a pattern up to the slash that is in no brackets.
    fn pattern(&mut self) -> Result<Token, Error> {
        let start = self.cursor.offset();
        let mut depth = 0_i32;
        let mut escaped = false;

        loop {
            let here = self.cursor.offset();
            match self.cursor.next() {
                None => return Err(self.fail("S0302", "No terminating / in regular expression")),
                Some(_) if escaped => escaped = false,
                Some('\\') => escaped = true,
                Some('/') if depth == 0 => {
                    let source = &self.cursor.since(start)[..here - start];
                    if source.is_empty() {
                        return Err(self.fail("S0301", "Empty regular expressions are not allowed"));
                    }

                    let flags = self.cursor.take_while(|next| next == 'i' || next == 'm');
                    return Pattern::new(source, flags)
                        .map(Token::Pattern)
                        .map_err(|error| self.fail("S0303", format!("Unsupported regular expression: {error}")));
                }
                Some('(' | '[' | '{') => depth += 1,
                Some(')' | ']' | '}') => depth -= 1,
                Some(_) => {}
            }
        }
    }
}
