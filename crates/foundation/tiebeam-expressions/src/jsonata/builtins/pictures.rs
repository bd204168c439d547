//! Numbers by picture, as XPath's `format-number` writes them: `#,##0.00`.

use std::sync::Arc;

use super::arguments::Arguments;
use super::integers::{check_length, count_picture, repeating};
use super::numbers::rounded;
use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::value::{Fields, Value};

/// Maximum number of digits after the point.
const FRACTION_MAX: usize = 100;

/// The characters that mean something in a picture.
struct Symbols {
    decimal: char,
    grouping: char,
    exponent: char,
    minus: String,
    percent: char,
    per_mille: char,
    zero: char,
    digit: char,
    pattern: char,
}

impl Symbols {
    fn new(options: Option<&Fields>) -> Self {
        let text = |name: &str| options.and_then(|options| options.get(name)).and_then(Value::as_str);
        let symbol = |name: &str, default: char| text(name).and_then(|text| text.chars().next()).unwrap_or(default);
        Self {
            decimal: symbol("decimal-separator", '.'),
            grouping: symbol("grouping-separator", ','),
            exponent: symbol("exponent-separator", 'e'),
            minus: text("minus-sign").unwrap_or("-").to_owned(),
            percent: symbol("percent", '%'),
            per_mille: symbol("per-mille", '\u{2030}'),
            zero: symbol("zero-digit", '0'),
            digit: symbol("digit", '#'),
            pattern: symbol("pattern-separator", ';'),
        }
    }

    fn is_digit(&self, next: char) -> bool {
        u32::from(next).checked_sub(u32::from(self.zero)).is_some_and(|value| value < 10)
    }

    fn is_active(&self, next: char) -> bool {
        self.is_digit(next) || [self.decimal, self.exponent, self.grouping, self.digit, self.pattern].contains(&next)
    }

    /// Converts the ASCII digits of `text` to the digit family of the picture.
    fn digits(&self, text: &str) -> String {
        let own = |next: char| match next.to_digit(10) {
            Some(value) => char::from_u32(u32::from(self.zero) + value).unwrap_or(next),
            None => next,
        };
        text.chars().map(own).collect()
    }
}

/// A parsed sub-picture, for numbers of one sign.
struct Picture {
    prefix: String,
    suffix: String,
    scale: f64,
    has_point: bool,
    integer_min: usize,
    fraction_min: usize,
    fraction_max: usize,
    /// Digits of the exponent; none if there is no exponent.
    exponent_min: Option<usize>,
    /// Digits before the point that the picture demands, by which the exponent is chosen.
    scaling: i32,
    integer_groups: Vec<usize>,
    fraction_groups: Vec<usize>,
}

impl Picture {
    fn parse(text: &str, symbols: &Symbols) -> Result<Self, Error> {
        let chars: Vec<char> = text.chars().collect();
        let counts = |next: char| symbols.is_active(next) && next != symbols.exponent;
        let start = chars.iter().position(|next| counts(*next)).unwrap_or(chars.len());
        let end = chars.iter().rposition(|next| counts(*next)).map_or(start, |last| last + 1);
        let active = &chars[start..end];

        let (mantissa, exponent) = match active.iter().position(|next| *next == symbols.exponent) {
            Some(at) => (&active[..at], Some(&active[at + 1..])),
            None => (active, None),
        };
        let (integer, fraction) = match mantissa.iter().position(|next| *next == symbols.decimal) {
            Some(at) => (&mantissa[..at], &mantissa[at + 1..]),
            None => (mantissa, &[][..]),
        };
        validate(&chars, active, integer, fraction, exponent, symbols)?;

        let digits = |part: &[char]| part.iter().filter(|next| symbols.is_digit(**next)).count();
        let places =
            |part: &[char]| part.iter().filter(|next| symbols.is_digit(**next) || **next == symbols.digit).count();
        let groups = |part: &[char], count: &dyn Fn(usize) -> usize| {
            let found = part.iter().enumerate().filter(|(_, next)| **next == symbols.grouping);
            found.map(|(at, _)| count(at)).collect::<Vec<_>>()
        };
        let has = |symbol: char| chars.contains(&symbol);

        let scaling = digits(integer);
        let mut integer_min = scaling;
        let mut fraction_min = digits(fraction);
        let mut fraction_max = places(fraction);
        if integer_min == 0 && fraction_max == 0 {
            if exponent.is_some() {
                fraction_min = 1;
                fraction_max = 1;
            } else {
                integer_min = 1;
            }
        }
        if exponent.is_some() && integer_min == 0 && integer.contains(&symbols.digit) {
            integer_min = 1;
        }
        if integer_min == 0 && fraction_min == 0 {
            fraction_min = 1;
        }

        Ok(Self {
            prefix: chars[..start].iter().collect(),
            suffix: chars[end..].iter().collect(),
            scale: if has(symbols.percent) {
                100.0
            } else if has(symbols.per_mille) {
                1000.0
            } else {
                1.0
            },
            has_point: has(symbols.decimal),
            integer_min,
            fraction_min,
            fraction_max: fraction_max.min(FRACTION_MAX),
            exponent_min: exponent.map(digits),
            scaling: i32::try_from(scaling).unwrap_or(i32::MAX),
            integer_groups: groups(integer, &|at| places(&integer[at..])),
            fraction_groups: groups(fraction, &|at| places(&fraction[..at])),
        })
    }

    fn format(&self, number: f64, symbols: &Symbols) -> String {
        let mut mantissa = number.abs() * self.scale;
        let mut exponent = 0_i32;
        if self.exponent_min.is_some() && mantissa > 0.0 {
            let most = 10_f64.powi(self.scaling);
            let least = 10_f64.powi(self.scaling - 1);
            while mantissa < least {
                mantissa *= 10.0;
                exponent -= 1;
            }
            while mantissa > most {
                mantissa /= 10.0;
                exponent += 1;
            }
        }

        let places = i64::try_from(self.fraction_max).unwrap_or(0);
        let text = format!("{:.*}", self.fraction_max, rounded(mantissa, places));
        let (integer, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let integer = format!("{:0>width$}", integer.trim_start_matches('0'), width = self.integer_min);
        let fraction = format!("{:0<width$}", fraction.trim_end_matches('0'), width = self.fraction_min);

        let mut result = self.prefix.clone();
        let count = integer.len();
        let repeat = repeating(&self.integer_groups);
        for (at, digit) in integer.chars().enumerate() {
            let after = count - at;
            let groups = if repeat > 0 { after.is_multiple_of(repeat) } else { self.integer_groups.contains(&after) };
            if at > 0 && groups {
                result.push(symbols.grouping);
            }
            result.push_str(&symbols.digits(&digit.to_string()));
        }

        if self.has_point && !fraction.is_empty() {
            result.push(symbols.decimal);
            for (at, digit) in fraction.chars().enumerate() {
                if at > 0 && self.fraction_groups.contains(&at) {
                    result.push(symbols.grouping);
                }
                result.push_str(&symbols.digits(&digit.to_string()));
            }
        }

        if let Some(digits) = self.exponent_min {
            result.push(symbols.exponent);
            if exponent < 0 {
                result.push_str(&symbols.minus);
            }
            result.push_str(&symbols.digits(&format!("{:0>digits$}", exponent.unsigned_abs())));
        }

        result.push_str(&self.suffix);
        result
    }
}

/// Whether a rule is violated, its error code and its message.
type Rule = (bool, &'static str, &'static str);

fn validate(
    chars: &[char],
    active: &[char],
    integer: &[char],
    fraction: &[char],
    exponent: Option<&[char]>,
    symbols: &Symbols,
) -> Result<(), Error> {
    let rules = symbol_rules(chars, symbols).into_iter().chain(part_rules(active, integer, fraction, symbols));
    let rules = rules.chain(separator_rules(chars, integer, symbols)).chain(digit_rules(integer, fraction, symbols));
    let rules = rules.chain(exponent_rules(chars, exponent, symbols));
    // Where several rules are broken, the last one is reported, as by the reference implementation.
    match rules.rev().find(|(broken, ..)| *broken) {
        Some((_, code, rule)) => Err(Error::new(code, format!("The sub-picture {rule}"))),
        None => Ok(()),
    }
}

fn count(chars: &[char], symbol: char) -> usize {
    chars.iter().filter(|next| **next == symbol).count()
}

fn symbol_rules(chars: &[char], symbols: &Symbols) -> [Rule; 4] {
    let count = |symbol: char| count(chars, symbol);
    let both = count(symbols.percent) > 0 && count(symbols.per_mille) > 0;
    let more = |symbol: char, code, rule| (count(symbol) > 1, code, rule);
    [
        more(symbols.decimal, "D3081", "must not contain more than one instance of the 'decimal-separator' character"),
        more(symbols.percent, "D3082", "must not contain more than one instance of the 'percent' character"),
        more(symbols.per_mille, "D3083", "must not contain more than one instance of the 'per-mille' character"),
        (both, "D3084", "must not contain both a 'percent' and a 'per-mille' character"),
    ]
}

fn part_rules(active: &[char], integer: &[char], fraction: &[char], symbols: &Symbols) -> [Rule; 2] {
    let digits = integer.iter().chain(fraction).any(|next| symbols.is_digit(*next) || *next == symbols.digit);
    let passive = active.iter().any(|next| !symbols.is_active(*next));
    let rule = "must not contain a passive character that is preceded by an active character and that is followed by \
                another active character";
    [(!digits, "D3085", "must contain at least one digit in its mantissa"), (passive, "D3086", rule)]
}

fn separator_rules(chars: &[char], integer: &[char], symbols: &Symbols) -> [Rule; 3] {
    let point = chars.iter().position(|next| *next == symbols.decimal);
    let grouping = |at: Option<usize>| at.and_then(|at| chars.get(at)) == Some(&symbols.grouping);
    let beside = point.is_some_and(|at| grouping(at.checked_sub(1)) || grouping(Some(at + 1)));
    let last = point.is_none() && integer.last() == Some(&symbols.grouping);
    let adjacent = chars.windows(2).any(|pair| pair == [symbols.grouping; 2]);
    let rule =
        "must not contain a 'grouping-separator' character that appears adjacent to a 'decimal-separator' character";
    [
        (beside, "D3087", rule),
        (last, "D3088", "must not contain a 'grouping-separator' at the end of the integer part"),
        (adjacent, "D3089", "must not contain two adjacent instances of the 'grouping-separator' character"),
    ]
}

fn digit_rules(integer: &[char], fraction: &[char], symbols: &Symbols) -> [Rule; 2] {
    let digit = |next: &char| symbols.is_digit(*next);
    let optional = |next: &char| *next == symbols.digit;
    let mixed = |part: &[char], first: &dyn Fn(&char) -> bool, second: &dyn Fn(&char) -> bool| {
        part.iter().position(first).is_some_and(|at| part[at..].iter().any(second))
    };
    let before = "must not contain a digit that is followed by an optional digit in its integer part";
    let after = "must not contain an optional digit that is followed by a digit in its fractional part";
    [(mixed(integer, &digit, &optional), "D3090", before), (mixed(fraction, &optional, &digit), "D3091", after)]
}

fn exponent_rules(chars: &[char], exponent: Option<&[char]>, symbols: &Symbols) -> [Rule; 2] {
    let scaled = count(chars, symbols.percent) + count(chars, symbols.per_mille) > 0;
    let both = exponent.is_some_and(|part| !part.is_empty()) && scaled;
    let wrong = exponent.is_some_and(|part| part.is_empty() || !part.iter().all(|next| symbols.is_digit(*next)));
    let rule = "that contains a 'percent' or 'per-mille' character must not contain an 'exponent-separator'";
    [(both, "D3092", rule), (wrong, "D3093", "must have an exponent of one or more digits")]
}

pub(super) fn format_number(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(number), Some(picture)) = (arguments.number(), arguments.text()) else { return Ok(Data::Undefined) };
    check_length(&picture)?;
    count_picture(evaluator, &picture)?;

    let options = arguments.next();
    let options = if let Data::Json(Value::Object(fields)) = &options { Some(&**fields) } else { None };
    let symbols = Symbols::new(options);

    let pictures: Vec<&str> = picture.split(symbols.pattern).collect();
    if pictures.len() > 2 {
        let message = "The picture string must only contain a maximum of two sub-pictures";
        return Err(Error::new("D3080", message));
    }
    let pictures = pictures.into_iter().map(|text| Picture::parse(text, &symbols)).collect::<Result<Vec<_>, _>>()?;

    let text: Arc<str> = match &*pictures {
        [_, negative] if number < 0.0 => negative.format(number, &symbols).into(),
        [first, ..] if number < 0.0 => format!("{}{}", symbols.minus, first.format(number, &symbols)).into(),
        [first, ..] => first.format(number, &symbols).into(),
        [] => "".into(),
    };
    Ok(text.into())
}
