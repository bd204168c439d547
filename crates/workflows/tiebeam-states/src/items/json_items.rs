//! Finds the items in a JSON file that arrives in pages. It follows only brackets and strings; each item is parsed on
//! its own.

use super::error::ReadError;
use super::{Item, pointer_steps};
use crate::definition::ReaderConfig;
use crate::encoding::encoded_struct;
use crate::value::Value;

#[derive(Clone, Debug, Default)]
pub(super) struct JsonItems {
    /// The number of open arrays and objects, and of those among them that lead to the items or hold them.
    depth: usize,
    matched: usize,
    /// Whether the innermost of the latter is an object, and the index of its current member.
    is_object: bool,
    index: usize,
    is_in_string: bool,
    is_escaped: bool,
    is_past_items: bool,
}

encoded_struct!(JsonItems: depth, matched, is_object, index, is_in_string, is_escaped, is_past_items);

impl JsonItems {
    /// Returns the items that end in `text`. `member` keeps the text of the current member from page to page.
    pub(super) fn read(
        &mut self,
        text: &str,
        member: &mut String,
        config: &ReaderConfig,
    ) -> Result<Vec<Item>, ReadError> {
        let steps = pointer_steps(config);
        let mut items = Vec::new();

        for character in text.chars() {
            let is_direct = self.depth == self.matched;
            let is_among_items = self.matched > steps.len();
            if self.is_past_items && self.depth == 0 && !character.is_whitespace() {
                return Err(ReadError::SeveralValues);
            }

            match self.follow(character).filter(|_| is_direct) {
                _ if self.is_past_items => {}
                Some('[' | '{') if !is_among_items && self.is_on_path(member, &steps) => {
                    self.matched += 1;
                    self.is_object = character == '{';
                    self.index = 0;
                    member.clear();
                    if self.is_object && config.items_pointer.is_none() {
                        return Err(ReadError::NotIterable);
                    }
                }
                Some(',' | ']' | '}') if self.matched > 0 => {
                    self.is_past_items = character != ',';
                    if self.is_past_items && !is_among_items {
                        return Err(ReadError::MissingStep { step: steps[self.matched - 1].clone() });
                    }

                    let is_empty = self.is_past_items && self.index == 0 && member.trim().is_empty();
                    if is_among_items && !is_empty {
                        items.push(self.parse(member)?);
                    }
                    self.index += 1;
                    member.clear();
                }
                _ if is_direct || is_among_items => member.push(character),
                _ => {}
            }
        }
        Ok(items)
    }

    /// Checks that the file is complete.
    pub(super) fn finish(&self, member: &str) -> Result<(), ReadError> {
        match Value::parse(member) {
            _ if self.is_past_items && self.depth == 0 => Ok(()),
            _ if self.matched > 0 => Err(ReadError::EndsEarly),
            Ok(_) => Err(ReadError::NotIterable),
            Err(error) => Err(ReadError::NotJson(error)),
        }
    }

    /// Tracks strings and brackets. Returns the character unless it is within a string.
    const fn follow(&mut self, character: char) -> Option<char> {
        match character {
            _ if self.is_escaped => self.is_escaped = false,
            '"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = character == '\\',
            '[' | '{' => self.depth += 1,
            ']' | '}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        if self.is_in_string { None } else { Some(character) }
    }

    /// Returns whether the pointer leads into the array or object that follows `before`.
    fn is_on_path(&self, before: &str, steps: &[String]) -> bool {
        let Some(step) = self.matched.checked_sub(1).map(|at| &steps[at]) else { return before.trim().is_empty() };
        if !self.is_object {
            return step.parse() == Ok(self.index);
        }
        Value::parse(before.trim_end().trim_end_matches(':')).is_ok_and(|key| key.as_str() == Some(step.as_str()))
    }

    fn parse(&self, member: &str) -> Result<Item, ReadError> {
        let number = self.index + 1;
        let invalid = |error: serde_json::Error| ReadError::ItemNotJson { number, error };
        if !self.is_object {
            return Ok((None, Value::parse(member).map_err(invalid)?));
        }
        let object = Value::parse(&format!("{{{member}}}")).map_err(invalid)?;
        let field = object.as_object().and_then(|fields| fields.first());
        let (key, item) = field.ok_or(ReadError::EmptyItem { number })?;
        Ok((Some(key.clone()), item.clone()))
    }
}
