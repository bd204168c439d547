//! Finds the numbers in a schedule's `input` that may have lost digits when its file or request was read.

use serde_json::{Number, Value};

/// Returns a warning that names the first such number.
pub(crate) fn warning(input: &Value) -> Option<String> {
    match input {
        Value::Array(items) => items.iter().find_map(warning),
        Value::Object(members) => members.values().find_map(warning),
        Value::Number(number) if may_be_rounded(number) => {
            Some(format!("input: the number {number} may be rounded; hint: input_json keeps all digits"))
        }
        _ => None,
    }
}

/// A double keeps 15 digits. The written digits are gone, so only its size and its own digits tell that it had more.
fn may_be_rounded(number: &Number) -> bool {
    let Some(size) = number.as_f64().filter(|_| number.is_f64()).map(f64::abs) else { return false };
    let digits = format!("{size:e}").chars().take_while(|c| *c != 'e').filter(char::is_ascii_digit).count();
    digits > f64::DIGITS as usize || size >= 1e15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_numbers_are_warned_of() {
        let warns = |json| warning(&serde_json::from_str(json).unwrap()).is_some();
        assert!(warns(r#"{"wei": [25000000000000000001]}"#));
        assert!(warns("-0.12345678901234567890"));
        assert!(!warns(r#"[18446744073709551615, 19.99, 0.000001, "25000000000000000001"]"#));
    }
}
