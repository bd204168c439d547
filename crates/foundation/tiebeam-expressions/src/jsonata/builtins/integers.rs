//! Integers by picture: `#,##0`, `I` for roman numerals, `w` for words.

use super::arguments::Arguments;
use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::limits::JSONATA_PICTURE_BYTES_MAX;
use crate::value::whole;

const CARDINALS: [&str; 20] = [
    "Zero",
    "One",
    "Two",
    "Three",
    "Four",
    "Five",
    "Six",
    "Seven",
    "Eight",
    "Nine",
    "Ten",
    "Eleven",
    "Twelve",
    "Thirteen",
    "Fourteen",
    "Fifteen",
    "Sixteen",
    "Seventeen",
    "Eighteen",
    "Nineteen",
];
const ORDINALS: [&str; 20] = [
    "Zeroth",
    "First",
    "Second",
    "Third",
    "Fourth",
    "Fifth",
    "Sixth",
    "Seventh",
    "Eighth",
    "Ninth",
    "Tenth",
    "Eleventh",
    "Twelfth",
    "Thirteenth",
    "Fourteenth",
    "Fifteenth",
    "Sixteenth",
    "Seventeenth",
    "Eighteenth",
    "Nineteenth",
];
const DECADES: [&str; 8] = ["Twenty", "Thirty", "Forty", "Fifty", "Sixty", "Seventy", "Eighty", "Ninety"];
const MAGNITUDES: [&str; 4] = ["Thousand", "Million", "Billion", "Trillion"];
const ROMAN: [(u64, &str); 13] = [
    (1000, "m"),
    (900, "cm"),
    (500, "d"),
    (400, "cd"),
    (100, "c"),
    (90, "xc"),
    (50, "l"),
    (40, "xl"),
    (10, "x"),
    (9, "ix"),
    (5, "v"),
    (4, "iv"),
    (1, "i"),
];
/// The zeros of all decimal digits of Unicode that pictures can be written in.
const ZEROS: [u32; 37] = [
    0x30, 0x0660, 0x06F0, 0x07C0, 0x0966, 0x09E6, 0x0A66, 0x0AE6, 0x0B66, 0x0BE6, 0x0C66, 0x0CE6, 0x0D66, 0x0DE6,
    0x0E50, 0x0ED0, 0x0F20, 0x1040, 0x1090, 0x17E0, 0x1810, 0x1946, 0x19D0, 0x1A80, 0x1A90, 0x1B50, 0x1BB0, 0x1C40,
    0x1C50, 0xA620, 0xA8D0, 0xA900, 0xA9D0, 0xA9F0, 0xAA50, 0xABF0, 0xFF10,
];
/// The largest number that is written in roman numerals, whose length grows with the number.
const ROMAN_MAX: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Case {
    Upper,
    Lower,
    Title,
}

impl Case {
    pub(super) fn apply(self, text: &str) -> String {
        match self {
            Self::Upper => text.to_uppercase(),
            Self::Lower => text.to_lowercase(),
            Self::Title => text.to_owned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Form {
    Letters,
    Roman,
    Words,
    Decimal,
}

/// How an integer is written.
#[derive(Clone, Debug)]
pub(super) struct IntegerPicture {
    pub(super) form: Form,
    pub(super) case: Case,
    pub(super) ordinal: bool,
    zero: u32,
    pub(super) digits_min: usize,
    pub(super) digits_optional: usize,
    /// Separators by the number of digits after them.
    separators: Vec<(usize, char)>,
    /// The distance of separators that repeat forever.
    repeat: usize,
}

impl IntegerPicture {
    pub(super) fn parse(picture: &str) -> Result<Self, Error> {
        check_length(picture)?;
        let (primary, modifier) = picture.rsplit_once(';').unwrap_or((picture, ""));
        let ordinal = modifier.starts_with('o');
        let (form, case) = match primary {
            "A" => (Form::Letters, Case::Upper),
            "a" => (Form::Letters, Case::Lower),
            "I" => (Form::Roman, Case::Upper),
            "i" => (Form::Roman, Case::Lower),
            "W" => (Form::Words, Case::Upper),
            "Ww" => (Form::Words, Case::Title),
            "w" => (Form::Words, Case::Lower),
            _ => (Form::Decimal, Case::Lower),
        };

        let mut parsed = Self {
            form,
            case,
            ordinal,
            zero: ZEROS[0],
            digits_min: 0,
            digits_optional: 0,
            separators: Vec::new(),
            repeat: 0,
        };
        if parsed.form != Form::Decimal {
            return Ok(parsed);
        }

        let mut zero = None;
        for next in primary.chars().rev() {
            let code = u32::from(next);
            if let Some(found) = ZEROS.into_iter().find(|zero| (*zero..*zero + 10).contains(&code)) {
                if *zero.get_or_insert(found) != found {
                    let message = "In a decimal digit pattern, all digits must be from the same decimal group";
                    return Err(Error::new("D3131", message));
                }
                parsed.digits_min += 1;
            } else if next == '#' {
                parsed.digits_optional += 1;
            } else {
                parsed.separators.push((parsed.digits_min + parsed.digits_optional, next));
            }
        }

        let Some(zero) = zero else {
            let message = "Formatting or parsing an integer as a sequence starting with";
            return Err(Error::new("D3130", format!("{message} {primary:?} is not supported by this implementation")));
        };
        parsed.zero = zero;

        let alike = parsed.separators.windows(2).all(|pair| pair[0].1 == pair[1].1);
        let positions: Vec<usize> = parsed.separators.iter().map(|(position, _)| *position).collect();
        parsed.repeat = if alike { repeating(&positions) } else { 0 };
        Ok(parsed)
    }

    pub(super) const fn repeats(&self) -> bool {
        self.repeat > 0
    }

    /// The character that separates groups of digits, if it repeats.
    pub(super) fn separator(&self) -> Option<char> {
        if self.repeats() { self.separators.first().map(|(_, separator)| *separator) } else { None }
    }

    pub(super) fn format(&self, number: i64) -> Result<String, Error> {
        let value = number.unsigned_abs();
        let text = match self.form {
            Form::Letters => self.case.apply(&letters(value)),
            Form::Roman if value > ROMAN_MAX => {
                return Err(Error::new("D3130", format!("Roman numerals end at {ROMAN_MAX}")));
            }
            Form::Roman => self.case.apply(&roman(value)),
            Form::Words => self.case.apply(&words(value, self.ordinal)),
            Form::Decimal => self.decimal(value),
        };
        Ok(if number < 0 { format!("-{text}") } else { text })
    }

    fn decimal(&self, value: u64) -> String {
        let digits = format!("{value:0>width$}", width = self.digits_min);
        let count = digits.len();
        let mut text = String::new();
        for (at, digit) in digits.chars().enumerate() {
            let after = count - at;
            let separator = match self.repeat {
                0 => self.separators.iter().find(|(position, _)| *position == after),
                repeat if after.is_multiple_of(repeat) => self.separators.first(),
                _ => None,
            };
            if at > 0
                && let Some((_, separator)) = separator
            {
                text.push(*separator);
            }
            text.extend(char::from_u32(u32::from(digit) - 0x30 + self.zero));
        }

        if self.ordinal {
            text.push_str(match (value % 10, value / 10 % 10) {
                (1, tens) if tens != 1 => "st",
                (2, tens) if tens != 1 => "nd",
                (3, tens) if tens != 1 => "rd",
                _ => "th",
            });
        }
        text
    }

    /// Reads what [`format`](Self::format) writes.
    pub(super) fn read(&self, text: &str) -> Option<i64> {
        match self.form {
            Form::Letters => text.chars().try_fold(0_i64, |number, next| {
                let letter = next.to_digit(36).filter(|digit| *digit >= 10)? - 9;
                number.checked_mul(26)?.checked_add(letter.into())
            }),
            Form::Roman => read_roman(&text.to_lowercase()),
            Form::Words => read_words(&text.to_lowercase()).and_then(whole),
            Form::Decimal => {
                let text = if self.ordinal { text.get(..text.len().checked_sub(2)?)? } else { text };
                let digits =
                    text.chars().filter(|next| !self.separators.iter().any(|(_, separator)| separator == next));
                let plain = digits.map(|next| char::from_u32(u32::from(next).checked_sub(self.zero)? + 0x30));
                plain.collect::<Option<String>>()?.parse().ok()
            }
        }
    }
}

/// Refuses a picture of a number that is longer than [`JSONATA_PICTURE_BYTES_MAX`].
pub(super) fn check_length(picture: &str) -> Result<(), Error> {
    if picture.len() > JSONATA_PICTURE_BYTES_MAX {
        return Err(Error::new("U1001", format!("The picture has more than {JSONATA_PICTURE_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Counts the work of a picture: each digit is compared with all separators, and a marker of a date writes up to some
/// hundred bytes.
pub(super) fn count_picture(evaluator: &mut Evaluator<'_>, picture: &str) -> Result<(), Error> {
    evaluator.count_work(picture.len() * picture.len().clamp(128, JSONATA_PICTURE_BYTES_MAX))
}

/// Returns the interval at which the separator positions repeat, or 0 if they are irregular.
pub(super) fn repeating(positions: &[usize]) -> usize {
    const fn divisor(a: usize, b: usize) -> usize {
        if b == 0 { a } else { divisor(b, a % b) }
    }
    let factor = positions.iter().copied().fold(0, divisor);
    if factor > 0 && (1..=positions.len()).all(|index| positions.contains(&(index * factor))) { factor } else { 0 }
}

fn letters(mut value: u64) -> String {
    let mut letters = Vec::new();
    while value > 0 {
        letters.push(char::from(b'a' + u8::try_from((value - 1) % 26).unwrap_or(0)));
        value = (value - 1) / 26;
    }
    letters.into_iter().rev().collect()
}

fn roman(mut value: u64) -> String {
    let mut text = String::new();
    for (number, numeral) in ROMAN {
        while value >= number {
            text.push_str(numeral);
            value -= number;
        }
    }
    text
}

fn read_roman(text: &str) -> Option<i64> {
    let mut number = 0;
    let mut largest = 1;
    for next in text.chars().rev() {
        let (value, _) = ROMAN.into_iter().find(|(_, numeral)| numeral.len() == 1 && numeral.starts_with(next))?;
        let value = i64::try_from(value).ok()?;
        if value < largest {
            number -= value;
        } else {
            largest = value;
            number += value;
        }
    }
    Some(number)
}

/// Writes a number in words, such as `One Hundred and Twenty-Third`.
fn words(value: u64, ordinal: bool) -> String {
    if value < 20 {
        let words = if ordinal { ORDINALS } else { CARDINALS };
        return words[usize::try_from(value).unwrap_or(0)].to_owned();
    }

    if value < 100 {
        let decade = DECADES[usize::try_from(value / 10 - 2).unwrap_or(0)];
        return match (value % 10, ordinal) {
            (0, false) => decade.to_owned(),
            (0, true) => format!("{}ieth", &decade[..decade.len() - 1]),
            (ones, _) => format!("{decade}-{}", words(ones, ordinal)),
        };
    }

    let (unit, name) = if value < 1000 {
        (100, "Hundred")
    } else {
        let magnitude = (usize::try_from(value.ilog10()).unwrap_or(0) / 3).min(MAGNITUDES.len());
        (1000_u64.pow(u32::try_from(magnitude).unwrap_or(1)), MAGNITUDES[magnitude - 1])
    };

    let count = words(value / unit, false);
    match value % unit {
        0 => format!("{count} {name}{}", if ordinal { "th" } else { "" }),
        rest => {
            let joint = if rest < 100 { " and " } else { ", " };
            format!("{count} {name}{joint}{}", words(rest, ordinal))
        }
    }
}

/// Writes a number of any size in words, by trillions.
fn large_words(value: f64, ordinal: bool) -> String {
    const TRILLION: f64 = 1e12;
    if let Some(small) = whole(value) {
        return words(small.unsigned_abs(), ordinal);
    }
    // The digits below the trillions of such a number are lost to rounding.
    format!("{} Trillion{}", large_words((value / TRILLION).round(), false), if ordinal { "th" } else { "" })
}

/// All words that numbers are made of, longer ones before those that they begin with.
pub(super) fn all_words() -> Vec<String> {
    let plain = CARDINALS.into_iter().chain(ORDINALS).chain(DECADES).chain(MAGNITUDES).chain(["Hundred", "and"]);
    let ieth = DECADES.into_iter().map(|decade| format!("{}ieth", &decade[..decade.len() - 1]));
    let th = MAGNITUDES.into_iter().chain(["Hundred"]).map(|word| format!("{word}th"));
    let mut words: Vec<String> = plain.map(str::to_owned).chain(ieth).chain(th).collect();
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    words
}

/// Computes with floating point, as all numbers of JSONata do.
fn read_words(text: &str) -> Option<f64> {
    let mut segments = vec![0.0];
    for word in text.split([' ', ',', '-']).filter(|word| !word.is_empty() && *word != "and") {
        let value = word_value(word)?;
        let top = segments.pop()?;
        if value >= 100.0 {
            segments.push(top * value);
        } else if top >= 1000.0 {
            segments.extend([top, value]);
        } else {
            segments.push(top + value);
        }
    }

    Some(segments.into_iter().sum::<f64>()).filter(|sum| sum.is_finite())
}

/// Returns the number that one word stands for, as a cardinal or an ordinal.
fn word_value(word: &str) -> Option<f64> {
    let position = |words: &[&str]| words.iter().position(|known| known.eq_ignore_ascii_case(word));
    if let Some(at) = position(&CARDINALS).or_else(|| position(&ORDINALS)) {
        return u32::try_from(at).ok().map(f64::from);
    }

    let plain = word.strip_suffix("th").unwrap_or(word);
    let plain = plain.strip_suffix("ie").map_or_else(|| plain.to_owned(), |stem| format!("{stem}y"));
    let position = |words: &[&str]| words.iter().position(|known| known.eq_ignore_ascii_case(&plain));

    if let Some(at) = position(&DECADES) {
        return u32::try_from((at + 2) * 10).ok().map(f64::from);
    }
    if plain == "hundred" {
        return Some(100.0);
    }
    position(&MAGNITUDES).map(|at| [1e3, 1e6, 1e9, 1e12][at])
}

pub(super) fn format_integer(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(number), Some(picture)) = (arguments.number(), arguments.text()) else { return Ok(Data::Undefined) };
    count_picture(evaluator, &picture)?;
    let picture = IntegerPicture::parse(&picture)?;
    match whole(number.floor()) {
        Some(number) => picture.format(number).map(Data::from),
        None if picture.form == Form::Words => {
            let words = picture.case.apply(&large_words(number.abs(), picture.ordinal));
            Ok(format!("{}{words}", if number < 0.0 { "-" } else { "" }).into())
        }
        None => Err(Error::new("D1001", "Number out of range")),
    }
}

pub(super) fn parse_integer(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(text), Some(picture)) = (arguments.text(), arguments.text()) else { return Ok(Data::Undefined) };
    count_picture(evaluator, &picture)?;
    evaluator.count_work(text.len().saturating_mul(picture.len().max(64)))?;
    let picture = IntegerPicture::parse(&picture)?;
    let large = || read_words(&text.to_lowercase()).filter(|_| picture.form == Form::Words).map(Data::from);
    Ok(picture.read(&text).map(Data::from).or_else(large).unwrap_or_default())
}
