//! Reads an expression character by character; the parsers of JSONPath, intrinsic functions and JSONata share it.

/// An error in the text of an expression, with its position.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} at character {}", .at + 1)]
pub struct SyntaxError {
    /// The problem, and how to fix it.
    pub message: String,
    /// Number of characters before the error.
    pub at: usize,
}

/// A position in a string.
#[derive(Clone, Debug)]
pub(crate) struct Cursor<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Cursor<'a> {
    pub(crate) const fn new(text: &'a str) -> Self {
        Self { text, offset: 0 }
    }

    pub(crate) fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    pub(crate) const fn offset(&self) -> usize {
        self.offset
    }

    /// The text between `start` and here.
    pub(crate) fn since(&self, start: usize) -> &'a str {
        &self.text[start..self.offset]
    }

    pub(crate) fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    pub(crate) fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.offset += next.len_utf8();
        Some(next)
    }

    /// Consumes `expected` if it comes next, and returns whether it did.
    pub(crate) fn eat(&mut self, expected: &str) -> bool {
        let eaten = self.rest().starts_with(expected);
        if eaten {
            self.offset += expected.len();
        }
        eaten
    }

    pub(crate) fn take_while(&mut self, mut accept: impl FnMut(char) -> bool) -> &'a str {
        let start = self.offset;
        while self.peek().is_some_and(&mut accept) {
            self.next();
        }
        self.since(start)
    }

    pub(crate) fn skip_whitespace(&mut self) {
        self.take_while(char::is_whitespace);
    }

    pub(crate) fn expect(&mut self, expected: &str) -> Result<(), SyntaxError> {
        if self.eat(expected) { Ok(()) } else { Err(self.error(format!("expected `{expected}`"))) }
    }

    pub(crate) fn error(&self, message: impl Into<String>) -> SyntaxError {
        SyntaxError { message: message.into(), at: self.text[..self.offset].chars().count() }
    }

    /// Reads a text between two `quote`s, the first of which is already read. A backslash before a quote is left out;
    /// any other belongs to the text, as in AWS Step Functions.
    pub(crate) fn quoted(&mut self, quote: char) -> Result<String, SyntaxError> {
        let mut text = String::new();
        loop {
            match self.next() {
                None => return Err(self.error(format!("text has no closing {quote}"))),
                Some('\\') if self.peek() == Some(quote) => text.extend(self.next()),
                Some(next) if next == quote => return Ok(text),
                Some(next) => text.push(next),
            }
        }
    }
}
