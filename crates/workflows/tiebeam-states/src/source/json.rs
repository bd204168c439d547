//! Parses JSON and finds the position of each value.

use super::{Document, DocumentError, Position, Positions};
use crate::definition::Step;
use crate::value::Value;

pub(super) fn read(text: &str) -> Result<Document, DocumentError> {
    let value = Value::parse(text).map_err(|error| {
        let position = Position { line: error.line(), column: error.column() };
        // The message ends with the position, which is a field of its own.
        let message = error.to_string();
        let message = message.split_once(" at line ").map_or(&*message, |(message, _)| message);
        let hint = tiebeam_units::syntax::json_hint(text, error.line());
        DocumentError::new(
            format!("invalid JSON: {message}{hint}"),
            Some(position).filter(|position| position.line > 0),
        )
    })?;
    let mut scanner = Scanner { rest: text, position: Position { line: 1, column: 1 } };
    scanner.skip_whitespace();
    let positions = scanner.value(scanner.position);
    Ok(Document { value, positions })
}

/// Walks through a text that is known to be JSON.
struct Scanner<'a> {
    rest: &'a str,
    position: Position,
}

impl<'a> Scanner<'a> {
    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.rest = &self.rest[next.len_utf8()..];
        if next == '\n' {
            self.position = Position { line: self.position.line + 1, column: 1 };
        } else {
            self.position.column += 1;
        }
        Some(next)
    }

    fn skip_whitespace(&mut self) {
        while self.peek().is_some_and(char::is_whitespace) {
            self.next();
        }
    }

    /// Consumes a string and returns it with its quotes.
    fn text(&mut self) -> &'a str {
        let start = self.rest;
        self.next();
        while let Some(next) = self.next() {
            match next {
                '\\' => drop(self.next()),
                '"' => break,
                _ => {}
            }
        }
        &start[..start.len() - self.rest.len()]
    }

    /// Consumes a value. `position` is the position to report for it, which for a field is that of its name.
    fn value(&mut self, position: Position) -> Positions {
        let mut children = Vec::new();
        match self.peek() {
            Some('"') => drop(self.text()),
            Some(open @ ('{' | '[')) => children = self.members(open),
            _ => {
                while self.peek().is_some_and(|next| !next.is_whitespace() && !",]}".contains(next)) {
                    self.next();
                }
            }
        }

        Positions { position, children }
    }

    /// Consumes an array or an object, from its bracket `open` to the closing one.
    fn members(&mut self, open: char) -> Vec<(Step, Positions)> {
        self.next();

        let mut children = Vec::new();
        loop {
            self.skip_whitespace();
            let position = self.position;
            match self.peek() {
                None | Some('}' | ']') => break,
                Some(',') => drop(self.next()),
                Some(_) if open == '[' => children.push((Step::Index(children.len()), self.value(position))),
                Some(_) => {
                    let name: String = serde_json::from_str(self.text()).unwrap_or_default();
                    self.skip_whitespace();
                    self.next();
                    self.skip_whitespace();
                    children.push((Step::Field(name.into()), self.value(position)));
                }
            }
        }

        self.next();
        children
    }
}
