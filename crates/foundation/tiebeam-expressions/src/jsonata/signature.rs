//! Signatures of functions. For instance, `<s-nn?:s>` takes a string, by default the context, a number and an optional
//! number, and returns a string.

use std::sync::Arc;

use regex_lite::RegexBuilder;

use super::error::Error;
use crate::regex::{COMPILED_BYTES_MAX, SizedRegex};

#[derive(Debug)]
pub(super) struct Signature {
    pub(super) parameters: Vec<Parameter>,
    /// Matches the letters of all arguments, with a group for each parameter.
    pub(super) regex: SizedRegex,
}

#[derive(Debug, Default)]
pub(super) struct Parameter {
    pub(super) regex: String,
    pub(super) letter: char,
    /// The letters that the context may have, if it stands for a missing argument.
    pub(super) context: Option<String>,
    /// The letters of an array's items.
    pub(super) items: Option<String>,
}

impl Signature {
    /// Reads a signature with its angle brackets; what follows a colon, the result, isn't checked.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let mut parameters: Vec<Parameter> = Vec::new();
        let mut rest = text.chars().skip(1).peekable();
        while let Some(letter) = rest.next() {
            let regex = match letter {
                ':' | '>' => break,
                's' | 'n' | 'b' | 'l' | 'o' => format!("[{letter}m]"),
                'a' | 'x' => "[asnblfom]".to_owned(),
                'f' => "f".to_owned(),
                'j' => "[asnblom]".to_owned(),
                '(' => {
                    let choice = enclosed(&mut rest, '(', ')');
                    if choice.contains('<') {
                        let message = "Choice groups containing parameterized types are not supported";
                        return Err(Error::new("S0402", message));
                    }
                    format!("[{}m]", choice.replace(|letter: char| !letter.is_ascii_alphabetic(), ""))
                }
                '-' | '?' | '+' | '<' => {
                    let Some(last) = parameters.last_mut() else { continue };
                    match letter {
                        // Each one copies the pattern so far.
                        '-' if last.context.is_some() => {}
                        '-' => {
                            last.context = Some(last.regex.clone());
                            last.regex.push('?');
                        }
                        '<' if matches!(last.letter, 'a' | 'f') => last.items = Some(enclosed(&mut rest, '<', '>')),
                        '<' => {
                            let message = "Type parameters can only be applied to functions and arrays";
                            return Err(Error::new("S0401", message));
                        }
                        _ => last.regex.push(letter),
                    }
                    continue;
                }
                _ => continue,
            };

            parameters.push(Parameter { regex, letter, ..Parameter::default() });
        }

        let regex: String = parameters.iter().map(|parameter| format!("({})", parameter.regex)).collect();
        let regex = SizedRegex::new(&mut RegexBuilder::new(&format!("^{regex}$")), COMPILED_BYTES_MAX);
        let regex = regex.map_err(|error| Error::new("S0401", format!("signature {text}: {error}")))?;
        Ok(Self { parameters, regex })
    }

    pub(super) fn parse_shared(text: &str) -> Option<Arc<Self>> {
        Self::parse(text).ok().map(Arc::new)
    }
}

/// Reads to the bracket that closes the one already read.
fn enclosed(rest: &mut impl Iterator<Item = char>, open: char, close: char) -> String {
    let mut depth = 1;
    let inner = rest.take_while(|next| {
        depth += i32::from(*next == open) - i32::from(*next == close);
        depth > 0
    });
    inner.collect()
}
