//! Functions of numbers.

use super::arguments::Arguments;
use crate::jsonata::data::Data;
use crate::jsonata::error::{Error, short};
use crate::jsonata::evaluator::Evaluator;
use crate::jsonata::operators::finite;
use crate::jsonata::text::display;
use crate::random::Random;
use crate::value::{Value, whole};

fn list(arguments: Vec<Data>) -> Result<Option<Vec<f64>>, Error> {
    let items = Arguments::new(arguments).items()?;
    Ok(items.map(|items| items.iter().filter_map(Value::as_f64).collect()))
}

fn aggregate(arguments: Vec<Data>, of_all: impl Fn(&[f64]) -> f64) -> Result<Data, Error> {
    match list(arguments)? {
        Some(numbers) if !numbers.is_empty() => finite(of_all(&numbers)),
        _ => Ok(Data::Undefined),
    }
}

pub(super) fn sum(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    list(arguments)?.map_or(Ok(Data::Undefined), |numbers| finite(numbers.iter().sum::<f64>() + 0.0))
}

pub(super) fn max(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    aggregate(arguments, |numbers| numbers.iter().copied().fold(f64::NEG_INFINITY, f64::max))
}

pub(super) fn min(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    aggregate(arguments, |numbers| numbers.iter().copied().fold(f64::INFINITY, f64::min))
}

pub(super) fn average(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    #[expect(clippy::cast_precision_loss, reason = "no list has 2^53 items")]
    aggregate(arguments, |numbers| numbers.iter().sum::<f64>() / numbers.len() as f64)
}

fn map_number(arguments: Vec<Data>, function: impl Fn(f64) -> f64) -> Result<Data, Error> {
    Arguments::new(arguments).number().map_or(Ok(Data::Undefined), |number| finite(function(number)))
}

pub(super) fn floor(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_number(arguments, f64::floor)
}

pub(super) fn ceil(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_number(arguments, f64::ceil)
}

pub(super) fn abs(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    map_number(arguments, f64::abs)
}

pub(super) fn sqrt(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    match arguments.first().and_then(Data::as_number) {
        Some(number) if number < 0.0 => {
            let message =
                format!("The sqrt function cannot be applied to a negative number: {}", display(&arguments[0]));
            Err(Error::new("D3060", message))
        }
        _ => map_number(arguments, f64::sqrt),
    }
}

pub(super) fn power(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(base), Some(exponent)) = (arguments.number(), arguments.number()) else { return Ok(Data::Undefined) };
    finite(base.powf(exponent)).map_err(|_| {
        let message = "The power function has resulted in a value that cannot be represented as a JSON number:";
        Error::new("D3061", format!("{message} base={base}, exponent={exponent}"))
    })
}

pub(super) fn round(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(number) = arguments.number() else { return Ok(Data::Undefined) };
    let places = arguments.number().and_then(|places| whole(places.trunc())).unwrap_or(0);
    finite(rounded(number, places))
}

/// Rounds to `places` after the point, halves to the even digit.
pub(super) fn rounded(number: f64, places: i64) -> f64 {
    shifted(shifted(number, places).round_ties_even(), places.saturating_neg()) + 0.0
}

/// Moves the decimal point in the number's text, where a multiplication would add an error of its own.
fn shifted(number: f64, places: i64) -> f64 {
    let text = format!("{number:e}");
    let moved = text.split_once('e').and_then(|(digits, exponent)| {
        format!("{digits}e{}", exponent.parse::<i64>().ok()?.checked_add(places)?).parse().ok()
    });
    moved.unwrap_or(number)
}

pub(super) fn number(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let Data::Json(value) = Arguments::new(arguments).next() else { return Ok(Data::Undefined) };
    let read = match &value {
        _ if value.as_f64().is_some() => return Ok(value.into()),
        Value::Bool(truth) => Some(f64::from(*truth)),
        Value::String(text) => parse(text),
        _ => None,
    };
    let number = read.filter(|number| number.is_finite());
    number
        .map(Data::from)
        .ok_or_else(|| Error::new("D3030", format!("Unable to cast value to a number: {}", short(&value))))
}

fn parse(text: &str) -> Option<f64> {
    let radix = match text.get(..2) {
        Some("0x" | "0X") => 16,
        Some("0o" | "0O") => 8,
        Some("0b" | "0B") => 2,
        _ => {
            // JavaScript's numbers have digits on both sides of the point, and no plus sign.
            let digits = text.strip_prefix('-').unwrap_or(text);
            let plain = digits.starts_with(|next: char| next.is_ascii_digit())
                && digits.ends_with(|next: char| next.is_ascii_digit())
                && !digits.contains(".e")
                && !digits.contains(".E");
            return if plain { text.parse().ok() } else { None };
        }
    };
    #[expect(clippy::cast_precision_loss, reason = "as JavaScript")]
    u64::from_str_radix(&text[2..], radix).ok().map(|number| number as f64)
}

pub(super) fn format_base(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(number) = arguments.number() else { return Ok(Data::Undefined) };

    let radix = rounded(arguments.number().unwrap_or(10.0), 0);
    let digits = whole(radix).and_then(|radix| u32::try_from(radix).ok()).filter(|radix| (2..=36).contains(radix));
    let Some(radix) = digits else {
        let message = format!("The radix of the formatBase function must be between 2 and 36.  It was given {radix}");
        return Err(Error::new("D3100", message));
    };

    let number = whole(rounded(number, 0)).ok_or_else(|| Error::new("D1001", "Number out of range"))?;
    let mut rest = number.unsigned_abs();
    let mut text = Vec::new();
    loop {
        text.extend(char::from_digit(u32::try_from(rest % u64::from(radix)).unwrap_or(0), radix));
        rest /= u64::from(radix);
        if rest == 0 {
            break;
        }
    }
    if number < 0 {
        text.push('-');
    }

    Ok(text.into_iter().rev().collect::<String>().into())
}

pub(super) fn random(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(match Arguments::new(arguments).number() {
        Some(seed) => Random::new([seed.to_bits(), 0]).fraction(),
        None => evaluator.environment.random.fraction(),
    }
    .into())
}
