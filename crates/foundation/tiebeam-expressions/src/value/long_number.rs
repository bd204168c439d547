//! Numbers that neither a 64-bit integer nor a double can hold, such as an amount of 20 digits.
//!
//! `serde_json` rounds them while it reads. Its feature `arbitrary_precision` would prevent that, but it changes how all
//! other crates of a program read JSON. So these numbers are cut out of a text before `serde_json` sees it.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::Range;

use serde::{Serialize, Serializer};
use serde_json::Number;
use serde_json::value::RawValue;

/// A number as it was written.
#[derive(Debug)]
pub(super) struct LongNumber {
    text: Box<RawValue>,
    /// The nearest double, with which expressions compute. It is infinite beyond the range of doubles.
    pub(super) nearest: f64,
}

impl LongNumber {
    /// Returns `None` unless `text` is a number of JSON.
    pub(super) fn new(text: &str) -> Option<Self> {
        let nearest = text.parse().ok()?;
        Some(Self { text: RawValue::from_string(text.to_owned()).ok()?, nearest })
    }

    pub(super) fn text(&self) -> &str {
        self.text.get()
    }

    fn significant_digits(&self) -> String {
        let mantissa = self.text().split(['e', 'E']).next().unwrap_or_default();
        let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
        digits.trim_matches('0').to_owned()
    }
}

/// Two ids that differ only in their last digit have the same nearest double.
impl PartialEq for LongNumber {
    fn eq(&self, other: &Self) -> bool {
        if self.nearest.is_normal() {
            self.nearest == other.nearest && self.significant_digits() == other.significant_digits()
        } else {
            self.text() == other.text()
        }
    }
}

impl Serialize for LongNumber {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Only `serde_json` knows raw values.
        if serializer.is_human_readable() {
            self.text.serialize(serializer)
        } else {
            self.nearest.serialize(serializer)
        }
    }
}

/// The long numbers that were cut out of a text.
#[derive(Default)]
pub(super) struct CutNumbers {
    /// Each with its index among all numbers of the text.
    numbers: VecDeque<(usize, LongNumber)>,
    next_index: usize,
}

impl CutNumbers {
    /// Returns `json` with a zero for each long number. Blanks keep the positions that errors name.
    pub(super) fn cut(json: &str) -> (Cow<'_, str>, Self) {
        let mut rest = Cow::Borrowed(json);
        let mut cut = Self::default();
        for (index, range) in number_ranges(json.as_bytes()).enumerate() {
            let text = &json[range.clone()];
            if is_long(text)
                && let Some(number) = LongNumber::new(text)
            {
                cut.numbers.push_back((index, number));
                rest.to_mut().replace_range(range, &("0".to_owned() + &" ".repeat(text.len() - 1)));
            }
        }
        (rest, cut)
    }

    /// Passes the next number of the text. Returns the long number that stood there, if any.
    pub(super) fn pass(&mut self) -> Option<LongNumber> {
        let index = self.next_index;
        self.next_index += 1;
        if self.numbers.front()?.0 != index {
            return None;
        }
        self.numbers.pop_front().map(|(_, number)| number)
    }
}

/// Returns whether `serde_json` might change more than the notation of a number.
fn is_long(text: &str) -> bool {
    let has_few_digits = text.len() <= f64::DIGITS as usize;
    if has_few_digits && (!text.contains(['e', 'E']) || text.parse().is_ok_and(f64::is_normal)) {
        return false;
    }
    !text.parse::<Number>().is_ok_and(|number| number.to_string() == text)
}

/// Finds the numbers outside of strings. If `json` is invalid, some may be no numbers.
fn number_ranges(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let mut is_in_string = false;
        loop {
            match json.get(at)? {
                b'"' => is_in_string = !is_in_string,
                b'\\' => at += 1,
                b'-' | b'0'..=b'9' if !is_in_string => break,
                _ => {}
            }
            at += 1;
        }

        let start = at;
        while matches!(json.get(at), Some(b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')) {
            at += 1;
        }
        Some(start..at)
    })
}
