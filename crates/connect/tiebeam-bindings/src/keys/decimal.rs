//! The numbers of DynamoDB, whose sums are exact.

use std::cmp::Ordering;

/// The number of digits of a number of DynamoDB, and of those behind the point here.
const DIGITS: u32 = 38;

/// `digits` divided by ten to the power of `scale`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    digits: i128,
    scale: u32,
}

impl Decimal {
    /// Reads a number such as `-9.99` or `1e3`. Returns `None` for any other text, or if it has too many digits.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = format!("{whole}{fraction}").parse().ok().filter(|_| !fraction.starts_with(['+', '-']))?;
        let scale = i32::try_from(fraction.len()).ok()?.checked_sub(exponent.parse().ok()?)?;
        match u32::try_from(scale) {
            Ok(scale) => (scale <= DIGITS).then_some(Self { digits, scale }),
            Err(_) => Some(Self { digits: Self { digits, scale: 0 }.digits_at(scale.unsigned_abs())?, scale: 0 }),
        }
    }

    /// Adds `sign` times `other`. Returns `None` if the sum has too many digits.
    pub(super) fn add(self, other: Self, sign: i128) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        let digits = self.digits_at(scale)?.checked_add(other.digits_at(scale)?.checked_mul(sign)?)?;
        Some(Self { digits, scale })
    }

    /// Compares it with zero.
    pub(super) fn sign(self) -> Ordering {
        self.digits.cmp(&0)
    }

    /// Writes it without zeros at the end of its fraction.
    pub(super) fn text(self) -> String {
        let scale = self.scale as usize;
        let digits = format!("{:0width$}", self.digits.unsigned_abs(), width = scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let sign = if self.digits < 0 { "-" } else { "" };
        let fraction = fraction.trim_end_matches('0');
        if fraction.is_empty() { format!("{sign}{whole}") } else { format!("{sign}{whole}.{fraction}") }
    }

    fn digits_at(self, scale: u32) -> Option<i128> {
        self.digits.checked_mul(10_i128.checked_pow(scale - self.scale)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_exact_or_refused() {
        let sum = |left, right| Decimal::parse(left)?.add(Decimal::parse(right)?, 1).map(Decimal::text);
        for (left, right, expected) in
            [("0.1", "0.2", "0.3"), ("9.99", "-10", "-0.01"), ("1.50", "8.5", "10"), ("1e3", "-25E-1", "997.5")]
        {
            assert_eq!(sum(left, right).as_deref(), Some(expected));
        }
        let refused = ["", "one", "1.2.3", ".-5", "1e39", "1e-39", "1e-2147483648", "1e38"];
        assert_eq!(refused.map(|left| sum(left, "0.1")), [const { None }; 8]);
    }
}
