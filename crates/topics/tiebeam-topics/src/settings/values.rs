use std::fmt;

/// The longest value of a setting, in bytes.
pub(super) const VALUE_BYTES_MAX: usize = 64;

/// The longest list of names, in bytes.
const NAMES_BYTES_MAX: usize = 1_024;

/// The values that a setting takes. `Display` describes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Values {
    /// A whole number from the first to the second.
    Integer(u64, u64),
    /// A whole number from this one on, or -1 for no limit.
    Limit(u64),
    /// A number from 0 to 1.
    Ratio,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Any of these words, with commas between them.
    ListOf(&'static [&'static str]),
    /// This word only, for this reason.
    Only(&'static str, &'static str),
    /// Letters, digits, dots, hyphens and underscores.
    Name,
    /// A release of Kafka with format 2 of records, such as `2.8` or `3.0-IV1`.
    FormatVersion,
    /// Any names, with commas between them.
    Names,
}

impl Values {
    /// Returns `text` without the blanks that Kafka allows, if it is one of these values.
    pub(super) fn parse(self, text: &str) -> Option<String> {
        let bytes_max = if self == Self::Names { NAMES_BYTES_MAX } else { VALUE_BYTES_MAX };
        let text = Some(text.trim()).filter(|text| text.len() <= bytes_max)?;

        let is_name = text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'));
        let is_valid = match self {
            Self::Integer(min, max) => text.parse::<u64>().is_ok_and(|number| (min..=max).contains(&number)),
            Self::Limit(min) => text == "-1" || Self::Integer(min, i64::MAX.cast_unsigned()).parse(text).is_some(),
            Self::Ratio => text.parse::<f64>().is_ok_and(|ratio| (0.0..=1.0).contains(&ratio)),
            Self::OneOf(words) => words.contains(&text),
            Self::ListOf(words) => {
                let items: Vec<&str> = items(text).collect();
                return items.iter().all(|item| words.contains(item)).then(|| items.join(","));
            }
            Self::Only(word, _) => return text.eq_ignore_ascii_case(word).then(|| word.to_owned()),
            Self::Name => is_name,
            Self::Names => {
                // `route.*` would look like a pattern, and match nothing.
                let is_valid = |name: &str| name == "*" || !name.contains(|c: char| c == '*' || c.is_control());
                return items(text).all(is_valid).then(|| items(text).collect::<Vec<_>>().join(","));
            }
            Self::FormatVersion => {
                let mut numbers = text.split(['.', '-']).map(|number| number.parse::<u32>().ok());
                is_name && (numbers.next().flatten(), numbers.next().flatten()) >= (Some(0), Some(11))
            }
        };
        is_valid.then(|| text.to_owned())
    }
}

/// Splits a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Integer(min, max) if max == i64::MAX.cast_unsigned() => write!(f, "a number from {min}"),
            Self::Integer(min, max) => write!(f, "a number from {min} to {max}"),
            Self::Limit(min) => write!(f, "a number from {min}, or -1 for no limit"),
            Self::Ratio => f.write_str("a number from 0 to 1"),
            Self::OneOf(words) => write!(f, "one of {}", words.join(", ")),
            Self::ListOf(words) => write!(f, "a list of {}", words.join(", ")),
            Self::Only(word, reason) => write!(f, "{word}, since {reason}"),
            Self::Name => write!(f, "up to {VALUE_BYTES_MAX} letters, digits, dots, hyphens or underscores"),
            Self::Names => write!(f, "a list of whole names, of up to {NAMES_BYTES_MAX} bytes"),
            Self::FormatVersion => f.write_str("0.11 or later"),
        }
    }
}
