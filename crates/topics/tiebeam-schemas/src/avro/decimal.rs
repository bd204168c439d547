//! Converts the logical type `decimal`, whose bytes are its digits as a big-endian integer in two's complement.

use std::fmt;

use apache_avro::BigDecimal;
use serde_json::Value;

/// The highest precision of a decimal that is converted. The time for that grows with its square. A decimal with more
/// is treated as bytes.
const PRECISION_MAX: usize = 1_000;

/// The digits that survive in a double, as which most readers take a number of JSON.
const EXACT_DIGITS: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Decimal {
    precision: i64,
    scale: i64,
}

impl Decimal {
    /// Returns `None` if the values are to be treated as bytes. The scale is at most the precision.
    pub(super) fn new(precision: usize, scale: usize) -> Option<Self> {
        (precision <= PRECISION_MAX).then_some(Self { precision: precision as i64, scale: scale as i64 })
    }

    /// Returns a number, or a string if a double would round it.
    pub(super) fn to_json(self, bytes: &[u8]) -> Option<String> {
        if bytes.len() > PRECISION_MAX {
            return None;
        }
        let bytes: &[u8] = if bytes.is_empty() { &[0] } else { bytes };
        let number = BigDecimal::new(apache_avro::Decimal::new(bytes).ok()?.into(), self.scale);
        let text = number.to_plain_string();
        Some(if fits_a_double(&number) { text } else { format!("\"{text}\"") })
    }

    /// Returns the fewest bytes for a number or a string, or `None` if it would have to be rounded.
    pub(super) fn encode(self, value: &Value) -> Option<Vec<u8>> {
        let number: BigDecimal = match value {
            Value::Number(number) => number.to_string().parse().ok()?,
            Value::String(text) if text.len() <= 2 * PRECISION_MAX => text.parse().ok()?,
            _ => return None,
        };
        // A short text may have a huge exponent.
        if number.fractional_digit_count().unsigned_abs() > PRECISION_MAX as u64 {
            return None;
        }
        let scaled = number.with_scale(self.scale);
        let is_exact = scaled == number && (!value.is_f64() || fits_a_double(&number));
        let fits = is_exact && scaled.digits() <= self.precision.unsigned_abs();
        fits.then(|| scaled.into_bigint_and_exponent().0.to_signed_bytes_be())
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "decimal({}, {}), as a string if it has more than {EXACT_DIGITS} digits", self.precision, self.scale)
    }
}

fn fits_a_double(number: &BigDecimal) -> bool {
    let number = number.normalized();
    let exponent = number.fractional_digit_count().unsigned_abs() + EXACT_DIGITS;
    number.digits() <= EXACT_DIGITS && exponent < u64::from(f64::MAX_10_EXP.unsigned_abs())
}
