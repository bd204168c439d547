//! Reads the words, numbers, strings and symbols of a condition.

use std::time::Duration;

use super::error::ParseError;

/// The part of a condition that is not read yet. Each method skips white space first.
pub(super) struct Tokens<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, rest: text }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.trim_start().is_empty()
    }

    /// Returns whether the symbol or keyword `token` is next.
    pub(super) fn is_at(&self, token: &str) -> bool {
        let is_keyword = token.starts_with(is_in_word);
        self.rest.trim_start().strip_prefix(token).is_some_and(|rest| !(is_keyword && rest.starts_with(is_in_word)))
    }

    /// Skips `token` if it is next.
    pub(super) fn skip(&mut self, token: &str) -> bool {
        let is_next = self.is_at(token);
        if is_next {
            self.rest = &self.rest.trim_start()[token.len()..];
        }
        is_next
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), ParseError> {
        if self.skip(token) { Ok(()) } else { Err(self.unexpected(token)) }
    }

    pub(super) fn word(&mut self, expected: &str) -> Result<&'a str, ParseError> {
        let word = self.peek(is_in_word);
        if word.is_empty() || word.starts_with(|char: char| char.is_ascii_digit()) {
            return Err(self.unexpected(expected));
        }
        self.skip(word);
        Ok(word)
    }

    /// Reads a number without a sign, if one is next. `Inf` and `NaN` are numbers, in upper or lower case.
    pub(super) fn number(&mut self) -> Option<f64> {
        let mut previous = ' ';
        let text = self.peek(|char| {
            let is_exponent_sign = matches!((std::mem::replace(&mut previous, char), char), ('e' | 'E', '+' | '-'));
            is_in_word(char) || char == '.' || is_exponent_sign
        });
        // Rust also reads `infinity`, which is a metric. Prometheus reads `010` as octal.
        let is_octal = text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
        let number = text.parse().ok().filter(|_| !is_octal && !text.eq_ignore_ascii_case("infinity"))?;
        self.skip(text);
        Some(number)
    }

    /// Reads a duration such as `5m` or `1h30m`.
    pub(super) fn duration(&mut self) -> Result<Duration, ParseError> {
        let text = self.peek(is_in_word);
        let duration = tiebeam_units::parse_duration(text).ok().filter(|duration| !duration.is_zero());
        let duration = duration.ok_or_else(|| self.unexpected("a duration such as 5m"))?;
        // Rules are stored as text, and earlier releases read neither `ms` nor numbers beyond 32 bits.
        let mut numbers = text.split_terminator(['s', 'm', 'h', 'd']);
        if text.contains("ms") || numbers.any(|number| number.parse::<u32>().is_err()) {
            return Err(self.unexpected("a duration such as 5m, in s, m, h or d"));
        }
        self.skip(text);
        Ok(duration)
    }

    /// Reads a string in double or single quotes.
    pub(super) fn string(&mut self) -> Result<String, ParseError> {
        let mut chars = self.rest.trim_start().chars();
        let quote = chars.next().filter(|char| matches!(char, '"' | '\''));
        let quote = quote.ok_or_else(|| self.unexpected("a string in quotes"))?;

        let mut string = String::new();
        while let Some(char) = chars.next() {
            match char {
                '\\' => match chars.next() {
                    Some('n') => string.push('\n'),
                    Some(escaped @ ('\\' | '"' | '\'')) => string.push(escaped),
                    _ => return Err(self.unexpected(r"a string in which a backslash is written as \\")),
                },
                _ if char == quote => {
                    self.rest = chars.as_str();
                    return Ok(string);
                }
                _ => string.push(char),
            }
        }
        Err(self.unexpected("a string with a closing quote"))
    }

    /// Describes that something else than `expected` is next.
    pub(super) fn unexpected(&self, expected: &str) -> ParseError {
        let expected = expected.to_owned();
        let rest = self.rest.trim_start();
        if rest.is_empty() {
            return ParseError::UnexpectedEnd { expected };
        }

        let column = self.text[..self.text.len() - rest.len()].chars().count() + 1;
        ParseError::Unexpected { expected, column, found: rest.chars().take(20).collect() }
    }

    fn peek(&self, mut belongs: impl FnMut(char) -> bool) -> &'a str {
        self.rest.trim_start().split(|char| !belongs(char)).next().unwrap_or_default()
    }
}

pub(super) const fn is_in_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}
