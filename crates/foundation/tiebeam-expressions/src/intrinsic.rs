//! Intrinsic functions: `States.Format('{} of {}', $.part, $.whole)`.

mod error;
mod functions;

use std::sync::Arc;

pub use self::functions::Function;
pub(crate) use self::functions::{partition, range};
use crate::cursor::{Cursor, SyntaxError};
use crate::limits::{EXPRESSION_BYTES_MAX, INTRINSIC_NESTING_MAX, VALUE_BYTES_MAX};
use crate::path::{Path, PathError, Scope};
use crate::random::Random;
use crate::value::Value;
use crate::work::{STEP_BYTES, Work};

/// An upper bound of the memory that a parsed call takes for each byte of its text, without its paths.
const MEMORY_BYTES_PER_BYTE: usize = 48;

/// A call of an intrinsic function.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    text: Arc<str>,
    function: Function,
    arguments: Vec<Argument>,
}

/// An argument of a function.
#[derive(Clone, Debug, PartialEq)]
pub enum Argument {
    /// The value that a path selects.
    Path(Path),
    /// The result of another function.
    Call(Call),
    /// A number, a boolean or null.
    Literal(Value),
    /// A text in quotes, with its escapes as they were written.
    Text(Arc<str>),
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// An argument's path found nothing.
    #[error("argument {path}: {error}")]
    Path {
        /// The argument as it was written.
        path: String,
        /// Why.
        error: PathError,
    },
    /// The function refuses its arguments.
    #[error("The function '{call}' had the following error: {message}")]
    Refused {
        /// The call as it was written.
        call: String,
        /// What is wrong with the arguments.
        message: String,
    },
}

impl Call {
    /// Whether a text is meant to be a call.
    #[must_use]
    pub fn is_call(text: &str) -> bool {
        text.starts_with("States.")
    }

    /// Parses a call.
    ///
    /// # Errors
    /// If the text isn't a call, the function is unknown, or the number of arguments is wrong.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        Self::parse_counted(text, &mut 0)
    }

    /// Parses a call, and adds the memory that this takes to `bytes`.
    #[doc(hidden)]
    pub fn parse_counted(text: &str, bytes: &mut usize) -> Result<Self, SyntaxError> {
        let mut cursor = Cursor::new(text);
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(cursor.error(format!("call has more than {EXPRESSION_BYTES_MAX} bytes")));
        }
        *bytes += text.len() * MEMORY_BYTES_PER_BYTE;
        let call = parse_call(&mut cursor, 1, bytes)?;
        cursor.skip_whitespace();
        match cursor.peek() {
            None => Ok(call),
            Some(next) => Err(cursor.error(format!("unexpected `{next}` after the call"))),
        }
    }

    /// The call as it was written.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// All paths among the arguments, at any depth.
    pub fn paths(&self) -> Vec<&Path> {
        let paths = self.arguments.iter().flat_map(|argument| match argument {
            Argument::Path(path) => vec![path],
            Argument::Call(call) => call.paths(),
            Argument::Literal(_) | Argument::Text(_) => Vec::new(),
        });
        paths.collect()
    }

    /// Calls the function.
    ///
    /// # Errors
    /// [`CallError`]
    pub fn evaluate(&self, scope: Scope<'_>, random: &mut Random) -> Result<Value, CallError> {
        self.evaluate_counted(scope, random, &mut Work::default())
    }

    /// Calls the function, and adds the work of that to `work`.
    #[doc(hidden)]
    pub fn evaluate_counted(&self, scope: Scope<'_>, random: &mut Random, work: &mut Work) -> Result<Value, CallError> {
        let mut arguments = Vec::with_capacity(self.arguments.len());
        for argument in &self.arguments {
            let value = match argument {
                // `States.Format` reads the escapes of its template itself.
                Argument::Text(template) if self.function == Function::Format && arguments.is_empty() => {
                    Arc::clone(template).into()
                }
                other => other.evaluate(scope, random, work)?,
            };
            work.add(STEP_BYTES + self.function.work(&value)).map_err(|error| self.refused(error.to_string()))?;
            arguments.push(value);
        }

        let result = self.function.call(&arguments, random, work).map_err(|error| self.refused(error.to_string()))?;
        if result.expanded_bytes() > VALUE_BYTES_MAX {
            return Err(self.refused(format!("the result takes more than {VALUE_BYTES_MAX} bytes")));
        }

        work.add(self.text.len() + result.shallow_bytes()).map_err(|error| self.refused(error.to_string()))?;
        Ok(result)
    }

    fn refused(&self, message: String) -> CallError {
        CallError::Refused { call: self.text.to_string(), message }
    }
}

impl Argument {
    fn evaluate(&self, scope: Scope<'_>, random: &mut Random, work: &mut Work) -> Result<Value, CallError> {
        match self {
            Self::Path(path) => {
                path.find_counted(scope, work).map_err(|error| CallError::Path { path: path.text().to_owned(), error })
            }
            Self::Call(call) => call.evaluate_counted(scope, random, work),
            Self::Literal(value) => Ok(work.long_numbers.apply(value.clone())),
            Self::Text(text) => Ok(functions::unescape(text).into()),
        }
    }
}

fn parse_call(cursor: &mut Cursor<'_>, nesting: usize, bytes: &mut usize) -> Result<Call, SyntaxError> {
    if nesting > INTRINSIC_NESTING_MAX {
        return Err(cursor.error(format!("more than {INTRINSIC_NESTING_MAX} nested functions")));
    }

    let start = cursor.offset();
    let name = cursor.take_while(|next| next.is_alphanumeric() || next == '.');
    let Some(function) = Function::named(name) else {
        return Err(cursor.error(format!("`{name}` is not an intrinsic function")));
    };

    cursor.skip_whitespace();
    cursor.expect("(")?;

    let mut arguments = Vec::new();
    loop {
        cursor.skip_whitespace();
        if cursor.eat(")") {
            break;
        }
        if !arguments.is_empty() {
            cursor.expect(",")?;
            cursor.skip_whitespace();
        }
        arguments.push(parse_argument(cursor, nesting, bytes)?);
    }

    let counts = function.argument_counts();
    if !counts.contains(&arguments.len()) {
        let min = counts.start();
        let max = counts.end();
        let wanted = if min == max { min.to_string() } else { format!("{min} to {max}") };
        return Err(cursor.error(format!("{name} takes {wanted} arguments, not {}", arguments.len())));
    }
    if let Some(position) = function.misplaced_text(&arguments) {
        return Err(cursor.error(format!("argument {position} of {name} must be a number or a path")));
    }

    Ok(Call { text: cursor.since(start).into(), function, arguments })
}

fn parse_argument(cursor: &mut Cursor<'_>, nesting: usize, bytes: &mut usize) -> Result<Argument, SyntaxError> {
    match cursor.peek() {
        Some('\'') => parse_text(cursor),
        Some('$') => {
            let text = path_text(cursor);
            let path = Path::parse_counted(text.trim_end(), bytes);
            path.map(Argument::Path).map_err(|error| SyntaxError { at: cursor.error("").at, ..error })
        }
        Some('S') => parse_call(cursor, nesting + 1, bytes).map(Argument::Call),
        _ => {
            let word = cursor.take_while(|next| next.is_alphanumeric() || "+-.".contains(next));
            let literal = Value::parse(word).ok();
            let literal = literal.ok_or_else(|| cursor.error(format!("`{word}` is neither a path nor a value")))?;
            Ok(Argument::Literal(literal))
        }
    }
}

/// Reads a text from its opening quote, and keeps its escapes.
fn parse_text(cursor: &mut Cursor<'_>) -> Result<Argument, SyntaxError> {
    cursor.next();
    let start = cursor.offset();

    loop {
        match cursor.next() {
            None => return Err(cursor.error("text has no closing '")),
            Some('\\') => drop(cursor.next()),
            Some('\'') => {
                let text = cursor.since(start);
                return Ok(Argument::Text(text[..text.len() - 1].into()));
            }
            Some(_) => {}
        }
    }
}

/// A path ends at the comma or parenthesis that isn't within its own brackets or quotes.
fn path_text<'a>(cursor: &mut Cursor<'a>) -> &'a str {
    let mut open = 0_usize;
    let mut quote = None;
    let mut escaped = false;
    cursor.take_while(|next| {
        match (quote, next) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(end), _) if next == end => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(next),
            (None, '(' | '[') => open += 1,
            (None, ')' | ',') if open == 0 => return false,
            (None, ')' | ']') => open = open.saturating_sub(1),
            _ => {}
        }
        true
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Fields;

    fn call(text: &str, input: &str) -> Result<String, String> {
        let input = Value::parse(input).unwrap();
        let nothing = Value::Null;
        let scope = Scope { input: &input, context: &nothing, variables: &Fields::new() };
        let call = Call::parse(text).map_err(|error| error.to_string())?;
        call.evaluate(scope, &mut Random::new([7, 8])).map(|v| v.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn functions_return_what_the_specification_says() {
        let input = r#"{"a":[1,2,2,3],"s":"x","o":{"b":{"c":1}}}"#;
        for (text, expected) in [
            (r"States.Format('\{{}\} \'{}\'', $.s, $.o)", r#""{x} '{b={c=1}}'""#),
            ("States.ArrayUnique($.a)", "[1,2,3]"),
            ("States.ArrayGetItem($.a, 3)", "3"),
            ("States.ArrayRange(1, 9, 3)", "[1,4,7]"),
            ("States.ArrayRange(3, 1, -1)", "[3,2,1]"),
            ("States.MathAdd(-1.5, 0)", "-1"),
            ("States.JsonMerge($.o, States.StringToJson('{\"d\":2}'), false)", r#"{"b":{"c":1},"d":2}"#),
            ("States.ArrayLength($.a[?(@ == 2)])", "2"),
            ("States.Base64Decode('aGk=')", r#""hi""#),
        ] {
            assert_eq!(call(text, input).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_random_number_or_id_depends_on_the_seed_alone() {
        for text in ["States.UUID()", "States.MathRandom(1, 1000000)"] {
            assert_eq!(call(text, "{}").unwrap(), call(text, "{}").unwrap());
        }
    }

    #[test]
    fn large_results_and_nestings_are_refused() {
        for text in ["States.ArrayRange(0, 9999999999, 1)", "States.ArrayRange(1, 5, 0)", "States.ArrayPartition($, 2)"]
        {
            assert!(call(text, "1").unwrap_err().contains("had the following error"), "{text}");
        }
        let nested = format!("{}1{}", "States.Array(".repeat(1_000), ")".repeat(1_000));
        assert!(call(&nested, "1").unwrap_err().contains("nested functions"));
    }
}
