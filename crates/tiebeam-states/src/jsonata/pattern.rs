//! Regular expressions of JSONata, matched in linear time.

use std::sync::Arc;

use regex_lite::{Regex, RegexBuilder};

/// Maximum number of bytes of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 256 * 1024;

/// A compiled pattern. Look-around and back-references are refused, since they can take exponential time.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    source: Arc<str>,
    regex: Arc<Regex>,
}

/// One match: the whole, where it begins and ends, and its groups.
pub(super) struct Match<'t> {
    pub(super) text: &'t str,
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) groups: Vec<Option<&'t str>>,
}

impl Pattern {
    pub(super) fn new(source: &str, flags: &str) -> Result<Self, String> {
        let mut builder = RegexBuilder::new(&remove_needless_escapes(source));
        builder.case_insensitive(flags.contains('i')).multi_line(flags.contains('m')).size_limit(PATTERN_BYTES_MAX);
        let regex = builder.build().map_err(|error| format!("Unsupported regular expression: {error}"))?;
        Ok(Self { source: source.into(), regex: Arc::new(regex) })
    }

    pub(super) fn source(&self) -> &str {
        &self.source
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    pub(super) fn matches<'t>(&'t self, text: &'t str) -> impl Iterator<Item = Match<'t>> {
        self.regex.captures_iter(text).filter_map(|captures| {
            let whole = captures.get(0)?;
            let groups = captures.iter().skip(1).map(|group| group.map(|group| group.as_str())).collect();
            Some(Match { text: whole.as_str(), start: whole.start(), end: whole.end(), groups })
        })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.regex.as_str() == other.regex.as_str()
    }
}

/// Removes unnecessary escapes, which JavaScript allows and `regex_lite` doesn't.
fn remove_needless_escapes(source: &str) -> String {
    let mut text = String::with_capacity(source.len());
    let mut rest = source.chars();
    while let Some(next) = rest.next() {
        if next != '\\' {
            text.push(next);
            continue;
        }
        match rest.next() {
            Some(plain) if !plain.is_ascii_alphanumeric() && !r"\.+*?()|[]{}^$#&-~".contains(plain) => text.push(plain),
            Some(escaped) => text.extend(['\\', escaped]),
            None => text.push('\\'),
        }
    }
    text
}
