//! Compares recorded values with actual ones. Masks in the recording match values that differ between runs.

use tiebeam_states::value::Value;

/// Words that match any string if they are the whole string.
const WORDS: [&str; 8] = [
    "timestamp",
    "start-time",
    "entered-time",
    "date",
    "datetime",
    "snf_role_arn",
    "sfn_role_arn",
    "RandomNumberGenerated",
];

/// The masks of one case, beside those in angle brackets.
pub(crate) struct Masks(Vec<String>);

impl Masks {
    pub(crate) fn of(case: &Value) -> Self {
        let named = ["substitutions", "masked_paths"].into_iter().filter_map(|name| case.get(name)?.as_array());
        let masks = named.flatten().filter_map(|entry| Some(entry.get("mask")?.as_str()?.to_owned()));
        Self(masks.chain(WORDS.map(str::to_owned)).collect())
    }

    /// Returns where `found` differs from `expected`, or `None` if they match.
    pub(crate) fn difference(&self, expected: &Value, found: &Value, at: &str) -> Option<String> {
        let differs = || Some(format!("{at}: expected {expected}, found {found}"));
        match (expected, found) {
            (Value::String(mask), Value::String(text)) if self.matches_mask(mask, text) => None,
            (Value::Object(_) | Value::Array(_) | Value::Number(_), Value::String(text)) => match Value::parse(text) {
                Ok(found) if found.kind() == expected.kind() => self.difference(expected, &found, at),
                _ => differs(),
            },
            (Value::Object(expected), Value::Object(found)) => {
                let keys = expected.keys().chain(found.keys().filter(|key| !expected.contains_key(*key)));
                keys.filter(|key| !key.to_lowercase().contains("timestamp")).find_map(|key| {
                    let at = format!("{at}/{key}");
                    match (expected.get(key), found.get(key)) {
                        (Some(expected), Some(found)) => self.difference(expected, found, &at),
                        (expected, found) => Some(format!("{at}: expected {expected:?}, found {found:?}")),
                    }
                })
            }
            (Value::Array(expected), Value::Array(found)) if expected.len() == found.len() => {
                let mut pairs = expected.iter().zip(found.iter()).enumerate();
                pairs.find_map(|(index, (expected, found))| self.difference(expected, found, &format!("{at}[{index}]")))
            }
            (Value::String(mask), Value::String(text)) => {
                match (Value::parse(mask), Value::parse(text)) {
                    // Texts that are JSON may differ in their whitespace.
                    (Ok(expected), Ok(found))
                        if !matches!((&expected, &found), (Value::String(_), Value::String(_))) =>
                    {
                        self.difference(&expected, &found, at)
                    }
                    _ => differs(),
                }
            }
            (Value::String(mask), other) if self.matches_mask(mask, &other.to_string()) => None,
            _ if expected == found => None,
            _ => differs(),
        }
    }

    /// Returns whether `text` matches `mask`, in which masks match anything.
    fn matches_mask(&self, mask: &str, text: &str) -> bool {
        if mask == text || self.0.iter().any(|word| word == mask) {
            return true;
        }
        let mut parts = vec![String::new()];
        let mut rest = mask;
        while let Some(next) = rest.chars().next() {
            let angle = rest.strip_prefix('<').and_then(|after| after.find('>')).map(|end| end + 2);
            let word =
                self.0.iter().find(|word| rest.starts_with(word.as_str()) && !WORDS[..1].contains(&word.as_str()));
            match angle.or_else(|| word.map(String::len)) {
                Some(length) => {
                    parts.push(String::new());
                    rest = &rest[length..];
                }
                None => {
                    parts.last_mut().unwrap().push(next);
                    rest = &rest[next.len_utf8()..];
                }
            }
        }
        let last = parts.pop().unwrap();
        let Some((first, between)) = parts.split_first() else { return text == last };
        let Some(mut rest) = text.strip_prefix(&**first).and_then(|rest| rest.strip_suffix(&*last)) else {
            return false;
        };
        between.iter().all(|part| match rest.find(&**part) {
            Some(at) => {
                rest = &rest[at + part.len()..];
                true
            }
            None => false,
        })
    }
}
