//! The function `$eval`, which evaluates a text as an expression.

use std::sync::{Arc, LazyLock};

use super::data::Data;
use super::error::Error;
use super::evaluator::{Evaluator, FrameId};
use super::resolve::{Resolved, resolve};
use super::signature::Signature;
use super::syntax;
use crate::value::FIELD_BYTES;

/// Maximum number of levels of a text. It is parsed in the middle of an evaluation, where less stack is left.
const TEXT_NESTING_MAX: usize = 30;

/// The levels of an evaluation that take as much stack as the parser does for the deepest text.
const PARSER_LEVELS: usize = 175;

/// The steps for each byte of a text that may have a regular expression, which can be slow to compile and yet small.
const PATTERN_BYTE_STEPS: usize = 4;

static SIGNATURE: LazyLock<Option<Arc<Signature>>> = LazyLock::new(|| Signature::parse_shared("<sx?:x>"));

impl Evaluator<'_> {
    /// Evaluates the first argument. Its context is the second argument, or else `input`. `input` and `frame` are those
    /// of the place where `$eval` is named.
    pub(super) fn eval(&mut self, mut arguments: Vec<Data>, input: &Data, frame: FrameId) -> Result<Data, Error> {
        if let Some(signature) = &*SIGNATURE {
            arguments = self.fit(signature, arguments, input, "eval")?;
        }
        let Some(text) = arguments.first().and_then(Data::as_text) else { return Ok(Data::Undefined) };
        let tree = self.parse(text)?;
        self.labels.to_mut().extend(tree.labels);
        let input = match arguments.pop() {
            None | Some(Data::Undefined) => self.copy(input)?,
            Some(value @ (Data::Json(_) | Data::Constructed(_))) => {
                value.into_json()?.map_or(Data::Undefined, Data::input)
            }
            Some(other) => other,
        };
        self.descend(0)?;
        let result = self.evaluate(&tree.root, &input, frame);
        self.ascend();
        result.map_err(|error| call_error("D3121", "Dynamic error evaluating the expression passed to", error))
    }

    fn parse(&mut self, text: &str) -> Result<Resolved, Error> {
        self.check_depth(PARSER_LEVELS).map_err(|error| Error::new("U1001", format!("$eval: {}", error.message)))?;
        self.count_steps(text.len() * if text.contains('/') { PATTERN_BYTE_STEPS } else { 1 })?;
        let mut bytes = self.labels.len() * FIELD_BYTES;
        let tree = syntax::parse(text, TEXT_NESTING_MAX, &mut bytes).and_then(|term| resolve(term, self.labels.len()));
        self.count_bytes(bytes)?;
        tree.map_err(|error| call_error("D3120", "Syntax error in expression passed to", error))
    }
}

/// Returns the error of the call for an `error` of its text. The limits are those of the whole evaluation, and
/// the error of an inner `$eval` is quoted already.
fn call_error(code: &'static str, what: &str, error: Error) -> Error {
    match error.code {
        "U1001" | "D3120" | "D3121" => Error { at: None, ..error },
        _ => Error::new(code, format!("{what} function eval: {:?}", error.message)),
    }
}
